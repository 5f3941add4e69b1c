//! Holds back rows that no packet waits for while followers resolve neighbours.

use crate::base::time::Millis;

/// After a follower's request, writes that are not urgent wait this long, ms.
const QUIET_MS: u64 = 100;
/// The longest pause while requests keep coming, ms. Writes then go on for the same time.
const MAX_PAUSE_MS: u64 = 1_000;

/// Delays writes that no packet waits for while followers send requests. ovn-controller applies
/// changes in order, so a router that resolves a neighbour would wait for hundreds of rows that
/// were written just before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// When the last ARP request or NS of a follower stops delaying writes: `QUIET_MS` after it.
    quiet_from: Millis,
    /// The start of the current pause.
    held_since: Option<Millis>,
    /// After a maximal pause, requests delay no writes until this time.
    free_until: Millis,
}

impl Pace {
    /// Records a follower's ARP request or NS, which delays writes that are not urgent for `QUIET_MS`.
    pub(super) const fn request(&mut self, now: Millis) {
        self.quiet_from = now.after(QUIET_MS);
    }

    /// When the current pause ends, unless more requests come; zero if there is none.
    pub(super) fn until(self) -> Millis {
        self.held_since.map_or_else(Millis::default, |since| {
            self.quiet_from.min(since.after(MAX_PAUSE_MS))
        })
    }

    /// Whether writes that are not urgent must wait now. Starts or ends a pause.
    pub(super) fn holds_back(&mut self, now: Millis) -> bool {
        if now < self.quiet_from && now >= self.free_until {
            let since = *self.held_since.get_or_insert(now);
            if now.since(since) < MAX_PAUSE_MS {
                return true;
            }
            self.free_until = now.after(MAX_PAUSE_MS);
        }
        self.held_since = None;
        false
    }
}
