//! Works out which of two frames from the same address arrived last on the wire.
//!
//! Packet-ins can be reordered, because ovs-vswitchd is multi-threaded and frames that miss its
//! flow cache take a different path. Reports from the eBPF program are always in order, so they
//! take precedence when available.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::{ids::Mac, neighbour::MessageRole};

use crate::base::time::Millis;

/// The window within which packet-ins may be reordered.
const REORDER_MS: u64 = 10;
/// How long a MAC reported by the eBPF program overrides conflicting packet-ins. A stalled
/// ovs-vswitchd can delay a packet-in by this much.
const STALL_MS: u64 = 10_000;
/// The maximum number of addresses to track.
const MAX_ADDRESSES: usize = 16_384;

/// How a frame reached the agent, in increasing order of precedence. This breaks the tie when two
/// frames carry different MACs and their order is uncertain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// A packet-in for a request, where the sender's MAC is only incidental.
    Request,
    /// A packet-in for a reply, which could come from the address's previous owner.
    Reply,
    /// A packet-in for an announcement.
    Announcement,
    /// The eBPF program on the uplink.
    Ebpf,
    /// A packet-in from a port without an eBPF program. These are always accepted, in arrival
    /// order.
    OtherPort,
}

impl From<MessageRole> for Origin {
    fn from(role: MessageRole) -> Self {
        match role {
            MessageRole::Request => Self::Request,
            MessageRole::Reply => Self::Reply,
            MessageRole::Announcement => Self::Announcement,
        }
    }
}

#[derive(Debug)]
struct LastFrame {
    mac: Mac,
    origin: Origin,
    /// When this frame stops overriding frames of lower precedence.
    expires_at: Millis,
}

/// Remembers the last accepted MAC for each IP address in order to reject stale, reordered
/// packet-ins.
#[derive(Debug, Default)]
pub(super) struct FrameOrder {
    last_frames: BTreeMap<IpAddr, LastFrame>,
}

impl FrameOrder {
    /// Records a frame's sender. Returns `false` if its MAC conflicts with a frame that is probably
    /// newer.
    pub(super) fn admit(&mut self, ip: IpAddr, mac: Mac, origin: Origin, now: Millis) -> bool {
        if let Some(last) = self.last_frames.get(&ip)
            && last.origin > origin
            && now < last.expires_at
        {
            return last.mac == mac;
        }
        let expires_at = now.after(match origin {
            // Expires at once, so it never overrides a later frame.
            Origin::OtherPort => 0,
            Origin::Ebpf => STALL_MS,
            Origin::Request | Origin::Reply | Origin::Announcement => REORDER_MS,
        });
        if self.last_frames.len() < MAX_ADDRESSES || self.last_frames.contains_key(&ip) {
            self.last_frames.insert(
                ip,
                LastFrame {
                    mac,
                    origin,
                    expires_at,
                },
            );
        }
        true
    }

    /// Removes entries whose reordering window has passed.
    pub(super) fn purge(&mut self, now: Millis) {
        self.last_frames.retain(|_, last| now < last.expires_at);
    }
}
