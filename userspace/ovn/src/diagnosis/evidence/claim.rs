//! One MAC's claim of a neighbour's address.

use std::ops::Deref;

use super::SenderCounts;
use crate::base::time::Millis;

/// How long after its last frame a host counts as present, in ms.
pub(crate) const RECENT_MS: u64 = 10_000;

/// A MAC address that claims a neighbour's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The totals over all readings. They keep growing if the eBPF program restarts its counts.
    total: SenderCounts,
    /// The eBPF program's counts of requests, replies and announcements at the last reading.
    counted: [u64; 3],
    /// The requests, replies and announcements that are new in the current reading.
    pub(super) new: [u64; 3],
    /// The time of the last frame in the latest reading that had an announcement.
    pub(super) announced: Option<Millis>,
    /// Whether a frame with this claim has left by the uplink: sent by this node, or forwarded from `port`.
    pub(super) has_left: bool,
}

impl Deref for Claim {
    type Target = SenderCounts;

    fn deref(&self) -> &SenderCounts {
        &self.total
    }
}

impl Claim {
    /// Creates the claim of a new MAC. If the MAC already sent before the last reading, `before`, at most one of its
    /// replies counts as new.
    pub(super) fn of(claimed: &SenderCounts, before: Option<Millis>) -> Self {
        let is_old = before.is_some_and(|before| claimed.first < before);
        let [requests, mut replies, announcements] = claimed.frames;
        if is_old {
            replies = u64::from(claimed.last_answer >= before);
        }
        let announced = if announcements > 0 {
            Some(claimed.last)
        } else {
            None
        };
        Self {
            total: claimed.clone(),
            counted: claimed.frames,
            new: [requests, replies, announcements],
            announced,
            has_left: claimed.port.is_none(),
        }
    }

    pub(crate) fn is_recent(&self, now: Millis) -> bool {
        now.since(self.last) < RECENT_MS
    }

    /// Whether a frame with this claim has left by the uplink: sent by this node, or forwarded from `port`.
    pub(crate) const fn has_left(&self) -> bool {
        self.has_left
    }

    /// The number of new replies in the current reading; 0 once `Neighbour::follow` has run.
    pub(crate) const fn new_replies(&self) -> u64 {
        self.new[1]
    }

    /// When this MAC last sent an announcement, to within a reading.
    pub(crate) const fn last_announcement(&self) -> Option<Millis> {
        self.announced
    }

    /// Updates the claim from a new reading, and returns the numbers of new requests, replies and announcements. The
    /// eBPF program may have evicted the sender in between, and counted from zero.
    pub(super) fn update(&mut self, claimed: &SenderCounts) -> [u64; 3] {
        let mut new = claimed.frames;
        let before = std::mem::replace(&mut self.counted, new);
        if new.iter().zip(&before).all(|(new, before)| new >= before) {
            for (new, before) in new.iter_mut().zip(before) {
                *new -= before;
            }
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
