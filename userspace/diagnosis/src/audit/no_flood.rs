//! Detects followers that miss NAs or announcements because their ports have no-flood set while the
//! bridge relies on flooding to deliver them.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_common::ids::OfPort;
use neighsteer_contract::words::names;
use neighsteer_openflow::{
    description::PortDescription,
    flow::{Action, Flow, InstalledFlow},
};
use neighsteer_ovn::{model::topology::BridgeGroup, steering::plan::is_steering};
use serde::Serialize;

use super::{
    TrafficKind,
    fan_outs::{floods, outputs_to_all},
    finding::comma_separated,
    next_tables::next_tables,
    region::UNTAGGED,
};

/// Followers that miss neighbour traffic because of their no-flood flags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{}; to do: {}", self.description(), self.advice())]
pub struct FollowerNoFlood {
    #[serde(skip)]
    bridge: Arc<str>,
    /// The followers' patch ports.
    pub ofports: BTreeSet<OfPort>,
    /// The traffic from the uplink that these ports miss.
    pub traffic: BTreeSet<TrafficKind>,
}

impl FollowerNoFlood {
    /// Finds the affected followers. Returns `None` if there are none, or if the bridge is steered,
    /// in which case a mirror supplies their rows.
    #[must_use]
    pub fn find(
        group: &BridgeGroup,
        flows: &[InstalledFlow],
        ports: &[PortDescription],
    ) -> Option<Self> {
        if flows.iter().any(|installed| is_steering(&installed.flow)) {
            return None;
        }

        let followers: BTreeSet<_> = group.followers.iter().map(|router| router.ofport).collect();
        let no_flood_ports = ports
            .iter()
            .filter(|port| port.no_flood && followers.contains(&port.ofport));

        let mut ofports = BTreeSet::new();
        let mut traffic = BTreeSet::new();
        for (kind, has_family) in [
            (TrafficKind::UnicastNa, group.ipv6),
            (TrafficKind::BroadcastArp, group.ipv4),
            (TrafficKind::MulticastNa, group.ipv6),
        ] {
            let path = flows_from_uplink(group, flows, kind).unwrap_or_default();
            let is_flooded = path.iter().any(|flow| floods(flow, kind));
            let depends_on_flood =
                has_family && is_flooded && !path.iter().copied().any(outputs_to_all);
            if !depends_on_flood {
                continue;
            }
            for port in no_flood_ports.clone() {
                let output = Action::Output(port.ofport.into());
                if !path.iter().any(|flow| flow.actions.contains(&output)) {
                    ofports.insert(port.ofport);
                    traffic.insert(kind);
                }
            }
        }

        if ofports.is_empty() {
            return None;
        }
        Some(Self {
            bridge: Arc::clone(&group.bridge),
            ofports,
            traffic,
        })
    }

    /// Describes the affected ports and the impact.
    #[must_use]
    pub fn description(&self) -> String {
        let effect = if self.traffic.contains(&TrafficKind::UnicastNa) {
            "cannot resolve IPv6 neighbours"
        } else {
            "miss failovers"
        };
        format!(
            "no-flood is set on follower ports ({}), and no flow delivers {} to them: their \
             networks {effect}",
            names(&self.ofports),
            comma_separated(&self.traffic)
        )
    }

    /// How to clear the flags.
    #[must_use]
    pub fn advice(&self) -> String {
        format!(
            "stop the agent and run `neighsteer cleanup`, or run \
             `ovs-ofctl mod-port {} PORT flood` for each port",
            self.bridge
        )
    }
}

/// Returns the flows that this traffic matches when it arrives on the uplink, or `None` if one has
/// an unknown action. Flows that match only a subset, such as a single service address, are
/// ignored.
fn flows_from_uplink<'a>(
    group: &BridgeGroup,
    flows: &'a [InstalledFlow],
    kind: TrafficKind,
) -> Option<Vec<&'a Flow>> {
    let mut region = kind.region(group, group.uplink.ofport.into());
    region.fields.dl_vlan.get_or_insert(UNTAGGED);
    let mut path = Vec::new();
    let mut pending = vec![0];
    let mut seen = BTreeSet::from([0]);
    while let Some(table) = pending.pop() {
        let covering = flows
            .iter()
            .map(|installed| &installed.flow)
            .filter(|flow| flow.table == table && region.is_covered_by(&flow.matches));
        if let Some(flow) = covering.max_by_key(|flow| flow.priority) {
            for next in next_tables(flow)? {
                if seen.insert(next) {
                    pending.push(next);
                }
            }
            path.push(flow);
        }
    }
    Some(path)
}
