//! Describes the mirror's `MAC_Binding` inserts and updates, and converts them to OVSDB operations.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::{value::Uuid, wire::operation::Operation};

use super::{
    binding_row::{SourceBinding, TABLE},
    decide::Need,
    members::Member,
    reasons::Reason,
};
use crate::mirroring::writer::{self, RowChange};

/// An insert or an update of one `MAC_Binding` row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RowWrite {
    /// Inserts a new `MAC_Binding` row.
    Insert {
        /// The follower's datapath.
        datapath: Uuid,
        /// The neighbour's address, exactly as written in the source's row.
        ip: Arc<str>,
        /// The neighbour's MAC.
        mac: Mac,
        /// Milliseconds since the epoch.
        timestamp: i64,
    },
    /// An update of a `MAC_Binding` row, addressed by its `_uuid`.
    Update {
        /// The row's UUID.
        uuid: Uuid,
        /// The new MAC, if it changes.
        mac: Option<Mac>,
        /// Milliseconds since the epoch.
        timestamp: i64,
    },
}

/// One `MAC_Binding` row to write, with its port, its neighbour and the reason.
pub type RowOperation = writer::RowOperation<RowWrite, Reason>;
/// The rows of one transaction.
pub(crate) type Batch = writer::Batch<RowWrite, Reason>;

impl RowWrite {
    /// Builds the write that satisfies `need`, or returns `None` if no write is required.
    pub(super) fn for_need(
        need: Need,
        follower: &Member,
        source_binding: &SourceBinding,
        timestamp: i64,
    ) -> Option<Self> {
        let (uuid, mac) = match need {
            Need::Nothing(..) => return None,
            Need::Correct(uuid) => (uuid, Some(source_binding.mac)),
            Need::Refresh(uuid) => (uuid, None),
            Need::Insert => {
                return Some(Self::Insert {
                    datapath: follower.datapath,
                    ip: Arc::clone(&source_binding.ip_text),
                    mac: source_binding.mac,
                    timestamp,
                });
            }
        };
        Some(Self::Update {
            uuid,
            mac,
            timestamp,
        })
    }
}

impl RowChange for RowWrite {
    fn operation(&self, port: &Arc<str>, _: IpAddr) -> Operation {
        match self {
            Self::Insert {
                datapath,
                ip,
                mac,
                timestamp,
            } => Operation::insert(TABLE)
                .set("logical_port", port.clone())
                .set("datapath", *datapath)
                .set("ip", ip.clone())
                .set("mac", mac.to_string())
                .set("timestamp", *timestamp)
                .into(),
            Self::Update {
                uuid,
                mac,
                timestamp,
            } => {
                let update = Operation::update(TABLE)
                    .by_uuid(*uuid)
                    .set("timestamp", *timestamp);
                match mac {
                    Some(mac) => update.set("mac", mac.to_string()).into(),
                    None => update.into(),
                }
            }
        }
    }

    /// Returns the row that an update changes.
    fn row(&self) -> Option<Uuid> {
        match self {
            Self::Insert { .. } => None,
            Self::Update { uuid, .. } => Some(*uuid),
        }
    }

    /// Returns the datapath that an inserted row refers to.
    fn reference(&self) -> Option<Uuid> {
        match self {
            Self::Insert { datapath, .. } => Some(*datapath),
            Self::Update { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirroring::writer::BatchId;

    fn insert(port: &str, ip: &str, datapath: u128) -> RowOperation {
        RowOperation {
            reason: Reason::Fill,
            port: port.into(),
            ip: ip.parse().unwrap(),
            write: RowWrite::Insert {
                datapath: Uuid(uuid::Uuid::from_u128(datapath)),
                ip: ip.into(),
                mac: Mac([2, 0, 0, 0, 0, 1]),
                timestamp: 1,
            },
        }
    }

    /// Four inserts. `Batch::blame` returns the indices of those that an error message names.
    fn batch() -> Batch {
        Batch {
            id: BatchId(1),
            guards: Vec::new(),
            operations: vec![
                insert("rtoe-GR_net1_node", "10.0.0.1", 1),
                insert("rtoe-GR_net1_node", "fd00::1", 1),
                insert("rtoe-GR_net12_node", "fd00::1", 0xbeef),
                insert("GR", "10.0.0.11", 3),
            ],
        }
    }

    /// The error text is from ovsdb-server 3.1.
    #[test]
    fn duplicate_row_is_identified_by_its_values() {
        let details = "Transaction causes multiple rows in \"MAC_Binding\" table to have identical \
            values (rtoe-GR_net1_node and \"fd00::1\") for index on columns \"logical_port\" and \
            \"ip\".  First row, with UUID f81af6d2-0e68-4ddd-b86d-81a971952877, existed in the \
            database before this transaction and was not modified by the transaction.";
        assert_eq!(batch().blame(details), [1]);
    }

    #[test]
    fn missing_datapath_is_identified_by_uuid() {
        let details = "Table MAC_Binding column datapath row c5395cbf-dffd-489b-824d-4520cbb9fb9b \
            references nonexistent row 00000000-0000-0000-0000-00000000beef in table \
            Datapath_Binding.";
        assert_eq!(batch().blame(details), [2]);
    }

    #[test]
    fn unrecognised_error_details_blame_no_rows() {
        for details in [
            "",
            "disk full",
            "identical values (",
            "identical values (rtoe-GR_net9_node and \"10.0.0.1\") for index on",
            "references nonexistent row ",
        ] {
            assert_eq!(batch().blame(details), Vec::<usize>::new(), "{details}");
        }
    }
}
