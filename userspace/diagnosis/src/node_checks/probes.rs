//! Builds the synthetic ARP and NDP frames used to check a bridge. These probes are only traced,
//! never transmitted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use neighsteer_common::ids::OfPort;
use neighsteer_contract::need::{Observed, Setup};
use neighsteer_openflow::{flow::InstalledFlow, ids::Port};
use neighsteer_ovn::{
    model::{
        constants::{LOCALNET_PORT_KEY, NETWORK_KEY},
        frames::{Message, NeighbourMessage},
        gateway::network_name,
        rows::Rows,
        topology::BridgeGroup,
    },
    steering::plan::MANAGER_COOKIE,
};

use super::{changes::is_for_data, ports::ALWAYS_TRACED_ROUTERS};
use crate::audit::{Fields, PortNames, TrafficKind, neighbour_of, probes};

/// Maximum number of extra followers to trace because a foreign flow matches their port.
const MAX_SUSPECTS: usize = 4;

/// The bridge being checked, along with the database state the checks need.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The bridge's gateway routers.
    pub group: BridgeGroup,
    /// The names of the ports.
    pub names: PortNames,
    /// Ports with `receive` or `forward` disabled. Optionally filled in by the caller.
    pub blocked: BTreeMap<OfPort, &'static str>,
    /// The meter and gateway mode. Optionally filled in by the caller.
    pub setup: Setup,
    /// Problems observed by a running agent. Optionally filled in by the caller.
    pub observed: Observed,
    /// Name and VLAN of each secondary localnet network, keyed by patch port.
    pub(super) localnets: BTreeMap<Arc<str>, (String, Option<u16>)>,
}

/// A frame to trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Probe {
    /// The patch port of the router that sends a request; `None` for a frame from the uplink.
    pub(super) router: Option<OfPort>,
    pub(super) kind: TrafficKind,
    pub(super) vlan: Option<u16>,
}

impl Subject {
    /// Looks up the port names and localnet networks for the group's bridge.
    #[must_use]
    pub fn new(group: &BridgeGroup, rows: &Rows) -> Self {
        Self {
            group: group.clone(),
            names: PortNames::from_rows(rows, &group.bridge),
            blocked: BTreeMap::new(),
            setup: Setup::default(),
            observed: Observed::default(),
            localnets: localnets(group, rows),
        }
    }

    /// Returns the probes to trace, each with its ingress port and header fields. They cover
    /// replies and announcements from the uplink, announcements on each localnet VLAN, and requests
    /// from the source and one follower.
    ///
    /// One follower is normally enough because they all have equivalent flows. Others are included
    /// only if their requests are in `undelivered_probes` or a foreign flow in `installed` matches their port.
    #[must_use]
    pub fn probes(
        &self,
        installed: &[InstalledFlow],
        undelivered_probes: &BTreeSet<Probe>,
    ) -> Vec<(Probe, OfPort, Fields)> {
        let group = &self.group;
        let senders = self.request_senders(installed, undelivered_probes);

        // Frames arriving on the uplink.
        let localnet_vlans: BTreeSet<_> = self
            .localnets
            .values()
            .map(|(_, vlan)| *vlan)
            .filter(|vlan| *vlan != group.gateway_vlan)
            .collect();
        let mut result = Vec::new();
        // The frames are tagged with the group's VLAN, so vary that on a copy of the group.
        let mut vlan_group = group.clone();
        for vlan in [group.gateway_vlan].into_iter().chain(localnet_vlans) {
            vlan_group.gateway_vlan = vlan;
            for (kind, frame) in probes(&vlan_group) {
                if kind.is_multicast() || vlan == group.gateway_vlan {
                    result.push((
                        Probe {
                            router: None,
                            kind,
                            vlan,
                        },
                        group.uplink.ofport,
                        Fields::from_frame(&frame),
                    ));
                }
            }
        }

        // Requests sent by the routers.
        for (kind, message, is_ipv4) in [
            (TrafficKind::BroadcastArp, Message::ArpRequest, true),
            (
                TrafficKind::MulticastNs,
                Message::NeighborSolicitation,
                false,
            ),
        ] {
            let mut node_addresses = group.node_addresses.iter();
            let Some(&ip) = node_addresses.find(|ip| ip.is_ipv4() == is_ipv4) else {
                continue;
            };
            let request = NeighbourMessage {
                message,
                to: neighbour_of(ip),
                mac: group.bridge_mac,
                ip,
                node_mac: group.bridge_mac,
                vlan: group.gateway_vlan,
            };
            let Ok(frame) = request.to_frame() else {
                continue;
            };
            for &port in &senders {
                result.push((
                    Probe {
                        router: Some(port),
                        kind,
                        vlan: group.gateway_vlan,
                    },
                    port,
                    Fields::from_frame(&frame),
                ));
            }
        }
        result
    }

    /// Returns the patch ports of the routers whose requests should be traced.
    fn request_senders(
        &self,
        installed: &[InstalledFlow],
        undelivered_probes: &BTreeSet<Probe>,
    ) -> Vec<OfPort> {
        let mut suspect_ports: BTreeSet<_> = installed
            .iter()
            .map(|installed| &installed.flow)
            .filter(|flow| !flow.cookie.is_own() && flow.cookie != MANAGER_COOKIE)
            .filter(|flow| !is_for_data(&flow.matches))
            .filter_map(|flow| flow.matches.in_port)
            .collect();
        suspect_ports.extend(
            undelivered_probes
                .iter()
                .filter_map(|probe| probe.router.map(Port::from)),
        );

        let ports = || self.group.routers().map(|router| router.ofport);
        let suspects = ports()
            .skip(ALWAYS_TRACED_ROUTERS)
            .filter(|port| suspect_ports.contains(&Port::from(*port)))
            .take(MAX_SUSPECTS);
        ports()
            .take(ALWAYS_TRACED_ROUTERS)
            .chain(suspects)
            .collect()
    }
}

/// Returns the name and VLAN of each secondary localnet network, keyed by patch port.
fn localnets(group: &BridgeGroup, rows: &Rows) -> BTreeMap<Arc<str>, (String, Option<u16>)> {
    let mut found = BTreeMap::new();
    let secondary: BTreeSet<_> = group.secondary.iter().map(|port| &port.name).collect();
    if secondary.is_empty() {
        return found;
    }
    let patch_by_switch_port: BTreeMap<_, _> = rows
        .ports
        .values()
        .filter(|port| secondary.contains(&port.name))
        .filter_map(|port| Some((port.external_ids.get(LOCALNET_PORT_KEY)?, &port.name)))
        .collect();

    for switch in rows.switches.values() {
        let topology = switch.external_ids.get("k8s.ovn.org/topology");
        if topology.is_none_or(|topology| &**topology != "localnet") {
            continue;
        }
        let network = switch.external_ids.get(NETWORK_KEY).unwrap_or(&switch.name);
        for port in switch
            .ports
            .iter()
            .filter_map(|uuid| rows.switch_ports.get(uuid))
        {
            if let Some(patch) = patch_by_switch_port.get(&port.name) {
                found.insert(Arc::clone(patch), (network_name(Some(network)), port.tag));
            }
        }
    }
    found
}
