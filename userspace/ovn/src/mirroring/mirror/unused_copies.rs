//! Keeps OVN from probing the copies that no packet has used.
//!
//! ovn-controller probes a row if its flow is younger than the age threshold or was used within it, unless the row's
//! timestamp is younger than 3/16 of that threshold (`mac_binding_probe_stats_run`). So the mirror renews an unused copy in
//! time, until its flow is old enough. Such a timestamp proves nothing about the neighbour, so the mirror undoes it later:
//!
//! | the copy | the write |
//! | --- | --- |
//! | is unused, and its flow is young | a new timestamp, before OVN would probe |
//! | is unused, and the source's row has expired or the neighbour has lost its place | a deletion, one threshold after the source's last timestamp |
//! | gets used | the source's timestamp, but with time left for a probe. From then on the row is OVN's |

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    binding_write::EXPIRED,
    row_key::{Key, Slot},
    row_usage::FlowUse,
};
use crate::{
    base::time::{Millis, Now},
    model::constants::PROBE_INTERVAL_SIXTEENTHS,
    ovsdb::Uuid,
};

/// A flow counts as young for this much longer than the age threshold, ms: its age comes in whole seconds.
const ROUNDING_MS: u64 = 2_000;
/// A renewal comes a quarter of OVN's interval early, and this much if a short interval allows it, ms.
const MARGIN_MS: u64 = 3_000;
/// Renewals that are due within this time are written together, ms.
const MAX_GROUP_MS: u64 = 500;

/// One neighbour's copies whose timestamps the mirror has written.
#[derive(Clone, Debug, Default)]
pub(super) struct Renewed {
    /// The source's timestamp while the neighbour was last copied, ms since the epoch.
    pub(super) confirmed: i64,
    pub(super) slots: BTreeSet<Slot>,
}

/// A planned change of a row's timestamp.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restamp {
    pub(super) row: Uuid,
    /// The row's timestamp when the change was planned. Any other write cancels the change.
    pub(super) from: i64,
    /// The new timestamp; `None` is the time of the write.
    pub(super) to: Option<i64>,
}

/// The unused copies, and the writes that the last reading of the flows has planned for them.
#[derive(Clone, Debug, Default)]
pub(super) struct UnusedCopies {
    pub(super) renewed: BTreeMap<IpAddr, Renewed>,
    pub(super) due: BTreeMap<(Millis, Key), Restamp>,
}

impl UnusedCopies {
    pub(super) fn count(&self, ip: IpAddr) -> usize {
        self.renewed.get(&ip).map_or(0, |copies| copies.slots.len())
    }

    /// Records that the mirror inserts a copy of a row with the timestamp `confirmed`.
    pub(super) fn inserted(&mut self, key: Key, confirmed: i64) {
        let renewed = self.renewed.entry(key.ip).or_default();
        renewed.confirmed = confirmed;
        renewed.slots.insert(key.slot);
    }

    /// Records that another client has written or deleted a row.
    pub(super) fn forget(&mut self, key: Key) {
        if let Some(renewed) = self.renewed.get_mut(&key.ip) {
            renewed.slots.remove(&key.slot);
        }
    }

    pub(super) fn next(&self) -> Option<Millis> {
        self.due.keys().next().map(|(at, _)| *at)
    }
}

/// What decides a copy's timestamp. Timestamps are in ms since the epoch.
#[derive(Clone, Copy, Debug)]
pub(super) struct CopyState {
    pub(super) timestamp: i64,
    /// See [`Renewed::confirmed`].
    pub(super) confirmed: i64,
    /// Whether the source has a row, and every follower gets it.
    pub(super) is_copied: bool,
    /// The follower's age threshold, ms.
    pub(super) age: u64,
    pub(super) flow: FlowUse,
}

impl CopyState {
    /// When to write which timestamp, as in [`Restamp::to`]; `None` if the row needs no write.
    pub(super) fn restamp(self, now: Now) -> Option<(Millis, Option<i64>)> {
        let since =
            |timestamp: i64| u64::try_from(now.wall_ms.saturating_sub(timestamp)).unwrap_or(0);
        if self.flow.packets > 0 {
            // Half a threshold lets OVN probe the neighbour, and then notice the reply.
            let to = self
                .confirmed
                .max(now.wall_ms.saturating_sub_unsigned(self.age / 2));
            let is_worth = since(to) > since(self.timestamp) + self.age / 4;
            return is_worth.then_some((now.at, Some(to)));
        }
        if !self.is_copied && since(self.confirmed) >= self.age {
            return (since(self.timestamp) < self.age).then_some((now.at, Some(EXPIRED)));
        }
        let interval = self.age / 16 * u64::from(PROBE_INTERVAL_SIXTEENTHS);
        let probed_in = interval.saturating_sub(since(self.timestamp));
        let young_for = (self.age.saturating_add(ROUNDING_MS)).saturating_sub(self.flow.age_ms);
        let margin = MARGIN_MS.clamp(interval / 4, interval / 2);
        let Millis(due) = now.at.after(probed_in.saturating_sub(margin));
        let group = (interval / 12).clamp(1, MAX_GROUP_MS);
        (probed_in < young_for).then_some((Millis(due - due % group), None))
    }
}
