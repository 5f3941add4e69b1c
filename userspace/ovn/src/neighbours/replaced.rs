//! Remembers a MAC that has stopped replying, because its successor may be a proxy that replies while
//! the host is away.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::{
    inputs::{Path, View},
    outputs::REPLY_WINDOW_MS,
};
use crate::base::time::Millis;

/// Linux usually keeps a MAC through an absence this short, so such a MAC always comes back.
pub(super) const SHORT_ABSENCE_MS: u64 = 10_000;

/// A MAC that has not replied, and has lost its address to another one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replaced {
    pub(super) mac: Mac,
    /// Whether only an announcement gave the MAC the address, and routers had another one.
    pub(super) is_announced: bool,
    /// Whether the successor has replied to a request of the node's own, which would have found it
    /// without the agent too.
    pub(super) is_confirmed: bool,
    /// The previous successor, if it has not replied to the request that found the present one.
    pub(super) silent_stand_in: Option<Mac>,
    pub(super) at: Millis,
    /// When the address got its present successor.
    pub(super) successor_at: Millis,
    /// The destination of a path on which the address used to answer traffic.
    pub(super) answered_path: Option<IpAddr>,
    /// When the MAC is forgotten.
    pub(super) until: Millis,
    /// When the MAC is probed next.
    pub(super) due: Millis,
}

impl Replaced {
    /// An announced MAC that has not replied.
    pub(super) const fn announced(mac: Mac, now: Millis) -> Self {
        Self {
            mac,
            is_announced: true,
            is_confirmed: false,
            silent_stand_in: None,
            at: now,
            successor_at: now,
            answered_path: None,
            until: now.after(SHORT_ABSENCE_MS),
            due: now.after(1_000),
        }
    }

    /// Remembers the previous successor instead, once its reply is overdue. It has stopped replying
    /// more recently, and may have been the owner with a virtual MAC.
    pub(super) fn take_silent_stand_in(&mut self, now: Millis) {
        let is_overdue = now.since(self.successor_at) >= REPLY_WINDOW_MS;
        if let Some(mac) = self.silent_stand_in.take_if(|_| is_overdue) {
            (self.mac, self.at, self.due) = (mac, self.successor_at, now);
            self.is_confirmed = false;
        }
    }

    /// Whether to ask all hosts again, because the address may have a new owner by now and no traffic
    /// can tell. That happens once, about when Linux would ask them.
    pub(super) fn is_due_to_resolve(self, last_check_at: Millis, now: Millis) -> bool {
        let due = self.at.after(SHORT_ABSENCE_MS);
        self.answered_path.is_none()
            && last_check_at < due
            && (due..self.until.min(due.after(SHORT_ABSENCE_MS))).contains(&now)
    }

    /// Whether `successor` has had traffic that the address used to answer, and has answered none.
    pub(super) fn has_silent_successor(self, successor: Mac, view: &impl View) -> bool {
        let path = self.answered_path.filter(|_| successor != self.mac);
        let traffic = path.and_then(|destination| view.traffic((destination, successor)));
        traffic.is_some_and(|traffic| traffic.has_failed_since(self.at))
    }

    /// Whether Linux may not have noticed the absence yet.
    pub(super) const fn is_recent(self, now: Millis) -> bool {
        now.since(self.at) < SHORT_ABSENCE_MS && !self.is_confirmed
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
            || requested_at.is_some_and(|at| self.at.since(at) < SHORT_ABSENCE_MS)
        {
            return false;
        }
        let traffic = self
            .answered_path
            .and_then(|destination| view.traffic((destination, successor)));
        self.is_recent(now) || traffic.map_or(is_router, |seen| !seen.is_answered_after(self.at))
    }
}
