//! Decides which of two frames for an address was the later one on the wire.
//!
//! Packet-ins can be out of order: ovs-vswitchd has several threads, and a frame that misses its flow cache takes another
//! way. The eBPF program's reports are in order, so they decide if there are any.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::Act;

use crate::{base::time::Millis, ids::Mac};

/// By how much two packet-ins can be out of order, ms.
const REORDER_MS: u64 = 10;
/// For how long the eBPF program's report of a MAC overrides packet-ins with another MAC, ms. If ovs-vswitchd stalls,
/// the packet-in of an older frame can be that late.
const STALL_MS: u64 = 10_000;
/// The most addresses whose last frame is kept.
const MAX_ADDRESSES: usize = 16_384;

/// How a frame reached the agent. If two frames name different MACs and their order is in doubt,
/// the one with the greater origin counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// The packet-in of a request, which names its sender only in passing.
    Request,
    /// The packet-in of a reply, which a former owner may still send.
    Reply,
    /// The packet-in of an announcement.
    Announcement,
    /// The eBPF program on the uplink.
    Program,
    /// The packet-in of a port without an eBPF program. It counts in order of arrival, whatever
    /// came before.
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
struct Last {
    mac: Mac,
    origin: Origin,
    until: Millis,
}

/// The last accepted MAC of each IP address, kept to reject packet-ins of older frames that arrive out of order.
#[derive(Debug, Default)]
pub(super) struct Order(BTreeMap<IpAddr, Last>);

impl Order {
    /// Records a frame's sender. Returns `false` if a frame that probably came later has named
    /// another MAC.
    pub(super) fn admit(&mut self, (ip, mac): (IpAddr, Mac), origin: Origin, now: Millis) -> bool {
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
            self.0.insert(ip, Last { mac, origin, until });
        }
        true
    }

    /// Forgets the frames whose order is no longer in doubt.
    pub(super) fn purge(&mut self, now: Millis) {
        self.0.retain(|_, last| now < last.until);
    }
}
