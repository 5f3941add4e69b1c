//! An in-memory model of the southbound database. It applies the mirror's transactions, enforces
//! constraints and queues monitor notifications.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use crate::mirroring::{
    mirror::{Batch, BindingRow, RowWrite},
    writer::{BatchId, Failure, FailureKind},
};

/// A message from the server. Row changes are sent before the transaction's outcome.
#[derive(Clone, Debug)]
pub(super) enum Notification {
    Row(BindingRow),
    Deleted(Uuid),
    /// A transaction's result. On success, holds the indices of the updates that matched no row.
    Outcome(BatchId, Result<Vec<usize>, Failure>),
}

/// `MAC_Binding` with its unique index, and the datapaths that its rows may refer to.
#[derive(Clone, Debug, Default)]
pub(super) struct Server {
    pub(super) rows: BTreeMap<Uuid, BindingRow>,
    pub(super) datapaths: BTreeSet<Uuid>,
    pub(super) outbox: VecDeque<Notification>,
    /// If set, the next transaction fails with this error regardless of its contents.
    pub(super) next_failure: Option<FailureKind>,
    /// Whether errors identify the offending rows.
    pub(super) errors_identify_rows: bool,
    /// Rows written by transactions.
    pub(super) written: usize,
    pub(super) last_row_number: u128,
}

impl Server {
    pub(super) fn find(&self, port: &str, address: &str) -> Option<Uuid> {
        self.rows
            .values()
            .find(|row| &*row.port == port && &*row.ip_text == address)
            .map(|row| row.uuid)
    }

    /// Inserts or updates a row and queues the notification.
    pub(super) fn put(
        &mut self,
        port: &str,
        datapath: Uuid,
        address: &str,
        mac: Option<Mac>,
        timestamp: i64,
    ) {
        let uuid = self.find(port, address).unwrap_or_else(|| {
            self.last_row_number += 1;
            Uuid(uuid::Uuid::from_u128(self.last_row_number))
        });
        let row = BindingRow {
            uuid,
            port: port.into(),
            datapath,
            ip: address.parse().unwrap(),
            ip_text: address.into(),
            mac,
            timestamp,
        };
        self.rows.insert(uuid, row.clone());
        self.outbox.push_back(Notification::Row(row));
    }

    pub(super) fn delete(&mut self, uuid: Uuid) {
        if self.rows.remove(&uuid).is_some() {
            self.outbox.push_back(Notification::Deleted(uuid));
        }
    }

    /// Deletes a router and its rows.
    pub(super) fn delete_router(&mut self, port: &str, datapath: Uuid) {
        self.datapaths.remove(&datapath);
        let rows: Vec<Uuid> = self
            .rows
            .values()
            .filter(|row| &*row.port == port)
            .map(|row| row.uuid)
            .collect();
        for uuid in rows {
            self.delete(uuid);
        }
    }

    /// Applies a transaction atomically. Panics if the mirror wrote a timestamp later than `clock`.
    pub(super) fn transact(&mut self, batch: &Batch, clock: i64) {
        let mut rows: BTreeSet<(Arc<str>, std::net::IpAddr)> = BTreeSet::new();
        for operation in &batch.operations {
            let timestamp = match &operation.write {
                RowWrite::Insert { timestamp, .. } | RowWrite::Update { timestamp, .. } => {
                    timestamp
                }
            };
            assert!(
                *timestamp <= clock,
                "the timestamp in {operation:?} is later than the current time, {clock}"
            );
            assert!(
                rows.insert((operation.port.clone(), operation.ip)),
                "{operation:?} is in the batch twice"
            );
        }
        let outcome = match self.take_or_find_failure(batch) {
            Some(failure) => Err(failure),
            None => Ok(self.apply(batch)),
        };
        self.outbox
            .push_back(Notification::Outcome(batch.id, outcome));
    }

    /// Returns the injected `next_failure` if there is one, or else the first constraint violation.
    fn take_or_find_failure(&mut self, batch: &Batch) -> Option<Failure> {
        if let Some(kind) = self.next_failure.take() {
            return Some(Failure {
                kind,
                at_fault: Vec::new(),
            });
        }
        let mut faults = Vec::new();
        for (position, operation) in batch.operations.iter().enumerate() {
            if let RowWrite::Insert { datapath, ip, .. } = &operation.write {
                if self.find(&operation.port, ip).is_some() {
                    faults.push((position, FailureKind::DuplicateIndex));
                } else if !self.datapaths.contains(datapath) {
                    faults.push((position, FailureKind::MissingReference));
                }
            }
        }
        // Like ovsdb-server, report only one fault.
        let (position, kind) = *faults.first()?;
        Some(Failure {
            kind,
            at_fault: if self.errors_identify_rows {
                vec![position]
            } else {
                Vec::new()
            },
        })
    }

    /// Applies the writes. Returns the indices of the updates that matched no row.
    fn apply(&mut self, batch: &Batch) -> Vec<usize> {
        let mut missed = Vec::new();
        for (position, operation) in batch.operations.iter().enumerate() {
            match &operation.write {
                RowWrite::Insert {
                    datapath,
                    ip,
                    mac,
                    timestamp,
                } => {
                    self.put(&operation.port, *datapath, ip, Some(*mac), *timestamp);
                    self.written += 1;
                }
                RowWrite::Update {
                    uuid,
                    mac,
                    timestamp,
                } => match self.rows.get_mut(uuid) {
                    Some(row) => {
                        row.mac = mac.or(row.mac);
                        row.timestamp = *timestamp;
                        let row = row.clone();
                        assert_eq!(
                            row.port, operation.port,
                            "update matched a row on another port"
                        );
                        self.outbox.push_back(Notification::Row(row));
                        self.written += 1;
                    }
                    None => missed.push(position),
                },
            }
        }
        missed
    }
}
