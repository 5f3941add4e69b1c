//! Deprecated aliases for renamed methods. Each forwards to its replacement, so that code written
//! for an earlier release still compiles.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use tokio::task::JoinError;

use crate::{
    agent::{
        bindings::{
            mirrors::{self, Mirrors},
            node_ips::NodeBindings,
            static_rows::{self, StaticRows},
        },
        db::conditions::CoveredPorts,
        dpu::representors::{HostSide, LinkChanges},
        ebpf::attach::{Attachments, InterfacePeer, Outcome},
        mode::HostConfig,
    },
    datapath::netlink::LinkTable,
    mirror::{GroupMembers, Mirror},
    statics::{BridgeBindings, ConflictingRow},
    topology::Topology,
};

impl Mirrors {
    /// See [`Self::source_has_binding`].
    #[deprecated(note = "renamed to `source_has_binding`")]
    #[must_use]
    pub fn source_knows(&self, ip: IpAddr) -> bool {
        self.source_has_binding(ip)
    }

    /// See [`Self::for_bridge`].
    #[deprecated(note = "renamed to `for_bridge`")]
    #[must_use]
    pub fn of_bridge(&self, bridge: &str) -> Option<&Mirror> {
        self.for_bridge(bridge)
    }

    /// See [`Self::set_groups`].
    #[deprecated(note = "renamed to `set_groups`")]
    pub fn regroup(&mut self, groups: BTreeMap<Arc<str>, GroupMembers>) {
        self.set_groups(groups);
    }

    /// See [`Self::on_synced`].
    #[deprecated(note = "renamed to `on_synced`")]
    pub fn synced(&mut self) {
        self.on_synced();
    }

    /// See [`Self::on_disconnected`].
    #[deprecated(note = "renamed to `on_disconnected`")]
    pub fn disconnected(&mut self) {
        self.on_disconnected();
    }

    /// See [`Self::send_due_writes`].
    #[deprecated(note = "renamed to `send_due_writes`")]
    pub fn pump(&mut self) {
        self.send_due_writes();
    }

    /// See [`Self::next_write_event`].
    #[deprecated(note = "renamed to `next_write_event`")]
    pub async fn finished(&mut self) -> mirrors::WriteEvent {
        self.next_write_event().await
    }

    /// See [`Self::on_write_event`].
    #[deprecated(note = "renamed to `on_write_event`")]
    pub fn settle(&mut self, event: mirrors::WriteEvent) {
        self.on_write_event(event);
    }
}

impl NodeBindings {
    /// See [`Self::for_bridge`].
    #[deprecated(note = "renamed to `for_bridge`")]
    #[must_use]
    pub fn of_bridge(&self, bridge: &str) -> Option<&BridgeBindings> {
        self.for_bridge(bridge)
    }

    /// See [`Self::sync_with_rows`].
    #[deprecated(note = "renamed to `sync_with_rows`")]
    pub fn follow_rows(&mut self) -> bool {
        self.sync_with_rows()
    }
}

impl StaticRows {
    /// See [`Self::remembered_ports`].
    #[deprecated(note = "renamed to `remembered_ports`")]
    #[must_use]
    pub fn remembered(&self) -> BTreeSet<Arc<str>> {
        self.remembered_ports()
    }

    /// See [`Self::on_synced`].
    #[deprecated(note = "renamed to `on_synced`")]
    pub fn synced(&mut self) {
        self.on_synced();
    }

    /// See [`Self::on_disconnected`].
    #[deprecated(note = "renamed to `on_disconnected`")]
    pub fn disconnected(&mut self) {
        self.on_disconnected();
    }

    /// See [`Self::written_addresses`].
    #[deprecated(note = "renamed to `written_addresses`")]
    #[must_use]
    pub fn written(&self, bridge: &str) -> BTreeSet<IpAddr> {
        self.written_addresses(bridge)
    }

    /// See [`Self::send_due_writes`].
    #[deprecated(note = "renamed to `send_due_writes`")]
    pub fn pump(&mut self) {
        self.send_due_writes();
    }

    /// See [`Self::conflicting_rows`].
    #[deprecated(note = "renamed to `conflicting_rows`")]
    #[must_use]
    pub fn in_the_way(&self) -> Vec<ConflictingRow> {
        self.conflicting_rows()
    }

    /// See [`Self::next_write_event`].
    #[deprecated(note = "renamed to `next_write_event`")]
    pub async fn finished(&mut self) -> static_rows::WriteEvent {
        self.next_write_event().await
    }

    /// See [`Self::on_write_event`].
    #[deprecated(note = "renamed to `on_write_event`")]
    pub fn settle(&mut self, event: static_rows::WriteEvent) {
        self.on_write_event(event);
    }
}

impl CoveredPorts {
    /// See [`Self::new`].
    #[deprecated(note = "renamed to `new`")]
    #[must_use]
    pub const fn of(table: &'static str) -> Self {
        Self::new(table)
    }

    /// See [`Self::on_batch_applied`].
    #[deprecated(note = "renamed to `on_batch_applied`")]
    pub fn reached(&mut self, generation: u64) -> bool {
        self.on_batch_applied(generation)
    }

    /// See [`Self::has_all_rows`].
    #[deprecated(note = "renamed to `has_all_rows`")]
    #[must_use]
    pub const fn are_known(&self) -> bool {
        self.has_all_rows()
    }
}

impl HostSide {
    /// See [`Self::from_config`].
    #[deprecated(note = "renamed to `from_config`")]
    #[must_use]
    pub fn of(config: &HostConfig) -> Option<Self> {
        Self::from_config(config)
    }

    /// See [`Self::has_unread_interfaces`].
    #[deprecated(note = "renamed to `has_unread_interfaces`")]
    #[must_use]
    pub const fn has_unknown(&self) -> bool {
        self.has_unread_interfaces()
    }

    /// See [`Self::finish_sysfs_read`].
    ///
    /// # Errors
    /// If the helper thread has panicked.
    #[deprecated(note = "renamed to `finish_sysfs_read`")]
    pub async fn read(&mut self) -> Result<(), JoinError> {
        self.finish_sysfs_read().await
    }

    /// See [`Self::queue_rereads`].
    #[deprecated(note = "renamed to `queue_rereads`")]
    pub fn read_again(&mut self, include_non_switch_interfaces: bool) -> bool {
        self.queue_rereads(include_non_switch_interfaces)
    }

    /// See [`Self::on_links_changed`].
    #[deprecated(note = "renamed to `on_links_changed`")]
    pub fn links_changed(&mut self, links: LinkTable) -> LinkChanges {
        self.on_links_changed(links)
    }
}

impl Attachments {
    /// See [`Self::set_topology`].
    #[deprecated(note = "renamed to `set_topology`")]
    pub fn want(&mut self, topology: &Topology) {
        self.set_topology(topology);
    }

    /// See [`Self::set_interfaces`].
    #[deprecated(note = "renamed to `set_interfaces`")]
    pub fn want_only(&mut self, interfaces: impl Iterator<Item = (Arc<str>, InterfacePeer)>) {
        self.set_interfaces(interfaces);
    }

    /// See [`Self::manages_any`].
    #[deprecated(note = "renamed to `manages_any`")]
    pub fn concern<'a>(&self, interfaces: impl Iterator<Item = &'a Arc<str>>) -> bool {
        self.manages_any(interfaces)
    }

    /// See [`Self::on_interface_renamed`].
    #[deprecated(note = "renamed to `on_interface_renamed`")]
    pub fn renamed(&mut self, from: &str, to: &str) {
        self.on_interface_renamed(from, to);
    }

    /// See [`Self::next_outcome`].
    #[deprecated(note = "renamed to `next_outcome`")]
    pub async fn finished(&mut self) -> Option<Outcome> {
        self.next_outcome().await
    }

    /// See [`Self::on_job_finished`].
    #[deprecated(note = "renamed to `on_job_finished`")]
    pub fn note(&mut self, outcome: Outcome) {
        self.on_job_finished(outcome);
    }
}
