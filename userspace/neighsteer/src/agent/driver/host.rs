//! Keeps the topology up to date as the host's port and, on a DPU, its address change.

use anyhow::Context as _;
use neighsteer_datapath::netlink::LinkWatch;
use neighsteer_ovn::model::topology::{SkipReason, Skipped};

use super::Driver;
use crate::agent::dpu::representors::{HostSide, rebuild as rebuild_groups};

/// Subscribes to netlink interface events and seeds `host` with the current link table.
pub(super) async fn watch_links(host: &mut HostSide) -> anyhow::Result<LinkWatch> {
    let mut watch = LinkWatch::start()
        .await
        .context("cannot watch the network interfaces via netlink")?;
    host.on_links_changed(watch.table());
    Ok(watch)
}

impl Driver {
    /// Rebuilds the groups after a bridge has named other ports for the host.
    pub(super) fn on_host_ports_read(&mut self) {
        self.model
            .host_answers
            .clone_from(&self.host_ports.answers.borrow());
        if rebuild_groups(&mut self.model, self.dpu_host.as_mut()) {
            self.on_groups_changed();
        }
    }

    /// On a DPU, rebuilds the groups and checks the eBPF attachments after interfaces were added,
    /// removed or renamed.
    pub(super) fn on_links_changed(&mut self) {
        let (Some(host), Some(links)) = (&mut self.dpu_host, &mut self.link_watch) else {
            return;
        };
        let changes = host.on_links_changed(links.table());
        if changes.names.is_empty() {
            return;
        }
        for (from, to) in &changes.renamed {
            self.attachments.on_interface_renamed(from, to);
        }
        if rebuild_groups(&mut self.model, self.dpu_host.as_mut()) {
            self.on_groups_changed();
        } else if self.attachments.manages_any(changes.names.iter()) && !self.is_waiting_for_sysfs()
        {
            self.attachments.check();
        }
    }

    /// Returns `true` while an interface has yet to be read from sysfs. The groups still use the
    /// old names until then, so checking the attachments is left to `on_sysfs_read`.
    fn is_waiting_for_sysfs(&self) -> bool {
        self.dpu_host
            .as_ref()
            .is_some_and(HostSide::has_unread_interfaces)
    }

    /// Rebuilds the groups and checks the eBPF programs, once sysfs has been read.
    pub(super) fn on_sysfs_read(&mut self) {
        if rebuild_groups(&mut self.model, self.dpu_host.as_mut()) {
            self.on_groups_changed();
            return;
        }
        self.attachments.check();
        self.reconcile();
    }

    /// Retries failed sysfs reads. If a bridge is missing its representor, also rechecks interfaces
    /// that had no switch attributes, since these can appear without an event.
    pub(super) fn retry_sysfs_reads(&mut self) {
        let lacks_representor =
            |skipped: &Skipped| matches!(skipped.reason, SkipReason::NoRepresentor(_));
        let representor_missing = self.model.topology().skipped.iter().any(lacks_representor);
        let Some(host) = &mut self.dpu_host else {
            return;
        };
        let has_rereads = host.queue_rereads(representor_missing);
        if has_rereads && rebuild_groups(&mut self.model, Some(host)) {
            self.on_groups_changed();
        }
    }

    /// Reconciles after a node update, probe result or static binding survey. On a DPU, refreshes
    /// the host address first.
    pub(super) fn on_nodes_changed(&mut self) {
        let nodes = self.nodes.as_ref();
        let topology = self.model.topology();
        if let Some(host) = &mut self.dpu_host {
            let address = nodes.and_then(|nodes| nodes.dpu_host_address(topology));
            let address_changed = host.set_address(address);
            if address_changed && rebuild_groups(&mut self.model, Some(host)) {
                self.on_groups_changed();
                return;
            }
        }
        self.reconcile();
    }
}
