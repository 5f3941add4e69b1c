//! Adds and removes routes to pods on other nodes. These mimic the routes that OVN-Kubernetes
//! imports from BGP in a cluster without an overlay.

use std::net::IpAddr;

use serde_json::{Value, json};

use super::{
    Daemon, Lab,
    database::{map, named},
    error::Result,
};

const TABLE: &str = "Logical_Router_Static_Route";

fn owner_external_ids() -> Value {
    map([("k8s.ovn.org/owner-controller", "RouteImport".to_owned())])
}

impl Lab {
    /// Adds a route via `node` to every gateway router.
    ///
    /// # Errors
    /// If the northbound transaction fails.
    pub(crate) fn import_node_route(&self, node: IpAddr) -> Result<()> {
        // Each node is allocated a slice of the network's pod subnet.
        let prefix = if node.is_ipv4() {
            "10.100.7.0/24"
        } else {
            "fd10::7:0:0:0/80"
        };
        let operations = self.networks().flat_map(|network| {
            let name = format!("route{}", network.0);
            let row = json!({"ip_prefix": prefix, "nexthop": node, "output_port": network.external_port(),
                "external_ids": owner_external_ids()});
            [
                json!({"op": "insert", "table": TABLE, "uuid-name": name, "row": row}),
                json!({"op": "mutate", "table": "Logical_Router", "where": [["name", "==", network.gateway_router()]],
                    "mutations": [["static_routes", "insert", named(&name)]]}),
            ]
        });
        self.with_database(Daemon::Northbound, |northbound| {
            northbound.transact(operations.collect())
        })?;
        self.sync()
    }

    /// Removes all routes added by [`Lab::import_node_route`].
    ///
    /// # Errors
    /// If the northbound transaction fails.
    pub(crate) fn withdraw_node_routes(&self) -> Result<()> {
        self.with_database(Daemon::Northbound, |northbound| {
            let routes = northbound.select(
                TABLE,
                json!([["external_ids", "includes", owner_external_ids()]]),
                &["_uuid"],
            )?;
            let routes: Vec<_> = routes.iter().map(|route| &route["_uuid"]).collect();
            let operation = json!({"op": "mutate", "table": "Logical_Router", "where": [],
                "mutations": [["static_routes", "delete", ["set", routes]]]});
            northbound.transact(vec![operation]).map(drop)
        })
    }
}
