//! An in-memory model of the northbound database. It applies static binding transactions atomically
//! and enforces the unique index and port guards.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use crate::mirroring::{
    statics::{Batch, Owner, RowWrite, StaticRow},
    writer::{BatchId, Failure, FailureKind},
};

/// A message from the server. Messages are queued in the order the events occurred.
#[derive(Clone, Debug)]
pub(crate) enum Notification {
    Row(StaticRow),
    Gone(Uuid),
    /// The reply to a transaction. On success, it lists the operations that matched no row.
    Outcome(BatchId, Result<Vec<usize>, Failure>),
}

#[derive(Debug)]
pub(crate) struct Server {
    /// The rows, each with the text of its `ip` column.
    pub(crate) rows: BTreeMap<Uuid, (StaticRow, String)>,
    /// The router ports that exist.
    pub(crate) ports: BTreeMap<Arc<str>, Uuid>,
    pub(crate) outbox: VecDeque<Notification>,
    /// If set, the next transaction fails with this error.
    pub(crate) next_failure: Option<FailureKind>,
    /// Whether errors report which row or guard is at fault.
    pub(crate) errors_identify_rows: bool,
    pub(crate) transactions: usize,
    pub(crate) rows_written: usize,
    last_uuid: u128,
}

impl Default for Server {
    fn default() -> Self {
        Self {
            rows: BTreeMap::new(),
            ports: BTreeMap::new(),
            outbox: VecDeque::new(),
            next_failure: None,
            errors_identify_rows: true,
            transactions: 0,
            rows_written: 0,
            // Start well above the UUIDs that tests pick themselves.
            last_uuid: 1 << 80,
        }
    }
}

impl Server {
    pub(crate) fn find(&self, port: &str, address: &str) -> Option<Uuid> {
        self.rows
            .iter()
            .find(|(_, (row, raw_ip))| &*row.port == port && raw_ip == address)
            .map(|(uuid, _)| *uuid)
    }

    /// Writes a row. It is marked as foreign if the agent would never write these values.
    pub(crate) fn put(
        &mut self,
        port: &str,
        address: &str,
        mac: Option<Mac>,
        overrides: bool,
    ) -> Uuid {
        let owner = if overrides && mac.is_some() {
            Owner::Ours
        } else {
            Owner::Foreign
        };
        self.upsert(owner, port, address, mac, overrides)
    }

    /// Writes a row as the agent would.
    pub(crate) fn put_with_our_mark(&mut self, port: &str, address: &str, mac: Mac) -> Uuid {
        self.put_as(Owner::Ours, port, address, mac)
    }

    /// Writes a row for `owner`, with `override_dynamic_mac` set.
    pub(crate) fn put_as(&mut self, owner: Owner, port: &str, address: &str, mac: Mac) -> Uuid {
        let overrides = true;
        self.upsert(owner, port, address, Some(mac), overrides)
    }

    /// Inserts a row with the given owner, or updates the existing row in place.
    fn upsert(
        &mut self,
        owner: Owner,
        port: &str,
        address: &str,
        mac: Option<Mac>,
        overrides: bool,
    ) -> Uuid {
        let uuid = self.find(port, address).unwrap_or_else(|| {
            self.last_uuid += 1;
            Uuid(uuid::Uuid::from_u128(self.last_uuid))
        });
        let row = StaticRow {
            uuid,
            port: port.into(),
            ip: address.parse().ok(),
            mac,
            override_dynamic_mac: overrides,
            owner,
        };
        self.rows.insert(uuid, (row.clone(), address.to_owned()));
        self.outbox.push_back(Notification::Row(row));
        uuid
    }

    pub(crate) fn delete(&mut self, uuid: Uuid) -> bool {
        let found = self.rows.remove(&uuid).is_some();
        if found {
            self.outbox.push_back(Notification::Gone(uuid));
        }
        found
    }

    pub(crate) fn transact(&mut self, batch: &Batch) {
        self.transactions += 1;
        let outcome = self.validate(batch).map(|()| self.apply(batch));
        self.outbox
            .push_back(Notification::Outcome(batch.id, outcome));
    }

    fn is_ours(&self, uuid: Uuid) -> bool {
        self.rows
            .get(&uuid)
            .is_some_and(|(row, _)| row.owner != Owner::Foreign)
    }

    /// Fails if the server would reject `batch`.
    fn validate(&mut self, batch: &Batch) -> Result<(), Failure> {
        let reject = |kind, at_fault| Err(Failure { kind, at_fault });
        if let Some(kind) = self.next_failure.take() {
            return reject(kind, Vec::new());
        }

        let failed_guard = batch
            .guards
            .iter()
            .position(|guard| self.ports.get(&guard.port) != Some(&guard.port_row));
        let faulty_positions = |position: usize| {
            if self.errors_identify_rows {
                vec![position]
            } else {
                Vec::new()
            }
        };
        if let Some(position) = failed_guard {
            return reject(FailureKind::GuardFailed, faulty_positions(position));
        }

        let is_deleted_by_batch = |uuid| {
            let mut writes = batch.operations.iter().map(|operation| operation.write);
            self.is_ours(uuid) && writes.any(|write| write == RowWrite::Delete { uuid })
        };
        let duplicate = batch.operations.iter().position(|operation| {
            let inserts = matches!(operation.write, RowWrite::Insert { .. });
            let found = self.find(&operation.port, &operation.ip.to_string());
            inserts && found.is_some_and(|uuid| !is_deleted_by_batch(uuid))
        });
        if let Some(position) = duplicate {
            return reject(FailureKind::DuplicateIndex, faulty_positions(position));
        }
        Ok(())
    }

    /// Applies `batch`, and returns the indices of the operations that matched no row.
    fn apply(&mut self, batch: &Batch) -> Vec<usize> {
        let mut missed = Vec::new();
        for (position, operation) in batch.operations.iter().enumerate() {
            let port = &operation.port;
            let matched_row = match operation.write {
                RowWrite::Insert { mac } => {
                    let guarded = batch.guards.iter().any(|guard| guard.port == *port);
                    assert!(guarded, "{operation:?} has no guard");
                    self.put_with_our_mark(port, &operation.ip.to_string(), mac);
                    true
                }
                // Deletions match on our upper-case MAC, so they miss foreign rows.
                RowWrite::Delete { uuid } => self.is_ours(uuid) && self.delete(uuid),
            };
            if matched_row {
                // A replacement is a delete plus an insert, but counts as one row.
                if !operation.write.is_delete_for_replacement(operation.reason) {
                    self.rows_written += 1;
                }
            } else {
                missed.push(position);
            }
        }
        missed
    }
}
