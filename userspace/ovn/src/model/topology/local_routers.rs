//! Lists this node's gateway routers, regardless of whether they are attached to a bridge.

use std::sync::Arc;

use neighsteer_ovsdb::value::Uuid;

use super::build::{self, Builder};
use crate::model::{
    constants::{GATEWAY_ROUTER_PREFIX, NETWORK_KEY},
    prefix::Prefix,
    rows::Rows,
};

/// A gateway router on this chassis. It may not have a patch port or belong to a group.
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
    /// Set if the southbound port still belongs to a deleted router with the same name that northd
    /// has yet to clean up.
    pub has_stale_datapath: bool,
    /// The external port's addresses in sorted order, excluding any that failed to parse.
    pub networks: Vec<Prefix>,
    /// The bridge that the router's physical network maps to in `ovn-bridge-mappings`.
    pub bridge: Option<Arc<str>>,
    /// Whether the network uses a dedicated uplink (OKEP-6019) rather than the default bridge.
    pub has_uplink: bool,
}

/// Returns the local gateway routers that have an external port, sorted by name.
#[must_use]
pub fn local_routers(rows: &Rows) -> Vec<LocalRouter> {
    // Only the builder's lookups are used, and they are the same on a DPU.
    let dpu = None;
    let mut builder = Builder::new(rows, dpu);
    let Some(chassis) = build::chassis(rows) else {
        return Vec::new();
    };
    builder.load_mappings();
    let routers = rows.routers.iter().filter(|(_, router)| {
        router.name.starts_with(GATEWAY_ROUTER_PREFIX)
            && router.options.get("chassis") == Some(chassis)
    });
    let mut local_routers = Vec::new();
    for (router_uuid, router) in routers {
        let Ok((port_row, port)) = builder.external_port(router) else {
            continue;
        };
        let localnet = builder.localnet_port(&port.name).ok();
        let physical = localnet.and_then(|localnet| localnet.options.get("network_name"));
        let network = router.external_ids.get(NETWORK_KEY);
        let has_stale_datapath = builder.datapath(*router_uuid, &port.name).is_err();
        local_routers.push(LocalRouter {
            router: Arc::clone(&router.name),
            network: network.cloned(),
            port: Arc::clone(&port.name),
            port_row,
            has_stale_datapath,
            networks: builder.parse_networks(port),
            bridge: physical.and_then(|physical| builder.mappings.get(&**physical).cloned()),
            // A network with its own uplink shares its name with its physical network.
            has_uplink: physical.is_some() && network == physical,
        });
    }
    local_routers.sort_by(|a, b| a.router.cmp(&b.router));
    local_routers
}
