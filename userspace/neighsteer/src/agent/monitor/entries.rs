//! The list of neighbours that the agent serves.

use super::{Known, Neighbours};
use crate::diagnosis::incidents::{Bindings, Listed, Record};

/// All that the agent knows of a neighbour.
#[derive(Debug)]
pub(crate) struct Entry {
    pub listed: Listed,
    /// How many of the bridge's gateway routers are missing from the counts in `listed`, since their rows are not read.
    pub routers_not_read: usize,
    /// The neighbour's ARP and NDP frames, the MACs in its bindings, and its answers to TCP SYNs and echo requests.
    pub record: Record,
}

impl Neighbours {
    /// The neighbours of all bridges: each address that a host claims or a router has a row for.
    pub(crate) fn entries(&self, known: Known<'_>) -> Vec<Entry> {
        let mut entries = Vec::new();
        for inspection in self.inspections(known) {
            let group = inspection.evidence.group;
            let Some(bridge) = self.bridges.get(&group.bridge) else {
                continue;
            };
            let routers = group.followers.len() + 1;
            let routers_not_read = inspection
                .bindings
                .map_or(routers, Bindings::routers_not_read);
            for (listed, record) in inspection.records(&bridge.destinations) {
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
