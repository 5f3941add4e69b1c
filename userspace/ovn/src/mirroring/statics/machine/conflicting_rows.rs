//! Finds static bindings written by other programs that conflict with the ones neighsteer needs.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::StaticBindings;
use crate::mirroring::statics::{
    Owner, Treatment, WantedBinding, known_ports::Port, static_row::removal_command,
    static_settings::Mode,
};

/// A foreign row that maps a node's address to the wrong MAC on a follower.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error(
    "the static binding of {ip} at {port} is not neighsteer's, so it is kept even though that node has another MAC \
     ({wanted}); if no program needs it, run `{}`",
    removal_command(*row)
)]
pub struct ConflictingRow {
    /// The follower's external port.
    pub(crate) port: Arc<str>,
    /// The node's address.
    pub(crate) ip: IpAddr,
    /// The node's MAC.
    pub(crate) wanted: Mac,
    /// The foreign row's UUID.
    pub(crate) row: Uuid,
}

impl StaticBindings {
    /// Returns whether any gateway router has a static binding for `ip`, regardless of its owner.
    #[must_use]
    pub fn has_row(&self, ip: IpAddr) -> bool {
        !self.table.rows_for(ip).is_empty()
    }

    /// Returns the foreign rows that prevent a follower from using a node's MAC.
    pub fn conflicting_rows(&self) -> impl Iterator<Item = ConflictingRow> {
        let is_follower_with_foreign_rows =
            |port: &Port| port.foreign_rows > 0 && port.treatment() == Some(Treatment::Follower);
        // Foreign rows are rare and the table may hold 250,000 rows, so skip the scan when
        // possible.
        let needs_scan = self.mode == Mode::Write
            && self.ports.by_id.values().any(is_follower_with_foreign_rows);
        let ips = needs_scan.then(|| self.table.ips()).into_iter().flatten();
        ips.flat_map(move |ip| {
            let foreign = self
                .table
                .rows_for(ip)
                .iter()
                .filter(|(_, row)| row.owner == Owner::Foreign);
            foreign.filter_map(move |(port_id, row)| {
                let port = self
                    .ports
                    .by_id
                    .get(port_id)
                    .filter(|port| is_follower_with_foreign_rows(port))?;
                let WantedBinding::Binding(wanted) =
                    self.wanted_on_port(port.target.as_ref()?, ip)?
                else {
                    return None;
                };
                (row.mac != Some(wanted)).then(|| ConflictingRow {
                    port: Arc::clone(&port.name),
                    ip,
                    wanted,
                    row: row.uuid,
                })
            })
        })
    }
}
