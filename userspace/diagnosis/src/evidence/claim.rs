//! Tracks the ARP and NDP frames in which one MAC claims an IP address, turning the eBPF program's
//! running counters into per-reading deltas.
//!
//! A MAC "claims" an address by sending ARP or NDP as its owner. A "reading" is one poll of the
//! eBPF counters, normally every 2 s.

use std::ops::Deref;

use neighsteer_ovn::base::time::Millis;

use super::{SenderCounts, VlanAddress};

/// How long a host is considered present after its last frame, in ms.
pub(crate) const RECENT_MS: u64 = 10_000;

/// A MAC address that claims a neighbour's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Totals across all readings. These survive a reset of the eBPF counters.
    total: SenderCounts,
    /// The raw eBPF counters at the last reading, as `[requests, replies, announcements]`.
    last_counts: [u64; 3],
    /// The increase in the current reading, as `[requests, replies, announcements]`.
    pub(super) new_frames: [u64; 3],
    /// Roughly when this MAC last sent an announcement. This is the time of its last frame of any
    /// kind in the reading that counted the announcement, or of its first frame if that reading
    /// covered a long time.
    pub last_announcement: Option<Millis>,
    /// Whether `announced_at` is the time of a reply.
    is_announcement_dated_by_reply: bool,
    /// The same as `announced_at`, for a request.
    requested_at: Option<Millis>,
    /// Whether this claim was sent out on the uplink, either by this node or forwarded from `port`.
    pub(super) was_sent_on_uplink: bool,
}

impl Deref for Claim {
    type Target = SenderCounts;

    fn deref(&self) -> &SenderCounts {
        &self.total
    }
}

impl Claim {
    /// Creates a claim for a newly tracked MAC. If the MAC was already active at
    /// `previous_reading`, at most one reply is treated as new.
    pub(super) fn new(sender: &SenderCounts, previous_reading: Option<Millis>) -> Self {
        let was_active_before = previous_reading.is_some_and(|read_at| sender.first < read_at);
        let [requests, mut replies, announcements] = sender.frames;
        if was_active_before {
            let has_new_reply = sender
                .last_answer
                .zip(previous_reading)
                .is_some_and(|(replied_at, read_at)| replied_at >= read_at);
            replies = if has_new_reply { 1 } else { 0 };
        }
        // Pinned counters can be days old. A former holder's latest request must not date its
        // announcement, which would then outrank that of its successor.
        let has_other_frames = sender.frames != [0, 0, announcements];
        let is_undated = has_other_frames && sender.last.since(sender.first) > RECENT_MS;
        let announced_at = if is_undated {
            sender.first
        } else {
            sender.last
        };
        Self {
            total: sender.clone(),
            last_counts: sender.frames,
            new_frames: [requests, replies, announcements],
            last_announcement: (announcements > 0).then_some(announced_at),
            is_announcement_dated_by_reply: sender.last_answer == Some(announced_at),
            requested_at: (requests > 0 && !was_active_before).then_some(sender.last),
            was_sent_on_uplink: sender.port.is_none(),
        }
    }

    /// The claimed IP address and its VLAN.
    pub(super) const fn claimed(&self) -> VlanAddress {
        self.total.claimed_address
    }

    pub(crate) fn is_recent(&self, now: Millis) -> bool {
        now.since(self.last) < RECENT_MS
    }

    /// Whether the node received this claim. Only incoming frames have a port.
    pub(super) const fn is_incoming(&self) -> bool {
        self.total.port.is_some()
    }

    /// Whether this claim was sent out on the uplink, either by this node or forwarded from `port`.
    pub(crate) const fn was_sent_on_uplink(&self) -> bool {
        self.was_sent_on_uplink
    }

    /// The number of new replies in the current reading. Reset to 0 by `Neighbour::detect_changes`.
    pub(crate) const fn new_replies(&self) -> u64 {
        let [_, replies, _] = self.new_frames;
        replies
    }

    /// Whether [`Self::last_announcement`] is the time of a reply that followed the announcement.
    #[must_use]
    pub const fn is_announcement_dated_by_reply(&self) -> bool {
        self.is_announcement_dated_by_reply
    }

    /// When this MAC last sent a request, accurate to one reading interval.
    #[must_use]
    pub const fn last_request(&self) -> Option<Millis> {
        self.requested_at
    }

    /// Applies a new reading and returns the increase as `[requests, replies, announcements]`. The
    /// counters restart from zero if the eBPF program evicted the sender in the meantime.
    pub(super) fn update(&mut self, sender: &SenderCounts) -> [u64; 3] {
        let mut increase = sender.frames;
        let previous_counts = std::mem::replace(&mut self.last_counts, sender.frames);
        let was_reset = increase
            .iter()
            .zip(&previous_counts)
            .any(|(count, before)| count < before);
        if !was_reset {
            for (increase, before) in increase.iter_mut().zip(previous_counts) {
                *increase -= before;
            }
        }
        for (total, increase) in self.total.frames.iter_mut().zip(increase) {
            *total += increase;
        }
        self.total.last = sender.last;
        self.total.last_answer = sender.last_answer.or(self.last_answer);
        let [requests, _, announcements] = increase;
        if requests > 0 {
            self.requested_at = Some(sender.last);
        }
        if announcements > 0 {
            self.last_announcement = Some(sender.last);
            self.is_announcement_dated_by_reply = sender.last_answer == Some(sender.last);
        }
        self.new_frames = increase;
        increase
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use neighsteer_common::ids::Mac;

    use super::*;

    fn sender(frames: [u64; 3], last_ms: u64, last_reply_ms: Option<u64>) -> SenderCounts {
        SenderCounts {
            claimed_address: VlanAddress {
                vlan: 0,
                address: Ipv4Addr::new(172, 18, 0, 9).into(),
            },
            mac: Mac([2, 0, 0, 0, 0, 9]),
            is_proxied: false,
            port: Some("eth0".into()),
            frames,
            first: Millis(1_000),
            last: Millis(last_ms),
            last_answer: last_reply_ms.map(Millis),
        }
    }

    #[test]
    fn reply_dates_an_announcement_only_if_it_ends_the_same_reading() {
        let mut claim = Claim::new(&sender([0, 1, 1], 1_500, Some(1_500)), None);
        assert!(claim.is_announcement_dated_by_reply());
        for (reading, expected) in [
            (sender([0, 2, 2], 3_500, Some(3_000)), false),
            (sender([0, 3, 2], 5_500, Some(5_500)), false),
            (sender([0, 4, 3], 7_500, Some(7_500)), true),
            (sender([0, 5, 3], 9_500, Some(9_500)), true),
        ] {
            claim.update(&reading);
            assert_eq!(
                claim.is_announcement_dated_by_reply(),
                expected,
                "{reading:?}"
            );
        }
    }

    #[test]
    fn later_requests_do_not_date_an_announcement_from_before_a_restart() {
        let last_announcement =
            |frames| Claim::new(&sender(frames, 900_000, None), None).last_announcement;
        assert_eq!(last_announcement([30, 0, 1]), Some(Millis(1_000)));
        assert_eq!(last_announcement([0, 0, 2]), Some(Millis(900_000)));
        assert_eq!(last_announcement([30, 0, 0]), None);
    }
}
