//! Holds back rows that no packet waits for while followers resolve neighbours.

use crate::time::Millis;

/// After a router's request, rows that no packet waits for are held back so long, ms.
const QUIET_MS: u64 = 100;
/// They wait this long at most, ms, while requests keep coming. Then they are written for as long.
const MAX_PAUSE_MS: u64 = 1_000;

/// When rows are written that no packet waits for. ovn-controller takes changes in their order: a router that
/// resolves a neighbour would wait for hundreds of rows that were written just before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// After the last request.
    quiet_from: Millis,
    /// Since when rows wait.
    held_since: Option<Millis>,
    /// Until when no request keeps them back, since one did for long.
    free_until: Millis,
}

impl Pace {
    /// A follower has sent a request.
    pub(super) const fn request(&mut self, now: Millis) {
        self.quiet_from = now.after(QUIET_MS);
    }

    /// When to check again whether rows have to wait.
    pub(super) fn until(self) -> Millis {
        self.held_since.map_or_else(Millis::default, |since| {
            self.quiet_from.min(since.after(MAX_PAUSE_MS))
        })
    }

    /// Whether rows have to wait.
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
