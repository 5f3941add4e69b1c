//! Remembers a MAC that has stopped replying, because its successor may be a proxy or a former holder
//! that replies while the host is away.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::{
    entry::{HISTORY_MS, MIN_PAUSE_MS},
    inputs::{LINUX_TIMEOUT_MS, Path, RECENT_MS, View},
};
use crate::base::time::Millis;

/// A MAC that has not replied, and has lost its address to another one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replaced {
    pub(super) mac: Mac,
    /// Whether the MAC was a check's first candidate, and routers had another one.
    pub(super) is_announced: bool,
    pub(super) at: Millis,
    /// Until when Linux would have kept the MAC, so that it comes back whatever its successor does.
    pub(super) kept_until: Millis,
    /// The destination of a path on which the address used to answer traffic.
    pub(super) answered_path: Option<IpAddr>,
    /// When the MAC is forgotten.
    pub(super) until: Millis,
    /// When the MAC is probed next.
    pub(super) due: Millis,
    /// A successor that has been replaced in turn, until it replies or `due` has come.
    pub(super) former_successor: Option<Mac>,
}

impl Replaced {
    /// The first of a check's candidates, usually an announced MAC, if it has not replied.
    pub(super) const fn announced(mac: Mac, now: Millis) -> Self {
        Self {
            mac,
            is_announced: true,
            at: now,
            kept_until: now.after(LINUX_TIMEOUT_MS),
            answered_path: None,
            until: now.after(LINUX_TIMEOUT_MS),
            due: now.after(1_000),
            former_successor: None,
        }
    }

    /// Notes that the successor `old` has lost the address too. If no traffic can tell and Linux would
    /// have moved on to `old`, it may be the owner. But it is a proxy if its reply is only late.
    pub(super) fn with_next_successor(mut self, old: Mac, now: Millis) -> Self {
        if self.answered_path.is_none() && now >= self.kept_until {
            (self.former_successor, self.due) = (Some(old), now.after(MIN_PAUSE_MS));
        }
        self
    }

    /// Remembers the successor instead, if it has still not replied.
    pub(super) fn take_former_successor(&mut self, now: Millis) {
        if let Some(mac) = self.former_successor.take() {
            (self.mac, self.at) = (mac, now);
            self.kept_until = now.after(LINUX_TIMEOUT_MS);
            self.until = now.after(HISTORY_MS);
        }
    }

    /// Whether to ask all hosts again, because the address may have a new owner by now and no traffic
    /// can tell. That happens once, about when Linux would ask them.
    pub(super) fn is_due_to_resolve(self, last_check_at: Millis, now: Millis) -> bool {
        let window = self.kept_until..self.kept_until.after(RECENT_MS);
        self.answered_path.is_none() && last_check_at < window.start && window.contains(&now)
    }

    /// Whether `successor` has had traffic that the address used to answer, and has answered none.
    pub(super) fn has_silent_successor(self, successor: Mac, view: &impl View) -> bool {
        let path = self.answered_path.filter(|_| successor != self.mac);
        let traffic = path.and_then(|destination| view.traffic((destination, successor)));
        traffic.is_some_and(|traffic| traffic.has_failed_since(self.at))
    }

    /// Whether the MAC gets `ip` back from `successor` if it replies. `is_router` is set if the
    /// successor is another next hop's MAC, as a proxy's usually is.
    pub(super) fn may_return(
        self,
        (ip, successor): Path,
        is_router: bool,
        view: &impl View,
        now: Millis,
    ) -> bool {
        // Linux learns from a request, and a proxy sends none from the address.
        let requested_at = view
            .other_claim(ip, self.mac)
            .and_then(|claim| claim.requested_at);
        if successor == self.mac
            || now >= self.until
            || (!self.is_announced && requested_at.is_some_and(|at| self.at.since(at) < RECENT_MS))
        {
            return false;
        }
        let traffic = self
            .answered_path
            .and_then(|destination| view.traffic((destination, successor)));
        now < self.kept_until || traffic.map_or(is_router, |seen| !seen.is_answered_after(self.at))
    }
}
