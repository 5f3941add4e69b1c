//! Rate-limits repairs to rows that other clients delete or change, so that the mirror does not
//! fight them in a tight loop.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    decide::Need,
    reasons::Reason,
    row_key::{Key, Slot, keys_for},
};
use crate::{base::time::Millis, mirroring::writer::HISTORY_RETENTION_MS};

/// Delay before reinserting a deleted follower row, in case the follower or the source's row is
/// about to be removed too.
const REINSERT_DELAY_MS: u64 = 200;

#[derive(Clone, Copy, Debug, Default)]
struct RepairTimes {
    /// When to reinsert the row, if it was deleted while the source's row still existed.
    reinsert_at: Option<Millis>,
    /// When the row was last reinserted.
    reinserted_at: Option<Millis>,
    /// When the row was last corrected.
    corrected_at: Option<Millis>,
}

/// Repair delays for rows that another client deleted or changed. Only a few rows have one at any
/// time.
#[derive(Clone, Debug, Default)]
pub(super) struct RepairDelays {
    rows: BTreeMap<Key, RepairTimes>,
}

impl RepairDelays {
    /// Returns when the row may be inserted or corrected, or `None` if it may be written now.
    /// `pause_ms` is the minimum interval between corrections.
    pub(super) fn next_write_allowed_at(
        &self,
        key: Key,
        need: Need,
        pause_ms: u64,
        now: Millis,
    ) -> Option<Millis> {
        let times = self.rows.get(&key)?;
        let until = match need {
            Need::Insert => times.reinsert_at?,
            Need::Correct(_) => times.corrected_at?.after(pause_ms),
            Need::Refresh(_) | Need::Nothing(..) => return None,
        };
        if now < until { Some(until) } else { None }
    }

    /// Returns whether any row for `ip` has a recorded deletion or repair, even if its delay has
    /// elapsed.
    pub(super) fn has_record_for(&self, ip: IpAddr) -> bool {
        let first_hold = self.rows.range(keys_for(ip)).next();
        first_hold.is_some()
    }

    pub(super) fn awaits_reinsertion(&self, key: Key) -> bool {
        self.rows
            .get(&key)
            .is_some_and(|times| times.reinsert_at.is_some())
    }

    /// Records that a follower's row was deleted while the source's row still exists. Returns when
    /// to reinsert it, which is at least `cooldown_ms` after the previous reinsertion.
    pub(super) fn record_deletion(&mut self, key: Key, cooldown_ms: u64, now: Millis) -> Millis {
        let times = self.rows.entry(key).or_default();
        let cooldown_end = times.reinserted_at.map(|at| at.after(cooldown_ms));
        let until = now
            .after(REINSERT_DELAY_MS)
            .max(cooldown_end.unwrap_or_default())
            .max(times.reinsert_at.unwrap_or_default());
        times.reinsert_at = Some(until);
        until
    }

    /// Records that a row is about to be written. Only putting back a deleted row or correcting one
    /// delays the next write of the same kind.
    pub(super) fn record_write(&mut self, key: Key, reason: Reason, now: Millis) {
        match reason {
            Reason::PutBack => {
                let times = self.rows.entry(key).or_default();
                times.reinsert_at = None;
                times.reinserted_at = Some(now);
            }
            Reason::Correction => self.rows.entry(key).or_default().corrected_at = Some(now),
            _ => {}
        }
    }

    /// Records that a row exists, which cancels a pending insert after a deletion.
    pub(super) fn record_present(&mut self, key: Key) {
        if let Some(times) = self.rows.get_mut(&key) {
            times.reinsert_at = None;
            if times.reinserted_at.is_none() && times.corrected_at.is_none() {
                self.rows.remove(&key);
            }
        }
    }

    /// Clears all delays for `ip`. Called when the source's row is refreshed, changed or deleted.
    pub(super) fn clear_for(&mut self, ip: IpAddr) {
        self.rows
            .extract_if(keys_for(ip), |_, _| true)
            .for_each(drop);
    }

    /// The number of rows with a deletion or repair on record, even if their delay is over.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Forgets a follower.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.rows.retain(|key, _| key.slot != slot);
    }

    /// Drops entries that have been inactive for [`HISTORY_RETENTION_MS`].
    pub(super) fn purge(&mut self, now: Millis) {
        self.rows.retain(|_, times| {
            [times.reinsert_at, times.reinserted_at, times.corrected_at]
                .into_iter()
                .flatten()
                .any(|at| now.since(at) <= HISTORY_RETENTION_MS)
        });
    }
}
