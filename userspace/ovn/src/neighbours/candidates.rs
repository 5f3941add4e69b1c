//! Chooses which MAC a check asks.
//!
//! A probe is a write: its reply changes each router that gets it, and the host's own entry. The node
//! cannot know which of two replying MACs serves, so a check first asks the one that Linux would have.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::inputs::{Announcement, Event, Path, View};
use crate::{
    base::time::Millis,
    model::{constants::BINDING_AGE_MS, gateway::known_macs::share_load_balancing_group},
};

/// How long an announcement counts although no router has learnt from it.
pub const MISSED_ANNOUNCEMENT_MS: u64 = 10_000;
/// How long the view may take to show a frame's MAC in the host's entry.
pub(super) const HOST_ENTRY_LAG_MS: u64 = 400;
/// The time that one reading of the counters covers, if it comes a little late.
const READING_MS: u64 = 2_500;

/// What the table has seen of the frames from which Linux learns without asking. To Linux, a request
/// for the node is an announcement too.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Announcements {
    /// The sender of the last such frame, and its time.
    last: Option<(Mac, Millis)>,
    /// The announced MAC that has last failed to reply, and when.
    timed_out: Option<(Mac, Millis)>,
}

impl Announcements {
    /// Records `event`, which arrives while the state probes `probed_mac`.
    pub(super) fn record(
        &mut self,
        ip: IpAddr,
        event: Event,
        probed_mac: Option<Mac>,
        view: &impl View,
        now: Millis,
    ) {
        if let Some(mac) = event.announcer() {
            self.last = Some((mac, now));
        } else if let Event::Timeout(mac) = event
            && probed_mac == Some(mac)
            && self.latest(ip, view).is_some_and(|(last, _)| last == mac)
        {
            self.timed_out = Some((mac, now));
        }
    }

    pub(super) fn last_sender(&self) -> Option<Mac> {
        self.last.map(|(mac, _)| mac)
    }

    /// The last sender, unless it has failed to reply since.
    pub(super) fn live_sender(&self) -> Option<Mac> {
        let (mac, at) = self.last?;
        (!self.has_timed_out(mac, at)).then_some(mac)
    }

    fn has_timed_out(&self, mac: Mac, since: Millis) -> bool {
        self.timed_out
            .is_some_and(|(silent, at)| silent == mac && at >= since)
    }

    /// The MAC in the host's entry. The view lags behind a frame.
    pub(super) fn host_mac(&self, ip: IpAddr, view: &impl View, now: Millis) -> Option<Mac> {
        match self.last {
            Some((mac, at)) if now.since(at) < HOST_ENTRY_LAG_MS => Some(mac),
            _ => view.host_entry(ip).map(|(mac, _)| mac),
        }
    }

    /// The last announcement. Without steering, the table gets frames only for some addresses, and
    /// the view has the others.
    pub(super) fn latest(&self, ip: IpAddr, view: &impl View) -> Option<(Mac, Millis)> {
        // A former holder's reply, also to our own probe, must not outrank its successor's announcement.
        let is_later = |counted: &Announcement| {
            let error_ms = if counted.is_dated_by_reply {
                READING_MS
            } else {
                0
            };
            self.last
                .is_none_or(|(_, at)| counted.at > at.after(error_ms))
        };
        let counted = view.last_announcement(ip).filter(is_later);
        counted.map(|it| (it.mac, it.at)).or(self.last)
    }

    /// The MAC that was announced last, unless Linux would have left that MAC since.
    pub(super) fn announced(&self, ip: IpAddr, view: &impl View, now: Millis) -> Option<Mac> {
        let (mac, at) = self.latest(ip, view)?;
        let has_timed_out = self.has_timed_out(mac, at);
        let has_host_left = view
            .host_entry(ip)
            .is_some_and(|(host_mac, later)| host_mac != mac && later > at);
        // A later reply may be the result of our own probe, so it counts only through the host.
        let has_later_request = view
            .other_claim(ip, mac)
            .is_some_and(|claim| claim.requested_at > Some(at));
        // Static bindings learn from no announcement.
        let is_current = now.since(at) < MISSED_ANNOUNCEMENT_MS
            || view.macs_in_use(ip).contains(&mac)
            || (view.static_binding(ip).is_some() && now.since(at) < 2 * BINDING_AGE_MS);
        (is_current && !has_timed_out && !has_host_left && !has_later_request).then_some(mac)
    }
}

/// The MACs that a check asks in turn, until one replies. They are chosen before the first probe,
/// because replies overwrite the rows and the host's entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Candidates {
    macs: [Option<Mac>; 4],
    /// A MAC in the rows other than the checked one. Its routers get the MAC that replies, too.
    pub(super) other_row_mac: Option<Mac>,
    /// Whether the check begins with requests to all hosts.
    pub(super) skips_unicast: bool,
}

impl Candidates {
    /// Orders the MACs for a check of `path`: the announced one, the host's, one whose traffic is
    /// answered, and then those of the rows.
    pub(super) fn new(
        ip: IpAddr,
        (destination, checked): Path,
        announced: Option<Mac>,
        host_mac: Option<Mac>,
        view: &impl View,
        now: Millis,
    ) -> Self {
        let traffic = |mac| view.traffic((destination, mac)).unwrap_or_default();
        // Routers that share load all work.
        let is_other = |mac: &Mac| *mac != checked && !share_load_balancing_group(*mac, checked);
        if let Some(binding) = view.static_binding(ip) {
            // Any host can claim a node's address, so its bindings stay while they get answers.
            let may_move = binding.mac == checked && traffic(checked).is_silent(now);
            let claimants = [announced, host_mac].into_iter().flatten();
            return Self::in_order(claimants.filter(|_| may_move).chain([checked]));
        }

        let mut others = view.macs_in_use(ip);
        others.retain(is_other);
        let is_answered = traffic(checked).is_answered(now);
        let answered = others
            .iter()
            .copied()
            .find(|mac| !is_answered && traffic(*mac).is_answered(now));
        // If two MACs reply to OVN's request, Linux can keep the first and OVN the last.
        let host_mac = host_mac.filter(|_| !is_answered || !others.is_empty());
        let preferred = [announced, host_mac, answered].into_iter().flatten();
        let preferred = preferred.map(|mac| if is_other(&mac) { mac } else { checked });
        Self {
            other_row_mac: others.first().copied(),
            ..Self::in_order(preferred.chain([checked]).chain(others.first().copied()))
        }
    }

    fn in_order(macs: impl Iterator<Item = Mac>) -> Self {
        let mut candidates = Self::default();
        for mac in macs {
            let mut slots = candidates.macs.iter_mut();
            if let Some(slot) = slots.find(|slot| slot.is_none_or(|taken| taken == mac)) {
                *slot = Some(mac);
            }
        }
        candidates
    }

    pub(super) const fn first(self) -> Option<Mac> {
        self.macs[0]
    }

    /// The MAC to ask if `mac` does not reply.
    pub(super) fn after(self, mac: Mac) -> Option<Mac> {
        *self.macs.get(self.position(mac)? + 1)?
    }

    pub(super) fn position(self, mac: Mac) -> Option<usize> {
        self.macs.iter().position(|slot| *slot == Some(mac))
    }
}
