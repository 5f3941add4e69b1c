//! Chooses the frames that a bundle has traces of: those that `why` will most likely need.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use super::{
    frames::{Frame, Frames},
    running,
};
use crate::{
    agent::{
        api::{
            answers::Neighbor,
            socket::{Command, IncidentsAnswer},
        },
        model::Model,
        monitor::resubmits::flow,
    },
    cli::bundle::{Bundle, parts},
    diagnosis::{incidents::BindingTable, why::check_route},
    gateway::{Gateway, Northbound},
    ids::Mac,
    openflow::unixctl::FdbEntry,
    plan::COOKIE,
    topology::BridgeGroup,
};

/// Addresses from the documentation ranges. Their traces stand in for any destination behind a next hop.
pub(super) const REMOTE: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(198, 51, 100, 77)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 0x77)),
];
/// A bundle has traces for at most this many neighbours from open incidents, and as many others (last seen first).
/// `--address` and next hops do not count.
const MAX_NEIGHBORS: usize = 32;

/// Calls `trace` with a bridge's name and the packet fields for `ofproto/trace`, for each frame that `why` may need,
/// those of the `given` addresses first. Stops at the first error.
pub(crate) async fn frames(
    bundle: &Bundle,
    model: &Model,
    given: &[IpAddr],
    mut trace: impl AsyncFnMut(&str, &str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let node = Node::of(bundle)?;
    let groups = model.topology().groups.iter();
    let bridges = groups.map(|group| Bridge::of(bundle, model, group));
    let bridges = bridges.collect::<anyhow::Result<Vec<_>>>()?;

    let incidents = bundle.answer::<IncidentsAnswer>(Command::Incidents);
    let incidents = incidents.unwrap_or_default().open;
    let subjects = incidents
        .iter()
        .filter_map(|incident| incident.issue.subject.address());
    let routes = model.rows().routes.values();
    let next_hops: BTreeSet<IpAddr> = routes.flat_map(|route| route.next_hop.parse()).collect();
    let usual = REMOTE.into_iter().chain(next_hops);
    let usual = usual.chain(subjects.take(MAX_NEIGHBORS));
    let mut others: Vec<_> = node.listed.iter().collect();
    others.sort_by_key(|entry| Reverse(entry.claims.first().map(|claim| claim.last_ms)));
    // Without an agent, only the routers know neighbours.
    let learnt = bridges.iter().flat_map(|bridge| &bridge.neighbors);
    let others = others.iter().map(|entry| entry.address);
    let others = others.chain(learnt.copied());

    let mut done = BTreeSet::new();
    let tiers: [(Vec<IpAddr>, usize); 3] = [
        (given.to_vec(), usize::MAX),
        (usual.collect(), usize::MAX),
        (others.collect(), MAX_NEIGHBORS),
    ];
    for (addresses, max) in tiers {
        // Unless the bridge is steered, a request is flooded to all routers, and its trace is long.
        let mut requests = Vec::new();
        for address in addresses
            .into_iter()
            .filter(|address| done.insert(*address))
            .take(max)
        {
            for bridge in &bridges {
                let name = &*bridge.group.bridge;
                let [frames, bridge_requests] = bridge.frames(&node, address)?;
                for (port, fields) in frames {
                    trace(name, &flow(port, &fields)).await?;
                }
                requests.extend(bridge_requests.into_iter().map(|frame| (name, frame)));
            }
        }
        for (name, (port, fields)) in requests {
            trace(name, &flow(port, &fields)).await?;
        }
    }
    Ok(())
}

struct Node {
    northbound: Northbound,
    listed: Vec<Neighbor>,
}

impl Node {
    fn of(bundle: &Bundle) -> anyhow::Result<Self> {
        Ok(Self {
            northbound: bundle.northbound()?,
            listed: bundle.answer(Command::Neighbours).unwrap_or_default(),
        })
    }
}

/// MACs by router port and address.
type Macs = BTreeMap<(Arc<str>, IpAddr), Mac>;

struct Bridge<'a> {
    group: &'a BridgeGroup,
    gateway: Gateway,
    fdb: Vec<FdbEntry>,
    has_our_flows: bool,
    /// The external ports of the routers whose learnt and static bindings the bundle has.
    ports: BTreeSet<Arc<str>>,
    statics: Macs,
    learnt: BindingTable,
    /// The addresses that `learnt` has rows for.
    neighbors: BTreeSet<IpAddr>,
}

impl<'a> Bridge<'a> {
    fn of(bundle: &Bundle, model: &Model, group: &'a BridgeGroup) -> anyhow::Result<Self> {
        let addresses = bundle.host()?.addresses.remove(&*group.bridge);
        let gateway = Gateway::of(group)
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
        let ports = &(&ports - &manifest.bindings_left_out) - &manifest.static_bindings_left_out;
        let statics = bundle
            .static_rows(&ports)?
            .into_iter()
            .filter_map(|row| Some(((row.port, row.ip?), row.mac?)))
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
            statics,
            neighbors: learnt.iter().map(|row| row.ip).collect(),
            learnt: BindingTable::of_rows(learnt),
        })
    }

    /// The frames to trace for an address, for all routers and their pods: first the replies and packets, then the
    /// requests.
    fn frames(&self, node: &Node, address: IpAddr) -> anyhow::Result<[Vec<Frame>; 2]> {
        let group = self.group;
        let northbound = &node.northbound;
        let mut frames = Vec::new();
        let mut requests = Vec::new();
        let mut seen = BTreeMap::new();
        for router in group
            .routers()
            .filter(|router| self.ports.contains(&router.external_port))
        {
            let pods = northbound
                .pods()
                .filter(|pod| pod.network == router.network);
            let senders = [&[][..]].into_iter().chain(pods.map(|pod| &*pod.addresses));
            let mut paths = BTreeSet::new();
            for pod in senders {
                let route = check_route(northbound, (group, &self.gateway), router, pod, address);
                if route.is_by_host {
                    continue;
                }
                let neighbors = route.neighbors.into_iter();
                paths.extend(neighbors.map(|neighbor| (neighbor, route.source)));
            }
            for (neighbor, source) in paths {
                let key = (Arc::clone(&router.external_port), neighbor);
                let bound = self
                    .statics
                    .get(&key)
                    .copied()
                    .or_else(|| self.learnt.mac(router, neighbor))
                    .or_else(|| running::shared_mac(&node.listed, (group, router), neighbor));
                let seen = seen.entry((neighbor, bound));
                let seen =
                    seen.or_insert_with(|| running::last_mac(&node.listed, group, neighbor, bound));
                let router_frames =
                    Frames::new((group, router), (neighbor, seen.or(bound)), &self.fdb);
                frames.extend([
                    router_frames.reply(None)?,
                    router_frames.packet(source, address),
                ]);
                if bound.is_none() || self.has_our_flows {
                    requests.push(router_frames.request());
                }
                if self.has_our_flows {
                    requests.push(router_frames.request_of_source());
                }
            }
        }
        Ok([frames, requests])
    }
}
