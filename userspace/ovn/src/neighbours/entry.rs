//! An address in the neighbour table: its state, and the records from which its next probes are
//! scheduled.

use std::net::IpAddr;

use super::{
    Class, Event, REPLY_WINDOW_MS, Stray, View,
    ranking::{Candidates, Evidence},
    replaced::Replaced,
    states::State,
};
use crate::{base::time::Millis, ids::Mac, model::constants::BINDING_AGE_MS};

/// How long a checked address and a replaced MAC are remembered. Without the agent, routers could
/// keep using an old MAC for this long.
pub(super) const HISTORY_MS: u64 = 2 * BINDING_AGE_MS;
/// How long a claim is remembered, and how long a timeout of requests to all hosts stays valid.
pub(super) const RECENT_MS: u64 = 10_000;
/// The shortest pause between two checks of a path, and between two probes of a replaced MAC.
pub(super) const MIN_PAUSE_MS: u64 = 1_000;
/// The longest such pause.
pub(super) const MAX_PAUSE_MS: u64 = 30_000;
/// The pause between checks of a neighbour whose checks disturb the routers' rows.
pub(super) const DISTURBING_PAUSE_MS: u64 = 60_000;
/// How long the view may take to show a frame's MAC in the host's entry.
const HOST_ENTRY_LAG_MS: u64 = 400;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Entry {
    pub(super) state: State,
    /// When the state began.
    pub(super) since: Millis,
    /// When the state's timer fires.
    pub(super) timer: Option<Millis>,
    /// When the entry may be removed, if its state needs it no longer.
    pub(super) expires_at: Millis,
    /// When a request was last sent that would not have been sent without the agent.
    pub(super) requested_at: Option<Millis>,
    /// When a frame last set the MAC, unless a probe has decided since.
    pub(super) claimed_at: Option<Millis>,
    /// The earliest time at which a new claim to a node's address may be verified.
    pub(super) verify_at: Millis,
    /// The last announcement or request that the host has learnt from, and when it came.
    pub(super) host_frame: Option<(Event, Millis)>,
    /// The sender of the last such frame that the source learns from without steering too.
    pub(super) source_frame: Option<(Mac, Millis)>,
    /// The sender of the last such frame that the followers would learn from, until its trial.
    pub(super) follower_frame: Option<(Mac, Millis)>,
    /// The MAC that has had the last unicast probe, and when.
    pub(super) asked: Option<(Mac, Millis)>,
    pub(super) last_check: Option<LastCheck>,
    pub(super) outage: Option<Outage>,
    pub(super) replaced: Option<Replaced>,
    /// When the leaky bucket of checks that have found no fault will be empty.
    pub(super) bucket_empty_at: Millis,
    /// The number of checks in a row that found no fault, but needed a request to all hosts or
    /// involved a second MAC. Such a check can put a wrong MAC into rows for a moment.
    pub(super) disturbing_checks: u8,
}

/// The latest check that healing has started.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastCheck {
    pub(super) mac: Mac,
    pub(super) at: Millis,
    pub(super) class: Class,
    /// The source's MAC, if a split resumes once `mac` has replied.
    pub(super) split_mac: Option<Mac>,
    pub(super) candidates: Candidates,
    /// The MAC that was asked in place of `mac`, and why.
    pub(super) better: Option<(Mac, Evidence)>,
}

/// A checked MAC that has not replied yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    pub(super) mac: Mac,
    /// When the first packet or probe went unanswered.
    pub(super) since: Millis,
    /// When requests to all hosts last timed out.
    pub(super) failed_at: Option<Millis>,
}

impl Entry {
    pub(super) fn keep_until(&mut self, at: Millis) {
        self.expires_at = self.expires_at.max(at);
    }

    /// Whether the entry is only kept for its records.
    pub(super) const fn is_idle(&self) -> bool {
        matches!(self.state, State::Stale | State::Failed { .. }) && self.replaced.is_none()
    }

    pub(super) fn deadline(&self) -> Option<Millis> {
        if self.is_idle() {
            return Some(self.expires_at);
        }
        let replaced_due = self.replaced.map(|replaced| replaced.due);
        self.timer.into_iter().chain(replaced_due).min()
    }

    /// When the requests for `mac`'s address last timed out, if `mac` has not replied since.
    pub(super) fn failed_at(&self, mac: Mac) -> Option<Millis> {
        self.outage.filter(|outage| outage.mac == mac)?.failed_at
    }

    /// Whether further checks would probably put a wrong MAC into rows for a moment. One such check
    /// proves nothing, because lost probes also end in a request to all hosts.
    pub(super) const fn is_disturbed_by_checks(&self) -> bool {
        self.disturbing_checks >= 2
    }

    /// The MAC in the host's entry. The view lags behind a frame, and knows no entry on a DPU.
    pub(super) fn host_mac(&self, ip: IpAddr, view: &impl View, now: Millis) -> Option<Mac> {
        match self.host_frame {
            Some((frame, at)) if now.since(at) < HOST_ENTRY_LAG_MS => frame.sender(),
            Some((Event::Stray(mac, _), _)) => view.host_mac(ip).or(Some(mac)),
            _ => view.host_mac(ip),
        }
    }

    /// The sender of an announcement that the rows may not show yet.
    pub(super) fn just_announced(&self, now: Millis) -> Option<Mac> {
        match self.host_frame? {
            (Event::Claim(mac), at) if now.since(at) < REPLY_WINDOW_MS => Some(mac),
            _ => None,
        }
    }

    /// Updates the records after `event` has led from `previous` to the current state.
    pub(super) fn record(
        &mut self,
        ip: IpAddr,
        previous: State,
        event: Event,
        view: &impl View,
        now: Millis,
    ) {
        match (previous, self.state) {
            (_, State::Moved { old, new }) => {
                (self.host_frame, self.source_frame) = (None, None);
                self.follower_frame = None;
                self.record_replaced(ip, (old, new), (previous, event), view, now);
            }
            // The check has found a real fault, so it does not count against later checks.
            (State::Moved { .. }, State::Stale) | (_, State::Failed { .. }) => {
                self.bucket_empty_at = now;
                self.disturbing_checks = 0;
            }
            // A proxy's late reply does not change that.
            (State::Moved { new, .. }, State::Probing { old, .. }) if old == new => {
                self.disturbing_checks = 0;
            }
            _ => {}
        }
        match self.state {
            State::Failed { .. } => {
                if let Some(outage) = &mut self.outage {
                    outage.failed_at = Some(now);
                }
            }
            // The source may keep the claimant's MAC for this long.
            State::Disputed { .. } => self.keep_until(now.after(HISTORY_MS)),
            State::Probing { .. }
            | State::Switching { .. }
            | State::Resolving { .. }
            | State::Verifying { .. } => {}
            // A cancelled retry has not ended the outage.
            _ if event == Event::CheckCancelled => {
                self.outage.take_if(|outage| outage.failed_at.is_none());
            }
            _ => self.outage = None,
        }
        if let State::Claimed { .. } = self.state {
            self.claimed_at = Some(now);
        } else if self.state.decision().is_some() {
            self.claimed_at = None;
        }
    }

    /// Updates the records for a frame or a timeout, even if the state is still `previous`.
    pub(super) fn record_frame(&mut self, previous: State, event: Event, now: Millis) {
        match (event, self.state) {
            (Event::Claim(_) | Event::Stray(_, Stray::UnicastNs | Stray::LearntBySource), _) => {
                self.host_frame = Some((event, now));
                // This frame is newer than the late reply for which such a record is kept.
                self.replaced
                    .take_if(|replaced| replaced.until <= now.after(REPLY_WINDOW_MS));
            }
            (Event::Reply(_), State::Claimed { .. }) => self.host_frame = None,
            _ => {}
        }
        if let Event::Claim(mac) = event {
            self.follower_frame = Some((mac, now));
        }
        if let Event::Claim(mac) | Event::Stray(mac, Stray::LearntBySource) = event {
            self.source_frame = Some((mac, now));
        } else if let (Event::Stray(_, Stray::UnicastNs), State::Stale) = (event, self.state) {
            self.source_frame = None;
        }
        self.update_replaced(previous, event, now);
        // All routers would have learnt from this frame without the agent too.
        if let Event::Claim(mac) = event
            && previous.check().is_none_or(|(old, _)| old != mac)
        {
            // Static bindings follow no claim, so a replaced claimant still needs its probes.
            let is_node = matches!(self.state, State::Disputed { .. } | State::Verifying { .. });
            self.replaced
                .take_if(|replaced| !(is_node && replaced.has(mac)));
            self.outage = None;
            self.disturbing_checks = 0;
        }
        let Some(mac) = event.replier() else {
            return;
        };
        if let Some(replaced) = &mut self.replaced {
            replaced.stand_in.take_if(|(stand_in, _)| *stand_in == mac);
        }
        self.asked.take_if(|(asked, _)| *asked == mac);
        self.outage.take_if(|outage| outage.mac == mac);
        let is_only_mac = |check: LastCheck| check.mac == mac && check.candidates.in_use.is_none();
        if matches!(previous, State::Probing { .. }) && self.last_check.is_some_and(is_only_mac) {
            self.disturbing_checks = 0;
        }
    }
}
