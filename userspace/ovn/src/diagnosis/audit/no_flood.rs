//! Finds followers with no-flood on a bridge that delivers NAs or announcements only by flooding them.

use std::{collections::BTreeSet, sync::Arc};

use serde::Serialize;

use super::{
    TrafficKind,
    fan_outs::{floods, outputs_to_all},
    finding::list,
    next_tables::next_tables,
    region::UNTAGGED,
};
use crate::{
    base::text::names,
    ids::OfPort,
    model::topology::BridgeGroup,
    openflow::{Action, Flow, InstalledFlow, PortDescription},
    steering::plan::is_steering,
};

/// Followers that miss neighbour traffic because of their no-flood flags. The released [`Finding`](super::Finding)
/// cannot take a variant for this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "finding", rename = "follower-no-flood")]
#[error("{}; to do: {}", self.trouble(), self.advice())]
pub struct FollowerNoFlood {
    #[serde(skip)]
    bridge: Arc<str>,
    /// The followers' patch ports.
    pub ofports: BTreeSet<OfPort>,
    /// The traffic from the uplink that these ports miss.
    pub traffic: BTreeSet<TrafficKind>,
}

impl FollowerNoFlood {
    /// Finds the affected followers. Returns `None` if no follower is affected, or if the bridge is steered: followers then get their rows from a mirror.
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
        let flagged = ports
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
            if !has_family || !is_flooded || path.iter().copied().any(outputs_to_all) {
                continue;
            }
            for port in flagged.clone() {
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

    /// A sentence that names the flags and their effect.
    #[must_use]
    pub fn trouble(&self) -> String {
        let effect = if self.traffic.contains(&TrafficKind::UnicastNa) {
            "resolve no IPv6 neighbour"
        } else {
            "miss failovers"
        };
        format!(
            "no-flood is set on ports of followers ({}), and no flow delivers {} to them: their \
             networks {effect}",
            names(&self.ofports),
            list(&self.traffic)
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

/// The flows that this traffic takes from the uplink; `None` if an action is unknown. Flows for a part of the traffic,
/// such as one service address, are passed over.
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
        let flows = flows.iter().map(|installed| &installed.flow);
        let covering =
            flows.filter(|flow| flow.table == table && region.is_covered_by(&flow.matches));
        if let Some(flow) = covering.max_by_key(|flow| flow.priority) {
            pending.extend(
                next_tables(flow)?
                    .into_iter()
                    .filter(|next| seen.insert(*next)),
            );
            path.push(flow);
        }
    }
    Some(path)
}
