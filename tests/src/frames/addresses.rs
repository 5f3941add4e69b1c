//! MAC and IP address constants for building test frames.

use std::net::{Ipv4Addr, Ipv6Addr};

use neighsteer_common::ids::Mac;

/// The Ethernet broadcast address.
pub const BROADCAST: Mac = Mac([0xff; 6]);

/// The all-zero MAC, used as the target hardware address in ARP requests.
pub(crate) const ZERO_MAC: Mac = Mac([0; 6]);

/// The MAC shared by the bridge and its gateway routers in tests that don't use a lab.
pub const BRIDGE_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x12, 0x00, 0x03]);

/// The external host's MAC in tests that don't use a lab.
pub const HOST_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x12, 0x00, 0x63]);

/// The node's address.
pub const NODE_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 3);

/// The external host's address.
pub const HOST_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 99);

/// The node's IPv6 address.
pub const NODE_IP6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 3);

/// The external host's IPv6 address.
pub const HOST_IP6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0x99);
