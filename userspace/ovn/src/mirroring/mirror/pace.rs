//! Paces the rows that no packet waits for, so that ovn-controller has time for the routers that resolve a neighbour.

use crate::base::time::Millis;

/// The time between two inserts at the full pace, in µs. ovn-controller needs about a quarter of it at 500 networks.
const INSERT_US: u64 = 2_500;
/// The time between two updates at the full pace, in µs.
const UPDATE_US: u64 = 500;
/// How far writes may run ahead of the pace, ms: one new neighbour for 500 followers does not wait.
const BURST_MS: u64 = 1_300;
/// The pause once the burst is used up, ms. Rows come in groups, because each loop of OVN's daemons has a fixed cost.
const GROUP_MS: u64 = 250;
/// After a follower's request, writes that are not urgent wait 1 ms for each follower, within these bounds. On an idle
/// node, OVN needs less than that to resolve a neighbour.
const QUIET_MS: (u64, u64) = (20, 100);
/// The longest pause while requests keep coming, ms. Writes then go on for the same time.
const MAX_PAUSE_MS: u64 = 1_000;

/// Delays writes that no packet waits for while followers send requests. ovn-controller applies
/// changes in order, so a router that resolves a neighbour would wait for hundreds of rows that
/// were written just before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// When the last ARP request or NS of a follower stops delaying writes.
    quiet_from: Millis,
    /// The start of the current pause.
    held_since: Option<Millis>,
    /// After a maximal pause, requests delay no writes until this time.
    free_until: Millis,
    /// A leaky bucket: when the rows so far would have been written at the full pace.
    paid_until: Millis,
    /// When the next group of rows may start.
    next_group: Millis,
}

impl Pace {
    /// Records a follower's ARP request or NS, which delays writes that are not urgent for `QUIET_MS`.
    pub(super) fn request(&mut self, followers: usize, now: Millis) {
        self.quiet_from = now.after((followers as u64).clamp(QUIET_MS.0, QUIET_MS.1));
    }

    /// Whether `QUIET_MS` have passed since the last request.
    pub(super) fn is_quiet(self, now: Millis) -> bool {
        now >= self.quiet_from
    }

    /// Ends the pause because no write waits. Idle time must not count towards `MAX_PAUSE_MS`.
    pub(super) const fn end_pause(&mut self) {
        self.held_since = None;
    }

    /// Records a transaction that no packet waits for. `speed` multiplies the pace.
    pub(super) fn wrote(&mut self, inserts: usize, updates: usize, speed: usize, now: Millis) {
        let us = inserts as u64 * INSERT_US + updates as u64 * UPDATE_US;
        self.paid_until =
            (self.paid_until.max(now)).after(us.div_ceil(1_000 * speed.max(1) as u64));
        if let Some(excess) = self.paid_until.since(now).checked_sub(BURST_MS) {
            self.next_group = now.after(excess + GROUP_MS);
        }
    }

    /// When the current pause ends, unless more requests come. It is in the past if there is none.
    pub(super) fn until(self) -> Millis {
        let quiet = (self.held_since).map(|since| self.quiet_from.min(since.after(MAX_PAUSE_MS)));
        quiet.unwrap_or_default().max(self.next_group)
    }

    /// Whether writes that are not urgent must wait now. Starts or ends a pause.
    pub(super) fn holds_back(&mut self, now: Millis) -> bool {
        if !self.is_quiet(now) && now >= self.free_until {
            let since = *self.held_since.get_or_insert(now);
            if now.since(since) < MAX_PAUSE_MS {
                return true;
            }
            self.free_until = now.after(MAX_PAUSE_MS);
        }
        self.held_since = None;
        now < self.next_group
    }
}
