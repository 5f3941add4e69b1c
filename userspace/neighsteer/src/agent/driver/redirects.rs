//! Feeds neighbours' MACs and router bindings to the redirector, and logs when redirects start and
//! stop.
//!
//! A redirect sends traffic to a neighbour's new MAC until the routers' bindings have caught up.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_ovn::model::gateway::known_macs::Bindings;

use super::Driver;

impl Driver {
    /// Enables redirects, if configured, on the bridges that this agent steers and mirrors, and
    /// disables them elsewhere. Bridges still waiting for ovnkube-node's flows are excluded.
    pub(super) fn choose_redirected_bridges(&mut self) {
        let steering = self.steering_statuses.borrow();
        let should_redirect = |bridge: &str| {
            self.config.redirect
                && self.operating_state.mirrors(bridge)
                && !self.suspended.contains_key(bridge)
                && steering
                    .get(bridge)
                    .is_some_and(|status| !status.waits_for_manager)
        };
        self.redirector
            .set_groups(&self.model.topology().groups, should_redirect);
        drop(steering);
        self.update_redirects();
    }

    /// Updates the conditions of the northbound OVSDB monitor, so that it covers the gateway
    /// routers' routes and policies. Does nothing while the topology has no bridge group.
    fn update_routing_conditions(&mut self) {
        if self.model.topology().groups.is_empty() {
            return;
        }
        let client = &self.databases.northbound.client;
        for (table, condition) in self.routing.update(self.model.rows()) {
            if let Err(error) = client.set_condition(table, condition) {
                tracing::error!(%error, "cannot monitor {table}");
            }
        }
    }

    /// Updates the redirects when no MAC has been accepted.
    pub(super) fn update_redirects(&mut self) {
        self.update_redirects_with(None);
    }

    /// Starts or stops redirects to match the routers' bindings and records the changes for
    /// `neighsteer events`. `received` holds a bridge, and the addresses for which its neighbour
    /// table has just accepted a MAC.
    pub(super) fn update_redirects_with(&mut self, received: Option<(&str, &[(IpAddr, Mac)])>) {
        self.update_routing_conditions();
        for group in &self.model.topology().groups {
            let mirror = self
                .mirrors
                .as_ref()
                .and_then(|mirrors| mirrors.for_bridge(&group.bridge));
            let bindings_for_ip = |ip| Bindings {
                is_static: self
                    .nodes
                    .as_ref()
                    .is_some_and(|nodes| nodes.rows.has_row(ip)),
                ..mirror.map(|mirror| mirror.bindings(ip)).unwrap_or_default()
            };
            let locations = match received {
                Some((bridge, locations)) if bridge == &*group.bridge => locations,
                _ => &[],
            };
            self.redirector
                .update(group, &self.routing, locations, bindings_for_ip);
        }
        for (bridge, event) in self.redirector.take_events() {
            tracing::debug!(%bridge, %event, "a redirect has started or ended");
            self.monitor.record_redirect(bridge, event);
        }
    }
}
