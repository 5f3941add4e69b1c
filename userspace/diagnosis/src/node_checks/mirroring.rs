//! Detects when another program steers replies to the source but fails to mirror the resulting MAC
//! bindings to the followers (`not-mirrored`).

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_contract::words::names;
use neighsteer_ovn::{
    mirroring::mirror::GroupMembers,
    model::{routes::Routing, topology::BridgeGroup},
};

use super::{Fault, fault::network_names};
use crate::{evidence::Bindings, incidents::Cause};

/// Minimum number of unmirrored neighbours to report. Below this, a working mirror may simply have
/// lost a few rows, and `answer-lost` reports any that pods need.
const MIN_NEIGHBOURS: usize = 3;
/// Maximum number of addresses to examine.
const MAX_ADDRESSES: usize = 20_000;

/// Looks for neighbours whose only MAC binding is on the source. `nodes` lists the addresses from
/// Node objects.
#[must_use]
pub fn not_mirrored(
    group: &BridgeGroup,
    bindings: Bindings<'_>,
    routing: &Routing,
    nodes: impl IntoIterator<Item = IpAddr>,
) -> Option<Fault> {
    // There is nothing to compare if the followers' bindings have not been read.
    if bindings.routers_not_read() >= group.followers.len() {
        return None;
    }

    // Exclude nodes, since OVN-Kubernetes creates static bindings for them on followers.
    let nodes: BTreeSet<_> = nodes
        .into_iter()
        .chain(routing.routes().node_addresses())
        .collect();
    let index = bindings.index();
    let members = GroupMembers::for_group(group, Arc::default());
    let mut addresses = index.addresses(MAX_ADDRESSES);
    // Whether only the source has a row for the address, although a mirror should copy it.
    let is_unmirrored = |ip: IpAddr| match index.macs(ip).as_slice() {
        [(port, mac)] => {
            **port == group.source.external_port && members.exclusion_reason(ip, *mac).is_none()
        }
        _ => false,
    };
    addresses.retain(|ip| {
        let is_link_local = matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local());
        !is_link_local && !nodes.contains(ip) && is_unmirrored(*ip)
    });
    if addresses.len() < MIN_NEIGHBOURS {
        return None;
    }

    Some(Fault {
        what: format!(
            "another program steers {}, and nothing mirrors its bindings: only the source \
             has MAC bindings for {}",
            group.bridge,
            names(&addresses)
        ),
        effect: "the other networks cannot reach these or any new neighbours".to_owned(),
        advice: "check that ovnkube-node runs on this node, and read its log".to_owned(),
        networks: network_names(&group.followers),
        neighbours: addresses.iter().map(ToString::to_string).collect(),
        ..Fault::for_bridge(&group.bridge, Cause::NotMirrored, "followers")
    })
}
