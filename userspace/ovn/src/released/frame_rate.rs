//! The released shape of `FrameRate`.

use crate::{diagnosis::incidents::NeighborTable, ids::Mac};

/// The rate of incoming ARP and NDP frames between the last two readings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rate {
    /// ARP and NDP frames per second.
    pub frames: u64,
    /// The busiest MAC and its rate in frames per second.
    pub most: Option<(Mac, u64)>,
}

impl NeighborTable {
    /// The rate of incoming ARP and NDP frames between the last two readings.
    #[must_use]
    pub const fn rate(&self) -> Rate {
        let rate = self.frame_rate();
        Rate {
            frames: rate.frames,
            most: rate.busiest_sender,
        }
    }
}
