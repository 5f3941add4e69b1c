//! An address in the neighbour table: its state, and the records from which its next probes are
//! scheduled.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;

use super::{
    candidates::{Announcements, Candidates, HOST_ENTRY_LAG_MS},
    inputs::{Event, LINUX_TIMEOUT_MS, RECENT_MS, Stray, View},
    outputs::{Class, REPLY_WINDOW_MS},
    replaced::Replaced,
    states::State,
};
use crate::{base::time::Millis, model::constants::BINDING_AGE_MS};

/// How long a checked address and a replaced MAC are remembered. Without the agent, routers could
/// keep using an old MAC for this long.
pub(super) const HISTORY_MS: u64 = 2 * BINDING_AGE_MS;
/// The shortest pause between two checks of a path, and between two probes of a replaced MAC.
pub(super) const MIN_PAUSE_MS: u64 = 1_000;
/// The longest such pause.
pub(super) const MAX_PAUSE_MS: u64 = 30_000;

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
    /// The sender of the last frame since [`NeighbourTable::expect_replies`].
    ///
    /// [`NeighbourTable::expect_replies`]: super::NeighbourTable::expect_replies
    pub(super) last_sender: Option<Mac>,
    /// When a frame last set the MAC, unless a probe has decided since.
    pub(super) claimed_at: Option<Millis>,
    /// The earliest time at which a new claim to a node's address may be verified.
    pub(super) verify_at: Millis,
    pub(super) announcements: Announcements,
    pub(super) last_check: Option<LastCheck>,
    pub(super) outage: Option<Outage>,
    pub(super) replaced: Option<Replaced>,
    pub(super) pace: Pace,
}

/// The latest check that healing has started.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastCheck {
    pub(super) mac: Mac,
    /// The destination of the path whose traffic counts for `mac`.
    pub(super) destination: IpAddr,
    pub(super) at: Millis,
    pub(super) class: Class,
    /// Whether a single unanswered packet has started the check, and `mac` has not failed it. Such a
    /// packet was probably one-way.
    pub(super) follows_one_packet: bool,
    /// Whether this was the one check of a silence in which another MAC is known.
    pub(super) is_final: bool,
    pub(super) candidates: Candidates,
}

/// A checked MAC that has not replied yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outage {
    pub(super) mac: Mac,
    /// When the first packet or probe went unanswered.
    pub(super) since: Millis,
    /// When its first check began.
    pub(super) checked_at: Millis,
    /// When requests to all hosts last timed out.
    pub(super) failed_at: Option<Millis>,
}

/// What sets the pace of the probes for an address.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// When the leaky bucket of checks that have found no fault will be empty.
    pub(super) bucket_empty_at: Millis,
    /// The number of checks in a row that found no fault, but needed a request to all hosts. Such a
    /// check can put a proxy's MAC into rows for a moment.
    pub(super) disturbing_checks: u8,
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

    pub(super) fn expects_replies(&self, now: Millis) -> bool {
        self.requested_at
            .is_some_and(|at| now.since(at) < REPLY_WINDOW_MS)
    }

    /// The candidates of the last check.
    pub(super) fn candidates(&self) -> Candidates {
        self.last_check
            .map(|check| check.candidates)
            .unwrap_or_default()
    }

    /// When the requests for `mac`'s address last timed out, if `mac` has not replied since.
    pub(super) fn failed_at(&self, mac: Mac) -> Option<Millis> {
        self.outage.filter(|outage| outage.mac == mac)?.failed_at
    }

    /// Whether the MAC that answered has stopped replying, and its successor `mac` answers nothing.
    pub(super) fn lacks_owner(&self, mac: Mac, view: &impl View) -> bool {
        self.replaced
            .is_some_and(|replaced| replaced.has_silent_successor(mac, view))
    }

    /// The MAC in the host's entry, unless a stray reply has just put it there.
    pub(super) fn host_mac(&self, ip: IpAddr, view: &impl View, now: Millis) -> Option<Mac> {
        let mac = self.announcements.host_mac(ip, view, now)?;
        let rival = match self.state {
            State::Probing { rival, .. } => Some(rival),
            // The host gets its MAC back only after the rejection, and the view shows that later still.
            State::Kept { rival, .. }
            | State::Checking {
                pinned: Some((_, rival)),
                ..
            } if now.since(rival.at) < REPLY_WINDOW_MS + HOST_ENTRY_LAG_MS => Some(rival),
            _ => None,
        };
        // The state names only one of several repliers.
        let has_just_changed = view
            .host_entry(ip)
            .is_some_and(|(_, at)| now.since(at) < HOST_ENTRY_LAG_MS);
        let is_stray_reply = (has_just_changed && self.expects_replies(now))
            || rival.is_some_and(|rival| rival.mac == mac && rival.frame <= Stray::EarlierReply);
        (!is_stray_reply || self.announcements.live_sender() == Some(mac)).then_some(mac)
    }

    /// Updates the records after `event` has led from `previous` to the current state.
    pub(super) fn record_transition(
        &mut self,
        ip: IpAddr,
        previous: State,
        event: Event,
        view: &impl View,
        now: Millis,
    ) {
        if let Some(check) = &mut self.last_check
            && previous.check().is_some()
            && self.state.check().is_none()
        {
            check.follows_one_packet &= event.sender() == Some(check.mac);
        }
        match (previous, self.state) {
            (_, State::Moved { old, new }) => {
                let is_from_reply = self.is_move_from_reply(previous, event);
                if is_from_reply {
                    self.replaced = Some(self.replace(ip, (old, new), view, now));
                } else {
                    self.replaced
                        .take_if(|replaced| !replaced.is_announced || replaced.mac == new);
                }
            }
            // The check has found a real fault, so it does not count against later checks.
            (State::Moved { .. }, State::Stale) | (_, State::Failed { .. }) => {
                (self.pace.bucket_empty_at, self.pace.disturbing_checks) = (now, 0);
            }
            // A proxy's late reply does not change that.
            (State::Moved { new, .. }, State::Probing { old, .. }) if old == new => {
                self.pace.disturbing_checks = 0;
            }
            (State::Checking { .. }, _) if event.replier().is_some() => {
                self.pace.disturbing_checks = 0;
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
            | State::Checking { .. }
            | State::Resolving { .. }
            | State::Verifying { .. } => {}
            // A cancelled retry has not ended the outage.
            _ if event == Event::CheckCancelled => {
                self.outage.take_if(|outage| outage.failed_at.is_none());
                if let Some(check) = &mut self.last_check {
                    (check.candidates, check.is_final) = (Candidates::default(), false);
                }
            }
            _ => self.outage = None,
        }
        if let State::Claimed { .. } = self.state {
            self.claimed_at = Some(now);
        } else if self.state.decision().is_some() {
            self.claimed_at = None;
        }
    }

    /// Whether the new MAC of a move has only replied to a request to all hosts, as a proxy does.
    fn is_move_from_reply(&self, previous: State, event: Event) -> bool {
        match (previous, event) {
            (State::Checking { asked, .. }, _) => event.replier() != Some(asked),
            (State::Verifying { claimant, .. }, _) => {
                self.outage.is_some() && self.announcements.last_sender() != Some(claimant)
            }
            (_, Event::Stray(_, frame)) => frame <= Stray::EarlierReply,
            (State::Probing { rival, .. }, _) => rival.frame <= Stray::EarlierReply,
            _ => true,
        }
    }

    /// Returns the MAC to remember after `new` has replaced `old`.
    fn replace(
        &self,
        ip: IpAddr,
        (old, new): (Mac, Mac),
        view: &impl View,
        now: Millis,
    ) -> Replaced {
        // If `old` only stood in for an earlier MAC, that MAC may still come back.
        if let Some(earlier) = self.replaced.filter(|earlier| earlier.mac != new)
            && (now.since(earlier.at) < REPLY_WINDOW_MS || self.candidates().first().is_none())
        {
            return earlier.with_next_successor(old, now);
        }
        let destination = self.last_check.map_or(ip, |check| check.destination);
        let has_answered = [old, new]
            .into_iter()
            .filter_map(|mac| view.traffic((destination, mac)))
            .any(|traffic| traffic.answers > 0);
        // Traffic that never gets answers shows only that the absence began before the check.
        let silent_since = view
            .traffic((destination, old))
            .and_then(|it| it.silent_since);
        let silent_since = silent_since.filter(|_| has_answered).unwrap_or(now);
        let since = self.outage.map_or(silent_since, |outage| {
            if has_answered {
                outage.since
            } else {
                Millis(outage.checked_at.0.saturating_sub(RECENT_MS))
            }
        });
        let kept_until = since.after(LINUX_TIMEOUT_MS);
        // A proxy would have replied during a long absence, and Linux would have given up `old`.
        let is_given_up = self.outage.and_then(|outage| outage.failed_at) > Some(kept_until);
        Replaced {
            mac: old,
            is_announced: false,
            kept_until: if now < kept_until {
                kept_until.max(now.after(RECENT_MS))
            } else {
                now.after(REPLY_WINDOW_MS)
            },
            until: now.after(if is_given_up {
                REPLY_WINDOW_MS
            } else {
                HISTORY_MS
            }),
            at: now,
            answered_path: has_answered.then_some(destination),
            due: now.after(if now < kept_until {
                MIN_PAUSE_MS
            } else {
                REPLY_WINDOW_MS
            }),
            former_successor: None,
        }
    }

    /// Updates the records for a frame or a timeout, even if the state is still `previous`.
    pub(super) fn record_event(
        &mut self,
        ip: IpAddr,
        previous: State,
        event: Event,
        view: &impl View,
        now: Millis,
    ) {
        self.last_sender = event.sender().or(self.last_sender);
        self.announcements
            .record(ip, event, previous.probed_mac(), view, now);
        if let Some(replaced) = &mut self.replaced {
            let successor = &mut replaced.former_successor;
            successor.take_if(|mac| event.sender() == Some(*mac));
        }
        match event {
            // All routers would have learnt from this frame without the agent too.
            Event::Claim(mac) if previous.check().is_none_or(|(old, _)| old != mac) => {
                // Static bindings follow no claim, so a replaced claimant still needs its probes.
                let is_node = view.static_binding(ip).is_some();
                self.replaced
                    .take_if(|replaced| !(is_node && replaced.mac == mac));
                self.outage = None;
                self.pace.disturbing_checks = 0;
            }
            // The first candidate may only be stalled, while the next one takes its place.
            Event::Timeout(mac)
                if matches!(previous, State::Checking { asked, .. } if asked == mac)
                    && self.candidates().first() == Some(mac)
                    && self.candidates().after(mac).is_some() =>
            {
                self.replaced = Some(Replaced::announced(mac, now));
            }
            // A proxy sends no requests from the address.
            Event::Stray(mac, Stray::UnicastNs | Stray::LearntBySource) => {
                self.replaced.take_if(|replaced| replaced.mac != mac);
            }
            Event::Reply(mac) | Event::Stray(mac, Stray::Reply) => {
                self.outage.take_if(|outage| outage.mac == mac);
                let asked_at = self.last_check.map(|check| check.at).max(self.requested_at);
                if let Some(replaced) = self.replaced.as_mut().filter(|it| it.mac != mac)
                    && previous == State::Stale
                    && asked_at.is_none_or(|at| now.since(at) > MIN_PAUSE_MS)
                {
                    // The node's own request would have found the successor without the agent too.
                    replaced.kept_until = now;
                }
                if self
                    .state
                    .chosen_and_rejected()
                    .is_some_and(|(chosen, _)| chosen == mac)
                {
                    self.replaced.take_if(|replaced| replaced.mac == mac);
                }
            }
            _ => {}
        }
    }
}
