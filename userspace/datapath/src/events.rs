//! Drains and decodes the ring buffer of ARP/NDP events written by the eBPF program.

use std::path::Path;

use aya::maps::RingBuf;
use neighsteer_common::{
    abi::{self, Direction},
    frame::OuterTag,
    verdict::Verdict,
    wire::ETHERNET_TYPE_OFFSET,
};

use super::{error::DatapathError, read};

/// An ARP or NDP frame that the program has reported: a neighbour's first frame, or a frame that
/// failed a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// When the frame was seen, in ns since boot, excluding time spent suspended.
    pub at_ns: u64,
    /// Whether the frame entered or left the node.
    pub direction: Direction,
    /// The program's verdict.
    pub verdict: Verdict,
    /// The frame's length on the wire, in bytes.
    pub length: u32,
    /// Number of events dropped just before this event, by the rate limit or a full buffer.
    pub lost: u32,
    /// The VLAN tag that the kernel stripped.
    pub outer_tag: Option<OuterTag>,
    /// The frame's first bytes, without a stripped VLAN tag.
    pub bytes: Vec<u8>,
}

impl Event {
    /// The frame's first bytes as they were on the wire, with the VLAN tag that the kernel stripped.
    #[must_use]
    pub fn wire_bytes(&self) -> Vec<u8> {
        let (macs, rest) = self
            .bytes
            .split_at(self.bytes.len().min(ETHERNET_TYPE_OFFSET));
        let tag = self
            .outer_tag
            .map(|tag| [tag.tpid, tag.tci].map(u16::to_be_bytes));
        [macs, tag.as_slice().as_flattened().as_flattened(), rest].concat()
    }

    /// Decodes an [`abi::FrameEvent`]. Returns `None` if it is truncated or contains an unknown
    /// value from a newer version.
    pub(crate) fn decode(mut event: &[u8]) -> Option<Self> {
        let rest = &mut event;
        let at_ns = u64::from_ne_bytes(take(rest)?);
        let mut read_u32 = || take(rest).map(u32::from_ne_bytes);
        let verdict = read_u32()?;
        let length = read_u32()?;
        let _interface = read_u32()?;
        let lost = read_u32()?;
        let mut read_u16 = || take(rest).map(u16::from_ne_bytes);
        let tpid = read_u16()?;
        let tci = read_u16()?;
        let captured = read_u16()?;
        let direction = read_u16()?;

        let outer_tag = if tpid == 0 {
            None
        } else {
            Some(OuterTag { tpid, tci })
        };
        Some(Self {
            at_ns,
            direction: Direction::from_number(u8::try_from(direction).ok()?)?,
            verdict: Verdict::unpack(verdict)?,
            length,
            lost,
            outer_tag,
            bytes: rest.get(..usize::from(captured))?.to_vec(),
        })
    }
}

/// Removes the first `N` bytes from `rest`, and returns them.
pub(crate) fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

/// Drains the pending events, oldest first. Each event is delivered to only one process.
///
/// # Errors
/// If nothing is attached, or the buffer cannot be read.
pub fn events(interface: &str, bpffs: &Path) -> Result<Vec<Event>, DatapathError> {
    let mut ring = read::open(interface, bpffs, abi::EVENTS, RingBuf::try_from)?;
    let mut events = Vec::new();
    while let Some(entry) = ring.next() {
        if let Some(event) = Event::decode(&entry) {
            events.push(event);
        }
    }
    Ok(events)
}

#[cfg(test)]
mod tests {
    use neighsteer_common::verdict::{Decision, Kind, Notes};

    use super::*;

    #[test]
    fn event_decodes_from_abi_layout() {
        let verdict = Verdict {
            kind: Kind::ArpReply,
            decision: Decision::SteerArp,
            notes: Notes::ODD_SENDER,
        };
        let mut event = 7_u64.to_ne_bytes().to_vec();
        // Verdict, length, interface index and lost events.
        for word in [verdict.pack(), 64, 2, 3] {
            event.extend(word.to_ne_bytes());
        }
        // TPID, TCI, captured length and direction.
        for half in [0x8100_u16, 5, 4, 1] {
            event.extend(half.to_ne_bytes());
        }
        event.extend([9; abi::EVENT_BYTES]);
        assert_eq!(event.len(), size_of::<abi::FrameEvent>());
        let expected = Event {
            at_ns: 7,
            direction: Direction::Egress,
            verdict,
            length: 64,
            lost: 3,
            outer_tag: Some(OuterTag {
                tpid: 0x8100,
                tci: 5,
            }),
            bytes: vec![9; 4],
        };
        assert_eq!(Event::decode(&event), Some(expected));
        // Decoding needs only the 32-byte header and the 4 captured bytes.
        assert_eq!(
            Event::decode(&event[..40]).map(|event| event.bytes.len()),
            Some(4)
        );
        assert_eq!(Event::decode(&event[..34]), None);
    }
}
