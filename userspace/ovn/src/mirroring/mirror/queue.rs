//! A priority queue of neighbours whose rows need evaluating.
//!
//! Each neighbour has at most one entry, regardless of the number of events or followers. The
//! writes for each follower are only determined when the entry is processed.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{reasons::Reason, row_key::Slot};

/// The reason a neighbour was queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A router requested the neighbour, but OVN has not created its row.
    Requested,
    /// The source has a new binding.
    NewBinding,
    /// The neighbour's MAC has changed.
    MacChange,
    /// The agent has started, the group has new followers, or a follower keeps using the neighbour.
    Backfill,
    /// A row is missing or wrong.
    Repair,
    /// A timer has fired, or a row or an age threshold has changed. A refresh may be due.
    Recheck,
    /// The periodic full comparison is due.
    Compare,
}

impl From<Reason> for Cause {
    /// Maps the reason for an uncommitted write to the cause under which it is requeued.
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Asked => Self::Requested,
            Reason::NewBinding => Self::NewBinding,
            Reason::MacChange => Self::MacChange,
            Reason::Backfill => Self::Backfill,
            Reason::Refresh => Self::Recheck,
            // Only the periodic comparison finds drift.
            Reason::Drift => Self::Compare,
            // The row was missing, deleted or wrong.
            Reason::Fill | Reason::PutBack | Reason::Correction => Self::Repair,
        }
    }
}

impl Cause {
    const fn lane(self) -> Lane {
        match self {
            Self::Requested | Self::NewBinding | Self::MacChange => Lane::Urgent,
            Self::Backfill => Lane::Backfill,
            Self::Repair => Lane::Repair,
            Self::Recheck | Self::Compare => Lane::Refresh,
        }
    }

    /// Whether a packet may be waiting for the rows. True for a new binding even if it is queued as
    /// backfill.
    pub(super) const fn is_urgent(self) -> bool {
        matches!(self.lane(), Lane::Urgent)
    }
}

/// A priority class within the queue. Variants are ordered from most to least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// A packet may be waiting for the rows.
    Urgent,
    /// A follower is new, the agent has just started, or a binding is new while
    /// `resolves_on_demand` is set.
    Backfill,
    /// A row is missing or wrong.
    Repair,
    /// Rows may need a refresh.
    Refresh,
}

/// One end of a lane.
#[derive(Clone, Copy)]
enum End {
    Front,
    Back,
}

/// A neighbour's entry in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct QueueEntry {
    pub(super) cause: Cause,
    /// Evaluation resumes at this follower and covers all later ones.
    pub(super) first_follower: Slot,
    lane: Lane,
    /// The entry's position in its lane.
    position: i64,
}

/// The number of neighbours waiting in each lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueDepth {
    /// Neighbours that a follower requested or whose MAC changed. New neighbours are only included
    /// with `Recipients::All`.
    pub urgent: usize,
    /// Neighbours whose copies are not blocking any packet, such as copies for new followers.
    pub backfill: usize,
    /// Neighbours with missing or wrong rows.
    pub repair: usize,
    /// Neighbours whose rows are to be refreshed or compared.
    pub refresh: usize,
    /// Previously rejected rows. They are retried in separate transactions so that they cannot fail
    /// other writes.
    pub suspect: usize,
}

/// Neighbours awaiting evaluation, split into lanes by priority.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    /// Whether routers resolve neighbours on demand. If so, new bindings are not urgent, because no
    /// packet is waiting for the copies.
    pub(super) resolves_on_demand: bool,
    waiting: BTreeMap<IpAddr, QueueEntry>,
    lanes: BTreeMap<Lane, BTreeMap<i64, IpAddr>>,
    /// Insertion counter, used as each entry's position. It is negated for entries pushed to the
    /// front.
    insertions: i64,
}

impl Queue {
    /// The number of neighbours in a lane.
    pub(super) fn len(&self, lane: Lane) -> usize {
        self.lanes.get(&lane).map_or(0, BTreeMap::len)
    }

    pub(super) fn retain(&mut self, predicate: impl Fn(IpAddr) -> bool) {
        let removed: Vec<_> = self
            .waiting
            .keys()
            .copied()
            .filter(|ip| !predicate(*ip))
            .collect();
        for ip in removed {
            self.remove(ip);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn get(&self, ip: IpAddr) -> Option<QueueEntry> {
        self.waiting.get(&ip).copied()
    }

    /// Appends a neighbour to the lane for `cause`, covering `first_follower` and all later ones.
    /// If it is already queued at the same or a higher priority, it keeps its position.
    pub(super) fn push(&mut self, ip: IpAddr, cause: Cause, first_follower: Slot) {
        self.insert(ip, cause, first_follower, End::Back);
    }

    /// Like [`push`](Self::push), but at the front of the lane.
    pub(super) fn push_front(&mut self, ip: IpAddr, cause: Cause, first_follower: Slot) {
        self.insert(ip, cause, first_follower, End::Front);
    }

    /// Queues a neighbour, adding it at the given end of its lane.
    fn insert(&mut self, ip: IpAddr, cause: Cause, mut first_follower: Slot, end: End) {
        let lane = match cause {
            Cause::NewBinding if self.resolves_on_demand => Lane::Backfill,
            _ => cause.lane(),
        };
        if let Some(existing) = self.waiting.get_mut(&ip) {
            first_follower = first_follower.min(existing.first_follower);
            if existing.lane <= lane {
                existing.first_follower = first_follower;
                return;
            }
            self.remove(ip);
        }
        self.insertions += 1;
        let position = match end {
            End::Front => -self.insertions,
            End::Back => self.insertions,
        };
        self.lanes.entry(lane).or_default().insert(position, ip);
        let entry = QueueEntry {
            cause,
            first_follower,
            lane,
            position,
        };
        self.waiting.insert(ip, entry);
    }

    /// The neighbour at the front of a lane.
    pub(super) fn first(&self, lane: Lane) -> Option<IpAddr> {
        self.lanes.get(&lane)?.values().next().copied()
    }

    /// The neighbour at the end of a lane.
    pub(super) fn last(&self, lane: Lane) -> Option<IpAddr> {
        self.lanes.get(&lane)?.values().next_back().copied()
    }

    /// Records that a neighbour's rows have been evaluated up to, but excluding, `first_follower`.
    pub(super) fn resume_from(&mut self, ip: IpAddr, first_follower: Slot) {
        if let Some(entry) = self.waiting.get_mut(&ip) {
            entry.first_follower = first_follower;
        }
    }

    pub(super) fn remove(&mut self, ip: IpAddr) {
        if let Some(QueueEntry { lane, position, .. }) = self.waiting.remove(&ip)
            && let Some(ips_by_position) = self.lanes.get_mut(&lane)
        {
            ips_by_position.remove(&position);
        }
    }
}

/// Schedules the lanes so that a busy lane cannot starve the others.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LaneScheduler {
    /// The number of consecutive transactions for the urgent lane.
    urgent_streak: u8,
    /// The number of turns that the other lanes have had.
    other_turns: u8,
}

impl LaneScheduler {
    const MAX_URGENT_STREAK: u8 = 15;

    /// Returns whether to serve the urgent lane next. It has priority, but yields one transaction
    /// in sixteen if other lanes have work.
    pub(super) const fn take_urgent_turn(
        &mut self,
        has_urgent_work: bool,
        has_other_work: bool,
    ) -> bool {
        if !has_urgent_work || (has_other_work && self.urgent_streak >= Self::MAX_URGENT_STREAK) {
            self.urgent_streak = 0;
            return false;
        }
        self.urgent_streak = self.urgent_streak.saturating_add(1);
        true
    }

    /// Returns the order in which to try the non-urgent lanes. Backfill leads half of the time, and
    /// repair and refresh a quarter each.
    pub(super) const fn next_order(&mut self) -> [Lane; 3] {
        self.other_turns = self.other_turns.wrapping_add(1);
        match self.other_turns % 4 {
            2 => [Lane::Repair, Lane::Refresh, Lane::Backfill],
            0 => [Lane::Refresh, Lane::Backfill, Lane::Repair],
            _ => [Lane::Backfill, Lane::Repair, Lane::Refresh],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    fn drain(queue: &mut Queue, lane: Lane) -> Vec<IpAddr> {
        let next = || {
            let ip = queue.first(lane)?;
            queue.remove(ip);
            Some(ip)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn neighbour_is_queued_once_with_most_urgent_cause() {
        let mut queue = Queue::default();
        let first = Slot::FIRST;
        let second = first.next();
        queue.push(ip(1), Cause::Recheck, second);
        queue.push(ip(1), Cause::MacChange, second);
        queue.push(ip(1), Cause::Repair, first);
        assert_eq!(queue.len(Lane::Refresh) + queue.len(Lane::Repair), 0);
        let entry = queue.get(ip(1)).unwrap();
        assert_eq!(
            (entry.cause, entry.first_follower),
            (Cause::MacChange, first)
        );
        assert_eq!(drain(&mut queue, Lane::Urgent), [ip(1)]);
        assert!(queue.is_empty() && queue.lanes.values().all(BTreeMap::is_empty));
    }

    #[test]
    fn lanes_preserve_insertion_order() {
        let mut queue = Queue::default();
        for number in [3, 1, 2, 3] {
            queue.push(ip(number), Cause::Repair, Slot::FIRST);
        }
        queue.push_front(ip(4), Cause::Repair, Slot::FIRST);
        assert_eq!(queue.last(Lane::Repair), Some(ip(2)));
        assert_eq!(drain(&mut queue, Lane::Repair), [4, 3, 1, 2].map(ip));
    }
}
