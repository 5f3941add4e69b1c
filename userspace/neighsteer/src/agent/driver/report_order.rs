//! Handles a resolver's report of a frame before the row that the frame has changed.
//!
//! If the row came first, the followers would copy a stray reply's MAC from it, and the reply would
//! then conflict with no MAC.
//!
//! Nothing waits for a stray request or NS, so on an overloaded node its row can still come first.

use std::time::Duration;

use neighsteer_ovn::mirroring::mirror::{BindingRow, TABLE as MAC_BINDING_TABLE};
use neighsteer_ovsdb::{cache::Change, pending::Event as DatabaseEvent};
use tokio::time::{Instant, timeout_at};

use super::Driver;

/// The longest wait for a report.
const MAX_WAIT: Duration = Duration::from_millis(200);
/// The main loop waits for at most one part in this many, so that no host can stall it.
const TIME_PER_WAIT: u32 = 25;

/// A leaky bucket of the time that the main loop has waited for reports.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitBudget {
    empty_at: Instant,
}

impl WaitBudget {
    pub(super) const fn new(now: Instant) -> Self {
        Self { empty_at: now }
    }

    /// Returns when a wait that begins at `start` must end, or `None` if the budget is spent.
    fn deadline(self, start: Instant) -> Option<Instant> {
        let used = self.empty_at.saturating_duration_since(start) / TIME_PER_WAIT;
        Some(start + MAX_WAIT.checked_sub(used)?)
    }

    /// Records a wait. A stall of the whole agent counts only as the longest wait.
    fn charge(&mut self, start: Instant, end: Instant) {
        let waited = (end - start).min(MAX_WAIT);
        self.empty_at = self.empty_at.max(start) + waited * TIME_PER_WAIT;
    }
}

impl Driver {
    /// Handles the reports of the frames that may have caused `event`.
    pub(super) async fn handle_reports_before(&mut self, event: &DatabaseEvent) {
        if let Some(report) = self.resolvers.try_next() {
            self.on_resolver_event(report);
        }
        let DatabaseEvent::Changes(batch) = event else {
            return;
        };
        let rows: Vec<_> = batch.changes.iter().filter_map(row_with_new_mac).collect();
        if rows.is_empty() {
            return;
        }
        let start = Instant::now();
        let Some(deadline) = self.wait_budget.deadline(start) else {
            return;
        };

        // A report that has queued behind the first may hold both the request and its stray reply.
        let mut has_queued_report = self.resolvers.has_queued_report();
        while has_queued_report || rows.iter().any(|row| self.may_lack_stray_reply(row)) {
            has_queued_report = false;
            if let Ok(report) = timeout_at(deadline, self.resolvers.next()).await {
                self.on_resolver_event(report);
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        self.wait_budget.charge(start, Instant::now());
    }

    /// Whether `row` is a source's, and may have its MAC from a stray reply that no table has seen.
    fn may_lack_stray_reply(&self, row: &BindingRow) -> bool {
        let (Some(mirrors), Some(mac)) = (&self.mirrors, row.mac) else {
            return false;
        };
        let mut groups = self.model.topology().groups.iter();
        groups
            .find(|group| group.source.external_port == row.port)
            .and_then(|group| self.healers.table(&group.bridge))
            .is_some_and(|table| table.may_lack_stray_reply(row.ip, mac, mirrors.now().at))
    }
}

/// Returns the `MAC_Binding` row after `change`, if that has replaced its MAC.
fn row_with_new_mac(change: &Change) -> Option<BindingRow> {
    let (old, new) = change.old.as_ref().zip(change.new.as_ref())?;
    if &*change.table != MAC_BINDING_TABLE || old.string("mac").ok() == new.string("mac").ok() {
        return None;
    }
    BindingRow::parse(change.uuid, new).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMER_TICK: Duration = Duration::from_millis(1);

    #[test]
    fn waits_take_a_small_share_of_the_time_whether_they_end_early_or_late() {
        let ways: [fn(Duration) -> Duration; 2] =
            [|allowed| allowed * 19 / 20, |allowed| allowed + TIMER_TICK];
        for wait_for in ways {
            let start = Instant::now();
            let mut budget = WaitBudget::new(start);
            let (mut now, mut waited) = (start, Duration::ZERO);
            while now < start + Duration::from_secs(100) {
                if let Some(deadline) = budget.deadline(now) {
                    let wait = wait_for(deadline - now);
                    budget.charge(now, now + wait);
                    waited += wait;
                    now += wait;
                }
                now += TIMER_TICK;
            }
            assert!(
                waited <= Duration::from_secs(4) + 2 * MAX_WAIT,
                "{waited:?}"
            );
        }
    }

    #[test]
    fn whole_wait_is_allowed_again_five_seconds_after_a_stall() {
        let start = Instant::now();
        let mut budget = WaitBudget::new(start);
        assert_eq!(budget.deadline(start), Some(start + MAX_WAIT));
        budget.charge(start, start + Duration::from_secs(3));
        let later = start + Duration::from_secs(5);
        assert_eq!(budget.deadline(later), Some(later + MAX_WAIT));
    }
}
