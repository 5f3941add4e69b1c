//! A northbound server for static bindings, with their unique index and atomic transactions.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use crate::{
    ids::Mac,
    mirroring::{
        statics::{Batch, Owner, RowWrite, StaticRow},
        writer::{BatchId, Failure, FailureKind},
    },
    ovsdb::Uuid,
};

/// What a client receives, in the order in which it happened.
#[derive(Clone, Debug)]
pub(in crate::mirroring::statics) enum Notification {
    Row(StaticRow),
    Gone(Uuid),
    Outcome(BatchId, Result<Vec<usize>, Failure>),
}

#[derive(Debug)]
pub(in crate::mirroring::statics) struct Server {
    /// The rows, each with the text of its `ip` column.
    pub(in crate::mirroring::statics) rows: BTreeMap<Uuid, (StaticRow, String)>,
    /// The router ports that exist.
    pub(in crate::mirroring::statics) ports: BTreeMap<Arc<str>, Uuid>,
    pub(in crate::mirroring::statics) outbox: VecDeque<Notification>,
    /// How the next transaction is refused.
    pub(in crate::mirroring::statics) refuse: Option<FailureKind>,
    /// Whether errors report which row or guard is at fault.
    pub(in crate::mirroring::statics) reports_faulty_rows: bool,
    pub(in crate::mirroring::statics) transactions: usize,
    pub(in crate::mirroring::statics) written: usize,
    next: u128,
}

impl Default for Server {
    fn default() -> Self {
        Self {
            rows: BTreeMap::new(),
            ports: BTreeMap::new(),
            outbox: VecDeque::new(),
            refuse: None,
            reports_faulty_rows: true,
            transactions: 0,
            written: 0,
            next: 1 << 80,
        }
    }
}

impl Server {
    pub(in crate::mirroring::statics) fn find(&self, port: &str, text: &str) -> Option<Uuid> {
        let mut rows = self.rows.iter();
        rows.find(|(_, (row, spelt))| &*row.port == port && spelt == text)
            .map(|(uuid, _)| *uuid)
    }

    /// Writes a row. It counts as another program's if the agent would never write these values.
    pub(in crate::mirroring::statics) fn put(
        &mut self,
        port: &str,
        text: &str,
        mac: Option<Mac>,
        overrides: bool,
    ) -> Uuid {
        let owner = if overrides && mac.is_some() {
            Owner::Ours
        } else {
            Owner::Foreign
        };
        self.put_as(owner, port, text, mac, overrides)
    }

    /// A client writes a row, in place if there is one.
    pub(in crate::mirroring::statics) fn put_as(
        &mut self,
        owner: Owner,
        port: &str,
        text: &str,
        mac: Option<Mac>,
        overrides: bool,
    ) -> Uuid {
        let uuid = self.find(port, text).unwrap_or_else(|| {
            self.next += 1;
            Uuid(uuid::Uuid::from_u128(self.next))
        });
        let row = StaticRow {
            uuid,
            port: port.into(),
            ip: text.parse().ok(),
            mac,
            override_dynamic_mac: overrides,
            owner,
        };
        self.rows.insert(uuid, (row.clone(), text.to_owned()));
        self.outbox.push_back(Notification::Row(row));
        uuid
    }

    pub(in crate::mirroring::statics) fn delete(&mut self, uuid: Uuid) -> bool {
        let found = self.rows.remove(&uuid).is_some();
        if found {
            self.outbox.push_back(Notification::Gone(uuid));
        }
        found
    }

    pub(in crate::mirroring::statics) fn transact(&mut self, batch: &Batch) {
        self.transactions += 1;
        let outcome = match self.refusal(batch) {
            Some(failure) => Err(failure),
            None => Ok(self.apply(batch)),
        };
        self.outbox
            .push_back(Notification::Outcome(batch.id, outcome));
    }

    fn is_ours(&self, uuid: Uuid) -> bool {
        let row = self.rows.get(&uuid);
        row.is_some_and(|(row, _)| row.owner != Owner::Foreign)
    }

    fn refusal(&mut self, batch: &Batch) -> Option<Failure> {
        let failure = |kind, at_fault| Some(Failure { kind, at_fault });
        if let Some(kind) = self.refuse.take() {
            return failure(kind, Vec::new());
        }
        let broken = batch
            .guards
            .iter()
            .position(|guard| self.ports.get(&guard.port) != Some(&guard.port_row));
        let named = |position: usize| {
            if self.reports_faulty_rows {
                vec![position]
            } else {
                Vec::new()
            }
        };
        if let Some(position) = broken {
            return failure(FailureKind::GuardFailed, named(position));
        }
        let is_deleted = |uuid| {
            let mut writes = batch.operations.iter().map(|operation| operation.write);
            self.is_ours(uuid) && writes.any(|write| write == RowWrite::Delete { uuid })
        };
        let duplicate = batch.operations.iter().position(|operation| {
            let inserts = matches!(operation.write, RowWrite::Insert { .. });
            let found = self.find(&operation.port, &operation.ip.to_string());
            inserts && found.is_some_and(|uuid| !is_deleted(uuid))
        });
        duplicate.and_then(|position| failure(FailureKind::DuplicateIndex, named(position)))
    }

    fn apply(&mut self, batch: &Batch) -> Vec<usize> {
        let mut missed = Vec::new();
        for (position, operation) in batch.operations.iter().enumerate() {
            let port = &operation.port;
            let found = match operation.write {
                RowWrite::Insert { mac } => {
                    let guarded = batch.guards.iter().any(|guard| guard.port == *port);
                    assert!(guarded, "{operation:?} has no guard");
                    self.put(port, &operation.ip.to_string(), Some(mac), true);
                    true
                }
                RowWrite::Update { .. } => panic!("{operation:?} would take the mark off its row"),
                // A deletion names the MAC as we spell it.
                RowWrite::Delete { uuid } => self.is_ours(uuid) && self.delete(uuid),
            };
            if found {
                self.written += usize::from(!operation.write.makes_room(operation.reason));
            } else {
                missed.push(position);
            }
        }
        missed
    }
}
