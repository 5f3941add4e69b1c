//! Former names that keep code written against earlier releases compiling.

use std::{io, path::Path, time::Instant};

use crate::{
    mac_changes::{MacChange, MacChangeMaps, MacChanges},
    neighbor_socket::NeighborSocket,
};

pub(crate) mod read {
    pub use crate::read::{
        SentRequests as Requested, macs_that_replied as answered, sent_requests as requested,
        unanswered_attempts as unanswered,
    };
}

impl MacChangeMaps {
    /// The former name of [`Self::for_interface`].
    #[deprecated(note = "renamed to `for_interface`")]
    #[must_use]
    pub fn of(interface: &str, bpffs: &Path) -> Option<Self> {
        Self::for_interface(interface, bpffs)
    }
}

impl MacChanges {
    /// The former name of [`Self::forget_sender`].
    #[deprecated(note = "renamed to `forget_sender`")]
    pub fn report_again(&mut self, change: &MacChange) -> Option<()> {
        self.forget_sender(change)
    }
}

impl NeighborSocket {
    /// Like [`Self::next_frame`], but returns the frame's fields as a tuple.
    ///
    /// # Errors
    /// If the socket fails.
    #[deprecated(note = "use `next_frame`")]
    #[doc(hidden)]
    pub fn next_either_way(&self, deadline: Instant) -> io::Result<Option<(usize, bool, Vec<u8>)>> {
        let frame = self.next_frame(deadline)?;
        Ok(frame.map(|frame| (frame.interface_index, frame.is_outgoing, frame.bytes)))
    }
}
