//! Detects when another program steers replies to the source but fails to mirror the resulting MAC
//! bindings to the followers (`not-mirrored`).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_contract::words::names;
use neighsteer_ovn::{
    mirroring::mirror::GroupMembers,
    model::{routes::Routing, topology::BridgeGroup},
};

use super::{Fault, fault::network_names};
use crate::{
    evidence::{Bindings, is_link_local},
    incidents::Cause,
};

/// Minimum number of neighbours that only the source has, to say that nothing mirrors. Below this,
/// `answer-lost` reports any that pods need.
const MIN_NEIGHBOURS: usize = 3;
/// Maximum number of addresses to examine.
const MAX_ADDRESSES: usize = 20_000;

/// Looks for the source's MAC bindings that followers lack. `nodes` lists the addresses from
/// Node objects.
#[must_use]
pub fn not_mirrored(
    group: &BridgeGroup,
    bindings: Bindings<'_>,
    routing: &Routing,
    nodes: impl IntoIterator<Item = IpAddr>,
) -> Option<Fault> {
    let followers = group.followers.iter();
    let followers: Vec<_> = followers.filter(|it| bindings.has_read(it)).collect();

    // Exclude nodes, since OVN-Kubernetes creates static bindings for them on followers.
    let nodes: BTreeSet<_> = nodes
        .into_iter()
        .chain(routing.routes().node_addresses())
        .collect();
    let index = bindings.index();
    let members = GroupMembers::for_group(group, Arc::default());
    // The addresses that no follower has, and those that only some have.
    let (mut unmirrored, mut incomplete) = (Vec::new(), Vec::new());
    let mut lacking = BTreeSet::new();
    for ip in index.addresses(MAX_ADDRESSES) {
        let macs: BTreeMap<_, _> = index.macs(ip).into_iter().collect();
        let source_mac = macs.get(&group.source.external_port);
        if is_link_local(ip)
            || nodes.contains(&ip)
            || index.source_timestamp(ip).is_none()
            || source_mac.is_none_or(|mac| members.exclusion_reason(ip, *mac).is_some())
        {
            continue;
        }
        let ports = followers.iter().map(|follower| &follower.external_port);
        let without_row: Vec<_> = ports.filter(|port| !macs.contains_key(port)).collect();
        match without_row.len() {
            0 => {}
            count if count == followers.len() => unmirrored.push(ip),
            _ => {
                incomplete.push(ip);
                lacking.extend(without_row);
            }
        }
    }

    let bridge = &group.bridge;
    let fault = Fault {
        advice: "check that ovnkube-node runs on this node, and read its log".to_owned(),
        ..Fault::for_bridge(bridge, Cause::NotMirrored, "followers")
    };
    if unmirrored.len() >= MIN_NEIGHBOURS {
        return Some(Fault {
            what: format!(
                "another program steers {bridge}, and nothing mirrors its bindings: only the \
                 source has MAC bindings for {}",
                names(&unmirrored)
            ),
            effect: "the other networks cannot reach these or any new neighbours".to_owned(),
            networks: network_names(&group.followers),
            neighbours: unmirrored.iter().map(ToString::to_string).collect(),
            ..fault
        });
    }
    let routers = followers.into_iter();
    let networks = network_names(routers.filter(|it| lacking.contains(&it.external_port)));
    (!incomplete.is_empty()).then(|| Fault {
        what: format!(
            "another program steers {bridge}, and has not mirrored the source's MAC bindings for \
             {} to the routers of {}",
            names(&incomplete),
            names(&networks)
        ),
        effect: "a router without a row gets no reply, and cannot reach that neighbour".to_owned(),
        networks,
        neighbours: incomplete.iter().map(ToString::to_string).collect(),
        ..fault
    })
}
