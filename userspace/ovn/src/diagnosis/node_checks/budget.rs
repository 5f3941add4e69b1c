//! Decides when the monitor may read from ovs-vswitchd, whose main thread also serves OVN's
//! packet-ins and flow changes.
//!
//! On its timer, each kind of read gets a fixed share of that thread's time, so a larger node is
//! read less often. Reads that cannot wait for their timer draw on one common reserve.

use std::{collections::BTreeMap, ops::AddAssign};

use super::Daemon;
use crate::base::time::Millis;

/// The size of the reserve, in ms of the main thread.
const RESERVE_MS: u64 = 5_000;
/// The reserve regains 1 ms in this many ms, which is 0.5 % of a core.
const REFILL: u64 = 200;

/// A kind of read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// `fdb/show`.
    Fdb,
    /// The statistics of ovn-controller's meters.
    Meters,
    /// The flows of service addresses.
    Services,
    /// A daemon's state.
    Daemon(Daemon),
    /// The ports, and the flows that all routers need.
    Flows,
    /// The traces and the followers whose turn it is.
    Traces,
}

impl Read {
    /// The timer's period for a read of this cost: 0.125 % of a core for traces, else 0.04 %.
    const fn period_ms(self, cost_us: u64) -> u64 {
        let factor = match self {
            Self::Traces => 800,
            _ => 2_500,
        };
        cost_us * factor / 1_000
    }
}

/// Why a read is wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Nothing has happened, so the read waits for its timer.
    #[default]
    Timer,
    /// A known fault may have been repaired. Faults can last, so they get only half of the reserve.
    Fault,
    /// Something has changed. The read may use the whole reserve.
    Change,
    /// The read decides whether an incident opens. It never waits, or the incident could be false.
    Evidence,
}

/// What a read has made ovs-vswitchd do.
///
/// The cost is counted, not timed: on a busy node, most of a reply's delay is other work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Iterations of the main loop, each of which visits every port.
    pub turns: usize,
    /// Listed flows, ports and FDB entries.
    pub entries: usize,
    /// Traced resubmits.
    pub resubmits: usize,
}

impl Cost {
    /// One request on a new connection, whose reply has this many entries.
    #[must_use]
    pub const fn of_dump(entries: usize) -> Self {
        Self {
            turns: 3,
            entries,
            resubmits: 0,
        }
    }

    /// One trace on an open connection.
    #[must_use]
    pub const fn of_trace(resubmits: usize) -> Self {
        Self {
            turns: 1,
            entries: 0,
            resubmits,
        }
    }

    /// Estimates the main thread's time in µs.
    /// The factors were measured with Open vSwitch 4.0 on an AMD EPYC, at 50 networks.
    const fn micros(self, ports: usize) -> u64 {
        (self.turns * (50 + 4 * ports) + self.entries * 4 + self.resubmits * 19) as u64
    }
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.turns += other.turns;
        self.entries += other.entries;
        self.resubmits += other.resubmits;
    }
}

/// The timers of all reads, and the reserve.
#[derive(Clone, Debug, Default)]
pub struct Budget {
    /// The number of ports on all bridges.
    pub ports: usize,
    timers: BTreeMap<Read, Millis>,
    /// When the reserve is full again.
    refilled: Millis,
}

impl Budget {
    /// Whether a read may begin.
    #[must_use]
    pub fn allows(&self, read: Read, urgency: Urgency, now: Millis) -> bool {
        self.timers.get(&read).is_none_or(|due| now >= *due) || self.has_reserve(urgency, now)
    }

    /// Whether a read may begin before its timer.
    #[must_use]
    pub fn has_reserve(&self, urgency: Urgency, now: Millis) -> bool {
        let used_ms = self.refilled.since(now) / REFILL;
        match urgency {
            Urgency::Timer => false,
            Urgency::Fault => used_ms < RESERVE_MS / 2,
            Urgency::Change => used_ms < RESERVE_MS,
            Urgency::Evidence => true,
        }
    }

    /// Restarts the timer of a finished read. The reserve pays if the read began early.
    pub fn charge(&mut self, read: Read, cost: Cost, began: Millis) {
        let due = began.after(read.period_ms(cost.micros(self.ports)));
        if self.timers.insert(read, due).is_some_and(|due| began < due) {
            self.charge_reserve(cost, began);
        }
    }

    /// Pays for work that has no timer.
    pub fn charge_reserve(&mut self, cost: Cost, began: Millis) {
        let refill_ms = cost.micros(self.ports) * REFILL / 1_000;
        // Evidence is read without a reserve too. That debt must not delay changes for hours.
        let debt_ms = self.refilled.since(began).min(RESERVE_MS * REFILL);
        self.refilled = began.after(debt_ms + refill_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Millis = Millis(86_400_000);
    const FAN_OUT: Cost = Cost::of_trace(4_096);

    /// Traces whenever the budget allows it for a day. Returns the µs used in each second.
    fn use_for_a_day(budget: &mut Budget, urgency: Urgency) -> u64 {
        let mut used = 0;
        for now in (0..DAY.0).step_by(2_000).map(Millis) {
            if budget.allows(Read::Traces, urgency, now) {
                budget.charge(Read::Traces, FAN_OUT, now);
                used += FAN_OUT.micros(budget.ports);
            }
        }
        used * 1_000 / DAY.0
    }

    #[test]
    fn timers_and_endless_changes_take_a_fixed_share_at_any_size() {
        for ports in [10, 1_000, 10_000] {
            for (urgency, share) in [
                (Urgency::Timer, 1_200..1_260),
                (Urgency::Change, 4_900..5_100),
            ] {
                let mut budget = Budget {
                    ports,
                    ..Budget::default()
                };
                let used = use_for_a_day(&mut budget, urgency);
                assert!(share.contains(&used), "{ports}, {urgency:?}: {used}");
            }
        }
    }

    #[test]
    fn a_lasting_fault_leaves_a_reserve_for_changes() {
        let mut budget = Budget::default();
        use_for_a_day(&mut budget, Urgency::Fault);
        for _ in 0..30 {
            assert!(budget.allows(Read::Traces, Urgency::Change, DAY));
            budget.charge(Read::Traces, FAN_OUT, DAY);
        }
    }

    #[test]
    fn evidence_is_always_read_and_leaves_no_lasting_debt() {
        let mut budget = Budget::default();
        assert_eq!(
            use_for_a_day(&mut budget, Urgency::Evidence),
            FAN_OUT.micros(0) / 2
        );
        assert!(!budget.has_reserve(Urgency::Change, DAY));
        assert!(budget.has_reserve(Urgency::Change, DAY.after(20_000)));
    }
}
