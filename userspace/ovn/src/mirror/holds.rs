//! Rows that other clients delete or change. The mirror does not repair them at once each time.

use std::{collections::BTreeMap, net::IpAddr};

use super::{
    decide::Need,
    types::{Key, Reason, Slot, all},
};
use crate::{time::Millis, writer::MEMORY_MS};

/// From a follower's row vanishing until it is put back, ms: time to learn that the follower or the
/// source is going away too.
const PUT_BACK_MS: u64 = 200;

#[derive(Clone, Copy, Debug, Default)]
struct Hold {
    /// The row went away under a live source: when it is put back.
    lost: Option<Millis>,
    /// When it was last put back.
    put_back: Option<Millis>,
    /// When it was last corrected.
    corrected: Option<Millis>,
}

/// The held rows, few at any time.
#[derive(Clone, Debug, Default)]
pub(super) struct Holds {
    rows: BTreeMap<Key, Hold>,
}

impl Holds {
    /// The instant until which a row is held back from what it needs. `pause_ms` lies between two corrections.
    pub(super) fn until(&self, key: Key, need: Need, pause_ms: u64, now: Millis) -> Option<Millis> {
        let hold = self.rows.get(&key)?;
        let until = match need {
            Need::Insert => hold.lost?,
            Need::Correct(_) => hold.corrected?.after(pause_ms),
            Need::Refresh(_) | Need::Nothing(..) => return None,
        };
        (now < until).then_some(until)
    }

    /// Whether a row of a neighbour is held for a reason of its own.
    pub(super) fn has(&self, ip: IpAddr) -> bool {
        self.rows.range(all(ip)).next().is_some()
    }

    pub(super) fn is_lost(&self, key: Key) -> bool {
        self.rows.get(&key).is_some_and(|hold| hold.lost.is_some())
    }

    /// A follower's row vanished while the source's row is there. Returns when it is put back.
    pub(super) fn lost(&mut self, key: Key, cooldown: u64, now: Millis) -> Millis {
        let hold = self.rows.entry(key).or_default();
        let again = hold.put_back.map(|at| at.after(cooldown));
        let until = now.after(PUT_BACK_MS);
        let until = until.max(again.max(hold.lost).unwrap_or_default());
        hold.lost = Some(until);
        until
    }

    /// A row is about to be written.
    pub(super) fn taken(&mut self, key: Key, reason: Reason, now: Millis) {
        match reason {
            Reason::PutBack => {
                let hold = self.rows.entry(key).or_default();
                hold.lost = None;
                hold.put_back = Some(now);
            }
            Reason::Correction => self.rows.entry(key).or_default().corrected = Some(now),
            _ => {}
        }
    }

    /// A row is there after all.
    pub(super) fn there(&mut self, key: Key) {
        if let Some(hold) = self.rows.get_mut(&key) {
            hold.lost = None;
            if hold.put_back.is_none() && hold.corrected.is_none() {
                self.rows.remove(&key);
            }
        }
    }

    /// The source's row was refreshed, has changed or is gone: the followers' rows are no longer held back.
    pub(super) fn release(&mut self, ip: IpAddr) {
        self.rows.extract_if(all(ip), |_, _| true).for_each(drop);
    }

    /// How many rows are held.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Forgets a follower.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.rows.retain(|key, _| key.slot != slot);
    }

    /// Forgets what no longer holds anything back.
    pub(super) fn purge(&mut self, now: Millis) {
        self.rows.retain(|_, hold| {
            let mut at = [hold.lost, hold.put_back, hold.corrected].into_iter();
            at.any(|at| at.is_some_and(|at| now.since(at) <= MEMORY_MS))
        });
    }
}
