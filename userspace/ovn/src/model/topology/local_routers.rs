//! Finds this node's gateway routers without regard to the bridges' ports.

use std::sync::Arc;

use super::build::{self, Builder};
use crate::{
    model::{
        constants::{GATEWAY_ROUTER_PREFIX, NETWORK_KEY},
        prefix::Prefix,
        rows::Rows,
    },
    ovsdb::Uuid,
};

/// A gateway router of this chassis, whether or not it is in a group or has a patch port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalRouter {
    /// The router's name.
    pub router: Arc<str>,
    /// The router's user-defined network, `None` for the default network.
    pub network: Option<Arc<str>>,
    /// The name of the router's external port, `rtoe-…`.
    pub port: Arc<str>,
    /// The UUID of the external port's `Logical_Router_Port` row.
    pub port_row: Uuid,
    /// Whether the southbound port still belongs to a former router of the same name: northd has not yet
    /// removed that one.
    pub is_former_in_southbound: bool,
    /// The external port's addresses, sorted; those that cannot be parsed are left out.
    pub networks: Vec<Prefix>,
    /// The bridge that `ovn-bridge-mappings` names for the router's physical network.
    pub bridge: Option<Arc<str>>,
    /// Whether the router's network has an uplink of its own (OKEP-6019), instead of the default
    /// network's bridge.
    pub has_uplink: bool,
}

/// The gateway routers of this chassis that have an external port, sorted by name.
#[must_use]
pub fn local_routers(rows: &Rows) -> Vec<LocalRouter> {
    let mut builder = Builder::new(rows, None);
    let Some(chassis) = build::chassis(rows) else {
        return Vec::new();
    };
    builder.read_mappings();
    let routers = rows.routers.iter().filter(|(_, router)| {
        router.name.starts_with(GATEWAY_ROUTER_PREFIX)
            && router.options.get("chassis") == Some(chassis)
    });
    let mut local_routers = Vec::new();
    for (row, router) in routers {
        let Ok((port_row, port)) = builder.external_port(router) else {
            continue;
        };
        let localnet = builder.localnet_port(&port.name).ok();
        let physical = localnet.and_then(|localnet| localnet.options.get("network_name"));
        let network = router.external_ids.get(NETWORK_KEY);
        local_routers.push(LocalRouter {
            router: Arc::clone(&router.name),
            network: network.cloned(),
            port: Arc::clone(&port.name),
            port_row,
            is_former_in_southbound: builder.datapath(*row, &port.name).is_err(),
            networks: builder.networks(port),
            bridge: physical.and_then(|physical| builder.mappings.get(&**physical).cloned()),
            has_uplink: physical.is_some() && network == physical,
        });
    }
    local_routers.sort_by(|a, b| a.router.cmp(&b.router));
    local_routers
}
