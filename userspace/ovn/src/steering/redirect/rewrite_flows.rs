//! Builds the OpenFlow flows that implement redirects.
//!
//! A packet addressed to an old MAC hits an entry flow in table 0 exactly once. That flow resubmits
//! it to [`TABLE`], which may rewrite the MAC, and then back to table 0 so that ovnkube-node's
//! flows handle it as usual.
//!
//! Only packets from routers may reach [`TABLE`]. A lookup there makes Open vSwitch include the
//! destination address in the datapath flow, so the host's tunnel traffic would need one datapath
//! flow per remote node.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv6Addr},
};

use neighsteer_common::ids::Mac;
use neighsteer_openflow::{
    ids::Cookie,
    matching::{Match, Protocol},
    rewrite_flow::{Rewrite, RewriteFlow},
};

use super::Redirect;
use crate::model::{
    prefix::Prefix,
    topology::{BridgeGroup, host_endpoint::host_port},
};

/// The cookie for redirect flows (`neigrdir` in ASCII). All our cookies share the same upper half.
pub const COOKIE: Cookie = Cookie::own(*b"rdir");
/// The OpenFlow table whose flows rewrite the destination MAC.
pub const TABLE: u8 = 53;
/// How often the agent reinstalls redirect flows to stop them from expiring, in milliseconds.
pub const RENEW_MS: u64 = 1_000;
/// The hard timeout for redirect flows, in seconds. It is short because a dead agent would not
/// notice the address moving back.
const HARD_TIMEOUT: u16 = 5;
/// The hard timeout for flows that exempt packets from rewriting, in seconds. Flows expire
/// individually, and a rewrite must not outlive its exemptions.
const EXEMPTION_TIMEOUT: u16 = HARD_TIMEOUT + 1;

/// The priority of the table 0 flows that resubmit to [`TABLE`]. It is above all OVN-Kubernetes
/// flows, which go up to 700.
const ENTRY_PRIORITY: u16 = 1_000;
/// The priority of the table 0 flows that keep non-router traffic out of [`TABLE`].
const BYPASS_PRIORITY: u16 = ENTRY_PRIORITY + 1;
/// The priority of the flows that exempt NS and NA from all rewrites.
const NDP_PRIORITY: u16 = 40;
/// The priority of the flows that rewrite packets addressed to the neighbour itself.
const ADDRESS_PRIORITY: u16 = 30;
/// The priority of the flows that exempt on-link destinations from a next hop's rewrite.
const ON_LINK_PRIORITY: u16 = 20;
/// The priority of the flows that rewrite packets routed through the neighbour.
const ROUTED_PRIORITY: u16 = 10;

/// Resubmits to table 0, so that ovnkube-node's flows handle the packet and it never visits `TABLE`.
const SKIP_REWRITE_TABLE: Rewrite = Rewrite::Once(0);

const LINK_LOCAL: Prefix = Prefix {
    address: IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)),
    length: 10,
};
/// The ICMPv6 types for NS and NA. Like ARP, these target a specific MAC and are never rewritten.
const NDP_TYPES: [u8; 2] = [135, 136];

/// The flows that implement a bridge's redirects; empty without redirects.
#[must_use]
pub fn flows(group: &BridgeGroup, redirects: &[Redirect]) -> BTreeSet<RewriteFlow> {
    let mut flows = BTreeSet::new();
    for redirect in redirects {
        let protocol = match redirect.ip {
            IpAddr::V4(_) => Protocol::Ip,
            IpAddr::V6(_) => Protocol::Ipv6,
        };
        let rewrite = Rewrite::Destination(redirect.to);
        for old_mac in &redirect.from {
            let to_old_mac = Match {
                dl_dst: Some(*old_mac),
                protocol: Some(protocol),
                ..Match::default()
            };
            let from_router = Match {
                dl_src: Some(group.bridge_mac),
                dl_vlan: group.gateway_vlan,
                ..to_old_mac.clone()
            };
            // The entry flow, which passes the packet through `TABLE` once.
            flows.insert(RewriteFlow {
                table: 0,
                ..flow(ENTRY_PRIORITY, &from_router, None, Rewrite::Once(TABLE))
            });
            flows.extend(bypass_flows(group, protocol));

            // Rewrite packets for the neighbour itself, and then those routed through it.
            let address = Some(host_prefix(redirect.ip));
            flows.insert(flow(ADDRESS_PRIORITY, &to_old_mac, address, rewrite));
            let rewrites_routed_packets = redirect.routed.contains(old_mac);
            if rewrites_routed_packets {
                flows.insert(flow(ROUTED_PRIORITY, &to_old_mac, None, rewrite));
                for prefix in direct_prefixes(group, redirect.ip) {
                    flows.insert(flow(
                        ON_LINK_PRIORITY,
                        &to_old_mac,
                        Some(prefix),
                        Rewrite::Keep,
                    ));
                }
            }
        }
    }

    if !flows.is_empty() {
        for matches in ndp_matches() {
            flows.insert(flow(NDP_PRIORITY, &matches, None, Rewrite::Keep));
        }
    }
    flows
}

impl Redirect {
    /// Returns the old MACs that are rewritten in packets for `address`, assuming that routers
    /// forward them to the redirected neighbour.
    #[must_use]
    pub fn rewritten_macs(&self, group: &BridgeGroup, address: IpAddr) -> BTreeSet<Mac> {
        let is_exempt = direct_prefixes(group, self.ip).any(|prefix| prefix.contains(address));
        if address == self.ip {
            self.from.clone()
        } else if is_exempt || address.is_ipv4() != self.ip.is_ipv4() {
            BTreeSet::new()
        } else {
            self.routed.clone()
        }
    }
}

/// Returns the directly reachable prefixes in the same IP family as `next_hop`.
fn direct_prefixes(group: &BridgeGroup, next_hop: IpAddr) -> impl Iterator<Item = Prefix> {
    let on_link = &group.on_link;
    let subnets = || {
        on_link
            .networks()
            .chain(on_link.masquerade())
            .chain([LINK_LOCAL])
    };
    let off_subnet_hops = on_link
        .next_hops()
        .filter(move |hop| !subnets().any(|subnet| subnet.contains(*hop)));
    subnets()
        .chain(off_subnet_hops.map(host_prefix))
        .filter(move |prefix| prefix.address.is_ipv4() == next_hop.is_ipv4())
}

/// Builds the flows that exempt host and external traffic. The host shares the routers' MAC but has
/// its own neighbour table, and external hosts can spoof that MAC.
fn bypass_flows(group: &BridgeGroup, protocol: Protocol) -> impl Iterator<Item = RewriteFlow> {
    let ports = group
        .ingress_ports()
        .map(|port| port.ofport.into())
        .chain([host_port(&group.host)]);
    ports.map(move |port| RewriteFlow {
        table: 0,
        priority: BYPASS_PRIORITY,
        // Don't match on the old MAC, so that all redirects can share these flows.
        matches: Match {
            in_port: Some(port),
            dl_src: Some(group.bridge_mac),
            dl_vlan: group.gateway_vlan,
            protocol: Some(protocol),
            ..Match::default()
        },
        destination: None,
        action: SKIP_REWRITE_TABLE,
        hard_timeout: EXEMPTION_TIMEOUT,
    })
}

fn ndp_matches() -> [Match; 2] {
    NDP_TYPES.map(|kind| Match {
        protocol: Some(Protocol::Icmp6),
        icmpv6_type: Some(kind),
        ..Match::default()
    })
}

const fn host_prefix(address: IpAddr) -> Prefix {
    let length = if address.is_ipv4() { 32 } else { 128 };
    Prefix { address, length }
}

/// Builds a flow in [`TABLE`]. If `to` is given, it only matches IP destinations in that prefix.
fn flow(priority: u16, matches: &Match, to: Option<Prefix>, action: Rewrite) -> RewriteFlow {
    RewriteFlow {
        table: TABLE,
        priority,
        matches: matches.clone(),
        destination: to.map(|prefix| (prefix.network().address, prefix.length)),
        action,
        hard_timeout: match action {
            Rewrite::Keep => EXEMPTION_TIMEOUT,
            _ => HARD_TIMEOUT,
        },
    }
}
