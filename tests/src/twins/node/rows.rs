//! Reads, inserts and deletes a lab's `MAC_Binding` rows.

use std::collections::BTreeMap;

use anyhow::Result;
use neighsteer_common::ids::Mac;
use serde_json::json;

use super::{Node, TIMEOUT};
use crate::{
    lab::{Daemon, Network, wait_until},
    southbound::now,
    twins::history::{Address, Networks},
};

impl Node {
    /// All `MAC_Binding` rows, by port and address.
    pub(super) fn rows(&self) -> Result<BTreeMap<(String, String), Mac>> {
        self.lab
            .all_mac_bindings()?
            .into_iter()
            .map(|row| Ok(((row.logical_port, row.ip), row.mac.parse()?)))
            .collect()
    }

    pub(super) fn delete_rows(&self, networks: &Networks, ips: &[String]) -> Result<()> {
        let deletions = external_ports(networks).flat_map(|port| {
            ips.iter().map(move |ip| {
                let conditions = json!([["logical_port", "==", port], ["ip", "==", ip]]);
                json!({"op": "delete", "table": "MAC_Binding", "where": conditions})
            })
        });
        self.lab.with_database(Daemon::Southbound, |database| {
            database.transact(deletions.collect())
        })?;
        Ok(())
    }

    /// Binds each of `ips` to the owner's MAC on those routers that have no row for it yet.
    pub(super) fn insert_rows(
        &self,
        address: Address,
        networks: &Networks,
        ips: &[String],
    ) -> Result<()> {
        let Some(owner) = self.wire.state().hosts.responders(address).pop() else {
            return Ok(());
        };
        let mac = owner.mac_for(address).to_string();
        let insert_missing = || {
            let rows = self.rows()?;
            self.lab.with_database(Daemon::Southbound, |southbound| {
                let mut inserts = Vec::new();
                for port in external_ports(networks) {
                    let filter = json!([["logical_port", "==", port]]);
                    for binding in southbound.select("Port_Binding", filter, &["datapath"])? {
                        let missing = ips
                            .iter()
                            .filter(|ip| !rows.contains_key(&(port.clone(), (*ip).clone())));
                        inserts.extend(missing.map(|ip| {
                            let row = json!({"logical_port": port, "datapath": binding["datapath"],
                                "ip": ip, "mac": mac, "timestamp": now()});
                            json!({"op": "insert", "table": "MAC_Binding", "row": row})
                        }));
                    }
                }
                southbound.transact(inserts)
            })?;
            anyhow::Ok(self.lab.sync()?)
        };
        // Retry, because the transaction fails if the agent inserts one of these rows concurrently.
        wait_until(
            TIMEOUT,
            format_args!("the rows for {address} to be inserted"),
            insert_missing,
        )?;
        Ok(())
    }
}

/// Returns the external router port for each network.
fn external_ports(networks: &Networks) -> impl Iterator<Item = String> {
    networks
        .iter()
        .map(|network| Network((*network).into()).external_port())
}
