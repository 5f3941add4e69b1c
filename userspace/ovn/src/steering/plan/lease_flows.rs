//! The resolver's leases: learnt flows with a short timeout that a running agent renews. They turn packet-ins on.

use crate::openflow::{Cookie, Lease};

/// The hard timeout of a lease, in seconds since its last renewal.
const LEASE_TIMEOUT: u16 = 2;
/// While the agent holds this lease, the followers' requests go to the agent alone.
#[doc(hidden)]
pub const RESOLVER_LEASE: Lease = Lease {
    table: 54,
    cookie: Cookie::own(*b"rslv"),
    hard_timeout: LEASE_TIMEOUT,
};
/// While the agent holds this lease, broadcast ARP requests from the uplink make packet-ins. The agent needs them only if no
/// eBPF program reports changed MACs.
#[doc(hidden)]
pub const BROADCAST_LEASE: Lease = Lease {
    table: 56,
    cookie: Cookie::own(*b"bcst"),
    hard_timeout: LEASE_TIMEOUT,
};
/// The table whose flows learn the leases. So no lease exists on a bridge without our flows, on which it would keep
/// a starting ovnkube-node from installing its port security.
pub(super) const RENEWAL_TABLE: u8 = 58;

/// The table and the frame of the packet-out that takes or renews a lease.
#[doc(hidden)]
#[must_use]
pub fn renewal(lease: Lease) -> (u8, [u8; 42]) {
    (RENEWAL_TABLE, renewal_frame(lease.table))
}

/// An ARP frame for Ethernet and IPv4, whose operation selects a lease.
pub(super) fn renewal_frame(operation: u8) -> [u8; 42] {
    let mut frame = [0; 42];
    // EtherType, hardware type, protocol type, the two address lengths, and the operation.
    frame[12..22].copy_from_slice(&[8, 6, 0, 1, 8, 0, 6, 4, 0, operation]);
    frame
}
