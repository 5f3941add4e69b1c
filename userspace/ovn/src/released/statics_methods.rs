//! Deprecated aliases for the renamed methods in `statics`.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use crate::{
    base::time::Millis,
    ids::Mac,
    mirroring::{
        statics::{
            BridgeBindings, ConflictingRow, Failovers, Probe, Reason, RowWrite, StaticBindings,
            Strategy, Target,
        },
        writer::{BatchId, Failure},
    },
};

impl StaticBindings {
    /// See [`Self::on_synced`].
    #[deprecated(note = "renamed to `on_synced`")]
    pub fn synced(&mut self, now: Millis) {
        self.on_synced(now);
    }

    /// See [`Self::on_disconnect`].
    #[deprecated(note = "renamed to `on_disconnect`")]
    pub fn disconnected(&mut self) {
        self.on_disconnect();
    }

    /// See [`Self::on_commit`].
    #[deprecated(note = "renamed to `on_commit`")]
    pub fn committed(&mut self, id: BatchId, missed: &[usize], now: Millis) {
        self.on_commit(id, missed, now);
    }

    /// See [`Self::on_failure`].
    #[deprecated(note = "renamed to `on_failure`")]
    pub fn failed(&mut self, id: BatchId, failure: &Failure, now: Millis) {
        self.on_failure(id, failure, now);
    }

    /// See [`Self::conflicting_rows`].
    #[deprecated(note = "renamed to `conflicting_rows`")]
    pub fn in_the_way(&self) -> impl Iterator<Item = ConflictingRow> {
        self.conflicting_rows()
    }

    /// See [`Self::fully_bound_addresses`].
    #[deprecated(note = "renamed to `fully_bound_addresses`")]
    #[must_use]
    pub fn written(&self, bridge: &str) -> BTreeSet<IpAddr> {
        self.fully_bound_addresses(bridge)
    }

    /// See [`Self::remembered_ports`].
    #[deprecated(note = "renamed to `remembered_ports`")]
    #[must_use]
    pub fn remembered(&self) -> BTreeSet<Arc<str>> {
        self.remembered_ports()
    }
}

impl RowWrite {
    /// See [`Self::is_delete_for_replacement`].
    #[deprecated(note = "renamed to `is_delete_for_replacement`")]
    #[must_use]
    pub const fn makes_room(self, reason: Reason) -> bool {
        self.is_delete_for_replacement(reason)
    }
}

impl Target {
    /// See [`Self::keep_rows_unless_removal_is_urgent`].
    #[deprecated(note = "renamed to `keep_rows_unless_removal_is_urgent`")]
    pub fn leave_alone(&mut self) {
        self.keep_rows_unless_removal_is_urgent();
    }
}

impl BridgeBindings {
    /// See [`Self::unmirrored_addresses`].
    #[deprecated(note = "renamed to `unmirrored_addresses`")]
    #[must_use]
    pub fn not_mirrored(&self, strategy: Strategy) -> BTreeSet<IpAddr> {
        self.unmirrored_addresses(strategy)
    }

    /// See [`Self::on_demand_addresses`].
    #[deprecated(note = "renamed to `on_demand_addresses`")]
    #[must_use]
    pub fn asked(&self, strategy: Strategy) -> BTreeSet<IpAddr> {
        self.on_demand_addresses(strategy)
    }

    /// See [`Self::row_count`].
    #[deprecated(note = "renamed to `row_count`")]
    #[must_use]
    pub fn rows(&self) -> usize {
        self.row_count()
    }
}

impl Failovers {
    /// See [`Self::on_probe_result`].
    #[deprecated(note = "renamed to `on_probe_result`")]
    pub fn settle(&mut self, probe: &Probe, winner: Option<Mac>) -> bool {
        self.on_probe_result(probe, winner)
    }
}
