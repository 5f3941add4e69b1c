//! The ports that are known, by name and number.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use super::{Owner, Target, Treatment};
use crate::base::time::Millis;

/// A number that stands for a router port. It is never reused for another port.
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
    /// The port's bridge, and which writes are allowed there; `None` if the agent does not manage its static bindings.
    pub(super) role: Option<Target>,
    /// The number of the port's rows that neighsteer wrote.
    pub(super) ours: usize,
    /// The number of the port's rows of other programs, without those of masquerade addresses.
    pub(super) foreign: usize,
    /// The number of all rows of the port.
    pub(super) rows: usize,
    /// No row is inserted before this time, because a transaction found the `Logical_Router_Port` row gone or renamed.
    pub(super) backoff_until: Option<Millis>,
    /// How many consecutive transactions found the `Logical_Router_Port` row gone or renamed.
    pub(super) guard_failures: u32,
}

impl Port {
    /// The port's count of rows for `owner`: `ours`, also for an earlier release, or `foreign`. `None` without an
    /// owner.
    pub(super) fn rows_of(&mut self, owner: Option<Owner>) -> Option<&mut usize> {
        Some(match owner? {
            Owner::Ours | Owner::Earlier => &mut self.ours,
            Owner::Foreign => &mut self.foreign,
        })
    }

    pub(super) fn treatment(&self) -> Option<Treatment> {
        Some(self.role.as_ref()?.treatment)
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.treatment().is_some_and(Treatment::is_urgent)
    }
}

/// All ports, in order of their numbers.
#[derive(Clone, Debug, Default)]
pub(super) struct Ports {
    pub(super) by_id: BTreeMap<PortId, Port>,
    by_name: BTreeMap<Arc<str>, PortId>,
    next: u32,
}

impl Ports {
    /// A port's number. An unknown port gets a new one.
    pub(super) fn intern(&mut self, name: &Arc<str>) -> PortId {
        if let Some(id) = self.by_name.get(name) {
            return *id;
        }
        let id = PortId(self.next);
        self.next = self.next.saturating_add(1);
        self.by_name.insert(Arc::clone(name), id);
        let port = Port {
            name: Arc::clone(name),
            ..Port::default()
        };
        self.by_id.insert(id, port);
        id
    }

    /// Forgets a port that is no target and has no rows.
    pub(super) fn tidy(&mut self, id: PortId) {
        let idle = |port: &Port| port.role.is_none() && port.rows == 0;
        if self.by_id.get(&id).is_some_and(idle)
            && let Some(port) = self.by_id.remove(&id)
        {
            self.by_name.remove(&port.name);
        }
    }
}
