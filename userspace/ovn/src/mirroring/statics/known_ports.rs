//! Tracks the router ports relevant to static bindings, with a numeric ID, row counts and backoff
//! state for each.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::{Owner, Target, Treatment};
use crate::base::time::Millis;

/// A numeric ID for a router port. IDs are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct PortId(pub(super) u32);

/// Identifies a port's rows for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    pub(super) port: PortId,
    pub(super) ip: IpAddr,
}

/// A router port that has static bindings, or whose static bindings the agent manages.
#[derive(Clone, Debug, Default)]
pub(super) struct Port {
    pub(super) name: Arc<str>,
    /// The port's bridge and what to do with its rows, or `None` if the port is not managed.
    pub(super) target: Option<Target>,
    /// Rows that neighsteer wrote for this port.
    pub(super) our_rows: usize,
    /// Rows that other programs wrote for this port, excluding masquerade addresses.
    pub(super) foreign_rows: usize,
    /// Total number of rows for this port.
    pub(super) rows: usize,
    /// Inserts are suspended until this time because a transaction found the `Logical_Router_Port`
    /// row deleted or renamed.
    pub(super) backoff_until: Option<Millis>,
    /// How many consecutive transactions found the `Logical_Router_Port` row gone or renamed.
    pub(super) missing_port_failures: u32,
}

impl Port {
    /// Returns the row counter for `owner`. Rows from earlier releases count as ours. Rows for
    /// masquerade addresses have no `owner` and no counter.
    pub(super) fn counter_for(&mut self, owner: Option<Owner>) -> Option<&mut usize> {
        match owner? {
            Owner::Ours | Owner::Earlier => Some(&mut self.our_rows),
            Owner::Foreign => Some(&mut self.foreign_rows),
        }
    }

    pub(super) fn treatment(&self) -> Option<Treatment> {
        Some(self.target.as_ref()?.treatment)
    }

    /// Whether our rows for this port must be deleted immediately.
    pub(super) fn needs_cleanup(&self) -> bool {
        self.treatment().is_some_and(Treatment::is_urgent)
    }
}

/// All known ports, indexed by ID and by name.
#[derive(Clone, Debug, Default)]
pub(super) struct Ports {
    pub(super) by_id: BTreeMap<PortId, Port>,
    by_name: BTreeMap<Arc<str>, PortId>,
    next_id: u32,
}

impl Ports {
    /// Returns the ID for `name`, allocating one if needed.
    pub(super) fn intern(&mut self, name: &Arc<str>) -> PortId {
        if let Some(id) = self.by_name.get(name) {
            return *id;
        }
        let id = PortId(self.next_id);
        self.next_id = self.next_id.saturating_add(1);
        self.by_name.insert(Arc::clone(name), id);
        let port = Port {
            name: Arc::clone(name),
            ..Port::default()
        };
        self.by_id.insert(id, port);
        id
    }

    /// Removes the port if it is unmanaged and empty.
    pub(super) fn remove_if_unused(&mut self, id: PortId) {
        let is_unused = |port: &Port| port.target.is_none() && port.rows == 0;
        if self.by_id.get(&id).is_some_and(is_unused)
            && let Some(port) = self.by_id.remove(&id)
        {
            self.by_name.remove(&port.name);
        }
    }
}
