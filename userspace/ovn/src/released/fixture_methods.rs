//! Deprecated aliases for renamed methods of the node fixture.

use crate::{
    fixtures::{Network, Node},
    model::rows::Table,
    ovsdb::{Datum, Row, Uuid},
};

impl Node {
    /// See [`Self::add_bridge`].
    #[deprecated(note = "renamed to `add_bridge`")]
    pub fn bridge(&mut self, name: &str, uplink: &str, ids: &[(&str, &str)]) {
        self.add_bridge(name, uplink, ids);
    }

    /// See [`Self::add_port`].
    #[deprecated(note = "renamed to `add_port`")]
    pub fn port(
        &mut self,
        bridge: &str,
        name: &str,
        kind: &str,
        ofport: Datum,
        ids: &[(&str, &str)],
    ) {
        self.add_port(bridge, name, kind, ofport, ids);
    }

    /// See [`Self::add_network`].
    #[deprecated(note = "renamed to `add_network`")]
    pub fn network(&mut self, network: &Network) {
        self.add_network(network);
    }

    /// See [`Self::add_external_side`].
    #[deprecated(note = "renamed to `add_external_side`")]
    pub fn external_side(&mut self, network: &Network, switch: &str, localnets: &[Uuid]) {
        self.add_external_side(network, switch, localnets);
    }

    /// See [`Self::add_secondary_localnet`].
    #[deprecated(note = "renamed to `add_secondary_localnet`")]
    pub fn secondary_localnet(&mut self, name: &str, bridge: &str, ofport: Option<i64>) {
        self.add_secondary_localnet(name, bridge, ofport);
    }

    /// See [`Self::add_bare_bridge`].
    #[deprecated(note = "renamed to `add_bare_bridge`")]
    pub fn bare_bridge(&mut self, name: &str, ids: &[(&str, &str)]) {
        self.add_bare_bridge(name, ids);
    }

    /// See [`Self::add_patched_bridge`].
    #[deprecated(note = "renamed to `add_patched_bridge`")]
    pub fn patched_bridge(&mut self, name: &str, end: &str, peer: &[(&str, Datum)]) {
        self.add_patched_bridge(name, end, peer);
    }

    /// See [`Self::add_bond`].
    #[deprecated(note = "renamed to `add_bond`")]
    pub fn bond(&mut self, bridge: &str, members: &[&str]) {
        self.add_bond(bridge, members);
    }

    /// See [`Self::add_egress_gateway_port`].
    #[deprecated(note = "renamed to `add_egress_gateway_port`")]
    pub fn egress_gateway_port(&mut self, network: &Network, ofport: i64) {
        self.add_egress_gateway_port(network, ofport);
    }

    /// See [`Self::add_patch_port`].
    #[deprecated(note = "renamed to `add_patch_port`")]
    pub fn patch(&mut self, bridge: &str, localnet: &str, ofport: Datum) {
        self.add_patch_port(bridge, localnet, ofport);
    }

    /// See [`Self::add_localnet_port`].
    #[deprecated(note = "renamed to `add_localnet_port`")]
    pub fn localnet(&mut self, name: &str, physical: &str, vlan: i64) -> Uuid {
        self.add_localnet_port(name, physical, vlan)
    }

    /// See [`Self::add_bridge_mapping`].
    #[deprecated(note = "renamed to `add_bridge_mapping`")]
    pub fn map(&mut self, network: &str, bridge: &str) {
        self.add_bridge_mapping(network, bridge);
    }

    /// See [`Self::unparsed_rows`].
    #[deprecated(note = "renamed to `unparsed_rows`")]
    pub fn finished(&self) -> Vec<(Table, Uuid, Row)> {
        self.unparsed_rows()
    }
}
