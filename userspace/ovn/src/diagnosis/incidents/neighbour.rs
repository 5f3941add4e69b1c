//! What the wire shows of one neighbour: which MACs claim its address, and whether they are one host's or rivals.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
    iter::repeat_n,
    ops::Deref,
};

use super::{
    SenderCounts,
    replies::{Replies, are_forwarders},
};
use crate::{base::time::Millis, ids::Mac};

/// How many MAC addresses of one neighbour are kept: a group of routers that share load has up to eight.
const MAX_CLAIMS: usize = 8;
/// Two hosts have one address if it changes hands this often within [`DISPUTE_MS`].
const TURNS: usize = 5;
const DISPUTE_MS: u64 = 60_000;
/// Two hosts have one address also if it changes hands this often within [`RECENT_MS`], while both send.
const QUICK_TURNS: usize = 3;
/// A host of this node whose frames leave was not seen on another port for so long.
const FORWARDED_MS: u64 = 2_000;
/// A host that was seen within this time is there.
pub(super) const RECENT_MS: u64 = 10_000;
/// Hosts that answer one request do so within this time.
const TOGETHER_MS: u64 = 200;
/// Claims this close to each other have no order.
const SAME_MS: u64 = 1_000;
/// A request is repeated within this time. A reading may fall between the two.
const REPEAT_MS: u64 = 1_000;
/// A dispute is over when the address has stayed with one host for so long.
const SETTLED_MS: u64 = 12_000;
/// Routers share load if the MAC of their replies has changed this often. A failover and a failback are two changes.
const SHARING_CHANGES: usize = 3;
/// How long a reply shows something of its host: twice the time after which OVN-Kubernetes lets a row expire.
const REPLY_VALID_MS: u64 = 600_000;

/// A MAC address that claims a neighbour's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// All readings together: the frames go on if the program has counted from zero again.
    total: SenderCounts,
    /// What the program had counted at the last reading.
    counted: [u64; 3],
    /// What it has counted since then.
    new: [u64; 3],
    /// The time of the last reading's last frame, if that reading had an announcement.
    announced: Option<Millis>,
    /// Whether its frames have also left by the uplink.
    has_left: bool,
}

/// A neighbour on the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Neighbour {
    /// The MAC addresses that claim it, the one that did so last in front.
    pub claims: Vec<Claim>,
    /// When the address last changed hands.
    pub changed: Option<Millis>,
    /// Which MAC last sent a request or an announcement, and which a reply. A host with several ports may use one for
    /// each (`balance-alb` bonds do).
    senders: [Option<Mac>; 2],
    /// To which MAC one of them changed last, and at which reading.
    moved: Option<(Mac, Millis)>,
    /// When one of them changed lately.
    turns: VecDeque<Millis>,
    /// Those of the last changes that fell into a reading with frames of several MACs.
    overlaps: VecDeque<Millis>,
    /// The replies that came from changing MACs, one for each request.
    sharing: Option<Sharing>,
    /// The last reading at which several MACs had replied to one request.
    duplicated: Option<Millis>,
    /// Until when the address counts as disputed.
    disputed_until: Millis,
}

/// A series of replies from changing MACs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Sharing {
    /// The last reply of the MAC that the series began with.
    since: Millis,
    changes: usize,
    /// The reading with the last change.
    last: Millis,
}

/// How the sender of one kind of frames has changed within a reading.
#[derive(Clone, Copy, Debug, Default)]
struct Changes {
    /// How often at least.
    count: usize,
    /// Whether the former host went on sending.
    is_overlap: bool,
}

impl Deref for Claim {
    type Target = SenderCounts;

    fn deref(&self) -> &SenderCounts {
        &self.total
    }
}

impl Claim {
    /// A claim that is not known yet. Of its frames from `before` the last reading, it is unknown how many are new.
    fn of(claimed: &SenderCounts, before: Option<Millis>) -> Self {
        let is_old = before.is_some_and(|before| claimed.first < before);
        let [requests, mut replies, announcements] = claimed.frames;
        if is_old {
            replies = u64::from(claimed.last_answer >= before);
        }
        Self {
            total: claimed.clone(),
            counted: claimed.frames,
            new: [requests, replies, announcements],
            announced: (announcements > 0).then_some(claimed.last),
            has_left: claimed.port.is_none(),
        }
    }

    pub(super) fn is_recent(&self, now: Millis) -> bool {
        now.since(self.last) < RECENT_MS
    }

    /// Whether its frames have left by the uplink, whether or not they have come in by a port too.
    pub(super) const fn has_left(&self) -> bool {
        self.has_left
    }

    /// The replies since the last reading.
    pub(super) const fn new_replies(&self) -> u64 {
        self.new[1]
    }

    /// When it last sent an announcement, to within a reading.
    pub(super) const fn last_announcement(&self) -> Option<Millis> {
        self.announced
    }

    /// Takes a later reading. Returns the frames since the one before. The program may have forgotten the sender
    /// in between, and counted from zero.
    fn update(&mut self, claimed: &SenderCounts) -> [u64; 3] {
        let mut new = claimed.frames;
        let before = std::mem::replace(&mut self.counted, new);
        if new.iter().zip(&before).all(|(new, before)| new >= before) {
            new.iter_mut()
                .zip(before)
                .for_each(|(new, before)| *new -= before);
        }
        for (total, new) in self.total.frames.iter_mut().zip(new) {
            *total += new;
        }
        self.total.last = claimed.last;
        self.total.last_answer = claimed.last_answer.or(self.last_answer);
        if new[2] > 0 {
            self.announced = Some(claimed.last);
        }
        self.new = new;
        new
    }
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
        now < self.disputed_until
    }

    /// Whether it is in dispute, and several MACs have lately replied to one request.
    pub(super) fn is_duplicate(&self, now: Millis) -> bool {
        let is_recent = |at: Millis| now.since(at) < SETTLED_MS;
        self.is_disputed(now) && self.duplicated.is_some_and(is_recent)
    }

    /// The MACs that have claimed the address within the time that a dispute looks at.
    pub(super) fn rivals(&self, now: Millis) -> BTreeSet<Mac> {
        self.macs(|claim| now.since(claim.last) <= DISPUTE_MS + SETTLED_MS)
    }

    /// The MACs that have replied to the request that shows a duplicate.
    pub(super) fn duplicates(&self) -> BTreeSet<Mac> {
        let last = self.claims.iter().map(|claim| claim.last_answer).max();
        let last = last.flatten().min(self.duplicated).unwrap_or_default();
        self.macs(|claim| {
            claim
                .last_answer
                .is_some_and(|at| last.since(at) < RECENT_MS)
        })
    }

    /// How often the MAC has changed lately at least, and within how many seconds.
    pub(super) fn changes(&self, now: Millis) -> (usize, u64) {
        let first = self.turns.front().map_or(0, |first| now.since(*first));
        // A change is noted at the end of its reading.
        (self.turns.len(), first.div_ceil(1_000) + 2)
    }

    /// When a host last sent a reply or an announcement for the address.
    pub(super) fn last_reply(&self) -> Option<Millis> {
        let replies = self.claims.iter();
        let replies = replies.map(|claim| claim.last_answer.max(claim.announced));
        replies.max().flatten()
    }

    /// The MACs that serve the address together, if there are several: routers that reply in turn, or a pair of
    /// switches or a bond that replies with one MAC and sends requests from others.
    pub(super) fn same_host_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let mut macs = self.sharing_macs(now);
        if let Some((replier, requesters)) = self.requesters(now) {
            let was_there = |claim: &Claim| {
                Some(claim.first) < replier.last_answer && claim.last > replier.first
            };
            // A host that has appeared after the last reply may have taken the address over, and one that has been
            // silent since the first reply may have lost it.
            if requesters.len() > 1 || !self.macs(was_there).is_disjoint(&requesters) {
                macs.extend(requesters.into_iter().chain([replier.mac]));
            }
        }
        macs
    }

    /// The last claim that routers can learn from: Open vSwitch and OVN drop frames from a multicast MAC.
    pub(super) fn holder(&self) -> Option<&Claim> {
        let mut claims = self.claims.iter();
        claims.find(|claim| claim.is_proxied || !claim.mac.is_multicast())
    }

    /// The MACs that are not known to be old: the holder's, those that serve the address with it, and those that claimed
    /// it at nearly the same time.
    pub(super) fn current_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let Some(holder) = self.holder() else {
            return BTreeSet::new();
        };
        let mut macs = self.macs(|claim| {
            holder.last.since(claim.last) < SAME_MS || are_forwarders(holder.mac, claim.mac)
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

    /// The claim that replied last if its MAC sends no requests, and the MACs that send nothing but requests.
    fn requesters(&self, now: Millis) -> Option<(&Claim, BTreeSet<Mac>)> {
        let replier = self.claims.iter().max_by_key(|claim| claim.last_answer)?;
        let requesting = self.macs(|claim| claim.frames[0] > 0);
        if now.since(replier.last_answer?) >= REPLY_VALID_MS || requesting.contains(&replier.mac) {
            return None;
        }
        let owners = self.macs(|claim| claim.frames[1] + claim.frames[2] > 0);
        Some((replier, &requesting - &owners))
    }

    /// Whether a host that was first seen around `before` or later answers, and one that was there already answers the
    /// same request. One that gave the address away is silent.
    fn has_two_answers(&self, before: Millis) -> bool {
        let new = self.claims.iter();
        let new = new.filter(|claim| before.since(claim.first) < REPEAT_MS);
        let mut answers = new.filter_map(|new| Some((new, new.last_answer?)));
        answers.any(|(new, answer)| {
            let is_same =
                |at: Millis| at > new.first && at.since(answer).max(answer.since(at)) < TOGETHER_MS;
            let mut others = self.claims.iter().filter(|other| other.mac != new.mac);
            others.any(|other| other.first <= new.first && other.last_answer.is_some_and(is_same))
        })
    }

    /// Takes one claim of a reading. Returns its frames since the last reading, `before`.
    pub(super) fn note(&mut self, claimed: &SenderCounts, before: Option<Millis>) -> [u64; 3] {
        // What came in by one port goes out by another: it is the same frame.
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

    /// Takes in who has claimed the address since the last reading, `before`.
    pub(super) fn follow(&mut self, replies: Replies, before: Option<Millis>, now: Millis) {
        let former = self.mac();
        self.claims
            .sort_by_key(|claim| Reverse((claim.last, claim.first)));
        let senders = self.macs(|claim| claim.new != [0; 3]);
        let announcers = self.macs(|claim| claim.new[2] > 0);
        let [former_announcer, former_replier] = self.senders;

        // Requests of routers that serve the address together are no claims against each other.
        let mut together = self.sharing_macs(now);
        let requesters = self.requesters(now).map(|(_, requesters)| requesters);
        together.extend(
            requesters
                .filter(|macs| macs.len() > 1)
                .into_iter()
                .flatten(),
        );
        let unsolicited = self.follow_sender(false, before, now, |claim| {
            claim.new[2] > 0 || claim.new[0] > 0 && !together.contains(&claim.mac)
        });
        let mut replied = self.follow_sender(true, before, now, |claim| claim.new[1] > 0);
        self.claims.iter_mut().for_each(|claim| claim.new = [0; 3]);
        // The first reading has frames of unknown order.
        let Some(before) = before else { return };
        if former != self.mac() || senders.len() > 1 && unsolicited.count + replied.count > 0 {
            self.changed = Some(now);
        }

        let was_duplicate = (self.duplicated).is_some_and(|at| now.since(at) < REPLY_VALID_MS);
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
        let turns = (unsolicited.count.max(replied.count)).max(usize::from(is_duplicate));
        let overlaps = both.iter().filter(|changes| changes.is_overlap);
        let overlaps = overlaps.map(|changes| changes.count).max().unwrap_or(0);
        self.turns.extend(repeat_n(now, turns));
        self.turns.retain(|at| now.since(*at) <= DISPUTE_MS);
        self.overlaps.extend(repeat_n(now, overlaps));
        self.overlaps.retain(|at| now.since(*at) <= RECENT_MS);
        let is_frequent = self.turns.len() >= TURNS || self.overlaps.len() >= QUICK_TURNS;
        if is_duplicate || turns > 0 && (is_frequent || self.is_disputed(now)) {
            self.disputed_until = now.after(SETTLED_MS);
        }
        // Unicast probes of two hosts with one address get one reply each, too.
        let is_failover = announcers.iter().any(|mac| Some(*mac) != former_announcer);
        if is_failover || was_duplicate || self.is_disputed(now) {
            self.sharing = None;
        }
    }

    /// Notes who has sent the last reply, or else the last request or announcement, among the claims that `has_sent` one.
    fn follow_sender(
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
        let former = if is_reply { replier } else { announcer }.replace(last.mac);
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
            // The other one, the new one, the other one again, and the new one again.
            Some(other)
                if is_new
                    && former == Some(other.mac)
                    && other.last.since(last.first) >= TOGETHER_MS =>
            {
                3
            }
            _ if is_failover || former.is_some_and(|former| former != last.mac) => 1,
            // There and back.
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

    /// The MAC of the replies has changed so often, with one reply for each request.
    fn note_sharing(&mut self, changes: usize, former: Option<Mac>, now: Millis) {
        if changes == 0 {
            return;
        }
        let begin = || {
            let claims = self.claims.iter();
            let claims = claims.filter(|claim| former.is_none_or(|former| former == claim.mac));
            Sharing {
                since: (claims.filter_map(|claim| claim.last_answer).min()).unwrap_or(now),
                changes: 0,
                last: now,
            }
        };
        let sharing = self.sharing;
        let sharing = sharing.filter(|sharing| now.since(sharing.last) < REPLY_VALID_MS);
        let sharing = sharing.unwrap_or_else(begin);
        self.sharing = Some(Sharing {
            changes: sharing.changes.saturating_add(changes),
            last: now,
            ..sharing
        });
    }

    pub(super) fn last(&self) -> Millis {
        self.claims.first().map_or(Millis(0), |claim| claim.last)
    }

    /// For how long it has been seen, ms.
    pub(super) fn lifetime(&self) -> u64 {
        let first = self.claims.iter().map(|claim| claim.first).min();
        first.map_or(0, |first| self.last().since(first))
    }
}
