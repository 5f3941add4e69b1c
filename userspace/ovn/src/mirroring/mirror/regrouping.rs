//! Assigns slots to a group's ports and computes the difference when its membership changes.
//!
//! A slot is the small integer that stands for a port in the mirror's table.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{
    binding_store::Table,
    members::{GroupMembers, Member},
    row_key::Slot,
};

/// The group's members, with the slots of their ports.
#[derive(Clone, Debug, Default)]
pub(super) struct Group {
    pub(super) members: GroupMembers,
    pub(super) source: Option<Slot>,
    pub(super) followers: BTreeMap<Slot, Member>,
}

/// The difference between the old and new membership.
#[derive(Debug, Default)]
pub(super) struct MembershipChange {
    /// Removed followers, including routers that were recreated under the same name.
    pub(super) removed: Vec<Slot>,
    /// The new followers, including those whose router was recreated.
    pub(super) added: Vec<Slot>,
    /// Existing followers whose age threshold changed.
    pub(super) age_changed: Vec<Slot>,
    /// Whether the source, the on-link addresses, the recipients or the nodes without static
    /// bindings have changed.
    pub(super) affects_all_rows: bool,
    /// The addresses that were added to or removed from `GroupMembers::node_ips`.
    pub(super) changed_node_ips: Vec<IpAddr>,
}

impl Group {
    /// Returns whether `slot` belongs to the source or a follower.
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.source == Some(slot) || self.followers.contains_key(&slot)
    }

    /// Replaces the members and returns the difference, or `None` if they are unchanged.
    pub(super) fn replace(
        &mut self,
        mut members: GroupMembers,
        table: &mut Table,
    ) -> Option<MembershipChange> {
        // Drop followers that repeat the source's port or an earlier follower's.
        let mut seen: BTreeSet<Arc<str>> = members
            .source
            .iter()
            .map(|member| Arc::clone(&member.port))
            .collect();
        members
            .followers
            .retain(|member| seen.insert(Arc::clone(&member.port)));
        if members == self.members {
            return None;
        }

        let changed_node_ips = members
            .node_ips
            .symmetric_difference(&self.members.node_ips);
        let mut change = MembershipChange {
            affects_all_rows: members.source != self.members.source
                || members.on_link != self.members.on_link
                || members.recipients != self.members.recipients
                || members.nodes != self.members.nodes,
            changed_node_ips: changed_node_ips.copied().collect(),
            ..MembershipChange::default()
        };
        let source = members.source.as_ref();
        self.source = source.map(|source| table.intern_port(&source.port));

        let mut old_followers = std::mem::take(&mut self.followers);
        for member in &members.followers {
            let slot = table.intern_port(&member.port);
            match old_followers.remove(&slot) {
                Some(existing) if existing.datapath == member.datapath => {
                    if existing.age != member.age {
                        change.age_changed.push(slot);
                    }
                }
                // The datapath differs, so the router was recreated under the same name.
                Some(_) => {
                    change.removed.push(slot);
                    change.added.push(slot);
                }
                None => change.added.push(slot),
            }
            self.followers.insert(slot, member.clone());
        }
        change.removed.extend(old_followers.into_keys());
        self.members = members;
        Some(change)
    }
}
