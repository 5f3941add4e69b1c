//! Routers that ask for a neighbour themselves.

use std::net::IpAddr;

use super::{MOST_ROWS, Mirror};
use crate::{
    ids::Mac,
    mirror::{
        clock::{Millis, Now},
        group::Recipients,
        queue::{Cause, Key},
    },
};

/// After a question of a router, rows that no packet waits for are held back so long, ms.
const QUIET_MS: u64 = 100;
/// Rows that nobody has asked for wait this long at most, ms, while routers ask. Then they are written for as long.
const LONGEST_PAUSE_MS: u64 = 1_000;

/// When rows are written that no packet waits for. ovn-controller takes changes in their order: a router that
/// asks would wait for hundreds of rows that were written just before.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// After the last question.
    quiet_from: Millis,
    /// Since when rows wait.
    held_since: Option<Millis>,
    /// Until when no question keeps them back, since one did for long.
    free_until: Millis,
}

impl Pace {
    /// When to ask again whether rows have to wait.
    pub(super) fn until(self) -> Millis {
        self.held_since.map_or_else(Millis::default, |since| {
            self.quiet_from.min(since.after(LONGEST_PAUSE_MS))
        })
    }

    /// Whether rows have to wait.
    pub(super) fn holds_back(&mut self, now: Millis) -> bool {
        if now < self.quiet_from && now >= self.free_until {
            let since = *self.held_since.get_or_insert(now);
            if now.since(since) < LONGEST_PAUSE_MS {
                return true;
            }
            self.free_until = now.after(LONGEST_PAUSE_MS);
        }
        self.held_since = None;
        false
    }
}

impl Mirror {
    /// A gateway router asks the external network for a neighbour. The switch hands it the reply, of which OVN
    /// makes a row. Where none comes, the router gets one of ours once the source knows the neighbour. Returns the MAC
    /// address that the source knows, the first time: an answer with it is sure to reach the router.
    ///
    /// A probe asks whether a neighbour that the router knows is still there.
    pub fn ask(&mut self, port: &str, ip: IpAddr, is_probe: bool, now: Now) -> Option<Mac> {
        let slot = self.group.follower(port)?;
        if is_probe {
            self.counters.probes += 1;
            return None;
        }
        self.counters.questions += 1;
        let key = Key { ip, slot };
        if self.table.has(key) {
            // The row was heard of before the question.
            self.counters.answer.record(0);
            self.talks(key);
            return None;
        }
        let known = self.table.truth(ip).map(|truth| truth.mac);
        let is_new = self.questions.learns_until(key, now.at).is_none();
        let until = self.questions.ask(key, known.is_some(), now.at)?;
        // One for a neighbour that does not answer keeps nobody waiting after that.
        if now.at < until {
            self.pace.quiet_from = now.at.after(QUIET_MS);
            self.wakes.no_later(ip, until);
        }
        known.filter(|_| is_new)
    }

    /// A router has the row that it asked for: its pods talk to neighbours. It gets the others without asking, since
    /// they are likely to be next.
    pub(super) fn talks(&mut self, key: Key) {
        let members = &self.group.members;
        let is_asker = members.recipients == Recipients::Askers
            && !members.on_link.is_next_hop(key.ip)
            && !members.nodes.contains(&key.ip);
        if is_asker && self.talkers.insert(key.slot) {
            self.push_all(Cause::Backfill, key.slot);
        }
    }

    /// Whether a follower gets a row without asking for the neighbour.
    pub(super) fn is_told(&self, key: Key) -> bool {
        self.group.members.are_all_told(key.ip)
            || self.talkers.contains(&key.slot) && self.are_talkers_told(key.ip)
    }

    /// Whether routers whose pods talk to neighbours get a row for this one. They have to ask where that would be
    /// more than ovn-controller can take.
    pub(super) fn are_talkers_told(&self, ip: IpAddr) -> bool {
        let rows = self.talkers.len().saturating_mul(self.places.len());
        rows <= MOST_ROWS && !self.group.members.nodes.contains(&ip)
    }
}
