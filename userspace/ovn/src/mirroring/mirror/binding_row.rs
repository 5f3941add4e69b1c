//! Parses rows from the southbound `MAC_Binding` table and defines the compact forms in which the
//! mirror stores them.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::{Row, Uuid};

use super::members::Member;
use crate::mirroring::writer;

/// The name of the southbound table of learnt bindings.
pub const TABLE: &str = "MAC_Binding";

/// The columns that [`BindingRow::parse`] reads.
pub const COLUMNS: [&str; 5] = ["logical_port", "ip", "mac", "timestamp", "datapath"];

/// A `MAC_Binding` row: the MAC that a router port has learnt for a neighbour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BindingRow {
    /// The row's UUID.
    pub uuid: Uuid,
    /// The router port.
    pub port: Arc<str>,
    /// The router's `Datapath_Binding`; nil if the column cannot be read.
    pub datapath: Uuid,
    /// The neighbour's address.
    pub ip: IpAddr,
    /// The address exactly as written in the row. The unique index on `(logical_port, ip)` compares
    /// strings.
    pub ip_text: Arc<str>,
    /// The neighbour's MAC, or `None` if it cannot be parsed. Such a row is unusable, but still
    /// blocks inserts for the same port and address.
    pub mac: Option<Mac>,
    /// When the binding was last confirmed, ms since the epoch; 0 if the row has no timestamp.
    pub timestamp: i64,
}

/// Why a `MAC_Binding` or `Static_MAC_Binding` row is ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowSkip {
    /// `logical_port` is missing, empty or not a string.
    #[error("it has no logical_port")]
    NoPort,
    /// `ip` is empty or not a valid address.
    #[error("its ip is not an IP address")]
    BadIp,
}

impl BindingRow {
    /// Whether the row has this router's port, and either its datapath or a nil one.
    #[must_use]
    pub fn belongs_to(&self, member: &Member) -> bool {
        self.port == member.port && !is_other_datapath(self.datapath, member.datapath)
    }

    /// Parses a row. An invalid MAC is tolerated and yields `mac: None`.
    ///
    /// # Errors
    /// Fails if the port is missing or `ip` is not a valid address.
    pub fn parse(uuid: Uuid, row: &Row) -> Result<Self, RowSkip> {
        let port = logical_port(row)?;
        let ip_text = row.string("ip").map_err(|_| RowSkip::BadIp)?;
        Ok(Self {
            uuid,
            port,
            datapath: row.uuid("datapath").unwrap_or(Uuid::NIL),
            ip: ip_text.parse().map_err(|_| RowSkip::BadIp)?,
            ip_text,
            mac: row
                .string("mac")
                .ok()
                .and_then(|text| Mac::from_column(&text).ok()),
            timestamp: row.integer("timestamp").unwrap_or(0),
        })
    }
}

/// The `logical_port` of a `MAC_Binding` or `Static_MAC_Binding` row.
pub(crate) fn logical_port(row: &Row) -> Result<Arc<str>, RowSkip> {
    row.string("logical_port")
        .ok()
        .filter(|port| !port.is_empty())
        .ok_or(RowSkip::NoPort)
}

/// Returns whether a row was left behind by a previous router. `current_datapath` is the one that
/// now owns the port. Always `false` if `row_datapath` is nil.
pub(super) fn is_other_datapath(row_datapath: Uuid, current_datapath: Uuid) -> bool {
    row_datapath != Uuid::NIL && row_datapath != current_datapath
}

/// The source's binding for a neighbour, which followers' rows are copied from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SourceBinding {
    /// The source's row.
    pub(super) row: Uuid,
    pub(super) mac: Mac,
    pub(super) timestamp: i64,
    /// The address exactly as written in the source's row.
    pub(super) ip_text: Arc<str>,
}

/// The columns that the mirror stores for each row. The datapath identifies whether the row belongs
/// to the port's current router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredRow {
    pub(super) uuid: Uuid,
    /// The row's timestamp, ms since the epoch; 0 if it has none.
    pub(super) timestamp: i64,
    /// The row's MAC; `None` if the column cannot be parsed.
    pub(super) mac: Option<Mac>,
    pub(super) datapath: Uuid,
}

impl From<&BindingRow> for StoredRow {
    fn from(row: &BindingRow) -> Self {
        Self {
            uuid: row.uuid,
            timestamp: row.timestamp,
            mac: row.mac,
            datapath: row.datapath,
        }
    }
}

impl writer::HasUuid for StoredRow {
    fn uuid(&self) -> Uuid {
        self.uuid
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_ovsdb::value::{Atom, Datum};

    use super::*;

    fn row(port: &str, ip: &str, mac: &str) -> Row {
        let columns: Vec<Arc<str>> = COLUMNS.iter().map(|name| (*name).into()).collect();
        let text = |value: &str| Datum::Scalar(Atom::String(value.into()));
        Row::new(
            columns.into(),
            vec![
                text(port),
                text(ip),
                text(mac),
                Datum::Scalar(Atom::Integer(1_700_000_000_000)),
                Datum::Scalar(Atom::Uuid(Uuid(uuid::Uuid::from_u128(9)))),
            ],
        )
        .unwrap()
    }

    fn parse(port: &str, ip: &str, mac: &str) -> Result<BindingRow, RowSkip> {
        BindingRow::parse(Uuid(uuid::Uuid::from_u128(1)), &row(port, ip, mac))
    }

    #[test]
    fn parse_normalises_address_and_keeps_original_text() {
        let one = parse("rtoe-GR_node", "FD00::1", "02:00:00:00:00:AA").unwrap();
        let other = parse("rtoe-GR_node", "fd00:0::1", "02:00:00:00:00:aa").unwrap();
        assert_eq!(one.ip, other.ip);
        assert_eq!(&*one.ip_text, "FD00::1");
        assert_eq!(one.mac, other.mac);
        assert_eq!(one.timestamp, 1_700_000_000_000);
    }

    #[test]
    fn unusable_row_is_skipped_with_reason() {
        assert_eq!(
            parse("", "10.0.0.1", "02:00:00:00:00:aa"),
            Err(RowSkip::NoPort)
        );
        for ip in ["", "10.0.0", "10.0.0.1/24", " 10.0.0.1", "unknown"] {
            assert_eq!(
                parse("p", ip, "02:00:00:00:00:aa"),
                Err(RowSkip::BadIp),
                "{ip}"
            );
        }
        assert_eq!(parse("p", "10.0.0.1", "").unwrap().mac, None);
    }

    #[test]
    fn row_without_columns_is_skipped() {
        let empty = Row::new(Arc::from([]), Vec::new()).unwrap();
        assert_eq!(
            BindingRow::parse(Uuid(uuid::Uuid::nil()), &empty),
            Err(RowSkip::NoPort)
        );
    }
}
