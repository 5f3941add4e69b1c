//! Deprecated aliases that keep code written against earlier releases compiling.

use core::net::IpAddr;

use crate::{Check, Frame, ParsedHeaders, Policy, Verdict};

pub(crate) mod root {
    pub use crate::{classify::ParsedHeaders as Recognised, neighbour::MessageRole as Act};
}

pub(crate) mod abi {
    pub use crate::abi::{
        AnsweredService as Answered, EVENTS_PER_SECOND as EVENTS_A_SECOND,
        ExpectedAnswers as Expected,
    };
}

pub(crate) mod classify {
    pub use crate::classify::ParsedHeaders as Recognised;
}

pub(crate) mod data {
    pub use crate::data::{
        answering_service as answer, attempt_destination as attempt, attempt_target as attempted,
    };
}

impl Check {
    /// The former name of [`Self::failure_invalidates_frame`].
    #[deprecated(note = "renamed to `failure_invalidates_frame`")]
    #[must_use]
    pub const fn is_of_invalid_frames(self) -> bool {
        self.failure_invalidates_frame()
    }
}

impl ParsedHeaders {
    /// The former name of [`Self::parse`].
    #[deprecated(note = "renamed to `parse`")]
    #[inline(always)]
    pub fn in_frame<F: Frame>(frame: &F) -> Self {
        Self::parse(frame)
    }

    /// The former name of [`Self::verdict`].
    #[deprecated(note = "renamed to `verdict`")]
    #[inline(always)]
    pub fn judge<F: Frame>(self, frame: &F, policy: Option<&Policy>) -> Verdict {
        self.verdict(frame, policy)
    }

    /// The former name of [`Self::target`].
    #[deprecated = "use `target`"]
    #[must_use]
    pub fn asks_for<F: Frame>(&self, frame: &F) -> Option<IpAddr> {
        self.target(frame)
    }
}
