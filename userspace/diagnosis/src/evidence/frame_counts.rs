//! Userspace representations of the eBPF program's ARP and NDP counters. These are the input to the
//! other evidence modules.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::base::time::Millis;

/// An IP address with its VLAN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VlanAddress {
    /// The VLAN ID, or 0 if untagged.
    pub vlan: u16,
    /// The address.
    pub address: IpAddr,
}

/// The eBPF program's running totals of the ARP and NDP frames in which one MAC claims one address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SenderCounts {
    /// The claimed address.
    pub claimed_address: VlanAddress,
    /// The MAC address.
    pub mac: Mac,
    /// Whether the frames' Ethernet source, which the bridge learns, differs from the claimed MAC.
    pub is_proxied: bool,
    /// The ingress port, or `None` for frames sent out on the uplink.
    pub port: Option<Arc<str>>,
    /// Frame counts, as `[requests, unicast replies, announcements]`.
    pub frames: [u64; 3],
    /// The time of the first frame.
    pub first: Millis,
    /// The time of the last frame.
    pub last: Millis,
    /// The time of the last unicast reply.
    pub last_answer: Option<Millis>,
}

impl SenderCounts {
    /// Creates zeroed counters for a MAC that claims an address.
    #[must_use]
    pub const fn new(claimed_address: VlanAddress, mac: Mac) -> Self {
        Self {
            claimed_address,
            mac,
            is_proxied: false,
            port: None,
            frames: [0; 3],
            first: Millis(0),
            last: Millis(0),
            last_answer: None,
        }
    }

    /// Attributes the frames to another address.
    pub(crate) const fn with_claimed_address(mut self, address: VlanAddress) -> Self {
        self.claimed_address = address;
        self
    }

    /// Moves the claimed address to another VLAN.
    #[cfg(test)]
    pub(crate) const fn set_vlan(&mut self, vlan: u16) {
        self.claimed_address.vlan = vlan;
    }
}

/// The eBPF program's running count of outgoing ARP requests or NS for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestCounts {
    /// The requested address.
    pub target: VlanAddress,
    /// The number of requests sent on the uplink.
    pub requests: u64,
    /// The time of the last request.
    pub last: Millis,
}

/// A VLAN ID (0 if untagged) and a MAC address.
pub type FdbKey = (u16, Mac);
