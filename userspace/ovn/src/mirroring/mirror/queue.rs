//! The neighbours whose rows wait to be evaluated, the most urgent first.
//!
//! A neighbour has one entry, whatever happens to it meanwhile and however many followers there
//! are. What each follower's row needs is decided when its turn comes.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use super::{reasons::Reason, row_key::Slot};

/// Why a neighbour's rows are to be evaluated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A router has sent a request for the neighbour, and OVN has made no row.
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
    Settle,
    /// The periodic comparison of all followers' rows with the source's is due.
    Compare,
}

impl From<Reason> for Cause {
    /// The cause for evaluating a row again whose write for this reason was not committed.
    fn from(reason: Reason) -> Self {
        match reason {
            Reason::Asked => Self::Requested,
            Reason::NewBinding => Self::NewBinding,
            Reason::MacChange => Self::MacChange,
            Reason::Backfill => Self::Backfill,
            Reason::Refresh => Self::Settle,
            Reason::Drift => Self::Compare,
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
            Self::Settle | Self::Compare => Lane::Refresh,
        }
    }

    /// Whether a packet may be waiting for the rows. True for a new binding even if it is queued as backfill.
    pub(super) const fn is_urgent(self) -> bool {
        matches!(self.lane(), Lane::Urgent)
    }
}

/// A priority class of the mirror's queue of neighbours, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// A packet may be waiting for the rows.
    Urgent,
    /// A follower is new, the agent has just started, or a binding is new while `requests_go_first` is set.
    Backfill,
    /// A row is missing or wrong.
    Repair,
    /// Rows may need a refresh.
    Refresh,
}

/// A neighbour's entry in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Waiting {
    pub(super) cause: Cause,
    /// The first follower whose row is still to be evaluated. All later ones are, too.
    pub(super) from: Slot,
    lane: Lane,
    /// The entry's position in its lane.
    position: i64,
}

/// How many neighbours wait in each lane of the mirror's queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueDepth {
    /// Neighbours that a follower has requested, or whose MAC has changed. New ones count only with `Recipients::All`.
    pub urgent: usize,
    /// Neighbours to copy to followers that no packet waits for, such as new followers.
    pub backfill: usize,
    /// Neighbours with missing or wrong rows.
    pub repair: usize,
    /// Neighbours whose rows are to be refreshed or compared.
    pub refresh: usize,
    /// Rows whose write was refused before. They get transactions of their own, so that they make
    /// no others fail.
    pub suspect: usize,
}

/// The neighbours that wait to be evaluated, in lanes by urgency.
#[derive(Clone, Debug, Default)]
pub(super) struct Queue {
    /// Whether routers resolve the neighbours that they need themselves. A new binding is then not
    /// urgent, because no packet waits for its copies.
    pub(super) requests_go_first: bool,
    waiting: BTreeMap<IpAddr, Waiting>,
    lanes: BTreeMap<Lane, BTreeMap<i64, IpAddr>>,
    /// The number of insertions so far. It gives each entry its position, negated at the front of a
    /// lane.
    insertions: i64,
}

impl Queue {
    /// The number of neighbours in a lane.
    pub(super) fn len(&self, lane: Lane) -> usize {
        self.lanes.get(&lane).map_or(0, BTreeMap::len)
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(IpAddr) -> bool) {
        let removed: Vec<_> = self
            .waiting
            .keys()
            .copied()
            .filter(|ip| !keeps(*ip))
            .collect();
        for ip in removed {
            self.remove(ip);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn get(&self, ip: IpAddr) -> Option<Waiting> {
        self.waiting.get(&ip).copied()
    }

    /// Queues a neighbour at the end of the lane for `cause`, for follower `from` and all later
    /// ones. A neighbour that already waits in a lane at least as urgent keeps its position.
    pub(super) fn push(&mut self, ip: IpAddr, cause: Cause, from: Slot) {
        self.insert(ip, cause, from, 1);
    }

    /// Like [`push`](Self::push), but at the front of the lane.
    pub(super) fn push_first(&mut self, ip: IpAddr, cause: Cause, from: Slot) {
        self.insert(ip, cause, from, -1);
    }

    /// Queues a neighbour: at the end of its lane if `direction` is 1, at the front if it is -1.
    fn insert(&mut self, ip: IpAddr, cause: Cause, mut from: Slot, direction: i64) {
        let lane = match cause {
            Cause::NewBinding if self.requests_go_first => Lane::Backfill,
            _ => cause.lane(),
        };
        if let Some(known) = self.waiting.get_mut(&ip) {
            from = from.min(known.from);
            if known.lane <= lane {
                known.from = from;
                return;
            }
            self.remove(ip);
        }
        self.insertions += 1;
        let position = self.insertions * direction;
        self.lanes.entry(lane).or_default().insert(position, ip);
        let waiting = Waiting {
            cause,
            from,
            lane,
            position,
        };
        self.waiting.insert(ip, waiting);
    }

    /// The neighbour at the front of a lane.
    pub(super) fn first(&self, lane: Lane) -> Option<IpAddr> {
        self.lanes.get(&lane)?.values().next().copied()
    }

    /// The neighbour at the end of a lane.
    pub(super) fn last(&self, lane: Lane) -> Option<IpAddr> {
        self.lanes.get(&lane)?.values().next_back().copied()
    }

    /// Records that a neighbour's rows have been evaluated for all followers before `from`.
    pub(super) fn resume_from(&mut self, ip: IpAddr, from: Slot) {
        if let Some(waiting) = self.waiting.get_mut(&ip) {
            waiting.from = from;
        }
    }

    pub(super) fn remove(&mut self, ip: IpAddr) {
        if let Some(Waiting { lane, position, .. }) = self.waiting.remove(&ip)
            && let Some(lane) = self.lanes.get_mut(&lane)
        {
            lane.remove(&position);
        }
    }
}

/// Schedules the lanes, so that a lane that is never empty starves no other.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Turns {
    /// The number of consecutive transactions for the urgent lane.
    urgent: u8,
    /// The number of turns that the other lanes have had.
    others: u8,
}

impl Turns {
    /// Whether the urgent lane gets the next transaction. It goes first, but yields one in sixteen
    /// to other lanes that wait.
    pub(super) const fn is_urgent_next(&mut self, urgent_waits: bool, others_wait: bool) -> bool {
        if !urgent_waits || others_wait && self.urgent >= 15 {
            self.urgent = 0;
            return false;
        }
        self.urgent = self.urgent.saturating_add(1);
        true
    }

    /// The order in which to try the three lanes that are not urgent. Backfill is first in every second call, repair
    /// and refresh each in every fourth.
    pub(super) const fn next_order(&mut self) -> [Lane; 3] {
        self.others = self.others.wrapping_add(1);
        match self.others % 4 {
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

    fn order(queue: &mut Queue, lane: Lane) -> Vec<IpAddr> {
        let next = || {
            let ip = queue.first(lane)?;
            queue.remove(ip);
            Some(ip)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn a_neighbour_waits_once_and_for_the_most_urgent_cause() {
        let mut queue = Queue::default();
        let first = Slot::FIRST;
        let second = first.next();
        queue.push(ip(1), Cause::Settle, second);
        queue.push(ip(1), Cause::MacChange, second);
        queue.push(ip(1), Cause::Repair, first);
        assert_eq!(queue.len(Lane::Refresh) + queue.len(Lane::Repair), 0);
        let waiting = queue.get(ip(1)).unwrap();
        assert_eq!((waiting.cause, waiting.from), (Cause::MacChange, first));
        assert_eq!(order(&mut queue, Lane::Urgent), [ip(1)]);
        assert!(queue.is_empty() && queue.lanes.values().all(BTreeMap::is_empty));
    }

    #[test]
    fn neighbours_come_in_the_order_in_which_they_began_to_wait() {
        let mut queue = Queue::default();
        for number in [3, 1, 2, 3] {
            queue.push(ip(number), Cause::Repair, Slot::FIRST);
        }
        queue.push_first(ip(4), Cause::Repair, Slot::FIRST);
        assert_eq!(queue.last(Lane::Repair), Some(ip(2)));
        assert_eq!(order(&mut queue, Lane::Repair), [4, 3, 1, 2].map(ip));
    }
}
