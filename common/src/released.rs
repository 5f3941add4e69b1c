//! Deprecated aliases that keep code written against earlier releases compiling.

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
