//! Works out which of two frames from the same address arrived last on the wire.
//!
//! Packet-ins can be reordered, because ovs-vswitchd is multi-threaded and frames that miss its
//! flow cache take a different path. Reports from the eBPF program are always in order, so they
//! take precedence when available.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::Act;

use crate::{base::time::Millis, ids::Mac};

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
    Program,
    /// A packet-in from a port without an eBPF program. These are always accepted, in arrival
    /// order.
    OtherPort,
}

impl From<Act> for Origin {
    fn from(act: Act) -> Self {
        match act {
            Act::Asks => Self::Request,
            Act::Answers => Self::Reply,
            Act::Announces => Self::Announcement,
        }
    }
}

#[derive(Debug)]
struct LastFrame {
    mac: Mac,
    origin: Origin,
    until: Millis,
}

/// Remembers the last accepted MAC for each IP address in order to reject stale, reordered
/// packet-ins.
#[derive(Debug, Default)]
pub(super) struct Order(BTreeMap<IpAddr, LastFrame>);

impl Order {
    /// Records a frame's sender. Returns `false` if its MAC conflicts with a frame that is probably
    /// newer.
    pub(super) fn admit(&mut self, ip: IpAddr, mac: Mac, origin: Origin, now: Millis) -> bool {
        if let Some(last) = self.0.get(&ip)
            && last.origin > origin
            && now < last.until
        {
            return last.mac == mac;
        }
        let until = now.after(match origin {
            Origin::OtherPort => 0,
            Origin::Program => STALL_MS,
            Origin::Request | Origin::Reply | Origin::Announcement => REORDER_MS,
        });
        if self.0.len() < MAX_ADDRESSES || self.0.contains_key(&ip) {
            self.0.insert(ip, LastFrame { mac, origin, until });
        }
        true
    }

    /// Removes entries whose reordering window has passed.
    pub(super) fn purge(&mut self, now: Millis) {
        self.0.retain(|_, last| now < last.until);
    }
}
