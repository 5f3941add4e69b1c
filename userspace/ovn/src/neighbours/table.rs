//! Applies events to the entries of the neighbour table, and reports what they change.

use std::{collections::BTreeMap, mem, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::{
    entry::Entry,
    inputs::{Event, RECENT_MS, StaticBinding, Stray, View},
    next_hops::NextHops,
    other_macs::OtherMacs,
    outputs::{Decision, Move, REPLY_WINDOW_MS, Update},
    schedule::Schedule,
    shared_rows::SharedRows,
    states::{State, TIMER_REPEAT_MS},
    transitions::{self, Facts},
};
use crate::{
    base::{time::Millis, timers::TimerQueue},
    model::gateway::known_macs::share_load_balancing_group,
};

/// Maximum number of addresses pinned to their old MAC. Beyond this, stray frames take effect
/// immediately.
const MAX_PINNED: usize = 4_096;

/// Decides the MAC of each neighbour on one bridge.
///
/// Call [`take_updates`](Self::take_updates) after each input, and [`poll`](Self::poll) at the
/// [deadline](Self::next_deadline).
#[derive(Clone, Debug, Default)]
pub struct NeighbourTable {
    pub(super) entries: BTreeMap<IpAddr, Entry>,
    pub(super) timers: TimerQueue<IpAddr>,
    /// The number of entries whose decision is pinned.
    pinned: usize,
    pub(super) next_hops: NextHops,
    pub(super) other_macs: OtherMacs,
    pub(super) shared_rows: SharedRows,
    /// The address that last moved away from each MAC, and when, within [`RECENT_MS`].
    pub(super) left_at: BTreeMap<Mac, (IpAddr, Millis)>,
    pub(super) updates: Vec<Update>,
}

impl NeighbourTable {
    /// Drains the probes and decisions, in the order in which they were made.
    pub(crate) fn take_updates(&mut self) -> Vec<Update> {
        mem::take(&mut self.updates)
    }

    /// Applies an event to an address.
    pub(crate) fn on_event(&mut self, ip: IpAddr, seen: Event, view: &impl View, now: Millis) {
        if seen
            .sender()
            .is_some_and(|mac| mac == Mac::BROADCAST || mac.is_zero())
        {
            return;
        }
        // Without steering, the follower that has asked for an unshared address might have had a row.
        if seen.replier().is_some()
            && self.shared_rows.is_unshared(ip)
            && !self.expects_replies(ip, now)
        {
            self.expect_replies(ip, now);
        }
        let is_stored = self.entries.contains_key(&ip);
        let mut entry = self.entry(ip);
        let previous = entry.state;
        let was_repaired = entry.replaced.is_some();
        let (event, mac) = match undecided_frame(ip, previous, seen, view) {
            Some((sender, other)) => (Event::Claim(sender), Some(other)),
            None => {
                let mac = match (previous, previous.decision()) {
                    (_, Some(decision)) => Some(decision.follower_mac()),
                    (State::Reachable { mac, .. }, None) => Some(mac),
                    (_, None) => view
                        .row_mac(ip, seen.sender())
                        .or_else(|| mac_before_reply(ip, previous, seen, view)),
                };
                (self.classify(ip, &entry, seen, mac, view, now), mac)
            }
        };
        let facts = self.facts(ip, &entry, event, mac, view, now);
        self.updates.extend(self.shared_rows.on_event(ip, seen));
        self.record_liveness(ip, &entry, event, &facts, view);

        // A reply to any request counts as the reply to our periodic probe.
        if let Some(mac) = seen.replier().and(event.sender())
            && self.next_hops.contains(ip)
            && !matches!(previous, State::Moved { .. })
            && (entry.last_check.is_none_or(|check| check.mac == mac)
                || view.all_rows_have(ip, mac))
        {
            self.next_hops.postpone(ip, now);
        }
        match transitions::next(previous, event, &facts) {
            Some(next) => self.enter(ip, &mut entry, next, event, view, now),
            None if event == Event::Timer => {
                entry.timer = Some(now.after(TIMER_REPEAT_MS));
                self.request_probe(ip, &entry, view, now);
            }
            // The next periodic probe must not overtake OVN's rows for an announcement.
            None if !is_stored && self.next_hops.contains(ip) => {
                entry.keep_until(now.after(RECENT_MS));
            }
            None if !is_stored => return,
            None => {}
        }
        // With load sharing, `event` names the probed MAC and `seen` the MAC that has replied.
        let frame = if seen.replier().is_some() {
            seen
        } else {
            event
        };
        entry.record_event(ip, previous, frame, view, now);
        self.store(ip, entry);

        // Without steering, the reply that repaired `ip` has also given rows to idle routers, which
        // would otherwise resolve the next MAC themselves. A request for the node misses them.
        if was_repaired && !facts.is_mirrored && matches!(seen, Event::Claim(_)) {
            self.check_outdated_rows(ip, |_| true, view, now);
        }
    }

    /// Records which MACs `event` shows to be dead or alive.
    fn record_liveness(
        &mut self,
        ip: IpAddr,
        entry: &Entry,
        event: Event,
        facts: &Facts,
        view: &impl View,
    ) {
        if let Event::Timeout(mac) = event
            && mac != Mac::BROADCAST
            && entry.state.probed_mac() == Some(mac)
        {
            self.other_macs.record((ip, mac), facts.now);
        }
        if let Some(sender) = event.sender() {
            self.other_macs.on_frame((ip, sender));
        }
        if event.replier().is_none() {
            return;
        }
        if let (State::Resolving { .. }, Some(at)) = (entry.state, entry.requested_at) {
            self.other_macs.record((ip, Mac::BROADCAST), at);
        }
        // The address has moved back, and the replaced MAC's probe has overtaken the successor's check.
        if facts.is_back
            && let Some(successor) = facts.mac
            && let Some(destination) = entry.replaced.and_then(|it| it.answered_path)
            && let Some(traffic) = view.traffic((destination, successor))
            && traffic.answers > 0
            && traffic.silent_since.is_some()
        {
            self.other_macs.record((ip, successor), facts.now);
        }
    }

    /// Returns the event as the transitions must see it. `mac` is the MAC that the followers use.
    fn classify(
        &self,
        ip: IpAddr,
        entry: &Entry,
        event: Event,
        mac: Option<Mac>,
        view: &impl View,
        now: Millis,
    ) -> Event {
        let event = match (event, entry.state.check()) {
            // Routers that share load reply with each other's MACs, and all of them work.
            (Event::Reply(sender), Some((old, _))) if share_load_balancing_group(sender, old) => {
                Event::Reply(old)
            }
            _ => event,
        };
        let (sender, frame) = match event {
            Event::Reply(sender) if entry.expects_replies(now) => (sender, Stray::Reply),
            Event::Stray(sender, frame) => (sender, frame),
            _ => return event,
        };

        let Some(old) = mac.filter(|old| *old != sender) else {
            return Event::Stray(sender, frame);
        };
        let can_pin = self.pinned < MAX_PINNED || is_pinned(entry.state);
        let is_old_mac_invalid = view.is_mirrored(ip, sender) && !view.is_mirrored(ip, old);
        if can_pin && !is_old_mac_invalid && !view.macs_in_use(ip).is_empty() {
            Event::Stray(sender, frame)
        } else if frame == Stray::Reply {
            Event::Reply(sender)
        } else {
            Event::Claim(sender)
        }
    }

    fn facts(
        &self,
        ip: IpAddr,
        entry: &Entry,
        event: Event,
        mac: Option<Mac>,
        view: &impl View,
        now: Millis,
    ) -> Facts {
        let is_settled = |mac| !view.is_mirrored(ip, mac) || view.all_rows_have(ip, mac);
        let failed_at = entry.outage.and_then(|outage| outage.failed_at);
        let binding = view.static_binding(ip).map(|binding| match entry.state {
            // The static bindings may not have received this decision yet.
            State::Moved { new, .. } | State::Kept { mac: new, .. } => StaticBinding {
                mac: new,
                ..binding
            },
            _ => binding,
        });
        let schedule = self.schedule(ip, *entry, view, now);
        let replier = event.replier();
        let timed_out_path = match (event, entry.last_check) {
            (Event::Timeout(mac), Some(check)) => Some((check.destination, mac)),
            _ => None,
        };
        Facts {
            now,
            elapsed_ms: now.since(entry.since),
            mac,
            is_mirrored: event.sender().is_some_and(|mac| view.is_mirrored(ip, mac)),
            is_settled: event == Event::Timer && mac.is_none_or(is_settled),
            has_just_kept: entry.state.has_just_kept(entry.since, now),
            has_failed: failed_at.is_some_and(|at| now.since(at) < RECENT_MS),
            is_unshared: self.shared_rows.is_unshared(ip),
            is_answered: timed_out_path
                .and_then(|path| view.traffic(path))
                .is_some_and(|traffic| traffic.is_answered(now)),
            // With static bindings, the source's row does not show which MAC the followers use.
            is_back: replier
                .zip(binding.map(|binding| binding.mac).or(mac))
                .is_some_and(|(replier, mac)| schedule.gives_back(replier, mac)),
            candidates: entry.candidates(),
            is_preferred: replier
                .zip(entry.state.best_replier())
                .is_some_and(|(mac, best)| schedule.prefers(mac, best)),
            lacks_owner: binding.is_some_and(|binding| entry.lacks_owner(binding.mac, view)),
            binding,
            verify_at: entry.verify_at,
        }
    }

    /// Moves the entry to `next`, and reports what that changes.
    fn enter(
        &mut self,
        ip: IpAddr,
        entry: &mut Entry,
        next: State,
        event: Event,
        view: &impl View,
        now: Millis,
    ) {
        let previous = mem::replace(&mut entry.state, next);
        entry.since = now;
        entry.timer = match next {
            // Without a mirror, nothing follows the decision after the last reply.
            State::Kept { mac, .. }
                if !view.is_mirrored(ip, mac) && self.next_hops.interval_ms.is_some() =>
            {
                Some(now.after(REPLY_WINDOW_MS))
            }
            _ => next.timer(now),
        };
        entry.keep_until(now.after(RECENT_MS));
        self.pinned = self.pinned + usize::from(is_pinned(next)) - usize::from(is_pinned(previous));

        if let Some(mac) = previous.probed_mac()
            && next.probed_mac() != Some(mac)
        {
            self.updates.push(Update::Cancel((ip, mac)));
        }
        let is_new_probe = match (previous, event) {
            // The first frame of this probe is being sent.
            (_, Event::Check(mac, _)) => next.probed_mac() != Some(mac),
            _ => previous.probed_mac() != next.probed_mac() || previous.check() != next.check(),
        };
        if is_new_probe {
            self.request_probe(ip, entry, view, now);
        }

        match (previous, next) {
            (State::Verifying { .. }, State::Verifying { .. }) => {}
            (State::Verifying { .. }, _) => {
                self.updates.push(Update::Verified(ip, event.replier()));
            }
            (_, State::Moved { new, .. } | State::Kept { mac: new, .. })
                if view
                    .static_binding(ip)
                    .is_some_and(|binding| binding.mac != new) =>
            {
                self.updates.push(Update::Verified(ip, Some(new)));
            }
            (_, State::Verifying { .. }) => entry.verify_at = now.after(REPLY_WINDOW_MS),
            _ => {}
        }
        if previous.decision().is_some() || next.decision().is_some() {
            self.updates.push(Update::Decided(ip, next.decision()));
        }
        if let Some((mac, rejected)) = next.chosen_and_rejected()
            && next.chosen_and_rejected() != previous.chosen_and_rejected()
        {
            self.updates.push(Update::Resolved { ip, mac, rejected });
        }
        if let State::Moved { old, new } = next {
            self.next_hops.on_moved(ip, now);
            let outage = entry.outage.filter(|outage| outage.mac == old);
            if outage.is_some() && !matches!(previous, State::Checking { .. }) {
                self.left_at.retain(|_, (_, at)| now.since(*at) < RECENT_MS);
                self.left_at.insert(old, (ip, now));
            }
            self.updates.push(Update::Moved(Move {
                ip,
                old_mac: old,
                new_mac: new,
                at: now,
                silent_since: outage.map(|outage| outage.since),
            }));
        }
        entry.record_transition(ip, previous, event, view, now);
    }

    /// Requests the probe that the entry's state waits for, if any.
    fn request_probe(&mut self, ip: IpAddr, entry: &Entry, view: &impl View, now: Millis) {
        let probe = self.schedule(ip, *entry, view, now).state_probe();
        self.updates.extend(probe.map(Update::Probe));
    }

    pub(super) const fn schedule<'a, V>(
        &'a self,
        ip: IpAddr,
        entry: Entry,
        view: &'a V,
        now: Millis,
    ) -> Schedule<'a, V> {
        Schedule {
            ip,
            entry,
            next_hops: &self.next_hops,
            other_macs: &self.other_macs,
            view,
            now,
        }
    }

    /// Returns a copy of the entry for `ip`, or a new entry.
    pub(super) fn entry(&self, ip: IpAddr) -> Entry {
        self.entries.get(&ip).copied().unwrap_or_default()
    }

    /// Stores an entry, and sets its timer.
    pub(super) fn store(&mut self, ip: IpAddr, entry: Entry) {
        self.timers.cancel(ip);
        if let Some(at) = entry.deadline() {
            self.timers.schedule(ip, at);
        }
        self.entries.insert(ip, entry);
    }

    /// Records a request that would not have been sent without the agent. Its replies are stray
    /// frames, because a proxy may reply too.
    pub(crate) fn expect_replies(&mut self, ip: IpAddr, now: Millis) {
        let mut entry = self.entry(ip);
        entry.requested_at = Some(now);
        entry.last_sender = None;
        entry.keep_until(now.after(REPLY_WINDOW_MS));
        self.store(ip, entry);
    }

    /// Whether a reply for `ip` counts as one to a request of [`Self::expect_replies`].
    pub(crate) fn expects_replies(&self, ip: IpAddr, now: Millis) -> bool {
        self.entry(ip).expects_replies(now)
    }

    /// Whether a row's new `mac` may come from a stray reply that the table has not seen yet.
    #[must_use]
    pub fn may_lack_stray_reply(&self, ip: IpAddr, mac: Mac, now: Millis) -> bool {
        let entry = self.entry(ip);
        entry.state == State::Stale && entry.expects_replies(now) && entry.last_sender != Some(mac)
    }

    /// Returns the MAC whose stray reply has caused the running probe, if any.
    pub(crate) fn stray_replier(&self, ip: IpAddr) -> Option<Mac> {
        match self.entry(ip).state {
            State::Probing { rival, .. } if rival.frame == Stray::Reply => Some(rival.mac),
            _ => None,
        }
    }

    /// Returns the MAC that the host must keep for `ip`: the announced one, or else its own.
    pub(crate) fn host_mac(&self, ip: IpAddr, view: &impl View, now: Millis) -> Option<Mac> {
        let entry = self.entry(ip);
        let announced = entry.announcements.announced(ip, view, now);
        announced.or_else(|| entry.host_mac(ip, view, now))
    }

    /// Whether `mac` has sent the last announcement or request for `ip`, and has not timed out since.
    pub(crate) fn is_live_sender(&self, ip: IpAddr, mac: Mac) -> bool {
        self.entry(ip).announcements.live_sender() == Some(mac)
    }

    /// Forgets everything about `ip`, because its Node object has changed.
    pub(crate) fn forget(&mut self, ip: IpAddr) {
        let Some(Entry { state, .. }) = self.entries.remove(&ip) else {
            return;
        };
        self.timers.cancel(ip);
        self.pinned -= usize::from(is_pinned(state));
        if let Some(mac) = state.probed_mac() {
            self.updates.push(Update::Cancel((ip, mac)));
        }
        if state.decision().is_some() {
            self.updates.push(Update::Decided(ip, None));
        }
    }

    /// Returns the current decision for `ip`, or `None` if the routers use their rows.
    #[must_use]
    pub(crate) fn decision(&self, ip: IpAddr) -> Option<Decision> {
        self.entries.get(&ip)?.state.decision()
    }

    /// Returns the state of `ip`.
    #[cfg(test)]
    pub(crate) fn state(&self, ip: IpAddr) -> impl std::fmt::Debug + Copy + PartialEq + use<> {
        self.entries
            .get(&ip)
            .map_or(State::Stale, |entry| entry.state)
    }

    /// Returns whether `mac` is being withheld from any router.
    #[must_use]
    pub fn rejects(&self, ip: IpAddr, mac: Mac) -> bool {
        self.entries
            .get(&ip)
            .is_some_and(|entry| match entry.state {
                State::Kept { rival, .. } => rival.mac == mac,
                State::Reachable { mac: owner, .. } => owner != mac,
                State::Checking { pinned, .. } => pinned.is_some(),
                state => state.decision().is_some_and(Decision::is_disputed),
            })
    }

    /// Returns the addresses that have a decision or were claimed recently, and since when.
    pub(crate) fn recent_decisions(&self, now: Millis) -> impl Iterator<Item = (IpAddr, Millis)> {
        self.entries.iter().filter_map(move |(ip, entry)| {
            let at = match entry.state.decision() {
                Some(_) => entry.since,
                None => entry.claimed_at.filter(|at| now.since(*at) < RECENT_MS)?,
            };
            Some((*ip, at))
        })
    }
}

/// Returns the MAC under check, if the rows have the replier's instead. The agent can read the rows
/// that a reply has changed before it reads the reply.
fn mac_before_reply(ip: IpAddr, state: State, seen: Event, view: &impl View) -> Option<Mac> {
    let (old, _) = state.check()?;
    let replier = seen.replier()?;
    (replier != old && view.macs_in_use(ip).contains(&replier)).then_some(old)
}

/// Returns the sender of an announcement or a reply that decides between rows which the mirror has left alone, and
/// another MAC of these rows.
fn undecided_frame(ip: IpAddr, state: State, event: Event, view: &impl View) -> Option<(Mac, Mac)> {
    let (State::Stale | State::Failed { .. }, Event::Claim(sender) | Event::Reply(sender)) =
        (state, event)
    else {
        return None;
    };
    if !view.is_mirrored(ip, sender)
        || view.static_binding(ip).is_some()
        || view.all_rows_have(ip, sender)
    {
        return None;
    }
    let mut macs = view.macs_in_use(ip);
    macs.take(&sender).zip(macs.first().copied())
}

fn is_pinned(state: State) -> bool {
    state.decision().is_some_and(Decision::is_pinned)
}
