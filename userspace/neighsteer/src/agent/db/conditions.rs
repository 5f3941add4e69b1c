//! The monitor covers only the rows of some ports. This module keeps which, and whether their rows are known.

use std::{collections::BTreeSet, sync::Arc};

use crate::ovsdb::{Clause, Client, MonitorCondition, NotMonitored};

/// The rows of one table that the monitor condition covers, by `logical_port`.
#[derive(Debug)]
pub struct CoveredPorts {
    table: &'static str,
    ports: BTreeSet<Arc<str>>,
    /// The conditions that have to be reached before all rows are known; `None` = they are known.
    waiting_for: Option<u64>,
}

impl CoveredPorts {
    /// No ports: the monitor's request has to say so, too.
    #[must_use]
    pub const fn of(table: &'static str) -> Self {
        Self {
            table,
            ports: BTreeSet::new(),
            waiting_for: None,
        }
    }

    /// Sets the monitor condition to these ports and no others. Returns whether all their rows are known. If not,
    /// [`CoveredPorts::reached`] says when they are.
    ///
    /// # Errors
    /// If the monitor does not cover the table.
    pub fn cover(
        &mut self,
        client: &Client,
        ports: BTreeSet<Arc<str>>,
    ) -> Result<bool, NotMonitored> {
        if ports != self.ports {
            let clauses = ports.iter().map(|it| Clause::equal("logical_port", &**it));
            let condition = MonitorCondition::AnyOf(clauses.collect());
            self.waiting_for = Some(client.set_condition(self.table, condition)?);
            self.ports = ports;
        }
        Ok(self.are_known())
    }

    /// Takes the conditions of a batch after its changes were applied. Returns whether all rows are known
    /// with this batch, and were not before.
    pub fn reached(&mut self, conditions: u64) -> bool {
        self.waiting_for.take_if(|it| conditions >= *it).is_some()
    }

    /// Whether all rows are known.
    #[must_use]
    pub const fn are_known(&self) -> bool {
        self.waiting_for.is_none()
    }
}
