//! Rate-limits the monitor's queries to ovs-vswitchd, whose main thread also handles OVN's
//! packet-ins and flow updates.
//!
//! Each kind of periodic read is allotted a fixed share of that thread's time, so larger nodes are
//! polled less often. Urgent reads can run early by drawing on a shared reserve.

use std::{collections::BTreeMap, ops::AddAssign};

use neighsteer_ovn::base::time::Millis;

use super::Daemon;

/// Capacity of the reserve, in milliseconds of main-thread time.
const RESERVE_MS: u64 = 5_000;
/// Milliseconds needed to refill the reserve by 1 ms. This works out to 0.5% of a core.
const REFILL_RATIO: u64 = 200;

/// A kind of read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    /// `fdb/show`.
    Fdb,
    /// Meter statistics for ovn-controller.
    Meters,
    /// Flows for service addresses.
    Services,
    /// A daemon's state.
    Daemon(Daemon),
    /// Ports, plus the flows shared by all routers.
    Flows,
    /// One round of traces and dumps of followers' flows. The rounds cover them in rotation.
    Traces,
}

impl Read {
    /// Returns the polling interval that limits this read to 0.04% of a core (0.06% for traces).
    const fn period_ms(self, cost_us: u64) -> u64 {
        let period_to_cost_ratio = match self {
            Self::Traces => 1_600,
            _ => 2_500,
        };
        cost_us * period_to_cost_ratio / 1_000
    }
}

/// How urgently a read is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// Routine polling. The read waits for its timer.
    #[default]
    Timer,
    /// Rechecking a known fault. Faults can persist, so these reads may only use half the reserve.
    Fault,
    /// Something has changed. The read may use the whole reserve.
    Change,
    /// The result determines whether an incident is opened. These reads are never delayed, since
    /// that could cause a false alarm.
    Evidence,
}

/// The work ovs-vswitchd performed to serve a read.
///
/// We count operations instead of measuring latency, which on a busy node is dominated by unrelated
/// work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Iterations of the main loop, each of which visits every port.
    pub turns: usize,
    /// Number of flows, ports and FDB entries dumped.
    pub entries: usize,
    /// Traced resubmits.
    pub resubmits: usize,
}

impl Cost {
    /// Charges for `count` more iterations of ovs-vswitchd's main loop.
    pub const fn add_loop_iterations(&mut self, count: usize) {
        self.turns += count;
    }

    /// Returns the cost of opening a connection and dumping `entries` entries.
    #[must_use]
    pub const fn for_dump(entries: usize) -> Self {
        Self {
            turns: 3,
            entries,
            resubmits: 0,
        }
    }

    /// Returns the cost of running one trace over an existing connection.
    #[must_use]
    pub const fn for_trace(resubmits: usize) -> Self {
        Self {
            turns: 1,
            entries: 0,
            resubmits,
        }
    }

    /// Estimates the main thread's time in µs.
    /// The factors were measured with Open vSwitch 4.0 on an AMD EPYC, at 50 networks.
    const fn micros(self, ports: usize) -> u64 {
        const LOOP_US: usize = 50;
        const PORT_US: usize = 4;
        const ENTRY_US: usize = 4;
        const RESUBMIT_US: usize = 19;

        let main_loop_us = self.turns * (LOOP_US + PORT_US * ports);
        (main_loop_us + self.entries * ENTRY_US + self.resubmits * RESUBMIT_US) as u64
    }
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.turns += other.turns;
        self.entries += other.entries;
        self.resubmits += other.resubmits;
    }
}

/// Tracks the per-read timers and the shared reserve.
#[derive(Clone, Debug, Default)]
pub struct Budget {
    /// The number of ports on all bridges.
    pub ports: usize,
    /// When each kind of read is next due.
    timers: BTreeMap<Read, Millis>,
    /// When the reserve will be full again.
    full_at: Millis,
}

impl Budget {
    /// Returns `true` if `read` may start now.
    #[must_use]
    pub fn allows(&self, read: Read, urgency: Urgency, now: Millis) -> bool {
        self.timers.get(&read).is_none_or(|due| now >= *due) || self.has_reserve(urgency, now)
    }

    /// Returns `true` if enough reserve remains to start a read ahead of its timer.
    #[must_use]
    pub fn has_reserve(&self, urgency: Urgency, now: Millis) -> bool {
        // The time left until the reserve is full shows how much of it has been used.
        let used_ms = self.full_at.since(now) / REFILL_RATIO;
        match urgency {
            Urgency::Timer => false,
            Urgency::Fault => used_ms < RESERVE_MS / 2,
            Urgency::Change => used_ms < RESERVE_MS,
            Urgency::Evidence => true,
        }
    }

    /// Records a completed read and resets its timer. Early reads are charged to the reserve.
    pub fn charge(&mut self, read: Read, cost: Cost, started_at: Millis) {
        let due = started_at.after(read.period_ms(cost.micros(self.ports)));
        let previous_due = self.timers.insert(read, due);
        let was_early = previous_due.is_some_and(|at| started_at < at);
        if was_early {
            self.charge_reserve(cost, started_at);
        }
    }

    /// Charges unscheduled work directly to the reserve.
    pub fn charge_reserve(&mut self, cost: Cost, started_at: Millis) {
        let refill_ms = cost.micros(self.ports) * REFILL_RATIO / 1_000;
        // `Evidence` reads run even when the reserve is empty. Cap the debt so that it can't block
        // `Change` reads for hours.
        let debt_ms = self
            .full_at
            .since(started_at)
            .min(RESERVE_MS * REFILL_RATIO);
        self.full_at = started_at.after(debt_ms + refill_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Millis = Millis(86_400_000);
    /// The most expensive trace: a fan-out that runs into the resubmit limit.
    const FAN_OUT: Cost = Cost::for_trace(4_096);

    /// Simulates a day of tracing as often as the budget allows. Returns the average cost in µs per
    /// second.
    fn simulate_day(budget: &mut Budget, urgency: Urgency) -> u64 {
        let mut used_us = 0;
        for now in (0..DAY.0).step_by(2_000).map(Millis) {
            if budget.allows(Read::Traces, urgency, now) {
                budget.charge(Read::Traces, FAN_OUT, now);
                used_us += FAN_OUT.micros(budget.ports);
            }
        }
        used_us * 1_000 / DAY.0
    }

    #[test]
    fn cpu_share_is_independent_of_port_count() {
        for ports in [10, 1_000, 10_000] {
            // In µs per second: 0.06% of a core on the timer, and 0.5% from the reserve.
            for (urgency, share) in [(Urgency::Timer, 600..630), (Urgency::Change, 4_900..5_100)] {
                let mut budget = Budget {
                    ports,
                    ..Budget::default()
                };
                let used_us = simulate_day(&mut budget, urgency);
                assert!(share.contains(&used_us), "{ports}, {urgency:?}: {used_us}");
            }
        }
    }

    #[test]
    fn persistent_fault_leaves_reserve_for_changes() {
        let mut budget = Budget::default();
        simulate_day(&mut budget, Urgency::Fault);
        for _ in 0..30 {
            assert!(budget.allows(Read::Traces, Urgency::Change, DAY));
            budget.charge(Read::Traces, FAN_OUT, DAY);
        }
    }

    #[test]
    fn evidence_reads_bypass_budget_with_bounded_debt() {
        let mut budget = Budget::default();
        // Every read is allowed, which makes one trace every 2 s.
        assert_eq!(
            simulate_day(&mut budget, Urgency::Evidence),
            FAN_OUT.micros(budget.ports) / 2
        );
        assert!(!budget.has_reserve(Urgency::Change, DAY));
        assert!(budget.has_reserve(Urgency::Change, DAY.after(20_000)));
    }
}
