//! Rows of other programs that are in the way of ours.

use std::{net::IpAddr, sync::Arc};

use super::StaticBindings;
use crate::{
    ids::Mac,
    mirroring::statics::{
        Owner, Treatment, Wanted, known_ports::Port, static_row::removal_command,
        static_settings::Mode,
    },
    ovsdb::Uuid,
};

/// A row that neighsteer did not write, and that gives a follower another MAC for a node than the node has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error(
    "the static binding of {ip} at {port} is not neighsteer's, and stays although that node has another MAC \
     ({wanted}); if no program needs it, run `{}`",
    removal_command(*row)
)]
pub struct InTheWay {
    /// The follower's external port.
    pub port: Arc<str>,
    /// The node's address.
    pub ip: IpAddr,
    /// The node's MAC.
    pub wanted: Mac,
    /// The foreign row's UUID.
    pub row: Uuid,
}

impl StaticBindings {
    /// Whether a gateway router has a static binding for an address, ours or another program's.
    #[must_use]
    pub fn has_row(&self, ip: IpAddr) -> bool {
        !self.table.rows_for(ip).is_empty()
    }

    /// The rows of other programs that keep a follower from getting a node's MAC.
    pub fn in_the_way(&self) -> impl Iterator<Item = InTheWay> {
        let is_concerned =
            |port: &Port| port.foreign > 0 && port.treatment() == Some(Treatment::Follower);
        // Hardly any node has such rows, and there may be 250,000 others.
        let is_any = self.mode == Mode::Write && self.ports.by_id.values().any(is_concerned);
        let ips = is_any.then(|| self.table.ips()).into_iter().flatten();
        ips.flat_map(move |ip| {
            let rows = self.table.rows_for(ip).iter();
            let foreign = rows.filter(|(_, row)| row.owner == Owner::Foreign);
            foreign.filter_map(move |(port, row)| {
                let port = self
                    .ports
                    .by_id
                    .get(port)
                    .filter(|port| is_concerned(port))?;
                let Wanted::Binding(wanted) = self.wanted_at(port.role.as_ref()?, ip)? else {
                    return None;
                };
                (row.mac != Some(wanted)).then(|| InTheWay {
                    port: Arc::clone(&port.name),
                    ip,
                    wanted,
                    row: row.uuid,
                })
            })
        })
    }
}
