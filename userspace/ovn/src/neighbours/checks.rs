//! Decides when healing checks a MAC, and how urgently.
//!
//! A *check* is up to three unicast probes and then, without a reply, requests to all hosts. A path
//! that its own MAC does not answer is checked at pauses that double.

use std::{cmp::Reverse, net::IpAddr};

use super::{
    Class, Event, FRAME_GAP_MS, NeighbourTable, Path, Probe, Rank, Target, Traffic, Trigger,
    Update, View, end_of_delay,
    entry::{
        DISTURBING_PAUSE_MS, Entry, HISTORY_MS, LastCheck, MAX_PAUSE_MS, MIN_PAUSE_MS, Outage,
        RECENT_MS,
    },
    inputs::ANSWER_TIMEOUT_MS,
    next_hops::routed_path,
    outputs::{MAX_UNICAST_SOLICIT, SLOW_RETRANSMIT_MS},
    ranking::Evidence,
    states::State,
};
use crate::{base::time::Millis, ids::Mac};

/// The longest pause before a next hop without any reply is checked again.
const MAX_NEXT_HOP_RETRY_MS: u64 = 4_000;
/// A host that is expected back soon is checked again after this fraction of its outage so far.
const QUICK_RETRY_DIVISOR: u64 = 32;
/// How many checks that find no fault may follow each other quickly. After these, a path that keeps
/// stopping and starting is checked once in [`MAX_PAUSE_MS`].
const CHECK_BURST: u64 = 8;
/// Number of requests sent to all hosts, and their retransmission timeout.
const MAX_MULTICAST_SOLICIT: u8 = 2;
const MULTICAST_RETRANSMIT_MS: u64 = 1_000;
/// After this many answers, traffic counts as two-way, and its probes get a higher priority.
const MIN_TWO_WAY_ANSWERS: u32 = 3;
/// After this many answers, traffic counts as steady when probes of equal priority are ranked.
const MIN_STEADY_ANSWERS: u32 = 8;
/// New neighbours are not checked once the table holds this many entries. The limit is doubled for
/// two-way traffic, and does not apply to next hops.
const MAX_ENTRIES: usize = 8_192;
/// A routine check does not start once its path has been idle this long. A scan will have moved on
/// by then.
const ROUTINE_IDLE_MS: u64 = 2_500;

impl Entry {
    /// When `mac` may be checked again after no host has replied, or `None` if the last check did
    /// not end that way or the MAC has answered traffic since.
    fn retry_at(&self, mac: Mac, traffic: &Traffic, is_next_hop: bool) -> Option<Millis> {
        let failed_at = self.failed_at(mac)?;
        if traffic.is_answered_after(failed_at) {
            return None;
        }
        let outage_ms = failed_at.since(self.outage?.since);
        let pause_ms = if is_next_hop {
            (outage_ms / QUICK_RETRY_DIVISOR).min(MAX_NEXT_HOP_RETRY_MS)
        } else if traffic.answers > 0 {
            outage_ms / QUICK_RETRY_DIVISOR
        } else {
            outage_ms / 2
        };
        Some(failed_at.after(pause_ms.min(MAX_PAUSE_MS)))
    }

    /// When a path to `mac` that has been silent since `since` is due for its next check, or `None`
    /// if it has had none in this silence.
    fn recheck_at(&self, mac: Mac, traffic: &Traffic, since: Millis) -> Option<Millis> {
        let check = self.last_check?;
        let silent_ms = check.at.since(since);
        let pause_ms = if traffic.is_answered_after(check.at) || check.at < since {
            return None;
        } else if self.is_disturbed_by_checks() {
            // Two MACs take turns.
            DISTURBING_PAUSE_MS / if check.mac == mac { 1 } else { 2 }
        } else if check.mac != mac || silent_ms < MIN_PAUSE_MS / 2 {
            return None;
        } else if traffic.answers == 0 {
            MAX_PAUSE_MS
        } else {
            // A pause as long as the silence before the last check doubles each time.
            silent_ms.clamp(MIN_PAUSE_MS, MAX_PAUSE_MS)
        };
        Some(check.at.after(pause_ms))
    }

    /// When the leaky bucket has room for another check.
    const fn bucket_has_room_at(&self) -> Millis {
        let burst_ms = (CHECK_BURST - 1) * MAX_PAUSE_MS;
        Millis(self.bucket_empty_at.0.saturating_sub(burst_ms))
    }
}

impl NeighbourTable {
    /// Turns healing on, with this interval between the probes of a next hop, or off.
    pub fn set_healing(&mut self, interval_ms: Option<u64>, view: &impl View, now: Millis) {
        if self.interval_ms == interval_ms {
            return;
        }
        self.interval_ms = interval_ms;
        self.next_hops = Default::default();
        let checked: Vec<_> = self.checked_addresses().map(|(ip, _)| ip).collect();
        for ip in checked {
            self.on_event(ip, Event::CheckCancelled, view, now);
        }
    }

    /// Handles a report that `path` has no answers from its own MAC. `ip` is one of the
    /// [neighbours on that path](Self::neighbours_on_path).
    pub fn on_silence(&mut self, ip: IpAddr, path: Path, view: &impl View, now: Millis) {
        let traffic = view.traffic(path).unwrap_or_default();
        let (Some(since), Some(_)) = (traffic.silent_since, self.interval_ms) else {
            return;
        };
        let stored = self.entries.get(&ip).copied();
        let mut entry = stored.unwrap_or_default();
        let (_, mac) = path;
        if let Some(replaced) = &mut entry.replaced
            && replaced.has_silent_successor(mac, view)
        {
            // Reports come a second apart, so the replaced MAC is probed once a second.
            replaced.due = replaced.due.min(now.after(ANSWER_TIMEOUT_MS));
            self.store(ip, entry);
        }
        if !self.allows_check(entry.state, (ip, mac), view, now) {
            return;
        }

        let probe = self.silence_probe(ip, &entry, (path, since), &traffic, view, now);
        let max_entries = match probe.class {
            Class::NextHop => usize::MAX,
            Class::Interrupted => 2 * MAX_ENTRIES,
            _ => MAX_ENTRIES,
        };
        // A check that is due later is requested after a later report.
        let is_due = probe.not_before <= now.after(MIN_PAUSE_MS);
        if is_due && (stored.is_some() || self.entries.len() < max_entries) {
            entry.keep_until(now.after(RECENT_MS));
            self.store(ip, entry);
            self.updates.push(Update::Probe(probe));
        }
    }

    /// Whether a check of `target` may start. A better MAC does not wait for a node's verification,
    /// because each of its claims would start another one, which a hung MAC wins by replying.
    fn allows_check(&self, state: State, target: Target, view: &impl View, now: Millis) -> bool {
        let (_, mac) = target;
        state.allows_check(mac)
            || (matches!(state, State::Disputed { .. }) && self.has_better_mac(target, view, now))
    }

    /// Returns the probe that starts the next check of a silent path.
    fn silence_probe(
        &self,
        ip: IpAddr,
        entry: &Entry,
        (path, since): (Path, Millis),
        traffic: &Traffic,
        view: &impl View,
        now: Millis,
    ) -> Probe {
        let (_, mac) = path;
        let is_next_hop = self.next_hops.has_mac(ip, mac);
        let mut probe = Probe::new(
            (ip, mac),
            Trigger::Silence(path, since),
            Class::Routine,
            now,
        );
        let newest_first = Reverse(now);

        // A better MAC that has not been asked yet waits for none of the growing pauses.
        let ranking = self.ranking(ip, entry, view, now);
        if let Some(better) = ranking.mac_to_ask(ranking.candidates(path))
            && entry
                .last_check
                .is_none_or(|check| check.better != Some(better) || check.at < since)
        {
            probe.not_before = now.after(ANSWER_TIMEOUT_MS);
            probe.class = if is_next_hop {
                Class::NextHop
            } else {
                Class::Interrupted
            };
            probe.rank = Rank::SteadyTraffic(newest_first);
            return probe;
        }
        if let Some(retry_at) = entry.retry_at(mac, traffic, is_next_hop) {
            probe.not_before = retry_at;
            probe.frames = 1;
            if is_next_hop {
                probe.rank = Rank::SteadyTraffic(newest_first);
            }
            return probe;
        }
        if entry.lacks_owner(mac, view)
            && let (Some(check), Some(replaced)) = (entry.last_check, entry.replaced)
        {
            // The replaced host may be back and ignore unicast probes, or be back at a new MAC.
            let pause_ms = (check.at.since(replaced.at) / 8).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
            probe.not_before = check.at.after(pause_ms);
            probe.class = Class::Conflict;
            return probe;
        }

        // A frame from another MAC since the last check allows an early one.
        let is_claimed = |check: LastCheck| {
            let claim = view.other_claim(ip, mac);
            entry.disturbing_checks == 0 && claim.is_some_and(|claim| claim.at > check.at)
        };
        let recheck_at = entry
            .recheck_at(mac, traffic, since)
            .filter(|_| !entry.last_check.is_some_and(is_claimed));
        let due = recheck_at
            .filter(|at| *at > now)
            .unwrap_or_else(|| end_of_delay(since, now));
        probe.not_before = due.max(entry.bucket_has_room_at());

        let was_answered_recently = traffic
            .answered_at
            .is_some_and(|at| recheck_at.is_none() || now.since(at) < MAX_PAUSE_MS);
        let answers = if was_answered_recently {
            traffic.answers
        } else {
            0
        };
        if is_next_hop {
            probe.class = Class::NextHop;
        } else if answers >= MIN_TWO_WAY_ANSWERS {
            probe.class = Class::Interrupted;
        }
        if recheck_at.is_none() {
            probe.rank = match answers {
                0 => Rank::FirstAttempt(newest_first),
                MIN_STEADY_ANSWERS.. => Rank::SteadyTraffic(newest_first),
                _ => Rank::FewAnswers(newest_first),
            };
        }
        probe.retransmit_ms = if answers > 0 {
            FRAME_GAP_MS
        } else {
            SLOW_RETRANSMIT_MS
        };
        probe
    }

    /// Returns whether the next frame of `probe` is still needed, and records that it is sent.
    /// `is_first` is set for the probe's first frame.
    pub fn on_send(
        &mut self,
        probe: &Probe,
        is_first: bool,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let (ip, mac) = probe.target;
        let is_needed = self.advance_probe(probe, is_first, view, now);
        if is_needed
            && mac != Mac::BROADCAST
            && let Some(entry) = self.entries.get_mut(&ip)
        {
            entry.asked = Some((mac, now));
        }
        is_needed
    }

    /// Starts, continues or cancels the check of `probe`. Returns whether its next frame is needed.
    fn advance_probe(
        &mut self,
        probe: &Probe,
        is_first: bool,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let (ip, mac) = probe.target;
        let entry = self.entries.get(&ip).copied().unwrap_or_default();
        if entry.state.probed_mac() == Some(mac) {
            if let Some((old, trigger)) = entry.state.check()
                && !is_check_needed(ip, old, trigger, view, now)
            {
                self.on_event(ip, Event::CheckCancelled, view, now);
                return false;
            }
            // The agent has stopped steering, and does not heal.
            let is_node = matches!(entry.state, State::Verifying { .. });
            if self.interval_ms.is_none() && !is_node && !view.is_mirrored(ip, mac) {
                self.forget(ip);
                return false;
            }
            if mac == Mac::BROADCAST {
                self.expect_replies(ip, now);
            }
            return true;
        }

        if self.interval_ms.is_none() {
            return false;
        }
        match probe.trigger {
            Trigger::Conflict => return false,
            Trigger::Replaced => return self.asks_replaced_mac(ip, &entry, mac, view, now),
            Trigger::Silence(path, _) if is_first && probe.class == Class::Routine => {
                let sent_at = view.traffic(path).unwrap_or_default().sent_at;
                if now.since(sent_at) > ROUTINE_IDLE_MS {
                    return false;
                }
            }
            Trigger::Silence(..) | Trigger::Interval => {}
        }
        if !self.allows_check(entry.state, (ip, mac), view, now)
            || !is_check_needed(ip, mac, probe.trigger, view, now)
        {
            return false;
        }
        if is_first && !self.start_check(ip, entry, probe, view, now) {
            return false;
        }
        match self.entries.get(&ip).map(|entry| entry.state) {
            Some(State::Split { new, .. }) if new == mac => {
                // The reply must not end the split, as a reply to the node's own request would.
                self.expect_replies(ip, now);
                true
            }
            state => state.and_then(State::probed_mac) == Some(mac),
        }
    }

    /// Returns `false` if the check must wait.
    fn start_check(
        &mut self,
        ip: IpAddr,
        mut entry: Entry,
        probe: &Probe,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let (_, mac) = probe.target;
        let (path, mut since) = match probe.trigger {
            Trigger::Silence(path, since) => (path, since),
            _ => (routed_path(ip, mac), now),
        };
        let traffic = view.traffic(path).unwrap_or_default();
        let ranking = self.ranking(ip, &entry, view, now);
        let candidates = ranking.candidates(path);
        let better = ranking.mac_to_ask(candidates);
        if better.is_none() && ranking.is_settling(candidates) {
            return false;
        }
        // A path stays silent while no router uses it, and that time is no outage.
        if better.is_some()
            && entry
                .last_check
                .is_some_and(|check| check.mac != mac || self.is_replaced(ip, mac))
        {
            since = since.max(entry.since);
        }
        if let Some((other, Evidence::Untried)) = better {
            let answered_at = view
                .traffic((candidates.path.0, other))
                .and_then(|seen| seen.answered_at);
            since = traffic.silent_since.max(answered_at).unwrap_or(since);
            self.next_hops.forget_previous_mac(ip);
            (entry.host_frame, entry.follower_frame) = (None, None);
        }
        let is_retry = entry
            .failed_at(mac)
            .is_some_and(|at| probe.trigger == Trigger::Interval || !traffic.is_answered_after(at));
        if !is_retry {
            entry.outage = Some(Outage {
                mac,
                since,
                failed_at: None,
            });
        }
        if !is_retry && !entry.lacks_owner(mac, view) {
            // Both counts are taken back if the check turns out otherwise.
            entry.disturbing_checks = entry.disturbing_checks.saturating_add(1);
            if probe.trigger != Trigger::Interval {
                entry.bucket_empty_at = entry.bucket_empty_at.max(now).after(MAX_PAUSE_MS);
            }
        }
        entry.last_check = Some(LastCheck {
            mac,
            at: now,
            class: probe.class,
            split_mac: match entry.state {
                State::Split { new, .. } if better.is_none() => Some(new),
                _ => None,
            },
            candidates,
            better,
        });
        entry.keep_until(now.after(HISTORY_MS));
        self.store(ip, entry);
        self.postpone_next_hop(ip, now);
        self.on_event(ip, Event::Check(mac, probe.trigger), view, now);
        true
    }

    /// Whether a check of `mac` starts with requests to all hosts. A proxy would reply to a unicast
    /// probe, and a MAC that has just lost another address would not.
    pub(super) fn skips_unicast(
        &self,
        ip: IpAddr,
        entry: &Entry,
        mac: Mac,
        trigger: Trigger,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let Trigger::Silence(path, since) = trigger else {
            return false;
        };
        let has_just_lost_address = self
            .left_at
            .get(&mac)
            .is_some_and(|at| *at > since && now.since(*at) < RECENT_MS);
        let was_answered = view
            .traffic(path)
            .is_some_and(|traffic| traffic.answers > 0);
        (has_just_lost_address && was_answered)
            || (entry.lacks_owner(mac, view) && !entry.has_newer_claim(ip, view, now))
    }

    /// Returns the MAC that healing has last checked for `ip`, and when.
    #[must_use]
    pub fn last_check(&self, ip: IpAddr) -> Option<(Mac, Millis)> {
        let check = self.entries.get(&ip)?.last_check?;
        Some((check.mac, check.at))
    }

    /// Whether `mac` has been checked for `ip`, and has not replied.
    pub(crate) fn lacks_reply(&self, ip: IpAddr, mac: Mac) -> bool {
        let outage = self.entries.get(&ip).and_then(|entry| entry.outage);
        outage.is_some_and(|outage| outage.mac == mac) || self.is_replaced(ip, mac)
    }

    /// Whether a whole check of `mac` has ended without its reply.
    pub(crate) fn has_failed(&self, ip: IpAddr, mac: Mac) -> bool {
        let failed_at = self.entries.get(&ip).and_then(|entry| entry.failed_at(mac));
        failed_at.is_some() || self.is_replaced(ip, mac)
    }

    /// Returns the addresses with a running check, each with the start of its outage.
    pub(crate) fn checked_addresses(&self) -> impl Iterator<Item = (IpAddr, Millis)> {
        self.entries.iter().filter_map(|(ip, entry)| {
            entry.state.check()?;
            Some((*ip, entry.outage.map_or(entry.since, |outage| outage.since)))
        })
    }
}

/// Whether routers still use `mac`, and the traffic that has caused its check is still unanswered.
fn is_check_needed(ip: IpAddr, mac: Mac, trigger: Trigger, view: &impl View, now: Millis) -> bool {
    let is_silent = match trigger {
        Trigger::Silence(path, since) => view
            .traffic(path)
            .is_some_and(|traffic| traffic.is_still_silent(since, now)),
        _ => true,
    };
    is_silent && view.macs_in_use(ip).contains(&mac)
}

/// Returns the next probe of `old`'s check, which goes to a better MAC or to all hosts.
pub(super) fn follow_up(
    target: Target,
    entry: &Entry,
    old: Mac,
    trigger: Trigger,
    now: Millis,
) -> Probe {
    let (frames, retransmit_ms) = match target {
        (_, Mac::BROADCAST) => (MAX_MULTICAST_SOLICIT, MULTICAST_RETRANSMIT_MS),
        _ => (MAX_UNICAST_SOLICIT, SLOW_RETRANSMIT_MS),
    };
    let class = match entry.last_check.map(|check| check.class) {
        // The periodic probe has found a fault.
        Some(Class::Periodic) if entry.failed_at(old).is_none() => Class::NextHop,
        class => class.unwrap_or(Class::Routine),
    };
    Probe {
        rank: Rank::Started(entry.outage.map_or(now, |outage| outage.since)),
        frames,
        retransmit_ms,
        ..Probe::new(target, trigger, class, now)
    }
}
