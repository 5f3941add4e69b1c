//! The maps that record each ARP and NDP frame.

use super::{FrameEvent, number};
use crate::verdict::Notes;

/// Name of the [`FrameRecord`] array, indexed by [`frame_slot`].
pub const FRAMES: &str = "FRAMES";
/// Number of slots in [`FRAMES`]. At 20,000 frames a second, a reader may pause for 0.2 s.
pub const FRAME_SLOTS: usize = 4_096;
/// Name of the array whose only value begins with the number of the latest [`FrameRecord`].
pub const FRAME_COUNT: &str = "FRAME_COUNT";

/// Maps a record's number to its index in [`FRAMES`].
#[inline(always)]
#[must_use]
pub const fn frame_slot(number: u64) -> u32 {
    (number % FRAME_SLOTS as u64) as u32
}

/// One ARP or NDP frame. The fields between `number` and `raw` are for `bpftool map dump`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct FrameRecord {
    /// Counts the interface's frames from 1. It is 0 in a slot that is unused, or is being written.
    pub number: u64,
    /// Time of the frame, in ns since boot.
    pub at_ns: u64,
    /// A [`Direction`](super::Direction).
    pub direction: number::Direction,
    /// A [`Kind`](crate::verdict::Kind).
    pub kind: number::Kind,
    /// A [`Decision`](crate::verdict::Decision).
    pub decision: number::Decision,
    /// Padding, always zero.
    pub reserved: [u8; 5],
    /// The outermost VLAN ID in host byte order, or 0 if untagged.
    pub vlan: u16,
    /// [`Sender::mac`](crate::neighbour::Sender::mac), or the Ethernet source if the message names
    /// no sender.
    pub sender_mac: [u8; 6],
    /// [`Sender::address`](crate::neighbour::Sender::address), or zeros.
    pub sender_address: [u8; 16],
    /// [`ParsedHeaders::target_field`](crate::classify::ParsedHeaders::target_field), or zeros.
    pub target: [u8; 16],
    /// The checks that the frame has failed.
    pub failed: FailedChecks,
    /// The frame's first bytes, and all that `neighsteer events` reads.
    pub raw: FrameEvent,
}

const _: () = assert!(size_of::<FrameRecord>() == 72 + size_of::<FrameEvent>());

/// The fields of [`CheckCounts`](super::CheckCounts) for one frame: 1 if it has failed that check.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub struct FailedChecks {
    hop_limit_not_255: u8,
    code_not_zero: u8,
    too_short: u8,
    multicast_target: u8,
    fragmented_ndp: u8,
    sender_mac_differs: u8,
    odd_sender: u8,
    node_address_announced: u8,
}

impl FailedChecks {
    /// The checks that a frame with these notes has failed.
    #[inline(always)]
    #[must_use]
    pub const fn from_notes(notes: Notes) -> Self {
        Self {
            hop_limit_not_255: notes.bit(Notes::HOP_LIMIT_NOT_255) as u8,
            code_not_zero: notes.bit(Notes::CODE_NOT_ZERO) as u8,
            too_short: notes.bit(Notes::TOO_SHORT) as u8,
            multicast_target: notes.bit(Notes::MULTICAST_TARGET) as u8,
            fragmented_ndp: notes.bit(Notes::FRAGMENTED_NDP) as u8,
            sender_mac_differs: notes.bit(Notes::SENDER_MAC_DIFFERS) as u8,
            odd_sender: notes.bit(Notes::ODD_SENDER) as u8,
            node_address_announced: notes.bit(Notes::NODE_ADDRESS_ANNOUNCED) as u8,
        }
    }
}
