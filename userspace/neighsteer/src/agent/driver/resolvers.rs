//! Forwards resolver reports to the redirector and mirrors, and notifies the resolvers when
//! `MAC_Binding` rows change.
//!
//! A resolver handles a bridge's ARP and NDP packet-ins. Its lease consists of short-lived flows
//! that expire unless the agent keeps renewing them.

use std::collections::BTreeSet;

use neighsteer_ovn::resolver::{Report, RowEvent};

use super::Driver;
use crate::{
    agent::bindings::{mirrors::Mirrors, resolvers::ResolverEvent},
    mirror::{BindingRow, TABLE as MAC_BINDING_TABLE},
    ovsdb::Change,
};

impl Driver {
    pub(super) fn on_resolver_event(&mut self, event: ResolverEvent) {
        match event {
            ResolverEvent::ConnectionChanged => self.reconcile(),
            ResolverEvent::Report(bridge, report) => {
                self.apply_report_to_mirror(&bridge, &report);
                self.healers.record_replies(&bridge, report.replies());
                let mirror = self
                    .mirrors
                    .as_ref()
                    .and_then(|mirrors| mirrors.for_bridge(&bridge));
                let mut announcements = report.announcements();
                announcements.retain(|announcement| {
                    mirror.is_none_or(|mirror| !mirror.rejects(announcement))
                });
                if !announcements.is_empty() {
                    self.update_redirects_with(Some((&bridge, &announcements)));
                }
                if let Some(nodes) = &mut self.nodes {
                    for (ip, mac) in report.unsolicited() {
                        nodes.probes.record_claim(&bridge, ip, mac);
                    }
                }
            }
        }
    }

    fn apply_report_to_mirror(&mut self, bridge: &str, report: &Report) {
        let Some(mirrors) = &mut self.mirrors else {
            return;
        };
        let Some(group) = self.model.topology().group(bridge) else {
            return;
        };
        let now = mirrors.now();
        let Some(mirror) = mirrors.for_bridge_mut(bridge) else {
            return;
        };

        let scanners = if self.config.limit_scans {
            Some(&mut self.scans.scanners)
        } else {
            None
        };
        let known_bindings = report.apply(group, mirror, scanners, now);
        for (ip, mac) in known_bindings {
            self.resolvers
                .send_row_event(Some(bridge), RowEvent::Known(ip, mac));
        }
    }

    /// Passes each mirror the MACs that the eBPF program has seen for its neighbours, so that
    /// `MAC_Binding` rows are corrected even if the announcement of a new MAC was missed.
    pub(super) fn pass_observed_macs_to_mirrors(&mut self) {
        let Some(mirrors) = &mut self.mirrors else {
            return;
        };
        let now = mirrors.now();
        for group in &self.model.topology().groups {
            if let Some(mirror) = mirrors.for_bridge_mut(&group.bridge) {
                mirror.recover_missed_claims(|ip| self.monitor.claims(group, ip), now);
            }
        }
    }

    /// Passes the addresses of deleted `MAC_Binding` rows to the resolvers, which drop their cached
    /// replies.
    pub(super) fn report_deleted_rows(&self, changes: &[Change]) {
        let addresses: BTreeSet<_> = changes
            .iter()
            .filter(|change| change.new.is_none() && &*change.table == MAC_BINDING_TABLE)
            .filter_map(|change| BindingRow::parse(change.uuid, change.old.as_ref()?).ok())
            .map(|row| row.ip)
            .collect();
        let all_bridges = None;
        for ip in addresses {
            self.resolvers
                .send_row_event(all_bridges, RowEvent::Deleted(ip));
        }
    }

    /// Notifies the resolvers when a source learns a binding that followers are waiting for, then
    /// updates the leases.
    pub(super) fn update_resolvers(&mut self) {
        for (bridge, ip, mac) in self.mirrors.iter_mut().flat_map(Mirrors::take_resolved) {
            self.resolvers
                .send_row_event(Some(&bridge), RowEvent::Learnt(ip, mac));
        }
        self.resolvers
            .update_request_filtering(&self.manager_behaviours.borrow());
        let steering = self.steering_statuses.borrow();
        let can_write = self.mirrors.as_ref().is_some_and(Mirrors::can_write);
        let can_mirror = |bridge: &str| can_write && !self.suspended.contains_key(bridge);
        let flows_added =
            |bridge: &str| steering.get(bridge).map_or(0, |status| status.flows_added);
        self.resolvers.update_leases(
            can_mirror,
            |group| self.attachments.mac_change_ring_buffer(group),
            flows_added,
        );
    }
}
