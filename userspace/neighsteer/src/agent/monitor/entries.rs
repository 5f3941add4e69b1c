//! Builds the neighbour list returned by the agent's API.

use neighsteer_diagnosis::{
    evidence::{Bindings, IpTraffic},
    incidents::Neighbor,
};

use super::{AgentView, NeighbourMonitor, ReadPath};

impl NeighbourMonitor {
    /// Lists the neighbours on all bridges. An address is included if a host claims it or a router
    /// has a binding for it.
    pub(crate) fn entries(&self, agent: AgentView<'_>, read_path: ReadPath<'_>) -> Vec<Neighbor> {
        let mut entries = Vec::new();
        for inspection in self.inspections(agent) {
            let group = inspection.evidence.group;
            let Some(bridge) = self.bridges.get(&group.bridge) else {
                continue;
            };
            let routers = group.followers.len() + 1;
            let routers_not_read = inspection
                .bindings
                .map_or(routers, Bindings::routers_not_read);
            let read_path = |path| read_path(&group.bridge, path);
            let traffic = IpTraffic::new(&read_path, &bridge.destinations, &bridge.gateway);
            for neighbor in inspection.records(&bridge.destinations, &traffic) {
                let announcement = self
                    .last_announcement(group, neighbor.address)
                    .filter(|_| neighbor.vlan == group.gateway_vlan.unwrap_or_default());
                entries.push(Neighbor {
                    routers_not_read,
                    announced_by: announcement.map(|announcement| announcement.mac),
                    ..neighbor
                });
            }
        }
        entries
    }
}
