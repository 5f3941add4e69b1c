//! Starts, continues and cancels healing's checks, and runs the table's timers.
//!
//! A *check* asks each [candidate](super::candidates) with up to three unicast probes. If none
//! replies, it sends requests to all hosts.

use std::{mem, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::{
    candidates::Candidates,
    entry::{Entry, HISTORY_MS, LastCheck, MAX_PAUSE_MS, MIN_PAUSE_MS, Outage},
    inputs::{ANSWER_TIMEOUT_MS, Event, Path, RECENT_MS, Trigger, View},
    next_hops::{NextHops, routed_path},
    outputs::{Class, Move, Probe, Update},
    states::State,
    table::NeighbourTable,
};
use crate::base::time::Millis;

/// New neighbours are not checked once the table holds this many entries. The limit is doubled for
/// two-way traffic, and does not apply to next hops.
const MAX_ENTRIES: usize = 8_192;
/// A routine check does not start once its path has been idle this long. A scan will have moved on
/// by then.
const ROUTINE_IDLE_MS: u64 = 2_500;

impl NeighbourTable {
    const fn is_healing(&self) -> bool {
        self.next_hops.interval_ms.is_some()
    }

    /// Turns healing on, with this interval between the probes of a next hop, or off.
    pub(crate) fn set_healing(&mut self, interval_ms: Option<u64>, view: &impl View, now: Millis) {
        if self.next_hops.interval_ms == interval_ms {
            return;
        }
        self.next_hops = NextHops::new(interval_ms);
        let checked: Vec<_> = self.checked_addresses().map(|(ip, _)| ip).collect();
        for ip in checked {
            self.on_event(ip, Event::CheckCancelled, view, now);
        }
    }

    /// Returns the neighbours that the routers reach at the path's MAC: the destination itself, or
    /// else next hops. The result is empty if no router uses that MAC, as when only the host does.
    pub(crate) fn neighbours_on_path(
        &mut self,
        path: Path,
        view: &impl View,
        now: Millis,
    ) -> Vec<IpAddr> {
        self.next_hops.refresh_macs(view, now);
        let (ip, mac) = path;
        if !ip.is_unspecified() && view.macs_in_use(ip).contains(&mac) {
            return vec![ip];
        }
        self.next_hops.on_path(path)
    }

    /// Handles a report that `path` has no answers from its own MAC. `ip` is one of the
    /// [neighbours on that path](Self::neighbours_on_path).
    pub(crate) fn on_silence(&mut self, ip: IpAddr, path: Path, view: &impl View, now: Millis) {
        let traffic = view.traffic(path).unwrap_or_default();
        let Some(since) = traffic.silent_since.filter(|_| self.is_healing()) else {
            return;
        };
        let mut entry = self.entry(ip);
        if let Some(replaced) = &mut entry.replaced
            && replaced.has_silent_successor(path.1, view)
        {
            // Reports come a second apart, so the replaced MAC is probed once a second.
            replaced.due = replaced.due.min(now.after(ANSWER_TIMEOUT_MS));
            self.store(ip, entry);
        }
        let schedule = self.schedule(ip, entry, view, now);
        let may_start = if traffic.is_repeated() {
            schedule.allows_check(path)
        } else {
            schedule.checks_first_packet(path, &traffic)
        };
        if may_start && let Some(probe) = schedule.silence_probe(path, since, &traffic) {
            self.request(probe, now);
        }
    }

    /// Checks `ip` if routers send to another MAC than the announced one or the host's, even if that
    /// MAC answers.
    pub(crate) fn compare_rows(&mut self, ip: IpAddr, view: &impl View, now: Millis) {
        // Without evidence, any row may be in use.
        let is_in_use = |path| view.traffic(path).is_none_or(|seen| seen.is_in_use(now));
        self.check_outdated_rows(ip, is_in_use, view, now);
    }

    /// Checks `ip` if routers have another MAC than the announced one or the host's, on a path for
    /// which `needs_check` is true.
    pub(super) fn check_outdated_rows(
        &mut self,
        ip: IpAddr,
        needs_check: impl Fn(Path) -> bool,
        view: &impl View,
        now: Millis,
    ) {
        let schedule = self.schedule(ip, self.entry(ip), view, now);
        let since = Millis(now.0.saturating_sub(MAX_PAUSE_MS));
        let is_outdated = |&mac: &Mac| {
            // Rows that the mirror leaves alone must not wait until a chance reply decides.
            let is_mirrored = view.is_mirrored(ip, mac);
            let is_undecided = is_mirrored && schedule.entry.state == State::Stale;
            (is_undecided || self.next_hops.paths((ip, mac)).any(&needs_check))
                && schedule.has_unasked_mac((ip, mac), since)
                && (is_mirrored || !schedule.has_replied_since(mac))
        };
        if self.is_healing()
            && view.static_binding(ip).is_none()
            && let Some(mac) = view.macs_in_use(ip).into_iter().find(is_outdated)
        {
            let probe = Probe::new((ip, mac), Trigger::Disagreement, Class::Conflict, now);
            self.request(probe, now);
        }
    }

    /// Records a MAC that rows had when healing began. It may send no frame while it has the address.
    pub(crate) fn note_row(&mut self, row: Path) {
        self.other_macs.record(row, Millis::default());
    }

    /// Requests a probe of a next hop, whatever its traffic.
    pub(crate) fn probe_next_hop(&mut self, (hop, mac): Path, view: &impl View, now: Millis) {
        let probe = self
            .schedule(hop, self.entry(hop), view, now)
            .periodic_probe(mac);
        self.updates.push(Update::Probe(probe));
    }

    /// Requests `probe` if it is due within a second, and the table has room for its address.
    pub(super) fn request(&mut self, probe: Probe, now: Millis) {
        let (ip, _) = probe.target;
        let max_entries = match probe.class {
            Class::NextHop => usize::MAX,
            Class::Interrupted => 2 * MAX_ENTRIES,
            _ => MAX_ENTRIES,
        };
        let has_room = self.entries.contains_key(&ip) || self.entries.len() < max_entries;
        if has_room && probe.not_before <= now.after(MIN_PAUSE_MS) {
            let mut entry = self.entry(ip);
            entry.keep_until(now.after(RECENT_MS));
            self.store(ip, entry);
            self.updates.push(Update::Probe(probe));
        }
    }

    /// Runs the timers that are due.
    pub(crate) fn poll(&mut self, view: &impl View, now: Millis) {
        while let Some(ip) = self.timers.pop(now) {
            let mut entry = self.entry(ip);
            if entry.is_idle() && entry.expires_at <= now {
                self.entries.remove(&ip);
                continue;
            }
            entry.replaced.take_if(|replaced| now >= replaced.until);
            if let Some(replaced) = entry.replaced.as_mut().filter(|it| it.due <= now) {
                replaced.take_former_successor(now);
                // A host that Linux would have kept must not lose over 3 s after its return.
                let max_pause_ms = if now < replaced.kept_until {
                    2 * MIN_PAUSE_MS
                } else {
                    MAX_PAUSE_MS
                };
                let pause_ms = (now.since(replaced.at) / 4).clamp(MIN_PAUSE_MS, max_pause_ms);
                replaced.due = now.after(pause_ms);
                let probe = self.schedule(ip, entry, view, now).replaced_probe();
                self.updates.extend(probe.map(Update::Probe));
            }
            self.store(ip, entry);
            if entry.timer.is_some_and(|at| at <= now) {
                self.on_event(ip, Event::Timer, view, now);
            }
        }

        self.poll_shared_rows(view, now);
        for hop in self.next_hops.scan(view, now) {
            let schedule = self.schedule(hop, self.entry(hop), view, now);
            let mut macs = view.macs_in_use(hop).into_iter();
            match macs.find(|mac| schedule.needs_periodic_check(*mac)) {
                // The interval restarts when the probe is sent. Until then, each scan requests it.
                Some(mac) => self.probe_next_hop((hop, mac), view, now),
                None => self.next_hops.postpone(hop, now),
            }
        }
    }

    /// Returns when to call [`poll`](Self::poll) next, or `None` if idle.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        let deadlines = [
            self.timers.next_deadline(),
            self.shared_rows.timers.next_deadline(),
            self.next_hops.next_deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns whether the next frame of `probe` is still needed, and records that it is sent.
    /// `is_first` is set for the probe's first frame.
    pub(crate) fn on_send(
        &mut self,
        probe: &Probe,
        is_first: bool,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let (ip, mac) = probe.target;
        let entry = self.entry(ip);
        if entry.state.probed_mac() == Some(mac) {
            return self.continue_probe(probe.target, entry.state, view, now);
        }
        let schedule = self.schedule(ip, entry, view, now);
        let path = match probe.trigger {
            _ if !self.is_healing() => return false,
            Trigger::Conflict => return false,
            Trigger::Replaced => return schedule.replaced_probe().is_some(),
            Trigger::Silence(path, _) | Trigger::SharedRow(path, _) => path,
            Trigger::Interval => routed_path(ip, mac),
            Trigger::Disagreement => (ip, mac),
        };
        let idle_ms = now.since(view.traffic(path).unwrap_or_default().sent_at);
        let is_needed = is_first
            && (probe.class != Class::Routine || idle_ms <= ROUTINE_IDLE_MS)
            && (probe.trigger != Trigger::Disagreement || schedule.preferred_mac(path).is_some())
            && is_check_needed(ip, mac, probe.trigger, view, now);
        if !is_needed {
            return false;
        }
        if schedule.allows_check(path) {
            self.start_check(path, probe, view, now);
            return self.entry(ip).state.probed_mac() == Some(mac);
        }
        // A rare sender's path is not reported again soon, so its probe waits for the state's timer.
        if let (Trigger::Silence(..) | Trigger::SharedRow(..), Some(not_before)) =
            (probe.trigger, entry.timer)
        {
            self.updates.push(Update::Probe(Probe {
                not_before,
                ..*probe
            }));
        }
        false
    }

    /// Returns whether the probe that `state` waits for needs another frame.
    fn continue_probe(
        &mut self,
        (ip, mac): Path,
        state: State,
        view: &impl View,
        now: Millis,
    ) -> bool {
        if let Some((old, trigger)) = state.check()
            && !is_check_needed(ip, old, trigger, view, now)
        {
            self.on_event(ip, Event::CheckCancelled, view, now);
            return false;
        }
        // The agent has stopped steering, and does not heal.
        let is_node = matches!(state, State::Verifying { .. });
        if !self.is_healing() && !is_node && !view.is_mirrored(ip, mac) {
            self.forget(ip);
            return false;
        }
        if mac == Mac::BROADCAST {
            self.expect_replies(ip, now);
        }
        let mut entry = self.entry(ip);
        if let State::Probing { is_trusted, .. } = &mut entry.state
            && mem::take(is_trusted)
        {
            self.store(ip, entry);
            self.updates.push(Update::Decided(ip, self.decision(ip)));
        }
        true
    }

    fn start_check(&mut self, path: Path, probe: &Probe, view: &impl View, now: Millis) {
        let (ip, mac) = probe.target;
        let mut entry = self.entry(ip);
        let traffic = view.traffic(path).unwrap_or_default();
        let mut since = match probe.trigger {
            Trigger::Silence(_, since) => since,
            _ => now,
        };
        // A path stays silent while no router uses it, and that time is no outage.
        if entry.last_check.is_some_and(|check| check.mac != mac) {
            since = since.max(entry.since);
        }

        let schedule = self.schedule(ip, entry, view, now);
        let mut candidates = schedule.candidates(path);
        let is_other_mac_known = schedule.is_other_mac_known(mac);
        let lacks_owner = schedule.must_resolve(mac);
        // A proxy would reply to a unicast probe, and a MAC that has just lost another address
        // would not.
        let has_just_lost_address = traffic.answers > 0
            && !is_other_mac_known
            && self
                .left_at
                .get(&mac)
                .is_some_and(|&(other, at)| other != ip && at > since && now.since(at) < RECENT_MS);
        if candidates.first() == Some(mac) && lacks_owner {
            candidates = Candidates::default();
        }
        candidates.skips_unicast = candidates.first() == Some(mac) && has_just_lost_address;

        let is_retry = entry
            .failed_at(mac)
            .is_some_and(|at| probe.trigger == Trigger::Interval || !traffic.is_answered_after(at));
        if !is_retry && probe.trigger != Trigger::Disagreement {
            entry.outage = Some(Outage {
                mac,
                since,
                checked_at: now,
                failed_at: None,
            });
        }
        if !is_retry && !lacks_owner {
            // Both counts are taken back if the check turns out otherwise.
            let pace = &mut entry.pace;
            pace.disturbing_checks = pace.disturbing_checks.saturating_add(1);
            if let Trigger::Silence(..) = probe.trigger {
                pace.bucket_empty_at = pace.bucket_empty_at.max(now).after(MAX_PAUSE_MS);
            }
        }
        entry.last_check = Some(LastCheck {
            mac,
            destination: self.next_hops.deciding_path(ip, path, view, now).0,
            at: now,
            class: probe.class,
            follows_one_packet: matches!(probe.trigger, Trigger::Silence(..))
                && !traffic.is_repeated(),
            is_final: matches!(probe.trigger, Trigger::Silence(..))
                && is_other_mac_known
                && candidates.first() == Some(mac),
            candidates,
        });
        entry.keep_until(now.after(HISTORY_MS));
        self.store(ip, entry);
        self.next_hops.postpone(ip, now);
        self.on_event(ip, Event::Check(mac, probe.trigger), view, now);
    }

    pub(crate) fn is_next_hop(&self, ip: IpAddr) -> bool {
        self.next_hops.contains(ip)
    }

    /// Returns the addresses whose frames matter although no probe is running: next hops, and
    /// addresses with a decision or a replaced MAC.
    pub(crate) fn watched_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let active = self.entries.iter().filter(|(_, entry)| !entry.is_idle());
        self.next_hops.addresses().chain(active.map(|(ip, _)| *ip))
    }

    /// Returns the addresses whose routers have kept their MAC against another one.
    pub(crate) fn contested_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let is_contested =
            |entry: &Entry| matches!(entry.state, State::Kept { .. } | State::Split { .. });
        let contested = self
            .entries
            .iter()
            .filter(move |(_, entry)| is_contested(entry));
        contested.map(|(ip, _)| *ip)
    }

    /// Returns the MAC that healing has last checked for `ip`, and when.
    pub(crate) fn last_check(&self, ip: IpAddr) -> Option<(Mac, Millis)> {
        let check = self.entries.get(&ip)?.last_check?;
        Some((check.mac, check.at))
    }

    /// Whether `mac` has been checked for `ip`, and has not replied.
    pub(crate) fn lacks_reply(&self, ip: IpAddr, mac: Mac) -> bool {
        let outage = self.entry(ip).outage;
        outage.is_some_and(|outage| outage.mac == mac) || self.is_replaced(ip, mac)
    }

    /// Whether a whole check of `mac` has ended without its reply.
    pub(crate) fn has_failed(&self, ip: IpAddr, mac: Mac) -> bool {
        self.entry(ip).failed_at(mac).is_some() || self.is_replaced(ip, mac)
    }

    /// Whether `mac` has stopped replying and lost `ip` within the last ten minutes.
    #[must_use]
    pub fn is_replaced(&self, ip: IpAddr, mac: Mac) -> bool {
        let replaced = self.entry(ip).replaced;
        replaced.is_some_and(|replaced| replaced.mac == mac)
    }

    /// Returns the addresses with a running check, each with the start of its outage.
    pub(crate) fn checked_addresses(&self) -> impl Iterator<Item = (IpAddr, Millis)> {
        self.entries.iter().filter_map(|(ip, entry)| {
            entry.state.check()?;
            Some((*ip, entry.outage.map_or(entry.since, |outage| outage.since)))
        })
    }

    /// Returns the addresses for which another MAC is probed, first in a check or after it, although
    /// the routers' MAC shows no fault.
    pub(crate) fn asked_at_other_mac(
        &self,
        view: &impl View,
        now: Millis,
    ) -> impl Iterator<Item = IpAddr> {
        self.entries.iter().filter_map(move |(&ip, entry)| {
            let old = entry.last_check?.mac;
            let position = |mac| entry.candidates().position(mac);
            let asked = match entry.state {
                State::Checking { asked, .. } if position(asked)? < position(old)? => asked,
                State::Stale | State::Kept { .. } | State::Split { .. } => {
                    entry.replaced.filter(|it| it.is_announced)?.mac
                }
                _ => return None,
            };
            let path = self.next_hops.deciding_path(ip, (ip, old), view, now);
            let traffic = view.traffic(path)?;
            // One-way traffic is always silent, although its MAC replies to probes.
            let has_replied = view
                .other_claim(ip, asked)
                .is_some_and(|claim| claim.mac == old && Some(claim.at) > traffic.silent_since);
            let has_fault = traffic.answers > 0 && traffic.is_silent(now) && !has_replied;
            (asked != old && entry.failed_at(old).is_none() && !has_fault).then_some(ip)
        })
    }

    /// Whether a check of `ip` is running, and no longer asks its first candidate.
    pub(crate) fn is_past_first_candidate(&self, ip: IpAddr) -> bool {
        let entry = self.entry(ip);
        entry.state.check().is_some() && entry.state.probed_mac() != entry.candidates().first()
    }

    /// Returns since when the traffic to the old MAC of a move has had no answers, if healing has
    /// checked that MAC. A check of rows that disagree can begin before the traffic shows this.
    pub(crate) fn interrupted_since(
        &self,
        moved: Move,
        view: &impl View,
        now: Millis,
    ) -> Option<Millis> {
        let check = self.entry(moved.ip).last_check?;
        let traffic = view.traffic((check.destination, moved.old_mac))?;
        let is_interrupted = check.mac == moved.old_mac
            && moved.at.since(check.at) < RECENT_MS
            && traffic.answers > 0
            && traffic.is_silent(now);
        traffic.silent_since.filter(|_| is_interrupted)
    }

    /// Whether the new MAC of a move has had traffic that the address used to answer, and has answered
    /// none.
    pub(crate) fn is_silent_successor(&self, moved: Move, view: &impl View) -> bool {
        let entry = self.entry(moved.ip);
        let destination = entry.last_check.map_or(moved.ip, |check| check.destination);
        let traffic = |mac| view.traffic((destination, mac)).unwrap_or_default();
        entry.lacks_owner(moved.new_mac, view)
            || (traffic(moved.old_mac).answers > 0
                && traffic(moved.new_mac).has_failed_since(moved.at))
    }
}

/// Whether routers still use `mac`, and the traffic that has caused its check is still unanswered.
fn is_check_needed(ip: IpAddr, mac: Mac, trigger: Trigger, view: &impl View, now: Millis) -> bool {
    let is_silent = match trigger {
        Trigger::Silence(path, since) | Trigger::SharedRow(path, since) => view
            .traffic(path)
            .is_some_and(|traffic| traffic.is_still_silent(since, now)),
        _ => true,
    };
    is_silent && view.macs_in_use(ip).contains(&mac)
}
