//! The names under which earlier releases exported items that were renamed since.

use core::net::IpAddr;

use crate::{Frame, Recognised};

impl Recognised {
    /// The former name of [`Self::target`].
    #[deprecated = "use `target`"]
    #[must_use]
    pub fn asks_for<F: Frame>(&self, frame: &F) -> Option<IpAddr> {
        self.target(frame)
    }
}
