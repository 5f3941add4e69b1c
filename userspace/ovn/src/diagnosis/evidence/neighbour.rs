//! What the wire shows of one neighbour: which MACs claim its address, and whether they belong together or conflict.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
    iter::repeat_n,
};

use super::{
    Claim, SenderCounts, are_forwarders,
    claim::RECENT_MS,
    dispute::{Broadcast, Dispute, DisputeKind, SETTLED_MS},
    reply_balance::Replies,
};
use crate::{base::time::Millis, ids::Mac};

/// Maximum number of MACs that are kept for one neighbour. A group of routers that share load has up to eight.
const MAX_CLAIMS: usize = 8;
/// Number of MAC changes within [`DISPUTE_MS`] from which an address is disputed.
const DISPUTE_CHANGES: usize = 5;
const DISPUTE_MS: u64 = 60_000;
/// Number of MAC changes within [`RECENT_MS`] from which an address is disputed, if both MACs keep sending.
const OVERLAPPING_CHANGES: usize = 3;
/// A frame that leaves by the uplink within this time after a frame of the same MAC came in by another port is a copy,
/// in ms.
const FORWARDED_MS: u64 = 2_000;
/// Maximum time between two hosts' replies to the same request, in ms.
const SAME_REQUEST_MS: u64 = 200;
/// Two claims within this time count as simultaneous, in ms.
const SIMULTANEOUS_MS: u64 = 1_000;
/// Time after which a sender repeats a request, in ms. A reading may fall between the two.
const REPEAT_MS: u64 = 1_000;

/// Number of MAC changes in replies from which routers count as sharing load. A failover and a failback are two
/// changes.
const SHARING_CHANGES: usize = 3;
/// How long a reply counts as evidence, in ms: twice the time after which OVN-Kubernetes lets a row expire.
const REPLY_VALID_MS: u64 = 600_000;

/// The MACs that have claimed one IP address in ARP or NDP frames, and whether they share the address or conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Neighbour {
    /// The claims of the address, the latest first. One MAC can have several, such as one for each port.
    pub claims: Vec<Claim>,
    /// The time of the last reading at which the address had a new MAC. Its first MAC counts too, except in the table's
    /// first reading.
    pub changed: Option<Millis>,
    /// Which MAC last sent a request or an announcement, and which a reply. A host with several ports may use one for
    /// each (`balance-alb` bonds do).
    senders: [Option<Mac>; 2],
    /// The MAC that `senders` last changed to, and the time of that reading.
    moved: Option<(Mac, Millis)>,
    /// The times of the MAC changes within [`DISPUTE_MS`]. A reading that shows a duplicate address counts as at least
    /// one change.
    mac_changes: VecDeque<Millis>,
    /// The times of the MAC changes within `RECENT_MS` at which the former MAC kept sending.
    overlaps: VecDeque<Millis>,
    /// The current series of replies from changing MACs, with one reply for each request.
    sharing: Option<Sharing>,
    /// The last reading at which several MACs had replied to one request.
    duplicated: Option<Millis>,
    dispute: Option<Box<Dispute>>,
    /// A request to all hosts during the dispute, whose replies are not judged yet.
    broadcast: Option<Broadcast>,
    /// The last reading, if the address was disputed, and neither a router nor the host had its MAC.
    unresolved: Option<Millis>,
}

/// A series of replies from changing MACs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sharing {
    /// The time of the last reply from the first MAC of the series.
    since: Millis,
    changes: usize,
    /// The time of the reading with the last change.
    last: Millis,
}

/// How the sender of one kind of frames has changed within a reading.
#[derive(Clone, Copy, Debug, Default)]
struct Changes {
    /// A lower bound for how often the sending MAC has changed.
    count: usize,
    /// Whether the former host went on sending.
    is_overlap: bool,
}

impl Neighbour {
    /// The MAC address that claimed the address last.
    #[must_use]
    pub fn mac(&self) -> Option<Mac> {
        self.claims.first().map(|claim| claim.mac)
    }

    /// Whether several hosts have the address: they claim it in turn, or reply to one request.
    #[must_use]
    pub fn is_disputed(&self, now: Millis) -> bool {
        self.dispute(now).is_some()
    }

    pub(crate) fn dispute(&self, now: Millis) -> Option<&Dispute> {
        self.dispute
            .as_deref()
            .filter(|dispute| dispute.is_open(now))
    }

    /// Notes that a request for the address has gone to all hosts between these times.
    pub(super) fn note_broadcast(&mut self, after: Millis, before: Millis) {
        if self.is_disputed(before) {
            self.broadcast.get_or_insert(Broadcast { after, before });
        }
    }

    /// Looks for the repair of a dispute. `is_resolved` is whether a router or the host has the address's MAC. If none had
    /// it at the last reading, `last_request` was no unicast probe.
    pub(super) fn follow_repair(
        &mut self,
        is_resolved: bool,
        last_request: Option<Millis>,
        now: Millis,
    ) {
        let unresolved = self.unresolved.take();
        if !is_resolved {
            self.unresolved = Some(now);
        }
        if let Some((after, last)) = unresolved.zip(last_request)
            && last >= after
        {
            self.note_broadcast(after, last);
        }
        if let Some(dispute) = &mut self.dispute {
            self.broadcast
                .take_if(|request| dispute.check_repair(&self.claims, *request, now));
        }
    }

    /// Starts or renews the dispute. Without `is_conclusive`, the reading has only one more change of the MAC.
    fn note_dispute(&mut self, is_conclusive: bool, now: Millis) {
        let former = self.dispute.take().filter(|former| former.is_open(now));
        let is_flapping = |macs: &BTreeSet<Mac>| {
            let announcers = self.macs(|claim| {
                claim
                    .announced
                    .is_some_and(|at| now.since(at) <= DISPUTE_MS)
            });
            // Hosts that send at the same time change the MAC several times in a reading. So does one long reading.
            let readings = self.mac_changes.iter().collect::<BTreeSet<_>>().len();
            readings >= OVERLAPPING_CHANGES
                && readings + 1 >= self.mac_changes.len()
                && macs.is_subset(&announcers)
        };
        let new = |kind, macs| Dispute {
            kind,
            macs,
            changes: self.changes(now),
            at: now,
            is_repaired: false,
        };

        let rivals = self.rivals(now);
        let dispute = match former {
            _ if self.duplicated == Some(now) => new(DisputeKind::TwoReplies, self.duplicates()),
            Some(former)
                if !is_conclusive
                    || former.kind == DisputeKind::TwoReplies && former.awaits_repair() =>
            {
                Dispute { at: now, ..*former }
            }
            _ if is_flapping(&rivals) => new(DisputeKind::Flapping, rivals),
            _ => new(DisputeKind::Concurrent, rivals),
        };
        self.dispute = Some(Box::new(dispute));
    }

    /// The MACs that have claimed the address within `DISPUTE_MS + SETTLED_MS`, even if it is not disputed.
    fn rivals(&self, now: Millis) -> BTreeSet<Mac> {
        self.macs(|claim| now.since(claim.last) <= DISPUTE_MS + SETTLED_MS)
    }

    /// The MACs whose last reply is at most `RECENT_MS` older than the last duplicate reply.
    fn duplicates(&self) -> BTreeSet<Mac> {
        let last = self.claims.iter().map(|claim| claim.last_answer).max();
        let last = last.flatten().min(self.duplicated).unwrap_or_default();
        self.macs(|claim| {
            claim
                .last_answer
                .is_some_and(|at| last.since(at) < RECENT_MS)
        })
    }

    /// A lower bound for the MAC changes within `DISPUTE_MS`, and the seconds since the first, plus 2 for its reading.
    pub(crate) fn changes(&self, now: Millis) -> (usize, u64) {
        let first = self
            .mac_changes
            .front()
            .map_or(0, |first| now.since(*first));
        // A change is noted at the end of its reading.
        (self.mac_changes.len(), first.div_ceil(1_000) + 2)
    }

    /// When a host last sent a reply or an announcement for the address.
    pub(crate) fn last_reply(&self) -> Option<Millis> {
        let replies = self.claims.iter();
        let replies = replies.map(|claim| claim.last_answer.max(claim.announced));
        replies.max().flatten()
    }

    /// The MACs that serve the address together, if there are several: routers that reply in turn, or a pair of
    /// switches or a bond that replies with one MAC and sends requests from others.
    pub(crate) fn same_host_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let mut macs = self.sharing_macs(now);
        if let Some((replier, requesters)) = self.requesters(now) {
            let overlaps_replier = |claim: &Claim| {
                Some(claim.first) < replier.last_answer && claim.last > replier.first
            };
            // A host that has appeared after the last reply may have taken the address over, and one that has been
            // silent since the first reply may have lost it.
            if requesters.len() > 1 || !self.macs(overlaps_replier).is_disjoint(&requesters) {
                macs.extend(requesters.into_iter().chain([replier.mac]));
            }
        }
        macs
    }

    /// The latest claim that routers can learn from. A multicast MAC counts only if it is not the Ethernet source,
    /// since Open vSwitch and OVN drop such frames.
    pub(crate) fn holder(&self) -> Option<&Claim> {
        let mut claims = self.claims.iter();
        claims.find(|claim| claim.is_proxied || !claim.mac.is_multicast())
    }

    /// The MACs that are not known to be old: that of [`holder`](Self::holder), those that serve the address with it,
    /// and those that claimed the address at nearly the same time.
    pub(crate) fn current_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let Some(holder) = self.holder() else {
            return BTreeSet::new();
        };
        let mut macs = self.macs(|claim| {
            holder.last.since(claim.last) < SIMULTANEOUS_MS || are_forwarders(holder.mac, claim.mac)
        });
        let shared = self.same_host_macs(now);
        if shared.contains(&holder.mac) {
            macs.extend(shared);
        }
        macs
    }

    fn macs(&self, is_wanted: impl Fn(&Claim) -> bool) -> BTreeSet<Mac> {
        let claims = self.claims.iter().filter(|claim| is_wanted(claim));
        claims.map(|claim| claim.mac).collect()
    }

    /// The MACs that reply in turn.
    fn sharing_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let Some(sharing) = self
            .sharing
            .filter(|series| series.changes >= SHARING_CHANGES)
        else {
            return BTreeSet::new();
        };
        let is_member = |at: Millis| at >= sharing.since && now.since(at) < REPLY_VALID_MS;
        let macs = self.macs(|claim| claim.last_answer.is_some_and(is_member));
        if macs.len() > 1 {
            macs
        } else {
            BTreeSet::new()
        }
    }

    /// The claim that replied last, and the MACs that send only requests. `None` if the replier sends requests too, or
    /// there is no reply within `REPLY_VALID_MS`.
    fn requesters(&self, now: Millis) -> Option<(&Claim, BTreeSet<Mac>)> {
        let replier = self.claims.iter().max_by_key(|claim| claim.last_answer)?;
        let requesting = self.macs(|claim| claim.frames[0] > 0);
        if now.since(replier.last_answer?) >= REPLY_VALID_MS || requesting.contains(&replier.mac) {
            return None;
        }
        let owners = self.macs(|claim| claim.frames[1] + claim.frames[2] > 0);
        Some((replier, &requesting - &owners))
    }

    /// Whether a new MAC, first seen around `before` or later, and an older MAC have replied to the same request. In a
    /// failover the older MAC is silent.
    fn has_two_answers(&self, before: Millis) -> bool {
        let mut answers = self
            .claims
            .iter()
            .filter(|claim| before.since(claim.first) < REPEAT_MS)
            .filter_map(|new| Some((new, new.last_answer?)));
        answers.any(|(new, answer)| {
            let is_same = |at: Millis| {
                at > new.first && at.since(answer).max(answer.since(at)) < SAME_REQUEST_MS
            };
            let mut others = self.claims.iter().filter(|other| other.mac != new.mac);
            others.any(|other| other.first <= new.first && other.last_answer.is_some_and(is_same))
        })
    }

    /// Adds one sender's counts, and returns its requests, replies and announcements since the last reading, `before`.
    pub(crate) fn note(&mut self, claimed: &SenderCounts, before: Option<Millis>) -> [u64; 3] {
        // A frame that came in by one port and left by the uplink counts once.
        let is_forwarded = |claim: &&mut Claim| {
            (claim.mac == claimed.mac && claim.port.is_some() && claimed.port.is_none())
                && claimed.last.since(claim.last) < FORWARDED_MS
        };
        if let Some(claim) = self.claims.iter_mut().find(is_forwarded) {
            claim.has_left = true;
            return [0; 3];
        }
        let is_same = |claim: &&mut Claim| {
            (claim.mac, claim.is_proxied) == (claimed.mac, claimed.is_proxied)
                && claim.port == claimed.port
        };
        if let Some(claim) = self.claims.iter_mut().find(is_same) {
            return claim.update(claimed);
        }
        if self.claims.len() < MAX_CLAIMS {
            self.claims.push(Claim::of(claimed, before));
        } else if let Some(oldest) = self.claims.iter_mut().min_by_key(|claim| claim.last)
            && oldest.last <= claimed.last
        {
            *oldest = Claim::of(claimed, before);
        }
        claimed.frames
    }

    /// Detects MAC changes, load sharing and disputes in the frames since the last reading, `before`. Also sorts
    /// `claims`, and resets their counts of new frames.
    pub(crate) fn follow(&mut self, replies: Replies, before: Option<Millis>, now: Millis) {
        let former = self.mac();
        self.claims
            .sort_by_key(|claim| Reverse((claim.last, claim.first)));
        let senders = self.macs(|claim| claim.new != [0; 3]);
        let announcers = self.macs(|claim| claim.new[2] > 0);
        let [former_announcer, former_replier] = self.senders;

        // Requests of routers that serve the address together are no claims against each other.
        let mut shared_macs = self.sharing_macs(now);
        if let Some((_, requesters)) = self.requesters(now)
            && requesters.len() > 1
        {
            shared_macs.extend(requesters);
        }
        let unsolicited = self.update_sender(false, before, now, |claim| {
            claim.new[2] > 0 || claim.new[0] > 0 && !shared_macs.contains(&claim.mac)
        });
        let mut replied = self.update_sender(true, before, now, |claim| claim.new[1] > 0);
        for claim in &mut self.claims {
            claim.new = [0; 3];
        }

        // The first reading has frames of unknown order.
        let Some(before) = before else { return };
        if former != self.mac() || senders.len() > 1 && unsolicited.count + replied.count > 0 {
            self.changed = Some(now);
        }

        let was_duplicate = self
            .duplicated
            .is_some_and(|at| now.since(at) < REPLY_VALID_MS);
        let mut is_duplicate = false;
        match replies {
            Replies::OneEach => {
                self.note_sharing(std::mem::take(&mut replied).count, former_replier, now);
            }
            Replies::Early => replied = Changes::default(),
            Replies::TwoForOne { is_prompt } => {
                self.duplicated = Some(now);
                is_duplicate = is_prompt || was_duplicate || self.has_two_answers(before);
            }
            Replies::Unsolicited => is_duplicate = self.has_two_answers(before),
        }

        let both = [unsolicited, replied];
        let mac_changes = unsolicited
            .count
            .max(replied.count)
            .max(usize::from(is_duplicate));
        let overlaps = both.iter().filter(|changes| changes.is_overlap);
        let overlaps = overlaps.map(|changes| changes.count).max().unwrap_or(0);
        self.mac_changes.extend(repeat_n(now, mac_changes));
        self.mac_changes.retain(|at| now.since(*at) <= DISPUTE_MS);
        self.overlaps.extend(repeat_n(now, overlaps));
        self.overlaps.retain(|at| now.since(*at) <= RECENT_MS);

        let is_frequent =
            self.mac_changes.len() >= DISPUTE_CHANGES || self.overlaps.len() >= OVERLAPPING_CHANGES;
        if is_duplicate || mac_changes > 0 && (is_frequent || self.is_disputed(now)) {
            self.note_dispute(is_duplicate || is_frequent, now);
        }

        // Unicast probes of two hosts with one address get one reply each, too.
        let is_failover = announcers.iter().any(|mac| Some(*mac) != former_announcer);
        if is_failover || was_duplicate || self.is_disputed(now) {
            self.sharing = None;
        }
    }

    /// Stores the MAC of the last reply if `is_reply`, or else of the last request or announcement, and returns how
    /// often that MAC has changed. `has_sent` selects the claims with such a frame.
    fn update_sender(
        &mut self,
        is_reply: bool,
        before: Option<Millis>,
        now: Millis,
        has_sent: impl Fn(&Claim) -> bool,
    ) -> Changes {
        let mut senders = self.claims.iter().filter(|claim| has_sent(claim));
        let Some(last) = senders.next() else {
            return Changes::default();
        };
        let other = senders.find(|claim| claim.mac != last.mac);
        let [announcer, replier] = &mut self.senders;
        let slot = if is_reply { replier } else { announcer };
        let former = slot.replace(last.mac);

        // In a failover the old host has stopped before the new one begins.
        let is_failover = other.is_some_and(|other| other.last < last.first);
        let is_new = before.is_some_and(|before| last.first >= before);
        // One move shows in the announcements, and again in the next reply.
        let is_counted = self.moved.is_some_and(|(to, at)| {
            let mut others = self.claims.iter().filter(|claim| claim.mac != to);
            to == last.mac && others.all(|claim| claim.last < at)
        });

        let count = match other {
            _ if is_counted && other.is_none() => 0,
            // The order was old MAC, new MAC, old MAC, new MAC.
            Some(other)
                if is_new
                    && former == Some(other.mac)
                    && other.last.since(last.first) >= SAME_REQUEST_MS =>
            {
                3
            }
            _ if is_failover || former.is_some_and(|former| former != last.mac) => 1,
            // The address moved to another MAC and back.
            Some(other) if former.is_some() || is_new && other.last > last.first => 2,
            Some(_) => 1,
            None => 0,
        };
        if count > 0 {
            self.moved = Some((last.mac, now));
        }
        Changes {
            count,
            is_overlap: other.is_some() && !is_failover,
        }
    }

    /// Adds `changes` of the replying MAC to the load-sharing series. `former` is the MAC that replied before them.
    fn note_sharing(&mut self, changes: usize, former: Option<Mac>, now: Millis) {
        if changes == 0 {
            return;
        }
        let new_series = || {
            let claims = self.claims.iter();
            let claims = claims.filter(|claim| former.is_none_or(|former| former == claim.mac));
            Sharing {
                since: claims
                    .filter_map(|claim| claim.last_answer)
                    .min()
                    .unwrap_or(now),
                changes: 0,
                last: now,
            }
        };
        let sharing = self
            .sharing
            .filter(|sharing| now.since(sharing.last) < REPLY_VALID_MS)
            .unwrap_or_else(new_series);
        self.sharing = Some(Sharing {
            changes: sharing.changes.saturating_add(changes),
            last: now,
            ..sharing
        });
    }

    pub(crate) fn last(&self) -> Millis {
        self.claims.first().map_or(Millis(0), |claim| claim.last)
    }

    /// The time from the neighbour's first frame to its last, in ms.
    pub(crate) fn lifetime(&self) -> u64 {
        let first = self.claims.iter().map(|claim| claim.first).min();
        first.map_or(0, |first| self.last().since(first))
    }
}
