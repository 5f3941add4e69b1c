//! Chooses the MAC to ask and to take, from one ranking of the evidence.
//!
//! A probe is a write: its reply changes each router that gets it, and the host's own entry. A reply
//! proves only that a MAC is there, because a former holder and a proxy reply too. Only answers to
//! traffic prove that a MAC serves.

use std::{iter, net::IpAddr};

use super::{
    NeighbourTable, Path, REPLY_WINDOW_MS, Stray, Trigger, View,
    entry::{Entry, MAX_PAUSE_MS, RECENT_MS},
    states::{LATE_WRITE_MS, State},
};
use crate::{base::time::Millis, ids::Mac};

/// How long an announced MAC may answer nothing before another one overrules it.
const START_MS: u64 = 10_000;
/// Linux probes a MAC that it has learnt from an announcement or a request after 5 s of use.
const HOST_PROBE_DELAY_MS: u64 = 6_000;
/// How long the view may take to show an announcement.
const ANNOUNCEMENT_LAG_MS: u64 = 2_200;

/// What speaks for a MAC, from the strongest evidence to the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// The MAC answers traffic, and is also [`Self::Announced`].
    AnnouncedAndAnswers,
    /// The MAC answers traffic now.
    Answers,
    /// The agent has replaced the MAC, and its successor has not been seen to serve.
    Replaced,
    /// The current MAC has failed, and this one gets one trial. It is a next hop's previous MAC, or
    /// has sent a claim that the agent has kept from taking effect.
    Untried,
    /// The MAC has sent the last frame for all routers, and some have missed that frame.
    Announced,
    /// The MAC is the one in question.
    Current,
    /// The host or another router has the MAC.
    InUse,
    Nothing,
    /// The MAC is another next hop's, as a proxy's usually is.
    OtherRouter,
}

/// The MACs that compete with the MAC of `path`. A check keeps the set from before its first probe,
/// because replies overwrite the rows and the host's entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidates {
    pub(super) path: Path,
    /// Whether the node would end on the MAC of `path` without the agent.
    pub(super) is_latest: bool,
    /// Whether that MAC has just been announced, and may still be starting to serve.
    is_starting: bool,
    announced: Option<Mac>,
    untried: Option<Mac>,
    /// The best other MAC that the host or a router has.
    pub(super) in_use: Option<Mac>,
}

impl Candidates {
    /// The MAC of `path`, without competitors.
    pub(super) const fn only(path: Path) -> Self {
        Self {
            path,
            is_latest: false,
            is_starting: false,
            announced: None,
            untried: None,
            in_use: None,
        }
    }
}

/// Ranks the MACs of one address at one moment.
pub(super) struct Ranking<'a, V> {
    pub(super) table: &'a NeighbourTable,
    pub(super) ip: IpAddr,
    pub(super) entry: &'a Entry,
    pub(super) view: &'a V,
    pub(super) now: Millis,
}

impl<V: View> Ranking<'_, V> {
    /// Returns the best of `others` if it ranks above `first`. Of equal MACs, the earlier one wins.
    pub(super) fn choose(
        &self,
        candidates: Candidates,
        first: Mac,
        others: impl IntoIterator<Item = Mac>,
    ) -> Option<(Mac, Evidence)> {
        let mut others = others.into_iter().filter(|mac| *mac != first).peekable();
        others.peek()?;
        iter::once(first)
            .chain(others)
            .map(|mac| (mac, self.evidence(candidates, mac)))
            .min_by_key(|(_, evidence)| *evidence)
            .filter(|(mac, _)| *mac != first)
    }

    fn evidence(&self, candidates: Candidates, mac: Mac) -> Evidence {
        let Self {
            table,
            ip,
            entry,
            view,
            now,
        } = *self;
        let (destination, current) = candidates.path;
        let traffic = |mac| view.traffic((destination, mac)).unwrap_or_default();
        let answers = if mac == current {
            traffic(mac).is_answered(now)
        } else {
            !candidates.is_starting && traffic(mac).is_answered_beside(&traffic(current), now)
        };
        let is_announced = candidates.announced == Some(mac);
        let is_proxy = || table.next_hops.is_other_router(ip, current);
        let replaced = entry
            .replaced
            .filter(|_| !entry.has_newer_claim(ip, view, now));

        if answers && is_announced {
            Evidence::AnnouncedAndAnswers
        } else if answers {
            Evidence::Answers
        } else if replaced
            .is_some_and(|replaced| replaced.may_return(mac, current, is_proxy(), view, now))
        {
            Evidence::Replaced
        } else if candidates.untried == Some(mac) {
            Evidence::Untried
        } else if is_announced && traffic(current).silent_since.is_some() {
            Evidence::Announced
        } else if mac == current && !entry.lacks_owner(mac, view) {
            Evidence::Current
        } else if candidates.in_use == Some(mac) {
            Evidence::InUse
        } else if table.next_hops.is_other_router(ip, mac) {
            Evidence::OtherRouter
        } else {
            Evidence::Nothing
        }
    }

    /// Returns the MAC that a check asks in place of the current one, if any. A replaced MAC
    /// has probes of its own.
    pub(super) fn mac_to_ask(&self, candidates: Candidates) -> Option<(Mac, Evidence)> {
        let Candidates {
            path: (_, current),
            announced,
            untried,
            in_use,
            ..
        } = candidates;
        self.choose(
            candidates,
            current,
            [announced, untried, in_use].into_iter().flatten(),
        )
        .filter(|(_, evidence)| *evidence <= Evidence::InUse && *evidence != Evidence::Replaced)
    }

    /// Whether a check without a better MAC must wait, because the node is about to choose by itself.
    /// A reply would overwrite rows that OVN is still writing, or put off the host's own probe.
    pub(super) fn is_settling(&self, candidates: Candidates) -> bool {
        let (ip, entry, view, now) = (self.ip, self.entry, self.view, self.now);
        let (destination, current) = candidates.path;
        let host_mac = candidates
            .in_use
            .and_then(|_| entry.host_mac(ip, view, now));
        let host_traffic = host_mac
            .and_then(|mac| view.traffic((destination, mac)))
            .filter(|seen| seen.answers == 0);
        host_traffic
            .and_then(|seen| seen.silent_since)
            .is_some_and(|at| now.since(at) < HOST_PROBE_DELAY_MS)
            || entry
                .just_announced(now)
                .is_some_and(|mac| mac != current && !view.is_mirrored(ip, mac))
    }

    /// Whether `mac` gets back the address that it has lost to `current`, if it replies.
    pub(super) fn gives_back(&self, mac: Mac, current: Mac) -> bool {
        let replaced = self.entry.replaced.filter(|replaced| replaced.has(mac));
        replaced.is_some_and(|replaced| {
            let path = (replaced.answered_path.unwrap_or(self.ip), current);
            let path = self
                .table
                .next_hops
                .deciding_path(self.ip, path, self.view, self.now);
            let choice = self.choose(Candidates::only(path), current, [mac]);
            choice.is_some_and(|(_, evidence)| evidence <= Evidence::Replaced)
        })
    }

    /// Collects the MACs that compete with the MAC of `path`.
    pub(super) fn candidates(&self, path: Path) -> Candidates {
        let Self {
            table,
            ip,
            entry,
            view,
            now,
        } = *self;
        let path @ (_, current) = table.next_hops.deciding_path(ip, path, view, now);
        let host_mac = entry.host_mac(ip, view, now);
        let in_rows = view.macs_in_use(ip);

        let mut candidates = Candidates {
            announced: self.partly_missed_mac(path, host_mac, in_rows.len()),
            untried: self
                .overruled_claimant(path, host_mac)
                .or_else(|| self.previous_next_hop(path)),
            ..Candidates::only(path)
        };
        let is_announced = candidates.announced == Some(current);
        let announced_at = view
            .last_announcement(ip)
            .filter(|(mac, _)| *mac == current)
            .map(|(_, at)| at);
        let started_at = || {
            view.traffic(path)
                .and_then(|seen| seen.silent_since)
                .max(announced_at)
        };
        candidates.is_latest = is_announced || host_mac == Some(current);
        candidates.is_starting =
            is_announced && started_at().is_some_and(|at| now.since(at) < START_MS);
        let mut others = host_mac
            .into_iter()
            .chain(in_rows)
            .filter(|mac| *mac != current);
        candidates.in_use = others.next().map(|first| {
            self.choose(candidates, first, others)
                .map_or(first, |(mac, _)| mac)
        });
        candidates
    }

    /// Returns the sender of the last frame for all routers, if some of them may have missed it.
    ///
    /// The host learns from that frame without a meter. It also learns from stray frames, but no
    /// follower does. A mirror lets no router miss a frame.
    fn partly_missed_mac(
        &self,
        path: Path,
        host_mac: Option<Mac>,
        macs_in_rows: usize,
    ) -> Option<Mac> {
        let Self {
            table,
            ip,
            entry,
            view,
            now,
        } = *self;
        // Without steering, the table gets all announcements only for next hops.
        let announced = match entry.just_announced(now).filter(|_| table.is_next_hop(ip)) {
            None if macs_in_rows < 2 => return None,
            None => view.last_announcement(ip).and_then(|(mac, at)| {
                let is_valid = now.since(at) < MAX_PAUSE_MS && !table.is_replaced(ip, mac);
                (is_valid && view.follower_has(ip, mac)).then_some(mac)
            }),
            mac => mac,
        };
        let mac = match announced {
            Some(mac) => host_mac
                .is_none_or(|host_mac| host_mac == mac)
                .then_some(mac),
            // A path that has stopped need not wait until the view shows the announcement.
            None => host_mac.filter(|mac| {
                view.follower_has(ip, *mac)
                    && (*mac == path.1 || view.traffic(path).is_some_and(|seen| seen.answers > 0))
            }),
        };
        mac.filter(|mac| !view.is_mirrored(ip, *mac))
    }

    /// Returns a MAC that claimed the address about when `path` stopped answering, if static bindings
    /// or the reply to a probe have overruled that claim.
    fn overruled_claimant(&self, path: Path, host_mac: Option<Mac>) -> Option<Mac> {
        let (ip, entry, view) = (self.ip, self.entry, self.view);
        let (destination, current) = path;
        let traffic = view.traffic(path).filter(|seen| seen.answers > 0)?;
        let since = traffic
            .silent_since
            .filter(|at| traffic.has_failed_since(*at))?;
        if view.static_binding(ip).is_some() {
            let (mac, at) = entry.follower_frame?;
            return (since.since(at) < RECENT_MS).then_some(mac);
        }

        // Without steering, only the view shows a request for the node, and late.
        let claim = view.other_claim(ip, current).filter(|claim| {
            !claim.is_local
                && since.since(claim.at) < REPLY_WINDOW_MS
                && !view.is_mirrored(ip, claim.mac)
        })?;
        let is_overwritten = entry.last_check?.at.after(REPLY_WINDOW_MS) > claim.at
            && host_mac.is_some()
            && !view.macs_in_use(ip).contains(&claim.mac);
        let may_be_proxy = entry.requested_at.is_some_and(|at| at >= since);
        let is_tried = view.traffic((destination, claim.mac))?.is_in_use(since);
        (is_overwritten && !may_be_proxy && !is_tried).then_some(claim.mac)
    }

    /// Returns the previous MAC of a next hop whose `path` has forwarded nothing for long enough.
    /// Other neighbours are exempt, because a database's writes could go to a former primary.
    fn previous_next_hop(&self, path: Path) -> Option<Mac> {
        let (table, ip, view) = (self.table, self.ip, self.view);
        let (destination, _) = path;
        let current = view.traffic(path).filter(|seen| seen.is_in_use(self.now))?;
        let silent_since = current.silent_since?;
        let mac = table
            .next_hops
            .previous_mac(ip)
            .filter(|_| destination.is_unspecified())?;
        let previous = view.traffic((destination, mac))?;
        // If answers still come from the previous MAC, the current one may well be forwarding.
        let answered_at = previous.answered_at?;
        let is_due = current.sent_at.since(silent_since.max(answered_at)) >= START_MS;
        (is_due && !previous.has_failed_since(answered_at)).then_some(mac)
    }
}

impl NeighbourTable {
    pub(super) const fn ranking<'a, V>(
        &'a self,
        ip: IpAddr,
        entry: &'a Entry,
        view: &'a V,
        now: Millis,
    ) -> Ranking<'a, V> {
        Ranking {
            table: self,
            ip,
            entry,
            view,
            now,
        }
    }

    pub(super) fn has_better_mac(
        &self,
        path @ (ip, _): Path,
        view: &impl View,
        now: Millis,
    ) -> bool {
        let entry = self.entries.get(&ip).copied().unwrap_or_default();
        let ranking = self.ranking(ip, &entry, view, now);
        ranking.mac_to_ask(ranking.candidates(path)).is_some()
    }

    /// Returns the MAC that the running check of `ip` asks in place of the checked one.
    pub(crate) fn better_mac(&self, ip: IpAddr) -> Option<Mac> {
        let entry = self
            .entries
            .get(&ip)
            .filter(|entry| entry.state.check().is_some())?;
        entry.last_check?.better.map(|(mac, _)| mac)
    }

    pub(crate) fn is_just_announced(&self, ip: IpAddr, mac: Mac, now: Millis) -> bool {
        self.entries
            .get(&ip)
            .is_some_and(|entry| entry.just_announced(now) == Some(mac))
    }

    /// Returns the MAC that the host has for `ip`, unless a stray reply has just put it there.
    pub(crate) fn host_mac(&self, ip: IpAddr, view: &impl View, now: Millis) -> Option<Mac> {
        let entry = self.entries.get(&ip)?;
        let mac = entry.host_mac(ip, view, now)?;
        let is_stray = matches!(entry.state, State::Probing { trigger: Trigger::Conflict, rival: Some(rival), .. } if rival.mac == mac && rival.frame <= Stray::EarlierReply);
        (!is_stray
            || entry
                .host_frame
                .is_some_and(|(frame, _)| frame.sender() == Some(mac)))
        .then_some(mac)
    }

    /// Returns the neighbours that only the host reaches on the silent `path`, each with the routers'
    /// MAC if that answers. The host's own probe would otherwise give the silent MAC to all routers.
    pub(crate) fn better_macs_for_host(
        &self,
        path: Path,
        view: &impl View,
        now: Millis,
    ) -> Vec<Path> {
        let (destination, current) = path;
        let neighbours = if destination.is_unspecified() {
            view.next_hops()
        } else {
            [destination].into()
        };
        let better = |ip: IpAddr| {
            view.host_mac(ip)
                .filter(|mac| *mac == current && ip.is_ipv4() == destination.is_ipv4())?;
            let entry = self.entries.get(&ip).copied().unwrap_or_default();
            let path @ (destination, _) = self.next_hops.deciding_path(ip, path, view, now);
            let (mac, evidence) = self.ranking(ip, &entry, view, now).choose(
                Candidates::only(path),
                current,
                view.macs_in_use(ip),
            )?;
            // A MAC that has claimed the address may be its new holder.
            let has_claimed = entry
                .host_frame
                .is_some_and(|(frame, _)| frame.sender() == Some(current))
                || view
                    .last_announcement(ip)
                    .is_some_and(|(mac, at)| mac == current && now.since(at) < MAX_PAUSE_MS);
            let is_proven = !has_claimed
                && view.traffic((destination, mac))?.silent_since.is_none()
                && now.since(view.traffic(path)?.silent_since?) > ANNOUNCEMENT_LAG_MS;
            (evidence == Evidence::Answers && is_proven).then_some((ip, mac))
        };
        neighbours.into_iter().filter_map(better).collect()
    }

    /// Returns the MAC that the source has for `ip`, if it has learnt it from a frame that it gets
    /// without steering too.
    pub(crate) fn source_mac(&self, ip: IpAddr, view: &impl View, now: Millis) -> Option<Mac> {
        let (mac, at) = self.entries.get(&ip)?.source_frame?;
        (now.since(at) < LATE_WRITE_MS || view.row_mac(ip, None) == Some(mac)).then_some(mac)
    }
}
