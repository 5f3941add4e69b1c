//! Remembers a MAC that the agent has replaced, and probes it while its successor may not serve.

use std::net::IpAddr;

use super::{
    Class, Event, NeighbourTable, Probe, REPLY_WINDOW_MS, Stray, Trigger, Update, View,
    entry::{Entry, HISTORY_MS, MAX_PAUSE_MS, MIN_PAUSE_MS, RECENT_MS},
    outputs::SLOW_RETRANSMIT_MS,
    ranking::Evidence,
    states::State,
};
use crate::{base::time::Millis, ids::Mac};

/// How long a replaced MAC may come back if no traffic can tell whether its successor serves. Linux
/// keeps a reachable MAC for at least this long.
const UNPROVEN_MOVE_MS: u64 = 20_000;

/// What a replaced MAC gets if it replies while its successor answers nothing. Each return leads to
/// a later variant, so two silent MACs do not take turns for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Return {
    /// The MAC had stopped replying, and gets the address back.
    AfterAbsence,
    /// The node would have kept the MAC without the agent, so it returns even if the successor has
    /// served for a while, as a former holder does that drains its connections.
    Overruled,
    /// The MAC gets one more trial, because the last change may have crossed a failover.
    OnTrial,
    /// The successor is on trial, so the MAC gets the address back for good.
    AfterTrial,
    Never,
}

/// A MAC that has lost the address to another one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Replaced {
    pub(super) mac: Mac,
    /// The MAC that the agent has put in its place.
    pub(super) successor: Mac,
    pub(super) at: Millis,
    pub(super) returns: Return,
    /// Whether the successor has sent a frame that we have not asked for. The node would then have
    /// learnt that MAC without the agent too.
    pub(super) is_confirmed: bool,
    /// A successor that looked like a proxy and was replaced in turn, and when. It may be the owner.
    pub(super) stand_in: Option<(Mac, Millis)>,
    /// The destination of a path on which the address used to answer traffic.
    pub(super) answered_path: Option<IpAddr>,
    /// When the MAC is probed next.
    pub(super) due: Millis,
    /// When the MAC is forgotten.
    pub(super) until: Millis,
}

impl Replaced {
    pub(super) const fn new(
        (mac, successor): (Mac, Mac),
        returns: Return,
        answered_path: Option<IpAddr>,
        now: Millis,
    ) -> Self {
        let until = now.after(match returns {
            Return::OnTrial => RECENT_MS,
            _ => HISTORY_MS,
        });
        Self {
            mac,
            successor,
            at: now,
            returns,
            is_confirmed: false,
            stand_in: None,
            answered_path,
            due: now.after(MIN_PAUSE_MS),
            until,
        }
    }

    fn macs(self) -> impl Iterator<Item = Mac> {
        std::iter::once(self.mac).chain(self.stand_in.map(|(mac, _)| mac))
    }

    pub(super) fn has(self, mac: Mac) -> bool {
        self.macs().any(|old| old == mac)
    }

    /// Whether `successor` has had traffic that the address used to answer, and does not answer.
    pub(super) fn has_silent_successor(self, successor: Mac, view: &impl View) -> bool {
        let path = self.answered_path.filter(|_| successor != self.mac);
        let traffic = path.and_then(|destination| view.traffic((destination, successor)));
        traffic.is_some_and(|traffic| {
            let answered_at = traffic
                .answered_at
                .filter(|_| self.returns == Return::Overruled);
            traffic.has_failed_since(self.at.max(answered_at.unwrap_or_default()))
        })
    }

    /// Whether `mac` may still take the address back from `successor`. `is_proxy` is set if the
    /// successor is another next hop's MAC.
    pub(super) fn may_return(
        self,
        mac: Mac,
        successor: Mac,
        is_proxy: bool,
        view: &impl View,
        now: Millis,
    ) -> bool {
        // A stand-in that replies at once was never away.
        let is_stand_in = |(stand_in, at)| stand_in == mac && now.since(at) >= REPLY_WINDOW_MS;
        if mac == successor || (mac != self.mac && !self.stand_in.is_some_and(is_stand_in)) {
            return false;
        }
        let traffic = self
            .answered_path
            .and_then(|destination| view.traffic((destination, successor)));
        match (self.returns, traffic) {
            (Return::AfterAbsence, Some(traffic)) => !traffic.is_answered_after(self.at),
            (Return::AfterAbsence, None) => {
                is_proxy || (!self.is_confirmed && now.since(self.at) < UNPROVEN_MOVE_MS)
            }
            (Return::Overruled | Return::OnTrial | Return::AfterTrial, _) => {
                self.has_silent_successor(successor, view)
            }
            (Return::Never, _) => false,
        }
    }

    /// Returns the record for `successor`, after `mac` has taken the address back from it.
    pub(super) fn after_return(
        self,
        ip: IpAddr,
        (mac, successor): (Mac, Mac),
        is_proxy: bool,
        view: &impl View,
        now: Millis,
    ) -> Option<Self> {
        let has_served = view
            .traffic((self.answered_path?, successor))?
            .is_answered_after(self.at);
        let is_late = now.since(self.at) >= UNPROVEN_MOVE_MS;
        // Without the agent, the host would have resolved the successor for all routers by now.
        let is_settled = is_late && (self.is_confirmed || view.host_mac(ip).is_some());
        let returns = match self.returns {
            _ if mac != self.mac => return None,
            // The successor is settled, so it is `mac` that must prove itself.
            Return::AfterAbsence if is_settled && !is_proxy => Return::AfterTrial,
            Return::Overruled if is_late && has_served => Return::AfterTrial,
            Return::AfterAbsence => Return::OnTrial,
            Return::Overruled if has_served => Return::OnTrial,
            Return::OnTrial => Return::AfterTrial,
            _ => return None,
        };
        Some(Self::new(
            (successor, mac),
            returns,
            self.answered_path,
            now,
        ))
    }
}

impl Entry {
    /// Whether the MAC that served has stopped replying, and its successor `mac` does not serve.
    pub(super) fn lacks_owner(&self, mac: Mac, view: &impl View) -> bool {
        self.replaced.is_some_and(|replaced| {
            replaced.returns == Return::AfterAbsence && replaced.has_silent_successor(mac, view)
        })
    }

    /// Whether the host has learnt a third MAC since the last move, which may be the new owner's.
    pub(super) fn has_newer_claim(&self, ip: IpAddr, view: &impl View, now: Millis) -> bool {
        self.replaced.is_some_and(|replaced| {
            // The reply to a check hides the host's MAC for a moment.
            let check = self
                .last_check
                .filter(|check| check.at > replaced.at && now.since(check.at) < REPLY_WINDOW_MS);
            let hidden = check.and_then(|check| check.candidates.in_use);
            hidden
                .into_iter()
                .chain(self.host_mac(ip, view, now))
                .any(|mac| {
                    mac != replaced.successor
                        && !replaced.has(mac)
                        && !replaced.has_silent_successor(mac, view)
                })
        })
    }

    /// Whether the new MAC of a move has only sent replies, as a proxy does.
    fn is_move_from_reply(&self, previous: State, event: Event) -> bool {
        match (previous, event) {
            (State::Verifying { .. }, _) => self.outage.is_some(),
            (_, Event::Stray(_, frame)) => frame <= Stray::EarlierReply,
            (
                State::Probing {
                    rival: Some(rival), ..
                },
                _,
            ) => rival.frame <= Stray::EarlierReply,
            _ => true,
        }
    }

    /// Remembers that `new` has replaced `old`. Unless the move is from a reply, `old` gets no
    /// further probes, and only its late reply counts.
    pub(super) fn record_replaced(
        &mut self,
        ip: IpAddr,
        (old, new): (Mac, Mac),
        (previous, event): (State, Event),
        view: &impl View,
        now: Millis,
    ) {
        // The Node object's MAC is asked first, so `old` may still serve.
        if matches!(previous, State::Verifying { .. })
            && view
                .static_binding(ip)
                .is_some_and(|binding| binding.node_mac == new)
            && has_answered(ip, [old, new], view)
        {
            self.replaced = Some(Replaced::new((old, new), Return::OnTrial, Some(ip), now));
            return;
        }

        let is_from_reply = self.is_move_from_reply(previous, event);
        let check = self
            .last_check
            .filter(|check| self.outage.is_some() || now.since(check.at) < 2 * REPLY_WINDOW_MS);
        let destination = check.map(|check| check.candidates.path.0);
        let answered_path =
            destination.filter(|destination| has_answered(*destination, [old, new], view));
        if let Some((_, evidence)) = check
            .and_then(|check| check.better)
            .filter(|(mac, evidence)| *mac == new && *evidence < Evidence::Current)
        {
            let was_latest = check.is_some_and(|check| check.candidates.is_latest);
            let (returns, path) = match evidence {
                Evidence::Announced => (Return::Never, answered_path),
                Evidence::Untried if destination == Some(ip) => (Return::AfterTrial, destination),
                _ if was_latest || evidence == Evidence::Untried => {
                    (Return::Overruled, destination)
                }
                _ => (Return::OnTrial, destination),
            };
            self.replaced = Some(Replaced::new((old, new), returns, path, now));
            return;
        }

        // If `old` only stood in for an earlier MAC, that MAC may still come back.
        let is_stand_in = self.lacks_owner(old, view);
        if let Some(earlier) = &mut self.replaced
            && earlier.mac != new
            && earlier.returns == Return::AfterAbsence
            && is_from_reply
        {
            earlier.successor = new;
            if earlier.mac == old || now.since(earlier.at) < REPLY_WINDOW_MS {
                return;
            }
            if is_stand_in {
                earlier.stand_in = Some((old, now));
                return;
            }
        }

        let mut replaced = Replaced::new((old, new), Return::AfterAbsence, answered_path, now);
        // A MAC that the node has learnt without us is no worse a guess than `old`.
        let was_in_use = check.is_some_and(|check| check.candidates.in_use == Some(new));
        if !is_from_reply || (was_in_use && answered_path.is_none()) {
            replaced.until = now.after(REPLY_WINDOW_MS);
            replaced.due = replaced.until;
        }
        self.replaced = Some(replaced);
    }

    /// Notes a replaced MAC that has stopped replying, and a successor that is confirmed.
    pub(super) fn update_replaced(&mut self, previous: State, event: Event, now: Millis) {
        if let Some(replaced) = &mut self.replaced
            && event == Event::Timeout(replaced.mac)
            && matches!(replaced.returns, Return::AfterTrial | Return::Overruled)
        {
            replaced.returns = Return::AfterAbsence;
        }
        let is_ours = previous.probed_mac().is_some()
            || self
                .last_check
                .map(|check| check.at)
                .max(self.requested_at)
                .is_some_and(|at| now.since(at) < MIN_PAUSE_MS);
        if let Some(replaced) = &mut self.replaced
            && event.sender() == Some(replaced.successor)
        {
            replaced.is_confirmed |=
                event.replier().is_none() || !(is_ours || now.since(replaced.at) < REPLY_WINDOW_MS);
        }
    }
}

/// Whether one of `macs` has ever answered traffic to `destination`, so that silence is evidence.
fn has_answered(destination: IpAddr, macs: [Mac; 2], view: &impl View) -> bool {
    macs.into_iter()
        .filter_map(|mac| view.traffic((destination, mac)))
        .any(|traffic| traffic.answers > 0)
}

impl NeighbourTable {
    /// Probes the entry's replaced MAC if that is due, or forgets it.
    pub(super) fn probe_replaced_mac(
        &mut self,
        ip: IpAddr,
        entry: &mut Entry,
        view: &impl View,
        now: Millis,
    ) {
        let Some(mut replaced) = entry.replaced.filter(|replaced| replaced.due <= now) else {
            return;
        };
        if replaced.until <= now {
            entry.replaced = None;
            return;
        }
        let pause_ms = (now.since(replaced.at) / 4).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
        replaced.due = now.after(pause_ms);
        entry.replaced = Some(replaced);

        let class = replaced
            .answered_path
            .map_or(Class::Replaced, |_| Class::Conflict);
        for mac in replaced.macs() {
            if self.asks_replaced_mac(ip, entry, mac, view, now) {
                self.updates.push(Update::Probe(Probe {
                    frames: 1,
                    retransmit_ms: SLOW_RETRANSMIT_MS,
                    ..Probe::new((ip, mac), Trigger::Replaced, class, now)
                }));
            }
        }
    }

    /// Whether the replaced `mac` gets a probe. If traffic can tell, the successor must fail first.
    pub(super) fn asks_replaced_mac(
        &self,
        ip: IpAddr,
        entry: &Entry,
        mac: Mac,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let Some(replaced) = entry.replaced.filter(|_| self.interval_ms.is_some()) else {
            return false;
        };
        let mut successors = view.macs_in_use(ip);
        successors.remove(&mac);
        let ranking = self.ranking(ip, entry, view, now);
        let is_silent = |successor: &Mac| {
            replaced.answered_path.is_none() || replaced.has_silent_successor(*successor, view)
        };
        successors.iter().any(is_silent)
            && successors
                .iter()
                .all(|successor| ranking.gives_back(mac, *successor))
    }

    /// Whether routers use a MAC for `ip` that does not answer the traffic which the replaced MAC
    /// answered.
    pub(crate) fn has_silent_successor(&self, ip: IpAddr, view: &impl View) -> bool {
        let replaced = self.entries.get(&ip).and_then(|entry| entry.replaced);
        replaced.is_some_and(|replaced| {
            let mut macs = view.macs_in_use(ip).into_iter();
            macs.any(|mac| replaced.has_silent_successor(mac, view))
        })
    }

    /// Whether `mac` has lost `ip` to another MAC within the last ten minutes.
    #[must_use]
    pub fn is_replaced(&self, ip: IpAddr, mac: Mac) -> bool {
        let replaced = self.entries.get(&ip).and_then(|entry| entry.replaced);
        replaced.is_some_and(|replaced| replaced.has(mac))
    }
}
