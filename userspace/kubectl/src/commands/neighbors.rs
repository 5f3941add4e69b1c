//! Implements `neighbors`, which compares each agent's view of an address and looks up the
//! Kubernetes objects that own it.

use std::collections::BTreeSet;

use neighsteer_contract::{
    lists::List,
    neighbors::{AddressOrMac, Neighbor},
    text::Text,
};

use crate::{
    api::{
        Api, Error, Query,
        objects::{EGRESS_IPS, NODES, SERVICES},
    },
    clock::now_ms,
    fleet::{Fleet, agents::Agent, port_forward_or_exec},
    merge::{
        Coverage, caveats,
        neighbors::{Merger, NeighborsReport},
        owners::Owners,
    },
};

/// Maximum number of addresses to compare for one MAC. Each address costs a command on every node.
pub(super) const MAX_ADDRESSES: usize = 4;

pub(super) async fn run(
    fleet: &Fleet,
    wanted: AddressOrMac,
) -> anyhow::Result<(NeighborsReport, Coverage)> {
    let fetch_entries = async |agent: &Agent, wanted: AddressOrMac| {
        let text = wanted.to_string();
        let via_port_forward = async {
            let route = format!("/neighbors?only={text}");
            let mut entries: Vec<Neighbor> = fleet.http_get(agent, &route).await?;
            // An agent that ignored the query string would add other hosts' addresses.
            entries.retain(|entry| wanted.matches(entry));
            Ok(entries)
        };
        let via_exec = async {
            let (List(entries), _): (List<Neighbor>, _) =
                fleet.exec_json(agent, &["neighbors", &text]).await?;
            Ok(entries)
        };
        port_forward_or_exec(via_port_forward, via_exec).await
    };

    // Resolve a MAC to its addresses first. Querying only by MAC would miss nodes that map the same
    // address to a different MAC.
    let mut addresses = BTreeSet::new();
    let mut mac_lookup_coverage = Coverage::default();
    match wanted {
        AddressOrMac::Address(address) => {
            addresses.insert(address);
        }
        AddressOrMac::Mac(_) => {
            let query = async |agent: &Agent| fetch_entries(agent, wanted).await;
            let merge = |_: &Agent, entries: Vec<Neighbor>| {
                addresses.extend(entries.iter().map(|entry| entry.address))
            };
            mac_lookup_coverage = fleet
                .query_each(fleet.agents_with_ovn(), query, merge)
                .await?;
        }
    }

    // Fetch every node's entries for those addresses, skipping nodes that have already failed.
    let mut addresses = addresses.into_iter();
    let targets: Vec<_> = addresses.by_ref().take(MAX_ADDRESSES).collect();
    let query = async |agent: &Agent| {
        let mut node_entries = Vec::new();
        for &address in &targets {
            let entries = fetch_entries(agent, AddressOrMac::Address(address)).await?;
            node_entries.extend(entries.into_iter().filter(|entry| entry.address == address));
        }
        fleet.add_caveats(agent, node_entries.iter().filter_map(caveats::for_neighbor));
        Ok(node_entries)
    };
    let mut merger = Merger::default();
    let agents = fleet
        .agents_with_ovn()
        .filter(|agent| !mac_lookup_coverage.unanswered.contains_key(&agent.node));
    let merge = |agent: &Agent, entries| merger.add(&agent.node, entries);
    let mut coverage = fleet.query_each(agents, query, merge).await?;
    coverage.unanswered.extend(mac_lookup_coverage.unanswered);
    for (node, caveats) in mac_lookup_coverage.caveats {
        coverage.add_caveats(&node, caveats);
    }

    // Look up the owner of every address and MAC that the report mentions.
    let owner_keys = targets
        .into_iter()
        .map(AddressOrMac::Address)
        .chain([wanted]);
    let mut owners = Owners::new(owner_keys.chain(merger.macs().map(AddressOrMac::Mac)));
    let notes = find_owners(&fleet.api, &mut owners).await;
    let mut report = merger.finish(wanted, &owners, now_ms());
    // The addresses beyond the limit are listed, but not compared.
    report.more_addresses = addresses.collect();
    report.notes = notes;
    Ok((report, coverage))
}

/// Fills `owners` from the Nodes, EgressIPs and services. Returns a note for each kind that could
/// not be listed.
async fn find_owners(api: &Api, owners: &mut Owners) -> Vec<Text> {
    let unfiltered = |path| Query {
        path,
        ..Query::default()
    };
    let nodes = api
        .list(unfiltered(NODES), |node| owners.add_node(&node))
        .await;
    let egress_ips = api
        .list(unfiltered(EGRESS_IPS), |egress_ip| {
            owners.add_egress_ip(&egress_ip)
        })
        .await;
    let services = api
        .list(unfiltered(SERVICES), |service| owners.add_service(&service))
        .await;
    let results = [
        ("Nodes", nodes),
        ("EgressIPs", egress_ips),
        ("services", services),
    ];
    results
        .into_iter()
        .filter_map(|(kind, result)| match result {
            // `NotFound` means the cluster doesn't have this resource type, so there are no owners
            // to find.
            Ok(()) | Err(Error::NotFound(_)) => None,
            Err(error) => Some(Text::new(format!("{kind} were not searched: {error}"))),
        })
        .collect()
}
