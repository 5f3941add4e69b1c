//! Deprecated aliases for the renamed methods in `model`.

use std::{net::IpAddr, sync::Arc, time::Duration};

use serde_json::Value;

use crate::{
    model::{
        gateway::Gateway,
        masquerade::Masquerade,
        nodes::{Node, ObjectError, UplinkState},
        prefix::Prefix,
        representor::{ConfiguredRepresentors, PortLookup, Representors, SwitchPort},
        routes::Routing,
        topology::{AgeThreshold, BridgeGroup, UplinkPath},
    },
    ovsdb::MonitorRequest,
};

impl BridgeGroup {
    /// See [`Self::describe_mac_mismatch`].
    #[deprecated(note = "renamed to `describe_mac_mismatch`")]
    #[must_use]
    pub fn mac_trouble(&self) -> Option<(String, String)> {
        self.describe_mac_mismatch()
    }
}

impl Representors {
    /// See [`Self::choose_host_port`].
    ///
    /// # Errors
    /// See [`Self::choose_host_port`].
    #[deprecated(note = "renamed to `choose_host_port`")]
    pub fn host_of<'a>(
        &self,
        bridge: &str,
        is_default: bool,
        ports: &[&'a str],
    ) -> Result<&'a str, String> {
        self.choose_host_port(bridge, is_default, ports)
    }

    /// See [`Self::is_cached`].
    #[deprecated(note = "renamed to `is_cached`")]
    #[must_use]
    pub fn knows(&self, interface: &str) -> bool {
        self.is_cached(interface)
    }

    /// See [`Self::cache`].
    #[deprecated(note = "renamed to `cache`")]
    pub fn learn(&mut self, interface: &Arc<str>, reading: PortLookup) {
        self.cache(interface, reading);
    }
}

impl Gateway {
    /// See [`Self::for_group`].
    #[deprecated(note = "renamed to `for_group`")]
    #[must_use]
    pub fn of(group: &BridgeGroup) -> Self {
        Self::for_group(group)
    }
}

impl Masquerade {
    /// See [`Self::subnet_from_route`].
    #[deprecated(note = "renamed to `subnet_from_route`")]
    #[must_use]
    pub fn of_route(prefix: &str, next_hop: &str) -> Option<Prefix> {
        Self::subnet_from_route(prefix, next_hop)
    }
}

impl SwitchPort {
    /// See [`Self::parse`].
    ///
    /// # Errors
    /// See [`Self::parse`].
    #[deprecated(note = "renamed to `parse`")]
    pub fn of(interface: &str, switch: Option<&str>, port: Option<&str>) -> PortLookup {
        Self::parse(interface, switch, port)
    }
}

impl Node {
    /// See [`Self::from_json`].
    ///
    /// # Errors
    /// See [`Self::from_json`].
    #[deprecated(note = "renamed to `from_json`")]
    pub fn read(object: &Value) -> Result<(Arc<str>, Self), ObjectError> {
        Self::from_json(object)
    }
}

impl UplinkState {
    /// See [`Self::from_json`].
    ///
    /// # Errors
    /// See [`Self::from_json`].
    #[deprecated(note = "renamed to `from_json`")]
    pub fn read(object: &Value) -> Result<(Arc<str>, Self), ObjectError> {
        Self::from_json(object)
    }
}

impl Routing {
    /// See [`Self::add_northbound_tables`].
    #[deprecated(note = "renamed to `add_northbound_tables`")]
    #[must_use]
    pub fn monitored(request: MonitorRequest) -> MonitorRequest {
        Self::add_northbound_tables(request)
    }

    /// See [`Self::add_southbound_tables`].
    #[deprecated(note = "renamed to `add_southbound_tables`")]
    #[doc(hidden)]
    #[must_use]
    pub fn monitored_in_southbound(request: MonitorRequest) -> MonitorRequest {
        Self::add_southbound_tables(request)
    }
}

impl ConfiguredRepresentors {
    /// See [`Self::for_bridge`].
    #[deprecated(note = "renamed to `for_bridge`")]
    #[must_use]
    pub fn of(&self, bridge: &str, is_default: bool) -> Option<&Arc<str>> {
        self.for_bridge(bridge, is_default)
    }
}

impl AgeThreshold {
    /// See [`Self::for_address`].
    #[deprecated(note = "renamed to `for_address`")]
    #[must_use]
    pub fn of(&self, address: IpAddr) -> Option<Duration> {
        self.for_address(address)
    }
}

impl UplinkPath {
    /// See [`Self::failed_interfaces`].
    #[deprecated(note = "renamed to `failed_interfaces`")]
    pub fn failed(&self) -> impl Iterator<Item = &Arc<str>> {
        self.failed_interfaces()
    }
}
