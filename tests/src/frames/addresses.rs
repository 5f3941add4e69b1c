//! The addresses of the test frames.

use std::net::{Ipv4Addr, Ipv6Addr};

use neighsteer::ids::Mac;

/// `ff:ff:ff:ff:ff:ff`.
pub const BROADCAST: Mac = Mac([0xff; 6]);

/// Six zero bytes: what the target hardware address of an ARP request holds.
pub const ZERO_MAC: Mac = Mac([0; 6]);

/// The MAC address that the bridge and its gateway routers share, in tests without a lab.
pub const BRIDGE_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x12, 0x00, 0x03]);

/// A host on the external network, in tests without a lab.
pub const HOST_MAC: Mac = Mac([0x02, 0x42, 0xac, 0x12, 0x00, 0x63]);

/// The node's address.
pub const NODE_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 3);

/// The external host's address.
pub const HOST_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 99);

/// The node's IPv6 address.
pub const NODE_IP6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 3);

/// The external host's IPv6 address.
pub const HOST_IP6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0x99);
