//! Tracks the MACs that claim a single IP address, and distinguishes address conflicts from
//! failovers and load sharing.
//!
//! A MAC "claims" an address by sending ARP or NDP as its owner. Conflicting claims form a
//! "dispute". A "reading" is one poll of the eBPF counters, normally every 2 s. It gives only
//! counts and timestamps per MAC, so the order of frames has to be inferred.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
    iter::repeat_n,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{base::time::Millis, model::gateway::known_macs::share_load_balancing_group};

use super::{
    Claim, SenderCounts,
    claim::RECENT_MS,
    dispute::{BroadcastWindow, Dispute, DisputeKind, QUIET_AFTER_MS, RecentChanges},
    reply_balance::ReplyPattern,
};

// Indices into a claim's frame counters.
const REQUESTS: usize = 0;
const REPLIES: usize = 1;
const ANNOUNCEMENTS: usize = 2;

/// Maximum number of MACs stored per neighbour. A load-sharing router group uses up to eight.
const MAX_CLAIMS: usize = 8;
/// An address is disputed after this many MAC changes within [`DISPUTE_MS`].
const DISPUTE_CHANGES: usize = 5;
const DISPUTE_MS: u64 = 60_000;
/// If both MACs stay active, an address is disputed after this many changes within [`RECENT_MS`].
const OVERLAPPING_CHANGES: usize = 3;
/// An address only counts as flapping if its MAC has changed in at least this many readings.
const MIN_FLAPPING_READINGS: usize = OVERLAPPING_CHANGES;
/// A frame sent on the uplink is treated as a forwarded copy if the same MAC was received on
/// another port within this many ms.
const FORWARDED_MS: u64 = 2_000;
/// Maximum time between two hosts' replies to the same request, in ms.
const SAME_REQUEST_MS: u64 = 200;
/// Two claims within this many ms are considered simultaneous.
const SIMULTANEOUS_MS: u64 = 1_000;
/// The request retransmission interval, in ms. A reading may fall between a request and its retry.
const RETRANSMIT_MS: u64 = 1_000;

/// How often the replying MAC must change before we assume load sharing. A failover followed by a
/// failback only causes two changes.
const SHARING_CHANGES: usize = 3;
/// How long a reply remains valid as evidence, in ms. This is twice the row lifetime in
/// OVN-Kubernetes.
const REPLY_VALID_MS: u64 = 600_000;

/// The MACs that have claimed one IP address in ARP or NDP frames, and whether they share the
/// address or conflict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Neighbour {
    /// The claims on this address, newest first. A MAC can have more than one, for example one per
    /// port.
    pub claims: Vec<Claim>,
    /// The last reading in which the MAC changed. A newly seen address is also treated as a change,
    /// except in the table's first reading.
    pub changed: Option<Millis>,
    /// The last MAC to send a request or announcement.
    last_announcer: Option<Mac>,
    /// The last MAC to reply. This can differ from `last_announcer` on a multi-port host, such as a
    /// `balance-alb` bond.
    last_replier: Option<Mac>,
    /// The new MAC and the time of the reading, for the latest change of announcer or replier.
    last_move: Option<(Mac, Millis)>,
    /// When the MAC changed during the last [`DISPUTE_MS`]. A reading that reveals a duplicate
    /// address adds at least one entry.
    mac_changes: VecDeque<Millis>,
    /// When the MAC changed during the last `RECENT_MS` while the previous MAC stayed active.
    overlaps: VecDeque<Millis>,
    /// The current run of requests that each received a single reply, but from varying MACs.
    sharing: Option<LoadSharing>,
    /// The last reading in which several MACs replied to the same request.
    duplicate_at: Option<Millis>,
    dispute: Option<Box<Dispute>>,
    /// A request broadcast during the dispute whose replies have not been evaluated yet.
    broadcast: Option<BroadcastWindow>,
    /// The time of the last reading. Only set if the address was disputed and neither the host nor
    /// any router had resolved it.
    unresolved_at: Option<Millis>,
}

/// A run of replies from varying MACs, which suggests load sharing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LoadSharing {
    /// When the first MAC in the run last replied.
    since: Millis,
    changes: usize,
    /// The reading in which the MAC last changed.
    last: Millis,
}

/// How the sending MAC changed during one reading, for one kind of frame.
#[derive(Clone, Copy, Debug, Default)]
struct MacChanges {
    /// A lower bound on the number of changes.
    count: usize,
    /// Whether the previous host kept sending.
    is_overlap: bool,
}

/// The kinds of frame whose last sender is tracked separately.
#[derive(Clone, Copy)]
enum FrameKind {
    Reply,
    /// A request or an announcement.
    Unsolicited,
}

impl Neighbour {
    /// The MAC that most recently claimed the address.
    #[must_use]
    pub(crate) fn mac(&self) -> Option<Mac> {
        self.claims.first().map(|claim| claim.mac)
    }

    /// Whether several hosts are using the address, either claiming it in turn or replying to the
    /// same request.
    #[must_use]
    pub(crate) fn is_disputed(&self, now: Millis) -> bool {
        self.dispute(now).is_some()
    }

    pub(crate) fn dispute(&self, now: Millis) -> Option<&Dispute> {
        self.dispute
            .as_deref()
            .filter(|dispute| dispute.is_open(now))
    }

    /// Records that a request for the address was broadcast between `start` and `end`.
    fn note_broadcast(&mut self, start: Millis, end: Millis) {
        if self.is_disputed(end) {
            self.broadcast.get_or_insert(BroadcastWindow { start, end });
        }
    }

    /// Checks whether the dispute has been repaired. `is_resolved` indicates that the host or a
    /// router has a MAC for the address. If none did at the last reading, any request sent since
    /// then must have been a broadcast.
    pub(super) fn check_repair(
        &mut self,
        is_resolved: bool,
        last_request: Option<Millis>,
        now: Millis,
    ) {
        let unresolved_at = self.unresolved_at.take();
        if !is_resolved {
            self.unresolved_at = Some(now);
        }
        if let Some((unresolved_at, sent_at)) = unresolved_at.zip(last_request)
            && sent_at >= unresolved_at
        {
            self.note_broadcast(unresolved_at, sent_at);
        }
        if let Some(dispute) = &mut self.dispute
            && let Some(request) = self.broadcast
            && dispute.try_check_repair(&self.claims, request, now)
        {
            self.broadcast = None;
        }
    }

    /// Opens or extends the dispute. `is_conclusive` means that the evidence is enough to open a
    /// new one: there were duplicate replies or frequent MAC changes.
    fn open_or_extend_dispute(&mut self, is_conclusive: bool, now: Millis) {
        let previous = self.dispute.take().filter(|previous| previous.is_open(now));
        let is_flapping = |macs: &BTreeSet<Mac>| {
            let announcers = self.macs_where(|claim| {
                claim
                    .last_announcement
                    .is_some_and(|at| now.since(at) <= DISPUTE_MS)
            });
            // A flapping address changes its MAC once per reading, whereas concurrent senders cause
            // several changes. Allow one extra change, because a long reading may contain two.
            let readings_with_changes = self.mac_changes.iter().collect::<BTreeSet<_>>().len();
            readings_with_changes >= MIN_FLAPPING_READINGS
                && self.mac_changes.len() <= readings_with_changes + 1
                && macs.is_subset(&announcers)
        };
        let new_dispute = |kind, macs| Dispute {
            kind,
            macs,
            changes: self.recent_mac_changes(now),
            at: now,
            is_repaired: false,
        };

        let rivals = self.rival_macs(now);
        let should_extend = |open: &Dispute| {
            !is_conclusive || (open.kind == DisputeKind::TwoReplies && open.awaits_repair())
        };
        let dispute = if self.duplicate_at == Some(now) {
            new_dispute(DisputeKind::TwoReplies, self.duplicate_repliers())
        } else if let Some(previous) = previous
            && should_extend(&previous)
        {
            Dispute {
                at: now,
                ..*previous
            }
        } else if is_flapping(&rivals) {
            new_dispute(DisputeKind::Flapping, rivals)
        } else {
            new_dispute(DisputeKind::Concurrent, rivals)
        };
        self.dispute = Some(Box::new(dispute));
    }

    /// The MACs that have claimed the address within `DISPUTE_MS + QUIET_AFTER_MS`, even if it is not
    /// disputed.
    fn rival_macs(&self, now: Millis) -> BTreeSet<Mac> {
        self.macs_where(|claim| now.since(claim.last) <= DISPUTE_MS + QUIET_AFTER_MS)
    }

    /// The MACs whose last reply is less than `RECENT_MS` older than the last duplicate reply.
    fn duplicate_repliers(&self) -> BTreeSet<Mac> {
        let replies = self.claims.iter().filter_map(|claim| claim.last_answer);
        let last_duplicate = match (replies.max(), self.duplicate_at) {
            (Some(replied_at), Some(read_at)) => replied_at.min(read_at),
            _ => Millis::default(),
        };
        self.macs_where(|claim| {
            claim
                .last_answer
                .is_some_and(|at| last_duplicate.since(at) < RECENT_MS)
        })
    }

    /// Returns a lower bound on the number of MAC changes within `DISPUTE_MS`, and the period they
    /// span up to `now`, in seconds.
    pub(crate) fn recent_mac_changes(&self, now: Millis) -> RecentChanges {
        let span_ms = self
            .mac_changes
            .front()
            .map_or(0, |first| now.since(*first));
        // Changes are timestamped at the end of a reading, so add 2 s to cover the first one.
        RecentChanges {
            count: self.mac_changes.len(),
            seconds: span_ms.div_ceil(1_000) + 2,
        }
    }

    /// When a host last sent a reply or an announcement for the address.
    pub(crate) fn last_reply(&self) -> Option<Millis> {
        self.claims
            .iter()
            .map(|claim| claim.last_answer.max(claim.last_announcement))
            .max()
            .flatten()
    }

    /// Returns the MACs that jointly serve the address, if there are several. These are either
    /// routers that take turns replying, or a switch pair or bond that replies from one MAC and
    /// sends requests from others.
    pub(crate) fn same_host_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let mut macs = self.sharing_macs(now);
        if let Some((replier, requesters)) = self.replier_and_requesters(now) {
            let overlaps_replier = |claim: &Claim| {
                replier.last_answer.is_some_and(|reply| claim.first < reply)
                    && claim.last > replier.first
            };
            // A single requester must have been active at the same time as the replier. Otherwise,
            // the address may simply have moved from one of them to the other.
            if requesters.len() > 1 || !self.macs_where(overlaps_replier).is_disjoint(&requesters) {
                macs.extend(requesters.into_iter().chain([replier.mac]));
            }
        }
        macs
    }

    /// Returns the latest claim that routers can learn from. Frames with a multicast Ethernet
    /// source are ignored, since Open vSwitch and OVN drop them.
    pub(crate) fn holder(&self) -> Option<&Claim> {
        self.claims
            .iter()
            .find(|claim| claim.is_proxied || !claim.mac.is_multicast())
    }

    /// Returns the MACs that may still be valid: the [`holder`](Self::holder), any MACs that share
    /// the address with it, and any that claimed it at about the same time.
    pub(crate) fn current_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let Some(holder) = self.holder() else {
            return BTreeSet::new();
        };
        let mut macs = self.macs_where(|claim| {
            holder.last.since(claim.last) < SIMULTANEOUS_MS
                || share_load_balancing_group(holder.mac, claim.mac)
        });
        let shared = self.same_host_macs(now);
        if shared.contains(&holder.mac) {
            macs.extend(shared);
        }
        macs
    }

    fn macs_where(&self, is_wanted: impl Fn(&Claim) -> bool) -> BTreeSet<Mac> {
        self.claims
            .iter()
            .filter(|claim| is_wanted(claim))
            .map(|claim| claim.mac)
            .collect()
    }

    /// Returns the MACs that take turns replying.
    fn sharing_macs(&self, now: Millis) -> BTreeSet<Mac> {
        let Some(sharing) = self.sharing.filter(|run| run.changes >= SHARING_CHANGES) else {
            return BTreeSet::new();
        };
        let is_member = |at: Millis| at >= sharing.since && now.since(at) < REPLY_VALID_MS;
        let macs = self.macs_where(|claim| claim.last_answer.is_some_and(is_member));
        if macs.len() > 1 {
            macs
        } else {
            BTreeSet::new()
        }
    }

    /// Returns the most recent replier and the MACs that only send requests. Returns `None` if the
    /// replier also sends requests, or if nothing replied within `REPLY_VALID_MS`.
    fn replier_and_requesters(&self, now: Millis) -> Option<(&Claim, BTreeSet<Mac>)> {
        let replier = self.claims.iter().max_by_key(|claim| claim.last_answer)?;
        let request_macs = self.macs_where(|claim| claim.frames[REQUESTS] > 0);
        if now.since(replier.last_answer?) >= REPLY_VALID_MS || request_macs.contains(&replier.mac)
        {
            return None;
        }
        let repliers_and_announcers =
            self.macs_where(|claim| claim.frames[REPLIES] + claim.frames[ANNOUNCEMENTS] > 0);
        Some((replier, &request_macs - &repliers_and_announcers))
    }

    /// Whether an existing MAC and a new one (first seen around `last_read` or later) replied to
    /// the same request. In a failover, the old MAC would be silent.
    fn has_duplicate_replies(&self, last_read: Millis) -> bool {
        let is_new = |claim: &&Claim| last_read.since(claim.first) < RETRANSMIT_MS;
        let mut answers = self
            .claims
            .iter()
            .filter(is_new)
            .filter_map(|new| Some((new, new.last_answer?)));
        answers.any(|(new, answered_at)| {
            let answers_same_request =
                |at: Millis| at > new.first && at.0.abs_diff(answered_at.0) < SAME_REQUEST_MS;
            self.claims
                .iter()
                .filter(|other| other.mac != new.mac)
                .any(|other| {
                    other.first <= new.first && other.last_answer.is_some_and(answers_same_request)
                })
        })
    }

    /// Records one sender's counters. Returns the new `[requests, replies, announcements]` since
    /// the previous reading at `last_read`.
    pub(crate) fn record_sender(
        &mut self,
        sender: &SenderCounts,
        last_read: Option<Millis>,
    ) -> [u64; 3] {
        // Don't double-count a frame that arrived on one port and was forwarded to the uplink.
        let is_forwarded = |claim: &&mut Claim| {
            (claim.mac == sender.mac && claim.port.is_some() && sender.port.is_none())
                && sender.last.since(claim.last) < FORWARDED_MS
        };
        if let Some(claim) = self.claims.iter_mut().find(is_forwarded) {
            claim.was_sent_on_uplink = true;
            return [0; 3];
        }
        let is_same_sender = |claim: &&mut Claim| {
            (claim.mac, claim.is_proxied) == (sender.mac, sender.is_proxied)
                && claim.port == sender.port
        };
        if let Some(claim) = self.claims.iter_mut().find(is_same_sender) {
            return claim.update(sender);
        }
        if self.claims.len() < MAX_CLAIMS {
            self.claims.push(Claim::new(sender, last_read));
        } else if let Some(oldest) = self.claims.iter_mut().min_by_key(|claim| claim.last)
            && oldest.last <= sender.last
        {
            *oldest = Claim::new(sender, last_read);
        }
        sender.frames
    }

    /// Detects MAC changes, load sharing and disputes since the previous reading at `last_read`.
    /// Also sorts `claims` and resets their new-frame counters.
    pub(crate) fn detect_changes(
        &mut self,
        replies: ReplyPattern,
        last_read: Option<Millis>,
        now: Millis,
    ) {
        let previous_mac = self.mac();
        self.claims
            .sort_by_key(|claim| Reverse((claim.last, claim.first)));
        let senders = self.macs_where(|claim| claim.new_frames != [0; 3]);
        let announcers = self.macs_where(|claim| claim.new_frames[ANNOUNCEMENTS] > 0);
        let previous_announcer = self.last_announcer;
        let previous_replier = self.last_replier;

        // Requests from routers that share the address do not conflict with each other.
        let mut shared_macs = self.sharing_macs(now);
        if let Some((_, requesters)) = self.replier_and_requesters(now)
            && requesters.len() > 1
        {
            shared_macs.extend(requesters);
        }
        let unsolicited = self.update_sender(FrameKind::Unsolicited, last_read, now, |claim| {
            claim.new_frames[ANNOUNCEMENTS] > 0
                || (claim.new_frames[REQUESTS] > 0 && !shared_macs.contains(&claim.mac))
        });
        let mut reply_changes = self.update_sender(FrameKind::Reply, last_read, now, |claim| {
            claim.new_frames[REPLIES] > 0
        });
        for claim in &mut self.claims {
            claim.new_frames = [0; 3];
        }

        // The order of frames in the first reading is unknown.
        let Some(last_read) = last_read else { return };
        let has_alternated = senders.len() > 1 && unsolicited.count + reply_changes.count > 0;
        if previous_mac != self.mac() || has_alternated {
            self.changed = Some(now);
        }

        // Decide whether the replies indicate load sharing or a duplicate address.
        let was_duplicate = self
            .duplicate_at
            .is_some_and(|at| now.since(at) < REPLY_VALID_MS);
        let mut is_duplicate = false;
        match replies {
            ReplyPattern::OnePerRequest => {
                // These changes count towards load sharing instead of a dispute.
                let sharing_changes = std::mem::take(&mut reply_changes);
                self.record_load_sharing(sharing_changes.count, previous_replier, now);
            }
            // The matching requests may only appear in the next reading, so count no changes.
            ReplyPattern::Early => reply_changes = MacChanges::default(),
            ReplyPattern::SeveralPerRequest {
                both_replied_at_once,
            } => {
                self.duplicate_at = Some(now);
                is_duplicate =
                    both_replied_at_once || was_duplicate || self.has_duplicate_replies(last_read);
            }
            ReplyPattern::SeveralEarlier | ReplyPattern::Unsolicited => {
                is_duplicate = self.has_duplicate_replies(last_read);
            }
        }

        // Record the changes, and open a dispute if they are too frequent.
        let mac_changes = unsolicited.count.max(reply_changes.count);
        let mac_changes = mac_changes.max(usize::from(is_duplicate));
        let overlaps = [unsolicited, reply_changes]
            .iter()
            .filter(|changes| changes.is_overlap)
            .map(|changes| changes.count)
            .max()
            .unwrap_or(0);
        self.mac_changes.extend(repeat_n(now, mac_changes));
        self.mac_changes.retain(|at| now.since(*at) <= DISPUTE_MS);
        self.overlaps.extend(repeat_n(now, overlaps));
        self.overlaps.retain(|at| now.since(*at) <= RECENT_MS);

        let is_frequent =
            self.mac_changes.len() >= DISPUTE_CHANGES || self.overlaps.len() >= OVERLAPPING_CHANGES;
        let keeps_changing = mac_changes > 0 && (is_frequent || self.is_disputed(now));
        if is_duplicate || keeps_changing {
            if replies == ReplyPattern::SeveralEarlier {
                self.duplicate_at = Some(now);
            }
            self.open_or_extend_dispute(is_duplicate || is_frequent, now);
        }

        // A duplicate address can look like load sharing, since unicast probes also receive one
        // reply each.
        let is_failover = announcers
            .iter()
            .any(|mac| Some(*mac) != previous_announcer);
        if is_failover || was_duplicate || self.is_disputed(now) {
            self.sharing = None;
        }
    }

    /// Updates the last sender of this `kind` of frame, and returns how often it changed.
    /// `has_sent` selects the claims that sent such a frame.
    fn update_sender(
        &mut self,
        kind: FrameKind,
        last_read: Option<Millis>,
        now: Millis,
        has_sent: impl Fn(&Claim) -> bool,
    ) -> MacChanges {
        let mut senders = self.claims.iter().filter(|claim| has_sent(claim));
        let Some(newest) = senders.next() else {
            return MacChanges::default();
        };
        let other = senders.find(|claim| claim.mac != newest.mac);
        let last_sender = match kind {
            FrameKind::Reply => &mut self.last_replier,
            FrameKind::Unsolicited => &mut self.last_announcer,
        };
        let previous = last_sender.replace(newest.mac);

        // In a failover, the old host stops before the new one starts.
        let is_failover = other.is_some_and(|other| other.last < newest.first);
        let is_new = last_read.is_some_and(|read_at| newest.first >= read_at);
        // A single move appears first in the announcements and again in the next reply. Only count
        // it once.
        let already_counted = self.last_move.is_some_and(|(new_mac, moved_at)| {
            let mut others = self.claims.iter().filter(|claim| claim.mac != new_mac);
            new_mac == newest.mac && others.all(|claim| claim.last < moved_at)
        });

        // Infer the fewest changes that explain the timestamps. `newest` is the last sender in this
        // reading, `other` the last with another MAC, and `previous` the MAC before this reading.
        let has_moved = previous.is_some_and(|mac| mac != newest.mac);
        let count = if let Some(other) = other {
            let old_mac_kept_sending =
                previous == Some(other.mac) && other.last.since(newest.first) >= SAME_REQUEST_MS;
            let newest_also_sent_before_other =
                previous == Some(newest.mac) || (is_new && other.last > newest.first);
            if is_new && old_mac_kept_sending {
                // The order was old MAC, new MAC, old MAC, new MAC.
                3
            } else if is_failover || has_moved {
                // The address moved to the newest MAC.
                1
            } else if newest_also_sent_before_other {
                // The address moved to another MAC and back.
                2
            } else {
                // Two MACs sent frames, so there was at least one change.
                1
            }
        } else if has_moved && !already_counted {
            1
        } else {
            0
        };
        if count > 0 {
            self.last_move = Some((newest.mac, now));
        }
        MacChanges {
            count,
            is_overlap: other.is_some() && !is_failover,
        }
    }

    /// Adds `changes` to the current load-sharing run. `previous` is the MAC that was replying
    /// beforehand.
    fn record_load_sharing(&mut self, changes: usize, previous: Option<Mac>, now: Millis) {
        if changes == 0 {
            return;
        }
        let new_run = || {
            let claims = self
                .claims
                .iter()
                .filter(|claim| previous.is_none_or(|previous| previous == claim.mac));
            LoadSharing {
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
            .unwrap_or_else(new_run);
        self.sharing = Some(LoadSharing {
            changes: sharing.changes.saturating_add(changes),
            last: now,
            ..sharing
        });
    }

    pub(crate) fn last_seen(&self) -> Millis {
        self.claims.first().map_or(Millis(0), |claim| claim.last)
    }

    /// The time from the neighbour's first frame to its last, in ms.
    pub(crate) fn lifetime_ms(&self) -> u64 {
        let first = self.claims.iter().map(|claim| claim.first).min();
        first.map_or(0, |first| self.last_seen().since(first))
    }
}
