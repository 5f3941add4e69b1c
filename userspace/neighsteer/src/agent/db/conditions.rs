//! Restricts an OVSDB table monitor to a set of logical ports and tracks whether the matching rows
//! have arrived.
//!
//! Each change to the monitor's condition gets a generation number. Every batch of updates carries
//! the generation that it reflects, in its `conditions` field.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_ovsdb::{
    client::Client,
    error::NotMonitored,
    wire::{condition::Clause, monitor::MonitorCondition},
};

/// The values of `logical_port` for which one table's rows are monitored.
#[derive(Debug)]
pub(crate) struct CoveredPorts {
    table: &'static str,
    ports: BTreeSet<Arc<str>>,
    /// The values of `ip` for which the rows of all ports are monitored.
    addresses: BTreeSet<IpAddr>,
    /// The condition generation we are waiting for, or `None` once all rows have arrived.
    waiting_for: Option<u64>,
}

impl CoveredPorts {
    /// Starts with no ports. The monitor's initial condition for `table` must select no rows, too.
    #[must_use]
    pub(crate) const fn new(table: &'static str) -> Self {
        Self {
            table,
            ports: BTreeSet::new(),
            addresses: BTreeSet::new(),
            waiting_for: None,
        }
    }

    /// Replaces the set of monitored ports. Returns `true` if all their rows are already available;
    /// otherwise use [`CoveredPorts::on_batch_applied`] to detect when they arrive.
    ///
    /// # Errors
    /// If the monitor does not cover the table.
    pub(crate) fn cover(
        &mut self,
        client: &Client,
        ports: BTreeSet<Arc<str>>,
    ) -> Result<bool, NotMonitored> {
        self.cover_with_addresses(client, ports, BTreeSet::new())
    }

    /// Like [`Self::cover`], but also monitors the rows that any port has for `addresses`.
    pub(crate) fn cover_with_addresses(
        &mut self,
        client: &Client,
        ports: BTreeSet<Arc<str>>,
        addresses: BTreeSet<IpAddr>,
    ) -> Result<bool, NotMonitored> {
        if ports != self.ports || addresses != self.addresses {
            let by_port = ports
                .iter()
                .map(|port| Clause::equal("logical_port", &**port));
            let by_address = addresses
                .iter()
                .map(|ip| Clause::equal("ip", &*ip.to_string()));
            let condition = MonitorCondition::AnyOf(by_port.chain(by_address).collect());
            self.waiting_for = Some(client.set_condition(self.table, condition)?);
            self.ports = ports;
            self.addresses = addresses;
        }
        Ok(self.has_all_rows())
    }

    /// Call this with a batch's `conditions` after applying its changes. Returns `true` if the
    /// batch delivered the last outstanding rows.
    pub(crate) fn on_batch_applied(&mut self, generation: u64) -> bool {
        let is_reached = self
            .waiting_for
            .is_some_and(|awaited| generation >= awaited);
        if is_reached {
            self.waiting_for = None;
        }
        is_reached
    }

    /// The addresses in the most recently requested condition.
    pub(crate) const fn addresses(&self) -> &BTreeSet<IpAddr> {
        &self.addresses
    }

    /// Whether all rows of the covered ports have arrived.
    #[must_use]
    pub(crate) const fn has_all_rows(&self) -> bool {
        self.waiting_for.is_none()
    }
}
