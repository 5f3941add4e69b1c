//! Forwards resolver reports to the neighbour tables, the redirector and the mirrors, and notifies the resolvers when
//! `MAC_Binding` rows change.
//!
//! A resolver handles a bridge's ARP and NDP packet-ins. Its lease consists of short-lived flows
//! that expire unless the agent keeps renewing them.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_ovn::{
    mirroring::mirror::{BindingRow, TABLE as MAC_BINDING_TABLE},
    neighbours::Event,
    resolving::resolver::{Report, RowEvent},
};
use neighsteer_ovsdb::cache::Change;

use super::Driver;
use crate::agent::bindings::{mirrors::Mirrors, resolvers::ResolverEvent};

impl Driver {
    pub(super) fn on_resolver_event(&mut self, event: ResolverEvent) {
        match event {
            ResolverEvent::ConnectionChanged => self.reconcile(),
            ResolverEvent::Report(bridge, report) => {
                self.apply_frames(&bridge, &report);
                self.apply_requests(&bridge, &report);
            }
        }
    }

    /// Passes a report's frames to the neighbour table, and redirects to the MACs that it accepts.
    fn apply_frames(&mut self, bridge: &Arc<str>, report: &Report) {
        let mirror = self
            .mirrors
            .as_ref()
            .and_then(|mirrors| mirrors.for_bridge(bridge));
        let group = self.model.topology().group(bridge);
        let host_may_probe = |ip| self.healers.host_may_probe(bridge, ip);
        let extra_requests = group
            .zip(mirror)
            .map(|(group, mirror)| report.extra_requests(group, mirror, host_may_probe))
            .unwrap_or_default();
        if let Some(nodes) = &mut self.nodes {
            // The eBPF program has counted these frames too, and they must not be verified twice.
            nodes.record_claims(bridge, report.events());
        }
        self.feed_table(bridge, |healer, node, now| {
            for ip in extra_requests {
                healer.expect_replies(ip, now);
            }
            for (ip, event) in report.events() {
                healer.on_event(ip, event, node, now);
            }
        });

        let table = self.healers.table(bridge);
        let accepted: Vec<_> = report
            .senders()
            .filter(|(ip, mac)| table.is_none_or(|table| !table.rejects(*ip, *mac)))
            .collect();
        if !accepted.is_empty() {
            self.update_redirects_with(Some((bridge, &accepted)));
        }
    }

    fn apply_requests(&mut self, bridge: &str, report: &Report) {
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
        let known_bindings = report.apply_requests(group, mirror, scanners, now);
        for (ip, mac) in known_bindings {
            self.resolvers
                .send_row_event(Some(bridge), RowEvent::Known(ip, mac));
        }
        for (ip, port) in report.apply_withheld_replies(group, mirror, now) {
            self.resolvers
                .send_row_event(Some(bridge), RowEvent::Declined(ip, port));
        }
    }

    /// Passes each table the announcements that only the eBPF program's counters show, so that
    /// `MAC_Binding` rows are corrected even if the frame was missed.
    pub(super) fn recover_missed_claims(&mut self) {
        let Some(mirrors) = &self.mirrors else {
            return;
        };
        let mut missed = Vec::new();
        for group in &self.model.topology().groups {
            if let Some(mirror) = mirrors.for_bridge(&group.bridge)
                && let Some(table) = self.healers.table(&group.bridge)
            {
                let observed_macs = |ip| self.monitor.claims(group, ip);
                let claims = mirror.missed_claims(table, observed_macs, mirrors.now());
                missed.push((Arc::clone(&group.bridge), claims));
            }
        }
        for (bridge, claims) in missed {
            let events = claims.into_iter().map(|(ip, mac)| (ip, Event::Claim(mac)));
            self.feed_events(&bridge, events);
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

    /// Notifies the resolvers when a source learns a binding that followers are waiting for, or the
    /// mirror begins or gives up a copy. Then updates the leases.
    pub(super) fn update_resolvers(&mut self) {
        for (bridge, ip, mac) in self.mirrors.iter_mut().flat_map(Mirrors::take_resolved) {
            self.resolvers
                .send_row_event(Some(&bridge), RowEvent::Learnt(ip, mac));
        }
        if let Some(mirrors) = &mut self.mirrors {
            let now = mirrors.now();
            for (bridge, mirror) in mirrors.iter_mut() {
                for ip in mirror.take_newly_copied() {
                    self.resolvers
                        .send_row_event(Some(bridge), RowEvent::Copying(ip));
                }
                for (ip, port) in mirror.decline_overdue_copies(now) {
                    self.resolvers
                        .send_row_event(Some(bridge), RowEvent::Declined(ip, port));
                }
            }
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
