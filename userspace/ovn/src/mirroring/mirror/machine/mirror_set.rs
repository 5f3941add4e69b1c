//! Dispatches rows from a single `MAC_Binding` monitor to the per-bridge mirrors, so that each row
//! is stored only once.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use neighsteer_ovsdb::value::Uuid;

use super::Mirror;
use crate::{
    base::time::Now,
    mirroring::mirror::{BindingRow, GroupMembers, Settings, Table},
};

/// The members of each bridge's group, by bridge name.
type Groups = BTreeMap<Arc<str>, GroupMembers>;

/// One mirror for each bridge. Each stores only the rows of its own routers, and rows follow a
/// router that moves to another bridge.
#[derive(Debug, Default)]
pub struct MirrorSet {
    /// The mirrors, by bridge name.
    pub mirrors: BTreeMap<Arc<str>, Mirror>,
    settings: Settings,
    /// Maps each port to the bridge whose mirror stores its rows.
    bridge_by_port: HashMap<Arc<str>, Arc<str>>,
    /// Monitored rows whose port does not belong to any group. They are retained because the
    /// monitor will not resend them if the port joins one later.
    unassigned_rows: Table,
}

impl MirrorSet {
    /// Creates an empty set. Mirrors added later use `settings`.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            ..Self::default()
        }
    }

    /// Prepares for the groups that will be passed to [`set_groups`](Self::set_groups) once their
    /// rows have arrived. A mirror is created for each new bridge to collect those rows. Routers
    /// that are changing bridge stay with their current mirror until then.
    pub fn announce_groups(&mut self, groups: &Groups) {
        for (bridge, members) in groups {
            if !self.mirrors.contains_key(bridge) {
                let mirror = Mirror::new(self.settings);
                self.mirrors.insert(Arc::clone(bridge), mirror);
            }
            for port in members.ports() {
                self.bridge_by_port
                    .entry(Arc::clone(port))
                    .or_insert_with(|| Arc::clone(bridge));
            }
        }
    }

    /// Assigns each mirror its group and moves rows accordingly. Mirrors for bridges not in
    /// `groups` are dropped.
    pub fn set_groups(&mut self, groups: &Groups, now: Now) {
        self.bridge_by_port.clear();
        self.announce_groups(groups);
        let mut moved_rows = self
            .unassigned_rows
            .take_rows(|port| self.bridge_by_port.contains_key(port));
        for (bridge, mirror) in &mut self.mirrors {
            let is_leaving = |port: &str| self.bridge_by_port.get(port) != Some(bridge);
            moved_rows.extend(mirror.table.take_rows(is_leaving));
        }
        self.mirrors.retain(|bridge, _| groups.contains_key(bridge));
        // Transfer the rows before updating the members, or the mirror would insert duplicates.
        for row in &moved_rows {
            self.upsert(row, now);
        }
        for (bridge, mirror) in &mut self.mirrors {
            if let Some(members) = groups.get(bridge) {
                mirror.set_group(members.clone(), now);
            }
        }
    }

    /// Forwards a new or changed row to the mirror responsible for its port.
    pub fn upsert(&mut self, row: &BindingRow, now: Now) {
        let owning_bridge = self.bridge_by_port.get(&row.port);
        match owning_bridge {
            Some(_) => self.unassigned_rows.remove(row.uuid),
            None => self.unassigned_rows.upsert(row),
        }
        for (bridge, mirror) in &mut self.mirrors {
            if owning_bridge == Some(bridge) {
                mirror.upsert(row, now);
            } else {
                // An update may have changed the row's port.
                mirror.remove(row.uuid, now);
            }
        }
    }

    /// Removes a deleted `MAC_Binding` row, whether it is stored in a mirror or unassigned.
    pub fn remove(&mut self, uuid: Uuid, now: Now) {
        self.unassigned_rows.remove(uuid);
        for mirror in self.mirrors.values_mut() {
            mirror.remove(uuid, now);
        }
    }
}
