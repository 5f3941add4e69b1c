//! Deprecated aliases for renamed methods in the `steering` and `resolving` modules.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use crate::{
    base::time::Millis,
    ids::{Mac, OfPort},
    model::topology::BridgeGroup,
    openflow::{Flow, InstalledFlow, Port},
    resolving::resolver::{PacketOut, Resolver, RowEvent},
    steering::{
        plan::{BridgePlan, ManagerBehaviours, ServiceFlows, ServiceScope},
        redirect::{Redirect, Redirects},
        stand_down::Steerer,
    },
};

impl BridgePlan {
    /// See [`Self::adapted_to`].
    #[deprecated(note = "renamed to `adapted_to`")]
    #[doc(hidden)]
    #[must_use]
    pub fn beside(&self, manager: &ManagerBehaviours) -> Self {
        self.adapted_to(manager)
    }
}

impl ManagerBehaviours {
    /// See [`Self::from_flows`].
    #[deprecated(note = "renamed to `from_flows`")]
    #[must_use]
    pub fn of(installed: &[InstalledFlow]) -> Self {
        Self::from_flows(installed)
    }
}

impl ServiceScope {
    /// See [`Self::from_group`].
    #[deprecated(note = "renamed to `from_group`")]
    #[doc(hidden)]
    #[must_use]
    pub const fn of(group: &BridgeGroup) -> Self {
        Self::from_group(group)
    }
}

impl ServiceFlows {
    /// See [`Self::appended_to`].
    #[deprecated(note = "renamed to `appended_to`")]
    #[must_use]
    pub fn after(&self, planned: &[Flow]) -> Vec<Flow> {
        self.appended_to(planned)
    }
}

impl Steerer {
    /// See [`Self::from_checks`].
    #[deprecated(note = "renamed to `from_checks`")]
    #[must_use]
    pub const fn of(checks: u64, standing_down: bool) -> Self {
        Self::from_checks(checks, standing_down)
    }
}

impl Redirect {
    /// See [`Self::rewritten_macs`].
    #[deprecated(note = "renamed to `rewritten_macs`")]
    #[must_use]
    pub fn rewritten(&self, group: &BridgeGroup, address: IpAddr) -> BTreeSet<Mac> {
        self.rewritten_macs(group, address)
    }
}

impl Redirects {
    /// See [`Self::on_counter_reading`].
    #[deprecated(note = "renamed to `on_counter_reading`")]
    pub fn count_packets(&mut self, in_use: &BTreeSet<Mac>) {
        self.on_counter_reading(in_use);
    }
}

impl Resolver {
    /// See [`Self::on_request`].
    #[deprecated(note = "renamed to `on_request`")]
    pub fn request(&mut self, port: OfPort, frame: Arc<[u8]>, now: Millis) -> Option<PacketOut> {
        self.on_request(port, frame, now)
    }

    /// See [`Self::on_request_copy`].
    #[deprecated(note = "renamed to `on_request_copy`")]
    pub fn request_copy(&mut self, port: OfPort, frame: &[u8], now: Millis) -> Option<PacketOut> {
        self.on_request_copy(port, frame, now)
    }

    /// See [`Self::on_ingress`].
    #[deprecated(note = "renamed to `on_ingress`")]
    pub fn ingress(&mut self, port: Port, frame: Arc<[u8]>, now: Millis) -> Vec<PacketOut> {
        self.on_ingress(port, frame, now)
    }

    /// See [`Self::on_mac_change`].
    #[deprecated(note = "renamed to `on_mac_change`")]
    pub fn mac_change(&mut self, frame: &[u8], now: Millis) {
        self.on_mac_change(frame, now);
    }

    /// See [`Self::on_row_event`].
    #[deprecated(note = "renamed to `on_row_event`")]
    pub fn row_event(&mut self, event: RowEvent, now: Millis) -> Vec<PacketOut> {
        self.on_row_event(event, now)
    }
}
