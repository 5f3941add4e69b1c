//! Says when an address is probed next, and how urgently.
//!
//! A MAC whose traffic is answered is left alone. A silent MAC is checked after a second, and then at
//! pauses that double. If another MAC is known for the address, it is checked once, when Linux would.

use std::{cmp::Reverse, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::{
    candidates::Candidates,
    entry::{Entry, LastCheck, MAX_PAUSE_MS, MIN_PAUSE_MS},
    inputs::{
        ANSWER_TIMEOUT_MS, LINUX_TIMEOUT_MS, Path, RECENT_MS, Traffic, Trigger, View, end_of_delay,
    },
    next_hops::NextHops,
    other_macs::OtherMacs,
    outputs::{Class, FRAME_GAP_MS, Probe, Rank, SLOW_RETRANSMIT_MS},
    states::State,
};
use crate::base::time::Millis;

/// The longest pause before a next hop without any reply is checked again.
const MAX_NEXT_HOP_RETRY_MS: u64 = 4_000;
/// A host that is expected back soon is checked again after this fraction of its outage so far.
const QUICK_RETRY_DIVISOR: u64 = 32;
/// How many checks that find no fault may follow each other quickly. After these, a path that keeps
/// stopping and starting is checked once in [`MAX_PAUSE_MS`].
const CHECK_BURST: u64 = 8;
/// The pause between checks of a neighbour whose checks disturb the routers' rows.
const DISTURBING_PAUSE_MS: u64 = 60_000;
/// How long Linux keeps a MAC that an idle entry has: `delay_first_probe_time`, and three probes.
const LINUX_IDLE_TIMEOUT_MS: u64 = 8_000;
/// Number of requests sent to all hosts, and their retransmission timeout.
const MAX_MULTICAST_SOLICIT: u8 = 2;
const MULTICAST_RETRANSMIT_MS: u64 = 1_000;
/// After this many answers, traffic counts as two-way, and its probes get a higher priority.
pub(super) const MIN_TWO_WAY_ANSWERS: u32 = 3;
/// After this many answers, traffic counts as steady when probes of equal priority are ranked.
const MIN_STEADY_ANSWERS: u32 = 8;

/// One address at one moment.
pub(super) struct Schedule<'a, V> {
    pub(super) ip: IpAddr,
    pub(super) entry: Entry,
    pub(super) next_hops: &'a NextHops,
    pub(super) other_macs: &'a OtherMacs,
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
        let is_one_way = entry
            .last_check
            .is_some_and(|check| check.mac == mac && check.follows_one_packet);
        // No router ever resolves an address that has static bindings.
        let is_static = view.static_binding(ip).is_some();
        (is_static || (may_be_outdated && view.is_mirrored(ip, mac))) && !is_one_way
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
    /// if it has had none in this silence.
    fn recheck_at(&self, mac: Mac, traffic: &Traffic, since: Millis) -> Option<Millis> {
        let check = self.entry.last_check.filter(|check| check.mac == mac)?;
        let pause_ms = if traffic.is_answered_after(check.at) || check.at < since {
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
        Some(check.at.after(pause_ms))
    }

    /// Whether a request to all hosts could give the address to a former holder or a proxy, while
    /// `mac` is only stalled.
    pub(super) fn is_other_mac_known(&self, mac: Mac) -> bool {
        let Self { ip, view, now, .. } = *self;
        let (destination, _) = self.next_hops.deciding_path(ip, (ip, mac), view, now);
        self.other_macs.is_known((ip, mac), destination, view)
    }

    /// Whether a check of `mac` must ask all hosts, because it may be a proxy that stands in for the owner.
    pub(super) fn must_resolve(&self, mac: Mac) -> bool {
        let records = self.entry.replaced.zip(self.entry.last_check);
        let is_due = records.is_some_and(|(it, check)| it.is_due_to_resolve(check.at, self.now));
        (is_due || self.entry.lacks_owner(mac, self.view)) && !self.is_other_mac_known(mac)
    }

    /// Returns the one check of a silence in which another MAC is known, or `None` after it. Further
    /// replies would keep the row fresh, and so keep OVN from its own probe.
    fn final_probe(&self, mut probe: Probe, since: Millis) -> Option<Probe> {
        let (_, mac) = probe.target;
        // A path stays silent while no router uses it, so a MAC that is announced again starts anew.
        let own_frame = self.last_learnt().filter(|(sender, _)| *sender == mac);
        let since = own_frame.map_or(since, |(_, at)| at.max(since));
        let is_done = |check: LastCheck| check.mac == mac && check.is_final && check.at >= since;
        if self.entry.last_check.is_some_and(is_done) {
            return None;
        }
        probe.not_before = since.after(LINUX_TIMEOUT_MS);
        probe.retransmit_ms = SLOW_RETRANSMIT_MS;
        // The path was idle, or the other MAC is new. So the fault may be much younger than the silence.
        if probe.not_before < self.now {
            probe = probe.lasting(LINUX_IDLE_TIMEOUT_MS);
        }
        Some(probe)
    }

    /// Returns the probe that starts the next check of a path that has been silent since `since`, if
    /// it gets one.
    pub(super) fn silence_probe(
        &self,
        path: Path,
        since: Millis,
        traffic: &Traffic,
    ) -> Option<Probe> {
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
            return Some(probe);
        }
        if let Some(retry_at) = self.retry_at(mac, traffic) {
            probe.not_before = retry_at;
            probe.frames = 1;
            if is_next_hop {
                probe.rank = Rank::SteadyTraffic(newest_first);
            }
            return Some(probe);
        }
        if self.must_resolve(mac)
            && let (Some(check), Some(replaced)) = (entry.last_check, entry.replaced)
        {
            // The replaced host may be back and ignore unicast probes, or be back at a new MAC.
            let pause_ms = (check.at.since(replaced.at) / 8).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
            probe.not_before = check.at.after(pause_ms);
            probe.class = Class::Conflict;
            return Some(probe);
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
        if self.is_other_mac_known(mac)
            && !self
                .other_macs
                .has_failed_since((ip, mac), since, self.view)
        {
            return self.final_probe(probe, since);
        }
        Some(probe)
    }

    /// Whether a due next hop gets its periodic probe. Only an uplink without evidence needs that.
    pub(super) fn needs_periodic_check(&self, mac: Mac) -> bool {
        let has_paused = |check: LastCheck| self.now.since(check.at) >= DISTURBING_PAUSE_MS;
        self.view.traffic((self.ip, mac)).is_none()
            && (!self.is_disturbed_by_checks()
                || self.entry.failed_at(mac).is_some()
                || self.entry.last_check.is_none_or(has_paused))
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
        } else if self.is_other_mac_known(mac) {
            probe = probe.lasting(LINUX_TIMEOUT_MS);
        }
        probe
    }

    /// Whether a router or the host may have learnt `mac`. Static bindings follow no frame.
    fn is_used(&self, mac: Mac) -> bool {
        let Self { ip, view, .. } = *self;
        // A DPU sees neither the traffic nor the host's entry.
        let is_hosts = view.host_entry(ip).is_some_and(|(own, _)| own == mac)
            || view.traffic((ip, mac)).is_none();
        view.static_binding(ip).is_none() && (is_hosts || view.macs_in_use(ip).contains(&mac))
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
        } else if mac != old && self.is_used(mac) {
            // If this MAC is only stalled, the next candidate's reply would take its senders too.
            probe = probe.lasting(LINUX_TIMEOUT_MS);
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
            self.now < replaced.kept_until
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
        rank(mac) < rank(earlier)
    }
}
