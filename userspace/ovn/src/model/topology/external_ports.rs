//! Lists gateway router external ports using only the northbound database, without needing any
//! bridge information.

use std::sync::Arc;

use neighsteer_ovsdb::value::Uuid;

use super::build::{Builder, EGRESS_GATEWAY_PREFIX, PRIMARY_PREFIX};
use crate::model::{
    constants::{GATEWAY_ROUTER_PREFIX, NETWORK_KEY},
    rows::Rows,
};

/// A gateway router's port on a physical network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalPort {
    /// The router's `Logical_Router` row.
    pub router: Uuid,
    /// The chassis that the router is pinned to.
    pub chassis: Arc<str>,
    /// The router's user-defined network, `None` for the default network.
    pub network: Option<Arc<str>>,
    /// The port's name: `rtoe-…`, or `exgw-rtoe-…` on the egress-gateway bridge.
    pub name: Arc<str>,
    /// The physical network, which `ovn-bridge-mappings` maps to a bridge.
    pub physical: Arc<str>,
    /// The VLAN of the localnet port.
    pub vlan: Option<u16>,
}

/// Returns the external ports for gateway routers on every chassis, skipping any that aren't
/// connected to a localnet port.
#[must_use]
pub fn external_ports(rows: &Rows) -> Vec<ExternalPort> {
    let builder = Builder::new(rows, None);
    let routers = rows
        .routers
        .iter()
        .filter(|(_, router)| router.name.starts_with(GATEWAY_ROUTER_PREFIX));
    let ports = routers.flat_map(|(row, router)| {
        [PRIMARY_PREFIX, EGRESS_GATEWAY_PREFIX].map(|prefix| {
            let (_, port) = builder.external_port_with_prefix(router, prefix).ok()?;
            let localnet = builder.localnet_port(&port.name).ok()?;
            Some(ExternalPort {
                router: *row,
                chassis: Arc::clone(router.options.get("chassis")?),
                network: router.external_ids.get(NETWORK_KEY).cloned(),
                name: Arc::clone(&port.name),
                physical: Arc::clone(localnet.options.get("network_name")?),
                vlan: localnet.tag,
            })
        })
    });
    ports.flatten().collect()
}
