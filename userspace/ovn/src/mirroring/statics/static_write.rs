//! Describes static binding writes and the reasons for them, and converts them to OVSDB operations.
//!
//! Our rows have a *mark* that distinguishes them from other programs' rows: a special UUID that
//! contains the MAC, and a `mac` column in upper case.

use std::{net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::{
    value::Uuid,
    wire::{condition::Clause, operation::Operation},
};
use serde::Serialize;

use super::{
    mark::{marked_mac, marked_uuid, upper_case_mac},
    static_row::TABLE,
};
use crate::mirroring::writer::{self, RowChange};

/// Why a row is written or deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The follower has no row for a node IP.
    Missing,
    /// The row's MAC differs from the node's.
    WrongMac,
    /// Another row holds the same address in a different format.
    Double,
    /// The address should not be bound, for example because no node owns it or a proxy answers for
    /// it.
    NoNode,
    /// The port belongs to the default network's router, which learns neighbours dynamically.
    DefaultSource,
    /// The router is no longer a follower.
    Leaving,
    /// The port is gone, or was recreated under the same name.
    Gone,
    /// Static bindings are no longer used.
    Withdrawn,
    /// An earlier release wrote the row, without our mark.
    Unmarked,
}

/// A change to one `Static_MAC_Binding` row. The mark in the UUID contains the MAC, so a new MAC
/// needs a delete and an insert, in one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RowWrite {
    /// A new row, with `override_dynamic_mac` true.
    Insert {
        /// The value for the `mac` column.
        mac: Mac,
    },
    /// Deletes a row.
    Delete {
        /// The row's UUID.
        uuid: Uuid,
    },
}

impl RowWrite {
    /// Returns whether this is the delete half of a replacement. Both halves are counted as a
    /// single write.
    #[must_use]
    pub const fn is_delete_for_replacement(self, reason: Reason) -> bool {
        matches!(
            (self, reason),
            (Self::Delete { .. }, Reason::WrongMac | Reason::Unmarked)
        )
    }
}

/// One static binding to insert or delete, with its port, its address and the reason.
pub type RowOperation = writer::RowOperation<RowWrite, Reason>;
/// The writes in one transaction. It only commits if every port that receives a new row still
/// exists.
pub type Batch = writer::Batch<RowWrite, Reason>;

impl RowChange for RowWrite {
    fn operation(&self, port: &Arc<str>, ip: IpAddr) -> Operation {
        match self {
            Self::Insert { mac } => Operation::insert(TABLE)
                .uuid(marked_uuid(*mac))
                .set("logical_port", port.clone())
                .set("ip", ip.to_string())
                .set("mac", upper_case_mac(*mac))
                .set("override_dynamic_mac", true)
                .into(),
            Self::Delete { uuid } => {
                let delete = Operation::delete(TABLE).by_uuid(*uuid);
                match marked_mac(*uuid) {
                    // Another program may have taken over the row since the monitor reported it.
                    Some(mac) => delete.filter(Clause::equal("mac", &*mac)).into(),
                    None => delete.into(),
                }
            }
        }
    }

    fn row(&self) -> Option<Uuid> {
        match self {
            Self::Insert { .. } => None,
            Self::Delete { uuid } => Some(*uuid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirroring::writer::BatchId;

    fn batch() -> Batch {
        let insert = RowWrite::Insert {
            mac: Mac([2, 0, 0, 0, 0, 1]),
        };
        let delete = RowWrite::Delete { uuid: Uuid::NIL };
        let operation = |port: &str, ip: &str, write| RowOperation {
            port: port.into(),
            ip: ip.parse().unwrap(),
            write,
            reason: Reason::Missing,
        };
        Batch {
            id: BatchId(1),
            guards: Vec::new(),
            operations: vec![
                operation("rtoe-GR_net1_node", "fd00::1", delete),
                operation("rtoe-GR_net1_node", "10.0.0.1", insert),
                operation("rtoe-GR_net1_node", "fd00::1", insert),
                operation("rtoe-GR_net12_node", "fd00::1", insert),
            ],
        }
    }

    /// The error text is from ovsdb-server 3.1.
    #[test]
    fn duplicate_row_is_identified_by_its_values() {
        let details = "Transaction causes multiple rows in \"Static_MAC_Binding\" table to have \
            identical values (rtoe-GR_net1_node and \"fd00::1\") for index on columns \
            \"logical_port\" and \"ip\".  First row, with UUID \
            f81af6d2-0e68-4ddd-b86d-81a971952877, existed in the database before this transaction \
            and was not modified by the transaction.";
        let rejected_indices = batch().blame(details);
        assert_eq!(rejected_indices, [2]);
    }

    #[test]
    fn unrecognised_error_details_blame_no_rows() {
        for details in [
            "",
            "disk full",
            "identical values (",
            "identical values (rtoe-GR_net9_node and \"10.0.0.1\") for index on",
        ] {
            assert_eq!(batch().blame(details), Vec::<usize>::new(), "{details}");
        }
    }
}
