//! Which `MAC_Binding` rows packets use, by the counters of OVN's flows on the integration bridge.
//!
//! For each row, ovn-controller adds one flow that sets the destination MAC. Its cookie is the start of the row's UUID.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::row_key::Key;
use crate::{
    base::time::Millis,
    openflow::{Cookie, FlowCounter, InstalledFlow},
    ovsdb::Uuid,
};

/// The counters are read this often in one age threshold: three times in the interval of OVN's probes.
pub(super) const READINGS: u64 = 16;
/// The interval of readings after a request for a neighbour that got no place, ms. They show whether its use goes on.
const OFTEN_MS: u64 = 2_000;
/// For how long that interval holds, ms.
const OFTEN_FOR_MS: u64 = 10_000;

/// The cookie of a row's flows.
pub(super) fn cookie(row: Uuid) -> Cookie {
    Cookie(row.0.as_fields().0.into())
}

/// One reading of the flows that set the destination MAC.
#[derive(Debug, Default)]
pub struct BindingFlows(HashMap<Cookie, FlowUse>);

/// The age and the counter of a row's flow. Both are zero until ovn-controller has added it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FlowUse {
    pub(super) age_ms: u64,
    pub(super) packets: u64,
}

impl BindingFlows {
    /// Finds the table of these flows among all flows with one row's cookie. Its number depends on OVN's release, and
    /// the row has a second flow in the next table.
    #[must_use]
    pub fn table(flows: &[InstalledFlow]) -> Option<u8> {
        let tables = BTreeSet::from_iter(flows.iter().map(|installed| installed.flow.table));
        (tables.iter().copied()).find(|table| tables.contains(&table.wrapping_add(1)))
    }

    /// Indexes that table's counters. Two rows with one cookie count as used if one of them is.
    #[must_use]
    pub fn new(counters: &[FlowCounter]) -> Self {
        let mut flows = HashMap::<Cookie, FlowUse>::with_capacity(counters.len());
        for counter in counters {
            let flow = flows.entry(counter.cookie).or_default();
            flow.age_ms = u64::from(counter.seconds) * 1_000;
            flow.packets = flow.packets.saturating_add(counter.packets);
        }
        Self(flows)
    }

    pub(super) fn of(&self, row: Uuid) -> FlowUse {
        self.0.get(&cookie(row)).copied().unwrap_or_default()
    }
}

/// The last reading of one mirror's rows, and the time of the next.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    /// The counters that were not zero.
    pub(super) packets: BTreeMap<Key, u64>,
    pub(super) read_at: Millis,
    often_until: Millis,
}

impl Usage {
    pub(super) fn read_by(&mut self, at: Millis) {
        self.read_at = self.read_at.min(at);
    }

    pub(super) fn read_often(&mut self, now: Millis) {
        self.often_until = now.after(OFTEN_FOR_MS);
        self.read_by(now.after(OFTEN_MS));
    }

    /// Schedules the next reading, given the shortest age threshold in ms.
    pub(super) fn schedule(&mut self, age: u64, now: Millis) {
        self.read_at = now.after(age / READINGS);
        if now < self.often_until {
            self.read_by(now.after(OFTEN_MS));
        }
    }
}
