//! Says when an address is probed next, and how urgently.
//!
//! A path that its own MAC does not answer is checked at pauses that double.

use std::{cmp::Reverse, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::{
    candidates::Candidates,
    entry::{Entry, LastCheck, MAX_PAUSE_MS, MIN_PAUSE_MS, RECENT_MS},
    inputs::{ANSWER_TIMEOUT_MS, Path, Traffic, Trigger, View, end_of_delay},
    next_hops::NextHops,
    outputs::{Class, FRAME_GAP_MS, Probe, Rank, SLOW_RETRANSMIT_MS},
    states::State,
};
use crate::{base::time::Millis, model::constants::BINDING_AGE_MS};

/// The longest pause before a next hop without any reply is checked again.
const MAX_NEXT_HOP_RETRY_MS: u64 = 4_000;
/// A host that is expected back soon is checked again after this fraction of its outage so far.
const QUICK_RETRY_DIVISOR: u64 = 32;
/// How many checks that find no fault may follow each other quickly. After these, a path that keeps
/// stopping and starting is checked once in [`MAX_PAUSE_MS`].
const CHECK_BURST: u64 = 8;
/// The pause between checks of a neighbour whose checks disturb the routers' rows.
const DISTURBING_PAUSE_MS: u64 = 60_000;
/// The pause between requests in place of OVN's own probe, which comes after 56 to 112 s.
const OVN_PROBE_MS: u64 = 80_000;
/// How long Linux uses a new MAC before it probes it (`delay_first_probe_time`).
const LINUX_DELAY_MS: u64 = 5_000;
/// Number of requests sent to all hosts, and their retransmission timeout.
const MAX_MULTICAST_SOLICIT: u8 = 2;
const MULTICAST_RETRANSMIT_MS: u64 = 1_000;
/// After this many answers, traffic counts as two-way, and its probes get a higher priority.
const MIN_TWO_WAY_ANSWERS: u32 = 3;
/// After this many answers, traffic counts as steady when probes of equal priority are ranked.
const MIN_STEADY_ANSWERS: u32 = 8;
/// With this many copies, one reply takes about all of Open vSwitch's 4,096 resubmits.
const COPIES_AT_RESUBMIT_LIMIT: usize = 60;

/// One address at one moment.
pub(super) struct Schedule<'a, V> {
    pub(super) ip: IpAddr,
    pub(super) entry: Entry,
    pub(super) next_hops: &'a NextHops,
    pub(super) view: &'a V,
    pub(super) now: Millis,
}

impl<V: View> Schedule<'_, V> {
    /// Returns the MACs that a check of `path` would ask now.
    pub(super) fn candidates(&self, path: Path) -> Candidates {
        let Self { ip, view, now, .. } = *self;
        let path = self.next_hops.deciding_path(ip, path, view, now);
        let announced = self.entry.announcements.announced(ip, view, now);
        let host_mac = self.entry.host_mac(ip, view, now);
        let host_mac = host_mac.filter(|mac| !self.next_hops.is_other_router(ip, *mac));
        Candidates::new(ip, path, announced, host_mac, view, now)
    }

    /// Returns the MAC that a check of `path` would ask before the path's own.
    pub(super) fn preferred_mac(&self, path: Path) -> Option<Mac> {
        self.candidates(path).first().filter(|mac| *mac != path.1)
    }

    /// Whether a check of `path` would first ask another MAC, which no such check has asked since
    /// `since` and since the last announcement.
    pub(super) fn has_unasked_mac(&self, path: Path, since: Millis) -> bool {
        self.preferred_mac(path).is_some_and(|mac| {
            let announcement = self.entry.announcements.latest(self.ip, self.view);
            let since = announcement.map_or(since, |(_, at)| at.max(since));
            self.entry.last_check.is_none_or(|check| {
                (check.mac, check.candidates.first()) != (path.1, Some(mac)) || check.at < since
            })
        })
    }

    /// The last announcement, or the last change of the host's entry if that is later.
    fn last_learnt(&self) -> Option<(Mac, Millis)> {
        let announcement = self.entry.announcements.latest(self.ip, self.view);
        let frames = announcement
            .into_iter()
            .chain(self.view.host_entry(self.ip));
        frames.max_by_key(|(_, at)| *at)
    }

    /// Whether the routers have `mac` from its reply to a request of their own, after the last frame
    /// that they can have missed. A host with two working MACs causes that.
    pub(super) fn has_replied_since(&self, mac: Mac) -> bool {
        let Self {
            ip, entry, view, ..
        } = *self;
        let Some((preferred, at)) = self.last_learnt() else {
            return false;
        };
        let requested_at = view.other_claim(ip, mac).and_then(|it| it.requested_at);
        let at = at.max(requested_at.unwrap_or_default());
        let claim = view.other_claim(ip, preferred);
        // The replies of two MACs often come in the same millisecond.
        let is_time_of_reply = view
            .last_announcement(ip)
            .is_some_and(|it| it.is_dated_by_reply && it.at == at);
        let is_later = |claimed_at| claimed_at > at || (claimed_at == at && is_time_of_reply);
        claim.is_some_and(|claim| claim.mac == mac && is_later(claim.at))
            && entry.last_check.is_none_or(|check| check.at < at)
    }

    /// Whether a check of `path` may start.
    pub(super) fn allows_check(&self, path: Path) -> bool {
        let Self { ip, view, now, .. } = *self;
        match self.entry.state {
            // Each claim would start another verification, which a hung MAC wins by replying.
            State::Disputed { .. } if self.preferred_mac(path).is_some() => true,
            // Without a mirror, routers that have missed the claim get its MAC only from a check.
            State::Claimed { mac, .. } => path.1 != mac && !view.is_mirrored(ip, mac),
            // The view can show an announcement so late that a check has overtaken it.
            State::Moved { new, .. } => {
                let announced = self.entry.announcements.announced(ip, view, now);
                path.1 == new && announced.is_some_and(|mac| mac != new)
            }
            state => state.allows_check(path.1),
        }
    }

    /// Whether a single unanswered packet starts a check, so that a rare sender loses no second one.
    /// With steering, its router may never have resolved the MAC. The packet may be one-way, so a MAC
    /// that has just replied, or has passed its last check with the same cause, gets no check.
    pub(super) fn checks_first_packet(&self, (_, mac): Path, traffic: &Traffic) -> bool {
        let Self {
            ip,
            entry,
            view,
            now,
            ..
        } = *self;
        let last_frame = view.other_claim(ip, Mac::BROADCAST);
        let may_be_outdated = traffic.answers > 0
            || entry.announcements.announced(ip, view, now) == Some(mac)
            || last_frame.is_some_and(|frame| now.since(frame.at) > RECENT_MS);
        let is_steered = view.is_mirrored(ip, mac) || view.static_binding(ip).is_some();
        let is_one_way = entry
            .last_check
            .is_some_and(|check| check.mac == mac && check.follows_one_packet);
        may_be_outdated && is_steered && !is_one_way
    }

    /// Whether further checks would probably put a wrong MAC into rows for a moment. One such check
    /// proves nothing, because lost probes also end in a request to all hosts.
    const fn is_disturbed_by_checks(&self) -> bool {
        self.entry.pace.disturbing_checks >= 2
    }

    /// When `mac` may be checked again after no host has replied, or `None` if the last check did
    /// not end that way or the MAC has answered traffic since.
    fn retry_at(&self, mac: Mac, traffic: &Traffic) -> Option<Millis> {
        let failed_at = self.entry.failed_at(mac)?;
        if traffic.is_answered_after(failed_at) {
            return None;
        }
        let outage_ms = failed_at.since(self.entry.outage?.since);
        let pause_ms = if self.next_hops.has_mac(self.ip, mac) {
            (outage_ms / QUICK_RETRY_DIVISOR).min(MAX_NEXT_HOP_RETRY_MS)
        } else if traffic.answers > 0 {
            outage_ms / QUICK_RETRY_DIVISOR
        } else {
            outage_ms / 2
        };
        Some(failed_at.after(pause_ms.min(MAX_PAUSE_MS)))
    }

    /// When a path to `mac` that has been silent since `since` is due for its next check, or `None`
    /// if it has had none in this silence, or another MAC has sent a frame since `mac` last did.
    fn recheck_at(&self, mac: Mac, traffic: &Traffic, since: Millis) -> Option<Millis> {
        let check = self.entry.last_check.filter(|check| check.mac == mac)?;
        let claim = self.view.other_claim(self.ip, mac);
        let own_frame = self.last_learnt().filter(|(sender, _)| *sender == mac);
        let seen_at = own_frame.map_or(check.at, |(_, at)| at.max(check.at));
        let is_claimed =
            self.entry.pace.disturbing_checks == 0 && claim.is_some_and(|claim| claim.at > seen_at);
        let pause_ms = if is_claimed || traffic.is_answered_after(check.at) || check.at < since {
            return None;
        } else if self.is_disturbed_by_checks() {
            DISTURBING_PAUSE_MS
        } else if check.at.since(since) < MIN_PAUSE_MS / 2 {
            return None;
        } else if traffic.answers == 0 {
            // Traffic that has never had an answer is probably one-way.
            MAX_PAUSE_MS
        } else {
            // A pause as long as the silence before the last check doubles each time.
            check.at.since(since).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS)
        };
        // Linux probes a new MAC after a delay. A check during that delay cancels Linux's probe, so
        // another check takes its place.
        let host_changed_at = claim.and(self.view.host_entry(self.ip)).map(|(_, at)| at);
        let followed_at = self.entry.pace.followed_at;
        let new_at = followed_at.max(host_changed_at.unwrap_or_default());
        let linux_probe_at = new_at.after(LINUX_DELAY_MS);
        let due = check.at.after(pause_ms);
        // A move comes just after the check that has led to it.
        let is_during_delay = new_at.since(check.at) < MIN_PAUSE_MS && check.at < linux_probe_at;
        if is_during_delay && !self.is_disturbed_by_checks() {
            return Some(due.min(linux_probe_at));
        }
        Some(due)
    }

    /// Returns the probe that starts the next check of a path that has been silent since `since`.
    pub(super) fn silence_probe(&self, path: Path, since: Millis, traffic: &Traffic) -> Probe {
        let Self { ip, entry, now, .. } = *self;
        let (_, mac) = path;
        let is_next_hop = self.next_hops.has_mac(ip, mac);
        let trigger = Trigger::Silence(path, since);
        let mut probe = Probe::new((ip, mac), trigger, Class::Routine, now);
        let newest_first = Reverse(now);

        // A MAC that has not been asked yet waits for none of the growing pauses.
        if self.has_unasked_mac(path, since) {
            probe.not_before = now.after(ANSWER_TIMEOUT_MS);
            probe.class = if is_next_hop {
                Class::NextHop
            } else {
                Class::Interrupted
            };
            probe.rank = Rank::SteadyTraffic(newest_first);
            return probe;
        }
        if let Some(retry_at) = self.retry_at(mac, traffic) {
            probe.not_before = retry_at;
            probe.frames = 1;
            if is_next_hop {
                probe.rank = Rank::SteadyTraffic(newest_first);
            }
            return probe;
        }
        if entry.must_resolve(mac, self.view, now)
            && let (Some(check), Some(replaced)) = (entry.last_check, entry.replaced)
        {
            // The replaced host may be back and ignore unicast probes, or be back at a new MAC.
            let pause_ms =
                (check.at.since(replaced.successor_at) / 8).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
            probe.not_before = check.at.after(pause_ms);
            probe.class = Class::Conflict;
            return probe;
        }

        let recheck_at = self.recheck_at(mac, traffic, since);
        let due = recheck_at
            .filter(|at| *at > now)
            .unwrap_or_else(|| end_of_delay(since, now));
        let burst_ms = (CHECK_BURST - 1) * MAX_PAUSE_MS;
        let bucket_has_room_at = Millis(entry.pace.bucket_empty_at.0.saturating_sub(burst_ms));
        probe.not_before = due.max(bucket_has_room_at);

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

    /// Returns the check that stands in for OVN's own probe of a silent `path`, if it is due.
    ///
    /// The replies to our probes keep the row fresh, so OVN does not ask all hosts. That matters only
    /// if the MAC has taken the address from one that answered. If the host uses the address, the
    /// replies to its probes keep the row fresh without the agent too.
    pub(super) fn check_in_place_of_ovn(&self, path: Path, since: Millis) -> Option<Probe> {
        let Self {
            ip,
            entry,
            view,
            now,
            ..
        } = *self;
        let (destination, mac) = self.next_hops.deciding_path(ip, path, view, now);
        let check = entry.last_check.filter(|check| check.mac == mac)?;
        let announced_at = entry.announcements.latest(ip, view).map(|(_, at)| at);
        let start = since
            .max(entry.pace.in_place_of_ovn_at)
            .max(entry.pace.followed_at);
        if now.since(start.max(announced_at.unwrap_or_default())) < OVN_PROBE_MS
            || now.since(check.at) > MAX_PAUSE_MS + MIN_PAUSE_MS
        {
            return None;
        }
        let answered_at = |mac| view.traffic((destination, mac))?.answered_at;
        let previous_answer = answered_at(view.other_claim(ip, mac)?.mac)?;
        // Every host has an entry for its gateway, so for a next hop only a known use counts.
        let is_probed_by_host = if self.next_hops.contains(ip) {
            view.is_used_by_host(ip)
        } else {
            view.host_entry(ip).is_some()
        };
        let is_due = entry.is_idle()
            && entry.failed_at(mac).is_none()
            && answered_at(mac).is_none_or(|at| at < previous_answer)
            && view.macs_in_use(ip).len() == 1
            && !is_probed_by_host
            && view.static_binding(ip).is_none();
        is_due.then(|| Probe::new((ip, mac), Trigger::InPlaceOfOvn(path), Class::Conflict, now))
    }

    /// Whether the MAC of a due next hop is in use, and a probe would not cost too much.
    pub(super) fn needs_periodic_check(&self, mac: Mac, interval_ms: u64) -> bool {
        let Self {
            ip,
            entry,
            view,
            now,
            ..
        } = *self;
        let is_recent = |at| now.since(at) < interval_ms.max(RECENT_MS);
        let traffic = || {
            self.next_hops
                .paths((ip, mac))
                .map(|path| view.traffic(path))
        };
        // Without evidence, any next hop with a row may be in use.
        if !traffic().any(|seen| seen.is_none_or(|seen| is_recent(seen.sent_at))) {
            return false;
        }

        let is_costly =
            self.is_disturbed_by_checks() || view.copies_per_reply() >= COPIES_AT_RESUBMIT_LIMIT;
        let is_answered = || {
            traffic().any(|seen| {
                seen.and_then(|seen| seen.answered_at)
                    .is_some_and(is_recent)
            })
        };
        let pause_ms = if !is_costly || entry.failed_at(mac).is_some() {
            0
        } else if is_answered() {
            BINDING_AGE_MS
        } else {
            DISTURBING_PAUSE_MS
        };
        let has_paused = |check: LastCheck| now.since(check.at) >= pause_ms;
        entry.last_check.is_none_or(has_paused)
    }

    /// Returns the periodic probe of a next hop.
    pub(super) fn periodic_probe(&self, mac: Mac) -> Probe {
        let mut probe = Probe::new((self.ip, mac), Trigger::Interval, Class::Periodic, self.now);
        probe.retransmit_ms = SLOW_RETRANSMIT_MS;
        // With routes to other nodes, hundreds of next hops can be due. The gateway goes first.
        if self.view.is_default_next_hop(self.ip) {
            probe.rank = Rank::SteadyTraffic(Reverse(self.now));
        }
        if self.entry.state == (State::Failed { old: mac }) {
            probe.frames = 1;
        }
        probe
    }

    /// Returns the probe that the entry's state waits for, if any.
    pub(super) fn state_probe(&self) -> Option<Probe> {
        let Self { ip, entry, now, .. } = *self;
        let mac = entry.state.probed_mac()?;
        let Some((old, trigger)) = entry.state.check() else {
            let class = match entry.state {
                State::Verifying { .. } => Class::NodeConflict,
                _ => Class::Conflict,
            };
            return Some(Probe::new((ip, mac), Trigger::Conflict, class, now));
        };
        let class = match entry.last_check?.class {
            // The periodic probe has found a fault.
            Class::Periodic if entry.failed_at(old).is_none() => Class::NextHop,
            class => class,
        };
        let mut probe = Probe::new((ip, mac), trigger, class, now);
        probe.rank = Rank::Started(entry.outage.map_or(now, |outage| outage.since));
        if mac == Mac::BROADCAST {
            (probe.frames, probe.retransmit_ms) = (MAX_MULTICAST_SOLICIT, MULTICAST_RETRANSMIT_MS);
        }
        Some(probe)
    }

    /// Whether the replaced `mac` gets the address back from `successor` if it replies.
    pub(super) fn gives_back(&self, mac: Mac, successor: Mac) -> bool {
        let is_router = self.next_hops.is_other_router(self.ip, successor);
        self.entry.replaced.is_some_and(|replaced| {
            replaced.mac == mac
                && replaced.may_return((self.ip, successor), is_router, self.view, self.now)
        })
    }

    /// Returns the probe of the replaced MAC, if its reply would count. After a short absence, and if
    /// traffic can tell, the successor must fail first.
    pub(super) fn replaced_probe(&self) -> Option<Probe> {
        let replaced = self.entry.replaced?;
        let mut successors = self.view.macs_in_use(self.ip);
        successors.remove(&replaced.mac);
        let is_silent = |successor: &Mac| {
            replaced.is_recent(self.now)
                || replaced.answered_path.is_none()
                || replaced.has_silent_successor(*successor, self.view)
        };
        let is_needed = self.next_hops.interval_ms.is_some()
            && successors.iter().any(is_silent)
            && successors
                .iter()
                .all(|successor| self.gives_back(replaced.mac, *successor));
        let lacks_owner = successors
            .iter()
            .any(|mac| self.entry.lacks_owner(*mac, self.view));
        let class = if lacks_owner {
            Class::Conflict
        } else {
            Class::Replaced
        };
        is_needed.then(|| Probe {
            frames: 1,
            retransmit_ms: SLOW_RETRANSMIT_MS,
            ..Probe::new((self.ip, replaced.mac), Trigger::Replaced, class, self.now)
        })
    }

    /// Whether `mac` is a more likely owner than `earlier`, if both reply to a request to all hosts.
    /// A candidate may ignore unicast probes, and another router is probably a proxy.
    pub(super) fn prefers(&self, mac: Mac, earlier: Mac) -> bool {
        let candidates = self.entry.candidates();
        let rank = |mac| {
            let position = candidates.position(mac).unwrap_or(usize::MAX);
            (position, self.next_hops.is_other_router(self.ip, mac))
        };
        if candidates.last_reply_wins {
            mac != earlier && candidates.position(mac).is_some()
        } else {
            rank(mac) < rank(earlier)
        }
    }
}
