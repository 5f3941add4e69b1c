//! Selects the frames to trace when recording a bundle, prioritising the ones that `why --from` is
//! most likely to need.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_diagnosis::{evidence::BindingTable, incidents::Neighbor, why::check_route};
use neighsteer_openflow::unixctl::FdbEntry;
use neighsteer_ovn::{
    model::{
        gateway::{Gateway, Northbound},
        topology::BridgeGroup,
    },
    steering::plan::COOKIE,
};

use super::{
    frames::{Frame, Frames},
    running,
};
use crate::{
    agent::{
        api::socket::{Command, IncidentsAnswer},
        model::Model,
        monitor::resubmits::flow as trace_input,
    },
    cli::bundle::{Bundle, parts},
};

/// Addresses from the documentation ranges. Their traces stand in for any destination behind a next
/// hop.
pub(super) const REMOTE_ADDRESSES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 77)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 0x77)),
];
/// Maximum number of neighbours to trace. The limit applies separately to neighbours in open
/// incidents and to all others (most recently seen first). Next hops and `--address` values are
/// exempt.
const MAX_NEIGHBOURS: usize = 32;

/// Calls `trace` with the bridge name and `ofproto/trace` packet fields for each frame that `why`
/// may need, starting with the `requested` addresses. Stops at the first error.
pub(crate) async fn trace_frames(
    bundle: &Bundle,
    model: &Model,
    requested: &[IpAddr],
    mut trace: impl AsyncFnMut(&str, &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let node = RecordedNode::from_bundle(bundle)?;
    let bridges = model
        .topology()
        .groups
        .iter()
        .map(|group| RecordedBridge::from_bundle(bundle, model, group))
        .collect::<anyhow::Result<Vec<_>>>()?;

    let incidents = bundle
        .answer::<IncidentsAnswer>(Command::Incidents)
        .unwrap_or_default()
        .open;
    let incident_addresses = incidents
        .iter()
        .filter_map(|incident| incident.issue.subject.address());
    let next_hops: BTreeSet<IpAddr> = model
        .rows()
        .routes
        .values()
        .flat_map(|route| route.next_hop.parse())
        .collect();
    let high_priority = REMOTE_ADDRESSES
        .into_iter()
        .chain(next_hops)
        .chain(incident_addresses.take(MAX_NEIGHBOURS));
    let mut others: Vec<_> = node.agent_neighbours.iter().collect();
    others.sort_by_key(|entry| Reverse(entry.claims.first().map(|claim| claim.last_ms)));
    // If no agent was running, the routers' bindings are the only source of neighbours.
    let learnt = bridges.iter().flat_map(|bridge| &bridge.neighbours);
    let others = others
        .iter()
        .map(|entry| entry.address)
        .chain(learnt.copied());

    let mut traced_addresses = BTreeSet::new();
    let tiers = [
        Tier {
            addresses: requested.to_vec(),
            limit: usize::MAX,
        },
        Tier {
            addresses: high_priority.collect(),
            limit: usize::MAX,
        },
        Tier {
            addresses: others.collect(),
            limit: MAX_NEIGHBOURS,
        },
    ];
    for Tier { addresses, limit } in tiers {
        // Trace requests last. On an unsteered bridge they are flooded to all routers, which makes
        // their traces long.
        let mut requests = Vec::new();
        // `insert` returns `false` for an address that has been traced already.
        for address in addresses
            .into_iter()
            .filter(|address| traced_addresses.insert(*address))
            .take(limit)
        {
            for bridge in &bridges {
                let name = &*bridge.group.bridge;
                let frames = bridge.frames(&node, address)?;
                for (port, fields) in frames.replies_and_packets {
                    trace(name, &trace_input(port, &fields)).await?;
                }
                requests.extend(frames.requests.into_iter().map(|frame| (name, frame)));
            }
        }
        for (name, (port, fields)) in requests {
            trace(name, &trace_input(port, &fields)).await?;
        }
    }
    Ok(())
}

/// Addresses of equal priority, of which at most `limit` are traced.
struct Tier {
    addresses: Vec<IpAddr>,
    limit: usize,
}

struct FramesToTrace {
    replies_and_packets: Vec<Frame>,
    requests: Vec<Frame>,
}

struct RecordedNode {
    northbound: Northbound,
    agent_neighbours: Vec<Neighbor>,
}

impl RecordedNode {
    fn from_bundle(bundle: &Bundle) -> anyhow::Result<Self> {
        Ok(Self {
            northbound: bundle.northbound()?,
            agent_neighbours: bundle.answer(Command::Neighbours).unwrap_or_default(),
        })
    }
}

/// MACs by router port and address.
type Macs = BTreeMap<(Arc<str>, IpAddr), Mac>;

struct RecordedBridge<'a> {
    group: &'a BridgeGroup,
    gateway: Gateway,
    fdb: Vec<FdbEntry>,
    has_our_flows: bool,
    /// External ports for which the bundle contains both learnt and static bindings.
    ports: BTreeSet<Arc<str>>,
    static_macs: Macs,
    learnt: BindingTable,
    /// The addresses that `learnt` has rows for.
    neighbours: BTreeSet<IpAddr>,
}

impl<'a> RecordedBridge<'a> {
    fn from_bundle(bundle: &Bundle, model: &Model, group: &'a BridgeGroup) -> anyhow::Result<Self> {
        let addresses = bundle.host()?.links.addresses.remove(&*group.bridge);
        let gateway = Gateway::for_group(group)
            .with_nat_addresses(model.rows())
            .with_host_addresses(addresses.unwrap_or_default());
        let mut fdb = bundle.fdb(&group.bridge)?;
        fdb.retain(|entry| entry.vlan == gateway.vlan());
        let flows = bundle.flows(&group.bridge)?;
        let ports: BTreeSet<_> = group
            .routers()
            .map(|router| Arc::clone(&router.external_port))
            .collect();
        let manifest = &bundle.manifest;
        let omitted_ports = &manifest.bindings_left_out | &manifest.static_bindings_left_out;
        let ports = &ports - &omitted_ports;
        let static_macs = bundle
            .static_rows(&ports)?
            .into_iter()
            .filter_map(|row| {
                let port_and_ip = (row.port, row.ip?);
                Some((port_and_ip, row.mac?))
            })
            .collect();
        let learnt = bundle.binding_rows(parts::BINDINGS, &ports)?;
        Ok(Self {
            group,
            gateway,
            fdb,
            has_our_flows: flows
                .iter()
                .any(|installed| installed.flow.cookie == COOKIE),
            ports,
            static_macs,
            neighbours: learnt.iter().map(|row| row.ip).collect(),
            learnt: BindingTable::from_rows(learnt),
        })
    }

    /// Returns the frames to trace for `address` from every router and its pods.
    fn frames(&self, node: &RecordedNode, address: IpAddr) -> anyhow::Result<FramesToTrace> {
        let group = self.group;
        let northbound = &node.northbound;
        let mut replies_and_packets = Vec::new();
        let mut requests = Vec::new();
        // Caches `last_claimed_mac` by neighbour and bound MAC.
        let mut last_seen_macs = BTreeMap::new();
        for router in group
            .routers()
            .filter(|router| self.ports.contains(&router.external_port))
        {
            let pods = northbound
                .pods()
                .filter(|pod| pod.network == router.network);
            // An empty address list stands for the router itself.
            let router_itself: &[IpAddr] = &[];
            let senders = [router_itself]
                .into_iter()
                .chain(pods.map(|pod| &*pod.addresses));
            let mut paths = BTreeSet::new();
            for pod_addresses in senders {
                let route = check_route(
                    northbound,
                    (group, &self.gateway),
                    router,
                    pod_addresses,
                    address,
                );
                // Packets that the host routes don't use the router's bindings.
                if route.is_by_host {
                    continue;
                }
                let neighbours = route.neighbors.into_iter();
                paths.extend(neighbours.map(|neighbour| (neighbour, route.source)));
            }

            // Pick the MAC as `why --from` will, so that it finds these traces.
            for (neighbour, source_ip) in paths {
                let key = (Arc::clone(&router.external_port), neighbour);
                let bound_mac = self
                    .static_macs
                    .get(&key)
                    .copied()
                    .or_else(|| self.learnt.mac(router, neighbour))
                    .or_else(|| {
                        running::shared_lookup_mac(&node.agent_neighbours, group, router, neighbour)
                    });
                let seen_mac = last_seen_macs
                    .entry((neighbour, bound_mac))
                    .or_insert_with(|| {
                        running::last_claimed_mac(
                            &node.agent_neighbours,
                            group,
                            neighbour,
                            bound_mac,
                        )
                    });
                let router_frames =
                    Frames::new(group, router, neighbour, seen_mac.or(bound_mac), &self.fdb);
                let received_reply = None;
                replies_and_packets.extend([
                    router_frames.reply(received_reply)?,
                    router_frames.ping(source_ip, address),
                ]);
                if bound_mac.is_none() || self.has_our_flows {
                    requests.push(router_frames.request());
                }
                if self.has_our_flows {
                    requests.push(router_frames.source_router_request());
                }
            }
        }
        Ok(FramesToTrace {
            replies_and_packets,
            requests,
        })
    }
}
