//! Parses rows from the northbound `Static_MAC_Binding` table (see ovn-nb(5)).

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::{Row, Uuid};

use super::mark::{Owner, owner};
use crate::mirroring::mirror::{RowSkip, logical_port};

/// The name of the northbound table of static bindings.
pub const TABLE: &str = "Static_MAC_Binding";

/// The columns that [`StaticRow::parse`] reads.
pub const COLUMNS: [&str; 4] = ["logical_port", "ip", "mac", "override_dynamic_mac"];

/// A `Static_MAC_Binding` row: a router port's binding for an address, which never expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticRow {
    /// The row's UUID.
    pub uuid: Uuid,
    /// The router port.
    pub port: Arc<str>,
    /// The neighbour's address; `None` if the column cannot be parsed.
    pub ip: Option<IpAddr>,
    /// The neighbour's MAC; `None` if the column cannot be parsed.
    pub mac: Option<Mac>,
    /// Whether the row takes precedence over a binding that the router has learnt.
    pub override_dynamic_mac: bool,
    /// Who wrote the row.
    pub owner: Owner,
}

impl StaticRow {
    /// Parses a row. The unique index on `(logical_port, ip)` compares strings, so the same address
    /// may appear in several formats.
    ///
    /// # Errors
    /// Fails if `logical_port` is missing, empty or not a string.
    pub fn parse(uuid: Uuid, row: &Row) -> Result<Self, RowSkip> {
        let mac = row.string("mac").ok();
        let overrides = row.boolean("override_dynamic_mac").unwrap_or(false);
        Ok(Self {
            uuid,
            port: logical_port(row)?,
            ip: row.string("ip").ok().and_then(|text| text.parse().ok()),
            mac: mac.as_ref().and_then(|text| Mac::from_column(text).ok()),
            override_dynamic_mac: overrides,
            owner: owner(uuid, mac.as_deref(), overrides),
        })
    }

    /// Returns the row's MAC if the router uses it. `learnt` is the MAC in the router's own
    /// `MAC_Binding` row: the shared lookup serves only a router that has neither row.
    #[must_use]
    pub fn mac_in_use(&self, learnt: Option<Mac>) -> Option<Mac> {
        self.mac
            .filter(|_| self.override_dynamic_mac || learnt.is_none())
    }

    /// Returns an `ovn-nbctl` command that an operator can run to delete this row.
    #[must_use]
    pub fn removal_command(&self) -> String {
        removal_command(self.uuid)
    }
}

pub(super) fn removal_command(row: Uuid) -> String {
    format!("ovn-nbctl destroy {TABLE} {row}")
}
