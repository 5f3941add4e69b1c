//! Keeps the shared lookup and the mirrors in sync. The lookup receives the router groups and
//! per-address exceptions, and reports back where it is active.
//!
//! The lookup lets a follower without a row use the source's binding. An exception pins an address
//! to another MAC, or excludes it (`None`). A muted follower has no room for more rows, so its
//! lookups send no packet-ins.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_ovn::{
    mirroring::{
        mirror::Mirror,
        shared_lookup::{self, State, Status},
    },
    model::topology::BridgeGroup,
};

use super::Driver;
use crate::agent::monitor::switch::integration_bridge;

impl Driver {
    fn groups_with_followers(&self) -> impl Iterator<Item = &BridgeGroup> {
        self.model.topology().groups.iter().filter(|group| {
            self.operating_state.mirrors(&group.bridge) && !group.followers.is_empty()
        })
    }

    pub(super) fn configure_lookup(&self) {
        let groups = if self.config.lookup_disabled_reason().is_none() {
            shared_lookup::groups(self.groups_with_followers(), self.model.rows())
        } else {
            shared_lookup::Groups::new()
        };

        // Keep the previous agent's flows until the bridges have been checked once.
        let is_starting = self.model.topology().groups.iter().any(|group| {
            self.operating_state.expects_steering(&group.bridge)
                && !self.operating_state.mirrors(&group.bridge)
        });
        let keep_previous_flows = is_starting && groups.is_empty();
        if !keep_previous_flows {
            self.lookup
                .set_groups(integration_bridge(self.model.rows()), groups);
            self.update_lookup_groups();
        }
    }

    /// Updates each group's exceptions and muted followers. A suspended bridge keeps the lookup:
    /// while the southbound database is down, a follower without a row could not resolve a
    /// neighbour.
    pub(super) fn update_lookup_groups(&self) {
        self.lookup.update_groups(|bridge, group| {
            let mirror = self
                .mirrors
                .as_ref()
                .and_then(|mirrors| mirrors.for_bridge(bridge));
            group.exceptions = mirror
                .into_iter()
                .flat_map(Mirror::lookup_exceptions)
                .collect();
            let excluded_addresses = self.config.node_addresses.iter().map(|ip| (*ip, None));
            group.exceptions.extend(excluded_addresses);
            group.followers_without_packet_ins = mirror
                .map(Mirror::followers_at_row_limit)
                .cloned()
                .unwrap_or_default();
            if self.suspended.contains_key(bridge) {
                group.continue_without_mirror();
            }
        });
    }

    pub(super) fn on_lookup_changed(&mut self, first_packets: Vec<(Arc<str>, IpAddr)>) {
        if first_packets.is_empty() {
            self.apply_lookup_report();
        }
        for (bridge, ip) in first_packets {
            self.feed_table(&bridge, |healer, _, now| healer.on_first_lookup(ip, now));
        }
    }

    pub(super) fn apply_lookup_report(&mut self) {
        let report = self.lookup.report.borrow();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.set_shared_lookup(&report.active_bridges, &report.needed_rows);
        }
    }

    pub(super) fn lookup_status(&self) -> BTreeMap<Arc<str>, Status> {
        let report = self.lookup.report.borrow();
        let status = |bridge| match self.config.lookup_disabled_reason() {
            Some(reason) => Status {
                state: State::Off,
                reason: Some(reason.to_owned()),
            },
            None if report.active_bridges.contains(bridge) => Status {
                state: State::Active,
                reason: None,
            },
            None => report.inactive_status.clone(),
        };
        self.groups_with_followers()
            .map(|group| &group.bridge)
            .map(|bridge| (Arc::clone(bridge), status(bridge)))
            .collect()
    }
}
