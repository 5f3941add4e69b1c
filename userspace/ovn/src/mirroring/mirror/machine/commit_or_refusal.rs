//! The outcomes of the mirror's transactions.

use std::{collections::BTreeSet, net::IpAddr};

use super::Mirror;
use crate::{
    base::time::Now,
    mirroring::{
        mirror::{
            binding_write::RowWrite,
            queue::Cause,
            reasons::Reason,
            row_key::{Key, all},
        },
        writer::{BatchId, Failure},
    },
};

/// How long to wait for the monitor to show a committed row before it may be written again, ms.
/// Transactions have a connection of their own, so their answers can overtake the monitor of a busy
/// server.
const UNSEEN_MS: u64 = 2_000;

impl Mirror {
    /// Handles the commit of a transaction. `missed` holds the positions of the updates that
    /// matched no row.
    pub fn committed(&mut self, id: BatchId, missed: &[usize], now: Now) {
        for row in self.writer.missed(id, missed) {
            self.counters.errors.rows_missed += 1;
            self.remove(row, now);
        }
        let until = now.at.after(UNSEEN_MS);
        let shows = |key, write: &RowWrite| self.table.shows(key, write);
        let committed = self.writer.committed(id, missed, now.at, |_| until, shows);
        let Some(committed) = committed else {
            return;
        };
        self.counters.transaction.record(committed.took_ms);
        let mut ips: BTreeSet<IpAddr> = committed.settled.iter().map(|key| key.ip).collect();
        for (key, operation) in &committed.written {
            self.counters.writes.count(operation.reason, 1);
            if let Some((_, is_written)) = self.unserved.get_mut(&key.ip) {
                *is_written = true;
            }
            ips.insert(key.ip);
        }
        for ip in &ips {
            let view = self.view(*ip, now).ok();
            for key in committed.settled.range(all(*ip)) {
                let cause = self.parked.remove(key).unwrap_or(Cause::Settle);
                if let Some(view) = &view
                    && (self.group.source != Some(key.slot) || self.writable(*key).is_some())
                {
                    self.evaluate(*key, cause, view);
                }
            }
        }
        for ip in ips {
            self.finish(ip, now);
        }
    }

    /// Handles a refused transaction, of which nothing was written. If the cause is a row that the
    /// mirror does not know yet, the monitor will deliver it.
    pub fn failed(&mut self, id: BatchId, failure: &Failure, now: Now) {
        let (retry, errors) = (self.settings.retry, &mut self.counters.errors);
        let Some(refused) = self.writer.failed(id, failure, retry, errors, now.at) else {
            return;
        };
        self.requeue(refused.others);
        for (key, until) in refused.at_fault {
            self.parked.remove(&key);
            self.wakes.no_later(key.ip, until);
            self.finish(key.ip, now);
        }
    }

    /// Puts rows whose write was not committed back at the front of the queue. A cause that came
    /// meanwhile replaces their reason.
    pub(super) fn requeue(&mut self, rows: Vec<(Key, Reason)>) {
        for (key, reason) in rows.into_iter().rev() {
            let cause = self.parked.remove(&key).unwrap_or(reason.into());
            self.queue.push_first(key.ip, cause, key.slot);
        }
    }

    /// Ends the latency measurement for a neighbour, unless it is queued as urgent or a write of
    /// its rows is under way.
    pub(super) fn finish(&mut self, ip: IpAddr, now: Now) {
        let waits = self.queue.get(ip);
        let waits = waits.is_some_and(|waiting| waiting.cause.is_urgent());
        if !waits
            && !self.writer.is_writing(all(ip))
            && let Some((seen, true)) = self.unserved.remove(&ip)
        {
            self.counters.latency.record(now.at.since(seen));
        }
    }
}
