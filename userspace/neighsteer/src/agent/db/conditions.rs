//! Restricts an OVSDB table monitor to a set of logical ports and tracks whether the matching rows
//! have arrived.
//!
//! Each change to the monitor's condition gets a generation number. Every batch of updates carries
//! the generation that it reflects, in its `conditions` field.

use std::{collections::BTreeSet, sync::Arc};

use crate::ovsdb::{Clause, Client, MonitorCondition, NotMonitored};

/// The values of `logical_port` for which one table's rows are monitored.
#[derive(Debug)]
pub struct CoveredPorts {
    table: &'static str,
    ports: BTreeSet<Arc<str>>,
    /// The condition generation we are waiting for, or `None` once all rows have arrived.
    waiting_for: Option<u64>,
}

impl CoveredPorts {
    /// Starts with no ports. The monitor's initial condition for `table` must select no rows, too.
    #[must_use]
    pub const fn new(table: &'static str) -> Self {
        Self {
            table,
            ports: BTreeSet::new(),
            waiting_for: None,
        }
    }

    /// Replaces the set of monitored ports. Returns `true` if all their rows are already available;
    /// otherwise use [`CoveredPorts::on_batch_applied`] to detect when they arrive.
    ///
    /// # Errors
    /// If the monitor does not cover the table.
    pub fn cover(
        &mut self,
        client: &Client,
        ports: BTreeSet<Arc<str>>,
    ) -> Result<bool, NotMonitored> {
        if ports != self.ports {
            let clauses = ports
                .iter()
                .map(|port| Clause::equal("logical_port", &**port));
            let condition = MonitorCondition::AnyOf(clauses.collect());
            self.waiting_for = Some(client.set_condition(self.table, condition)?);
            self.ports = ports;
        }
        Ok(self.has_all_rows())
    }

    /// Call this with a batch's `conditions` after applying its changes. Returns `true` if the
    /// batch delivered the last outstanding rows.
    pub fn on_batch_applied(&mut self, generation: u64) -> bool {
        let is_reached = self
            .waiting_for
            .is_some_and(|awaited| generation >= awaited);
        if is_reached {
            self.waiting_for = None;
        }
        is_reached
    }

    /// Whether all rows of the covered ports have arrived.
    #[must_use]
    pub const fn has_all_rows(&self) -> bool {
        self.waiting_for.is_none()
    }
}
