//! Builds remediation advice tailored to the address family and the kind of MAC involved.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer_common::ids::Mac;

/// Returns the Linux command for announcing an address.
pub(super) fn announce_command(address: IpAddr) -> String {
    match address {
        IpAddr::V4(_) => format!("`arping -U -I INTERFACE {address}`"),
        IpAddr::V6(_) => format!("`ndptool -t na -U -i INTERFACE -T {address} send`"),
    }
}

/// Like [`announce_command`], but suggests an ARP reply if this node's routers do not learn from
/// the host's ARP requests.
pub(super) fn announce_to_routers_command(
    address: IpAddr,
    routers_learn_from_requests: bool,
) -> String {
    if address.is_ipv4() && !routers_learn_from_requests {
        format!(
            "`arping -A -I INTERFACE {address}`; OVN ignores ARP requests from outside the \
             node's subnet"
        )
    } else {
        announce_command(address)
    }
}

/// Returns advice for an address claimed by several MACs. If one of them claims many addresses,
/// `proxy` holds the address count and that MAC.
pub(super) fn for_dispute(
    address: IpAddr,
    macs: &BTreeSet<Mac>,
    proxy: Option<(usize, Mac)>,
) -> String {
    let (protocol, multihoming_rule) = match address {
        IpAddr::V4(_) => ("ARP", "must answer on only one of them (arp_ignore)"),
        IpAddr::V6(_) => ("NDP", "must have the address on only one of them"),
    };
    if let Some((count, mac)) = proxy {
        return format!(
            "{mac} answers for {count} addresses of different hosts: turn off proxy {protocol} \
             on it"
        );
    }
    // VRRP's virtual MACs are 00:00:5e:00:01:VRID for IPv4, and 00:00:5e:00:02:VRID for IPv6.
    let virtual_mac = macs.iter().find_map(|mac| match mac.0 {
        [0, 0, 0x5e, 0, 1 | 2, router] => Some((mac, router)),
        _ => None,
    });
    if let Some((mac, router)) = virtual_mac {
        return format!(
            "{mac} is the virtual MAC of VRRP router {router}: look for a second interface of \
             its master first, since a host with several interfaces {multihoming_rule}; \
             otherwise remove the address from the other host"
        );
    }
    if look_like_same_nic(macs) {
        return format!(
            "these MACs are consecutive, like the ports of one network card: a host with several \
             ports {multihoming_rule}; for MetalLB, name the interface in the L2Advertisement"
        );
    }
    format!(
        "look up these MACs in the switch, and remove the address from all hosts but one (VRRP \
         routers or load balancer nodes may both be active); if the MACs are ports of one host, \
         it {multihoming_rule}"
    )
}

/// Whether the MACs look like ports on one quad-port NIC: at least two, universally administered,
/// and at most 3 apart.
fn look_like_same_nic(macs: &BTreeSet<Mac>) -> bool {
    let to_u64 = |Mac([a, b, c, d, e, f]): Mac| u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
    macs.first().zip(macs.last()).is_some_and(|(first, last)| {
        const LOCALLY_ADMINISTERED: u8 = 0x02;
        let Mac([first_octet, ..]) = *first;
        let is_local = first_octet & LOCALLY_ADMINISTERED != 0;
        !is_local && (1..=3).contains(&(to_u64(*last) - to_u64(*first)))
    })
}
