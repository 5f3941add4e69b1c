//! Defines the resolver's leases. A lease is a learnt flow with a short timeout that enables
//! packet-ins for as long as the agent keeps renewing it.

use neighsteer_openflow::{ids::Cookie, lease::Lease};

/// The hard timeout of a lease, in seconds since its last renewal.
const LEASE_TIMEOUT: u16 = 2;
/// While this lease is held, follower requests are sent only to the agent.
pub const RESOLVER_LEASE: Lease = Lease {
    table: 54,
    cookie: Cookie::own(*b"rslv"),
    hard_timeout: LEASE_TIMEOUT,
};
/// While this lease is held, broadcast ARP requests from the uplink trigger packet-ins. The agent
/// only needs these when there is no eBPF program to report MAC changes.
pub const BROADCAST_LEASE: Lease = Lease {
    table: 56,
    cookie: Cookie::own(*b"bcst"),
    hard_timeout: LEASE_TIMEOUT,
};
/// The table containing the flows that learn the leases. This ensures that a lease cannot exist
/// without our other flows. A stray lease would stop ovnkube-node from installing its port security
/// flows at startup.
pub(super) const RENEWAL_TABLE: u8 = 58;

/// Returns the table and frame for a packet-out that acquires or renews `lease`. The lease's
/// table number doubles as the frame's ARP opcode.
#[must_use]
pub fn renewal(lease: Lease) -> (u8, [u8; 42]) {
    (RENEWAL_TABLE, renewal_frame(lease.table))
}

/// Builds an Ethernet/IPv4 ARP frame whose opcode identifies the lease to renew.
pub(super) fn renewal_frame(opcode: u8) -> [u8; 42] {
    let mut frame = [0; 42];
    frame[12..14].copy_from_slice(&[0x08, 0x06]); // EtherType: ARP
    frame[14..16].copy_from_slice(&[0x00, 0x01]); // Hardware type: Ethernet
    frame[16..18].copy_from_slice(&[0x08, 0x00]); // Protocol type: IPv4
    frame[18] = 6; // Hardware address length
    frame[19] = 4; // Protocol address length
    frame[20..22].copy_from_slice(&[0, opcode]);
    frame
}
