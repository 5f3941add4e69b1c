//! Builds the neighbour list returned by the agent's API.

use neighsteer_diagnosis::{
    evidence::{Bindings, IpTraffic},
    incidents::{ListedNeighbour, Record},
};

use super::{AgentView, NeighbourMonitor, ReadPath};

/// Everything the agent has recorded about a neighbour.
#[derive(Debug)]
pub(crate) struct Entry {
    pub listed: ListedNeighbour,
    /// Number of gateway routers omitted from the counts in `listed` because their rows are not
    /// monitored.
    pub routers_not_read: usize,
    /// The neighbour's ARP and NDP frames, the MACs in its bindings, and its answers to TCP SYNs
    /// and echo requests.
    pub record: Record,
}

impl NeighbourMonitor {
    /// Lists the neighbours on all bridges. An address is included if a host claims it or a router
    /// has a binding for it.
    pub(crate) fn entries(&self, agent: AgentView<'_>, read_path: ReadPath<'_>) -> Vec<Entry> {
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
            for (listed, record) in inspection.records(&bridge.destinations, &traffic) {
                entries.push(Entry {
                    listed,
                    routers_not_read,
                    record,
                });
            }
        }
        entries
    }
}
