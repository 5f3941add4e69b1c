//! Slows down the repairs of a bridge while another program keeps undoing them. Pure: time is an
//! argument.

use std::time::{Duration, Instant};

/// A second counts as busy if other programs undo our flows or port flags more than this many times in it.
const MAX_PER_SECOND: u32 = 5;
/// Repairs are slowed down after this many seconds in a row that each exceed `MAX_PER_SECOND`.
const MAX_BUSY_SECONDS: u32 = 10;
const SECOND: Duration = Duration::from_secs(1);
/// Repairs are immediate again once no program has undone our flows or port flags for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// Watches how often other programs undo our changes. More than five times a second for ten seconds is
/// contention: immediate repairs would only feed it. Repairs then come a second apart, and further apart the
/// longer the contention lasts. Ten quiet seconds end it.
#[derive(Clone, Debug, Default)]
pub(super) struct Contention {
    longest: Duration,
    /// The start of the second whose disturbances `count` holds.
    second: Option<Instant>,
    count: u32,
    /// How many seconds in a row other programs have undone our changes more than `MAX_PER_SECOND` times.
    streak: u32,
    slowed: Option<Slowed>,
}

#[derive(Clone, Copy, Debug)]
struct Slowed {
    pause: Duration,
    next: Instant,
    last: Instant,
}

impl Contention {
    /// Starts without contention. `longest` caps the pause between two repairs during contention.
    #[must_use]
    pub(super) fn new(longest: Duration) -> Self {
        Self {
            longest,
            ..Self::default()
        }
    }

    /// Records that another program has undone one of our changes. Returns the earliest time for
    /// the repair; `None` means at once.
    pub(super) fn disturbed(&mut self, now: Instant) -> Option<Instant> {
        self.settle(now);
        self.count(now);
        if self.streak >= MAX_BUSY_SECONDS && self.slowed.is_none() {
            self.slowed = Some(Slowed {
                pause: SECOND,
                next: now + SECOND,
                last: now,
            });
        }
        let slowed = self.slowed.as_mut()?;
        slowed.last = now;
        Some(slowed.next)
    }

    /// Records the end of a pass over the bridge. During contention, a pass that repaired something
    /// delays the next repair. Other passes, such as periodic checks, have no effect.
    pub(super) fn passed(&mut self, now: Instant, has_repaired: bool) {
        if has_repaired && let Some(slowed) = &mut self.slowed {
            // The next repair waits for the current pause; the pause after it is twice as long.
            slowed.next = now + slowed.pause;
            slowed.pause = (slowed.pause * 2).min(self.longest);
        }
    }

    /// Whether repairs are slowed down.
    #[must_use]
    pub(super) fn contended(&mut self, now: Instant) -> bool {
        self.settle(now);
        self.slowed.is_some()
    }

    /// When the contention ends if there is no further disturbance; `None` without contention.
    #[must_use]
    pub(super) fn quiet_at(&self) -> Option<Instant> {
        // Count from the next repair if that is later: until then, nothing may be left to disturb.
        let slowed = self.slowed?;
        Some(slowed.last.max(slowed.next) + QUIET_PERIOD)
    }

    fn settle(&mut self, now: Instant) {
        if self.quiet_at().is_some_and(|quiet| now >= quiet) {
            *self = Self::new(self.longest);
        }
    }

    fn count(&mut self, now: Instant) {
        if self.second.is_some_and(|start| now < start + SECOND) {
            self.count += 1;
            return;
        }
        // A streak is measured on seconds that follow each other without a gap.
        let next = self.second.map(|start| start + SECOND);
        let next = next.filter(|next| now < *next + SECOND);
        self.streak = match next {
            Some(_) if self.count > MAX_PER_SECOND => self.streak + 1,
            _ => 0,
        };
        self.second = Some(next.unwrap_or(now));
        self.count = 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECK: Duration = Duration::from_secs(15);

    /// Disturbs at a steady rate for a while; the paces that were answered.
    fn disturb(
        contention: &mut Contention,
        start: Instant,
        every: Duration,
        lasting: Duration,
    ) -> Vec<Option<Instant>> {
        let times = u32::try_from(lasting.as_micros() / every.as_micros()).unwrap();
        (0..times)
            .map(|nth| contention.disturbed(start + every * nth))
            .collect()
    }

    #[test]
    fn a_manager_that_undoes_us_every_second_is_answered_at_once_for_ever() {
        let mut contention = Contention::new(CHECK);
        let hour = Duration::from_secs(3600);
        let paces = disturb(&mut contention, Instant::now(), SECOND, hour);
        assert!(paces.iter().all(|pace| pace.is_none()));
        assert!(!contention.contended(Instant::now()));
    }

    #[test]
    fn five_times_a_second_is_not_too_often_and_a_burst_does_not_last() {
        let start = Instant::now();
        let mut contention = Contention::new(CHECK);
        let five = Duration::from_millis(200);
        let paces = disturb(&mut contention, start, five, Duration::from_secs(60));
        assert!(paces.iter().all(|pace| pace.is_none()));

        let mut contention = Contention::new(CHECK);
        let burst = Duration::from_millis(10);
        let paces = disturb(&mut contention, start, burst, Duration::from_secs(9));
        assert!(paces.iter().all(|pace| pace.is_none()));
    }

    #[test]
    fn more_than_five_times_a_second_for_ten_seconds_slows_the_repairs_down() {
        let start = Instant::now();
        let mut contention = Contention::new(CHECK);
        let ten = Duration::from_millis(100);
        let paces = disturb(&mut contention, start, ten, Duration::from_secs(11));
        let first = paces.iter().position(|pace| pace.is_some()).unwrap();
        assert_eq!(first, 100, "at the tenth second's end");
        assert_eq!(paces[first], Some(start + 11 * SECOND));
        assert!(contention.contended(start + 11 * SECOND));
    }

    #[test]
    fn each_repair_during_contention_makes_the_next_come_later_up_to_the_check_interval() {
        let start = Instant::now();
        let mut contention = Contention::new(CHECK);
        let ten = Duration::from_millis(100);
        disturb(&mut contention, start, ten, Duration::from_secs(11));
        let mut now = start + 11 * SECOND;
        let mut pauses = Vec::new();
        for _ in 0..6 {
            contention.passed(now, true);
            let Some(next) = contention.disturbed(now + ten) else {
                panic!("not slowed");
            };
            pauses.push((next - now).as_secs());
            now = next;
        }
        assert_eq!(pauses, [1, 2, 4, 8, 15, 15]);
    }

    #[test]
    fn ten_quiet_seconds_after_a_repair_end_the_contention() {
        let start = Instant::now();
        let mut contention = Contention::new(CHECK);
        let ten = Duration::from_millis(100);
        disturb(&mut contention, start, ten, Duration::from_secs(11));
        let repaired = start + 12 * SECOND;
        contention.passed(repaired, true);
        let quiet = contention.quiet_at().unwrap();
        assert_eq!(quiet, repaired + SECOND + QUIET_PERIOD);
        assert!(contention.contended(quiet - ten));
        assert!(!contention.contended(quiet));
        assert_eq!(contention.disturbed(quiet + ten), None);
    }

    #[test]
    fn checks_that_find_nothing_to_do_do_not_prolong_contention() {
        let start = Instant::now();
        let mut contention = Contention::new(CHECK);
        let ten = Duration::from_millis(100);
        disturb(&mut contention, start, ten, Duration::from_secs(11));
        let mut now = start + 11 * SECOND;
        for _ in 0..6 {
            contention.passed(now, true);
            let Some(next) = contention.disturbed(now + ten) else {
                panic!("not slowed");
            };
            now = next;
        }
        let last = now;
        contention.passed(last, true);
        for nth in 1..=4 {
            contention.passed(last + CHECK * nth, false);
        }
        assert!(!contention.contended(last + CHECK * 4));
    }
}
