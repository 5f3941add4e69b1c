//! Numbers the ports of a group's members, and finds what changes when the members are replaced.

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

/// The changes between the former members and the new ones.
#[derive(Debug, Default)]
pub(super) struct Regrouping {
    /// Former followers, and those whose router was recreated under the same name.
    pub(super) gone: Vec<Slot>,
    /// The new followers, including those whose router was recreated.
    pub(super) added: Vec<Slot>,
    /// Followers that stay, but whose age threshold has changed.
    pub(super) aged: Vec<Slot>,
    /// Whether the source, the on-link addresses, the recipients or the nodes without static
    /// bindings have changed.
    pub(super) source: bool,
    /// The addresses that were added to or removed from `GroupMembers::node_ips`.
    pub(super) nodes: Vec<IpAddr>,
}

impl Group {
    /// Whether a port is the source's or a follower's.
    pub(super) fn has(&self, slot: Slot) -> bool {
        self.source == Some(slot) || self.followers.contains_key(&slot)
    }

    /// Replaces the members, and returns what has changed; `None` if nothing has.
    pub(super) fn replace(
        &mut self,
        mut members: GroupMembers,
        table: &mut Table,
    ) -> Option<Regrouping> {
        let source = members.source.iter();
        let mut seen: BTreeSet<Arc<str>> = source.map(|member| Arc::clone(&member.port)).collect();
        let followers = &mut members.followers;
        followers.retain(|member| seen.insert(Arc::clone(&member.port)));
        if members == self.members {
            return None;
        }

        let nodes = members
            .node_ips
            .symmetric_difference(&self.members.node_ips);
        let mut change = Regrouping {
            source: members.source != self.members.source
                || members.on_link != self.members.on_link
                || members.recipients != self.members.recipients
                || members.nodes != self.members.nodes,
            nodes: nodes.copied().collect(),
            ..Regrouping::default()
        };
        let source = members.source.as_ref();
        self.source = source.map(|source| table.slot(&source.port));

        let mut former = std::mem::take(&mut self.followers);
        for member in &members.followers {
            let slot = table.slot(&member.port);
            match former.remove(&slot) {
                Some(same) if same.datapath == member.datapath => {
                    if same.age != member.age {
                        change.aged.push(slot);
                    }
                }
                other => {
                    if other.is_some() {
                        change.gone.push(slot);
                    }
                    change.added.push(slot);
                }
            }
            self.followers.insert(slot, member.clone());
        }
        change.gone.extend(former.into_keys());
        self.members = members;
        Some(change)
    }
}
