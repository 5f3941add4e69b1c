//! A flow that exists only while a program renews it.

use std::fmt;

use crate::{Action, Cookie, Match};

/// The packet mark that a lease sets: `neig` in ASCII. A register cannot be used: earlier releases
/// cannot delete a flow that matches on one, which they must do after a rollback.
const MARK: u32 = 0x6e65_6967;

/// A `learn` action whose learnt flow sets a mark on every packet in its table, until its hard timeout.
///
/// Running the action again restarts the timeout without a revalidation, which a flow-mod would
/// cause. The switch deletes the learnt flow together with the last flow that has this action.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The table of the learnt flow.
    pub table: u8,
    /// The cookie of the learnt flow.
    pub cookie: Cookie,
    /// Seconds from the last renewal until the switch deletes the learnt flow.
    pub hard_timeout: u16,
}

impl Lease {
    /// Narrows a match to packets with the lease's mark, so that it matches only while the lease is
    /// held.
    #[must_use]
    pub const fn held(mut matches: Match) -> Match {
        matches.pkt_mark = Some(MARK);
        matches
    }

    /// Parses exactly the text that [`Display`](fmt::Display) writes; `None` for any other.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (table, cookie, hard_timeout) = crate::learn::parse_arguments(text)?;
        let lease = Self {
            table,
            cookie,
            hard_timeout,
        };
        if lease.to_string() == text {
            Some(lease)
        } else {
            None
        }
    }
}

impl fmt::Display for Lease {
    /// Writes the lease's `learn` action as ovs-ofctl prints it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "learn(table={},hard_timeout={},delete_learned,cookie={},load:{MARK:#x}->NXM_NX_PKT_MARK[])",
            self.table, self.hard_timeout, self.cookie
        )
    }
}

impl From<Lease> for Action {
    /// Wraps the lease in [`Action::Other`], because a new variant would break callers that match
    /// on [`Action`].
    fn from(lease: Lease) -> Self {
        Self::Other(lease.to_string().into())
    }
}
