//! The mirrors of all bridges, which share one monitor of `MAC_Binding`. Each row is stored once.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use super::Mirror;
use crate::{
    base::time::Now,
    mirroring::mirror::{BindingRow, GroupMembers, Settings, Table},
    ovsdb::Uuid,
};

/// The members of each bridge's group, by bridge name.
type Groups = BTreeMap<Arc<str>, GroupMembers>;

/// One mirror for each bridge. Each stores only the rows of its own routers, and rows follow a router that moves to
/// another bridge.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct MirrorSet {
    /// The mirrors, by bridge name.
    pub mirrors: BTreeMap<Arc<str>, Mirror>,
    settings: Settings,
    /// The bridge whose mirror gets a port's rows, by port name.
    bridges: HashMap<Arc<str>, Arc<str>>,
    /// The rows of ports that are in no group, while the OVSDB monitor shows them. If such a port joins a group, the
    /// monitor does not send its rows again.
    unassigned: Table,
}

impl MirrorSet {
    /// A set without mirrors. Each later one gets these settings.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Announces the groups that [`set_groups`](Self::set_groups) will get once the rows of their ports have arrived.
    /// New bridges get a mirror, which collects these rows. A router that is to move keeps its mirror until then.
    pub fn announce_groups(&mut self, groups: &Groups) {
        for (bridge, members) in groups {
            if !self.mirrors.contains_key(bridge) {
                let mirror = Mirror::new(self.settings);
                self.mirrors.insert(Arc::clone(bridge), mirror);
            }
            for port in members.ports() {
                let entry = self.bridges.entry(Arc::clone(port));
                entry.or_insert_with(|| Arc::clone(bridge));
            }
        }
    }

    /// Gives each mirror its group and the rows of that group's ports. Drops the mirrors of other bridges.
    pub fn set_groups(&mut self, groups: &Groups, now: Now) {
        self.bridges.clear();
        self.announce_groups(groups);
        let mut moving = self
            .unassigned
            .take_rows(|port| self.bridges.contains_key(port));
        for (bridge, mirror) in &mut self.mirrors {
            let is_leaving = |port: &str| self.bridges.get(port) != Some(bridge);
            moving.extend(mirror.table.take_rows(is_leaving));
        }
        self.mirrors.retain(|bridge, _| groups.contains_key(bridge));
        // A mirror must have a new member's rows before it gets that member, or it would insert them again.
        for row in &moving {
            self.upsert(row, now);
        }
        for (bridge, mirror) in &mut self.mirrors {
            if let Some(members) = groups.get(bridge) {
                mirror.set_group(members.clone(), now);
            }
        }
    }

    /// Passes a new or changed row to the mirror of its port's bridge.
    pub fn upsert(&mut self, row: &BindingRow, now: Now) {
        let owner = self.bridges.get(&row.port);
        match owner {
            Some(_) => self.unassigned.remove(row.uuid),
            None => self.unassigned.upsert(row),
        }
        for (bridge, mirror) in &mut self.mirrors {
            if owner == Some(bridge) {
                mirror.upsert(row, now);
            } else {
                // An update may have changed the row's port.
                mirror.remove(row.uuid, now);
            }
        }
    }

    /// Removes a deleted `MAC_Binding` row from the mirror that stores it, or from the rows of ports without a group.
    pub fn remove(&mut self, uuid: Uuid, now: Now) {
        self.unassigned.remove(uuid);
        for mirror in self.mirrors.values_mut() {
            mirror.remove(uuid, now);
        }
    }
}
