//! Deprecated aliases for renamed methods of the audit, evidence and incident types.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use crate::{
    base::time::Millis,
    diagnosis::{
        audit::{Fields, FollowerNoFlood, PortNames},
        incidents::{
            BindingGrowth, BindingTable, Bindings, BlindSpot, Carrier, Destination, Destinations,
            FdbHistory, FdbKey, FdbSnapshot, Finding, Incident, Incidents, Inspection,
            InterfaceSenders, LinkState, MeterDrops, MeterHistory, NeighborTable, OwnAddresses,
            RequestCounts, RequestTable, RowCounts, SenderCounts, Unrepaired, UplinkCounts,
        },
        node_checks::{Cost, Daemon, DaemonState, Fault},
    },
    ids::Mac,
    mirroring::mirror::BindingRow,
    model::{
        gateway::Gateway,
        nodes::Inventory,
        rows::Rows,
        topology::{BridgeGroup, GatewayRouter, Topology},
    },
};

impl Fields {
    /// See [`Self::from_frame`].
    #[deprecated(note = "renamed to `from_frame`")]
    #[must_use]
    pub fn of(frame: &[u8]) -> Self {
        Self::from_frame(frame)
    }
}

impl PortNames {
    /// See [`Self::from_rows`].
    #[deprecated(note = "renamed to `from_rows`")]
    #[must_use]
    pub fn of(rows: &Rows, bridge: &str) -> Self {
        Self::from_rows(rows, bridge)
    }

    /// See [`Self::name_on_bridge`].
    #[deprecated(note = "renamed to `name_on_bridge`")]
    #[must_use]
    pub fn printed(&self, bridge: &str, port: &str) -> Option<Arc<str>> {
        self.name_on_bridge(bridge, port)
    }

    /// See [`Self::local_end`].
    #[deprecated(note = "renamed to `local_end`")]
    #[must_use]
    pub fn behind(&self, peer: &str) -> Option<&Arc<str>> {
        self.local_end(peer)
    }
}

impl FollowerNoFlood {
    /// See [`Self::description`].
    #[deprecated(note = "renamed to `description`")]
    #[must_use]
    pub fn trouble(&self) -> String {
        self.description()
    }
}

impl Destinations {
    /// See [`Self::update`].
    #[deprecated(note = "renamed to `update`")]
    pub fn read(&mut self, destinations: Vec<Destination>) {
        self.update(destinations)
    }
}

impl BlindSpot {
    /// See [`Self::detect`].
    #[deprecated(note = "renamed to `detect`")]
    #[must_use]
    pub fn of(topology: &Topology, group: &BridgeGroup) -> Option<Self> {
        Self::detect(topology, group)
    }
}

impl FdbHistory {
    /// See [`Self::update`].
    #[deprecated(note = "renamed to `update`")]
    pub fn take(&mut self, snapshot: FdbSnapshot, neighbors: &NeighborTable, now: Millis) {
        self.update(snapshot, neighbors, now)
    }

    /// See [`Self::flapping_macs`].
    #[deprecated(note = "renamed to `flapping_macs`")]
    pub fn moving(&self) -> impl Iterator<Item = (FdbKey, &BTreeSet<Arc<str>>)> {
        self.flapping_macs()
    }
}

impl NeighborTable {
    /// See [`Self::update`].
    #[deprecated(note = "renamed to `update`")]
    pub fn read(
        &mut self,
        claimed: impl IntoIterator<Item = SenderCounts>,
        frames: u64,
        now: Millis,
    ) {
        self.update(claimed, frames, now)
    }

    /// See [`Self::update_requests`].
    #[deprecated(note = "renamed to `update_requests`")]
    #[doc(hidden)]
    pub fn read_requests(&mut self, counts: Option<&[RequestCounts]>) {
        self.update_requests(counts)
    }

    /// See [`Self::close_repaired_disputes`].
    #[deprecated(note = "renamed to `close_repaired_disputes`")]
    #[doc(hidden)]
    pub fn follow_repairs(
        &mut self,
        bindings: Option<Bindings<'_>>,
        host: &BTreeMap<IpAddr, Mac>,
        now: Millis,
    ) {
        self.close_repaired_disputes(bindings, host, now)
    }

    /// See [`Self::recent_senders`].
    #[deprecated(note = "renamed to `recent_senders`")]
    pub fn heard(&self, now: Millis) -> impl Iterator<Item = (FdbKey, Millis)> {
        self.recent_senders(now)
    }

    /// See [`Self::macs_on_two_ports`].
    #[deprecated(note = "renamed to `macs_on_two_ports`")]
    pub fn at_two_ports(
        &self,
        now: Millis,
    ) -> impl Iterator<Item = (FdbKey, [&Arc<str>; 2], Millis)> {
        self.macs_on_two_ports(now)
    }
}

impl OwnAddresses {
    /// See [`Self::update_conflicts`].
    #[deprecated(note = "renamed to `update_conflicts`")]
    pub fn read(&mut self, neighbors: &NeighborTable, gateway: &Gateway, mac: Mac, now: Millis) {
        self.update_conflicts(neighbors, gateway, mac, now)
    }

    /// See [`Self::update_identity`].
    #[deprecated(note = "renamed to `update_identity`")]
    #[doc(hidden)]
    pub fn read_identity(
        &mut self,
        (group, gateway): (&BridgeGroup, &Gateway),
        nodes: Option<(&Inventory, Option<&Arc<str>>)>,
        now: Millis,
    ) {
        self.update_identity(group, gateway, nodes, now)
    }
}

impl RequestTable {
    /// See [`Self::update`].
    #[deprecated(note = "renamed to `update`")]
    pub fn read(
        &mut self,
        counts: impl IntoIterator<Item = RequestCounts>,
        neighbors: &NeighborTable,
        gateway: &Gateway,
        bindings: Option<Bindings<'_>>,
        now: Millis,
    ) {
        self.update(counts, neighbors, gateway, bindings, now)
    }
}

impl BindingTable {
    /// See [`Self::from_rows`].
    #[deprecated(note = "renamed to `from_rows`")]
    #[doc(hidden)]
    #[must_use]
    pub fn of_rows(rows: impl IntoIterator<Item = BindingRow>) -> Self {
        Self::from_rows(rows)
    }

    /// See [`Self::for_group`].
    #[deprecated(note = "renamed to `for_group`")]
    #[must_use]
    pub fn of_group<'a>(&'a self, group: &'a BridgeGroup) -> Option<Bindings<'a>> {
        self.for_group(group)
    }
}

impl UplinkCounts {
    /// See [`Self::merge_senders`].
    #[deprecated(note = "renamed to `merge_senders`")]
    pub fn read(
        &mut self,
        group: &BridgeGroup,
        reading: Vec<InterfaceSenders>,
    ) -> (Vec<SenderCounts>, u64) {
        self.merge_senders(group, reading)
    }

    /// See [`Self::merge_requests`].
    #[deprecated(note = "renamed to `merge_requests`")]
    #[must_use]
    pub fn requests(group: &BridgeGroup, counts: Vec<RequestCounts>) -> Vec<RequestCounts> {
        Self::merge_requests(group, counts)
    }
}

impl RowCounts {
    /// See [`Self::for_router`].
    #[deprecated(note = "renamed to `for_router`")]
    #[must_use]
    pub fn of(&self, router: &GatewayRouter) -> usize {
        self.for_router(router)
    }
}

impl BindingGrowth {
    /// See [`Self::detect`].
    #[deprecated(note = "renamed to `detect`")]
    #[must_use]
    pub fn of(group: &BridgeGroup, rows: &Rows) -> Self {
        Self::detect(group, rows)
    }
}

impl Carrier {
    /// See [`Self::update`].
    #[deprecated(note = "renamed to `update`")]
    pub fn read(
        &mut self,
        links: BTreeMap<Arc<str>, LinkState>,
        last_frame: Option<Millis>,
        now: Millis,
    ) -> bool {
        self.update(links, last_frame, now)
    }

    /// See [`Self::replace_symptoms`].
    #[deprecated(note = "renamed to `replace_symptoms`")]
    pub fn explain(
        &self,
        group: &BridgeGroup,
        findings: &mut Vec<Finding>,
        sees_requests: bool,
        now: Millis,
    ) {
        self.replace_symptoms(group, findings, sees_requests, now)
    }
}

impl MeterHistory {
    /// See [`Self::record_drops`].
    #[deprecated(note = "renamed to `record_drops`")]
    pub fn read(&mut self, drops: &[MeterDrops], rates: &BTreeMap<String, u32>, now: Millis) {
        self.record_drops(drops, rates, now)
    }
}

impl Incidents {
    /// See [`Self::closed`].
    #[deprecated(note = "renamed to `closed`")]
    pub fn over(&self) -> impl Iterator<Item = &Incident> {
        self.closed()
    }

    /// See [`Self::dropped_findings`].
    #[deprecated(note = "renamed to `dropped_findings`")]
    #[must_use]
    pub const fn left_out(&self) -> u64 {
        self.dropped_findings()
    }
}

impl Unrepaired {
    /// See [`Self::carry_over`].
    #[deprecated(note = "renamed to `carry_over`")]
    pub fn keep(
        &mut self,
        inspection: &Inspection<'_>,
        destinations: &Destinations,
        incidents: &Incidents,
        found: &mut Vec<Finding>,
    ) {
        self.carry_over(inspection, destinations, incidents, found)
    }
}

impl Cost {
    /// See [`Self::for_dump`].
    #[deprecated(note = "renamed to `for_dump`")]
    #[must_use]
    pub const fn of_dump(entries: usize) -> Self {
        Self::for_dump(entries)
    }

    /// See [`Self::for_trace`].
    #[deprecated(note = "renamed to `for_trace`")]
    #[must_use]
    pub const fn of_trace(resubmits: usize) -> Self {
        Self::for_trace(resubmits)
    }
}

impl DaemonState {
    /// See [`Self::from_reply`].
    #[deprecated(note = "renamed to `from_reply`")]
    #[must_use]
    pub fn of_reply(reply: &str) -> Self {
        Self::from_reply(reply)
    }
}

impl Daemon {
    /// See [`Self::storage_fault`].
    #[deprecated(note = "renamed to `storage_fault`")]
    #[must_use]
    pub fn cannot_write(self, error: &str) -> Fault {
        self.storage_fault(error)
    }
}
