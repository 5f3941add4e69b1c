//! Tracks the rows that OVN is about to create because a router sent an ARP request or NS.
//!
//! The resolver handles these requests and reports them here. This stops the mirror from inserting
//! a duplicate row, and lets incidents report routers whose row never appears. A *copy* is a row
//! that the mirror writes for a follower, based on the source's row.
//!
//! One race remains: if a new router requests a neighbour just as the mirror copies it to all
//! followers, ovn-controller can log a failed transaction, and recompute.

use std::{collections::BTreeMap, net::IpAddr};

use super::row_key::{Key, Slot, keys_for};
use crate::{base::time::Millis, model::constants::BUFFER_TIMEOUT_MS};

/// How long OVN may take to turn a reply into a row.
const LEARNING_MS: u64 = 2_000;
/// How long copies for other routers are held back while OVN is learning. If OVN's meter dropped a
/// router's request, it still receives a copy before the first TCP retry.
const COPY_DELAY_MS: u64 = 500;
/// How much longer those copies are held back after a requested row appears.
const QUIET_MS: u64 = 50;
/// The longest such delay in a burst. OVN sends a buffered packet before the row's flow is in the
/// datapath, and copies for all routers would delay that flow while the next packets need it.
const BURST_QUIET_MS: u64 = 1_000;
/// The delay grows with the work that the copies cause. Other followers must resolve the
/// neighbours themselves meanwhile, which can exceed OVN's meter.
const BURST_QUIET_MS_PER_FOLLOWER: u64 = 2;
/// Capacity of each router's token bucket, i.e. the largest burst of new addresses that is tracked.
const REQUEST_BURST: u64 = 200;
const REQUESTS_PER_SECOND: u64 = 20;
/// The cost of one request. At this scale, requests per second equal tokens per millisecond.
const TOKENS_PER_REQUEST: u64 = 1_000;

/// A token bucket limiting how many requests are tracked per router, so that a scanning tenant only
/// exhausts its own budget.
#[derive(Clone, Copy, Debug)]
struct Budget {
    /// The tokens left, in thousandths of a request.
    tokens: u64,
    refilled_at: Millis,
    untracked_requests: u64,
}

impl Budget {
    /// Adds the tokens earned since the last refill, up to the bucket's capacity.
    fn refill(&mut self, now: Millis) {
        let elapsed_ms = now.since(self.refilled_at);
        let earned = elapsed_ms.saturating_mul(REQUESTS_PER_SECOND);
        let capacity = REQUEST_BURST * TOKENS_PER_REQUEST;
        self.tokens = self.tokens.saturating_add(earned).min(capacity);
        self.refilled_at = now;
    }
}

#[derive(Clone, Copy, Debug)]
struct Request {
    first_sent: Millis,
    last_sent: Millis,
    /// Deadline for OVN to create the row.
    learning_deadline: Millis,
}

impl Request {
    /// Returns whether OVN still buffers the packet that triggered this request.
    const fn is_pending(&self, now: Millis) -> bool {
        now.since(self.last_sent) < BUFFER_TIMEOUT_MS
    }
}

/// Follower requests that have not produced a row yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    waiting: BTreeMap<Key, Request>,
    budgets: BTreeMap<Slot, Budget>,
    /// When OVN last created a requested row for each neighbour.
    row_created_at: BTreeMap<IpAddr, Millis>,
    /// Until when the latest burst holds back the copies for other followers.
    burst_ends_at: Millis,
}

impl Requests {
    /// Records a router's ARP request or NS and returns the deadline for OVN to create the row.
    /// Retries do not extend it. Returns `None` if the router has requested too many new addresses.
    pub(super) fn record_request(&mut self, key: Key, now: Millis) -> Option<Millis> {
        if let Some(request) = self.waiting.get_mut(&key)
            && request.is_pending(now)
        {
            request.last_sent = now;
            return Some(request.learning_deadline);
        }

        // This is a new request, so refill the router's bucket and charge it.
        let full_budget = Budget {
            tokens: REQUEST_BURST * TOKENS_PER_REQUEST,
            refilled_at: now,
            untracked_requests: 0,
        };
        let budget = self.budgets.entry(key.slot).or_insert(full_budget);
        budget.refill(now);
        let Some(tokens) = budget.tokens.checked_sub(TOKENS_PER_REQUEST) else {
            budget.untracked_requests += 1;
            return None;
        };
        budget.tokens = tokens;

        let request = Request {
            first_sent: now,
            last_sent: now,
            learning_deadline: now.after(LEARNING_MS),
        };
        self.waiting.insert(key, request);
        Some(request.learning_deadline)
    }

    /// Records that the source has learnt a neighbour. OVN may now be creating rows for every
    /// router waiting for it.
    pub(super) fn record_source_row(&mut self, ip: IpAddr, now: Millis) {
        for (_, request) in self.waiting.range_mut(keys_for(ip)) {
            request.learning_deadline = now.after(LEARNING_MS);
        }
    }

    /// Records that the mirror writes a requested row, because routers request many at once.
    pub(super) fn record_burst(&mut self, followers: usize, now: Millis) {
        let quiet_ms = followers as u64 * BURST_QUIET_MS_PER_FOLLOWER;
        self.burst_ends_at = now.after(quiet_ms.min(BURST_QUIET_MS));
    }

    /// Records that a waiting router gets its reply only now, so OVN may be creating its row.
    pub(super) fn record_relayed_reply(&mut self, key: Key, now: Millis) {
        if let Some(request) = self.waiting.get_mut(&key) {
            request.learning_deadline = now.after(LEARNING_MS);
        }
    }

    /// Returns the deadline for OVN to create this row, which may have passed, or `None` if the
    /// router is not waiting. Inserting a duplicate would fail ovn-controller's transaction and
    /// force a full recompute.
    pub(super) fn learning_deadline(&self, key: Key, now: Millis) -> Option<Millis> {
        let request = self.waiting.get(&key)?;
        let is_waiting = request.is_pending(now);
        if is_waiting {
            Some(request.learning_deadline)
        } else {
            None
        }
    }

    /// Returns when copies for `ip` may be written, if OVN is currently creating rows for it.
    /// Requests from more routers may still be queued in ovs-vswitchd, and a copy for one of those
    /// would fail ovn-controller's transaction.
    pub(super) fn copies_delayed_until(&self, ip: IpAddr, now: Millis) -> Option<Millis> {
        // Only the first `COPY_DELAY_MS` of each learning period delay the copies.
        let is_learning = self.waiting.range(keys_for(ip)).any(|(_, request)| {
            let remaining_ms = request.learning_deadline.since(now);
            remaining_ms > LEARNING_MS - COPY_DELAY_MS && request.is_pending(now)
        });
        let last_activity = if is_learning {
            now
        } else {
            *self.row_created_at.get(&ip)?
        };
        let until = self.burst_ends_at.clamp(
            last_activity.after(QUIET_MS),
            last_activity.after(BURST_QUIET_MS),
        );
        if now < until { Some(until) } else { None }
    }

    /// Returns whether any router is waiting for `ip`.
    pub(super) fn is_awaited(&self, ip: IpAddr, now: Millis) -> bool {
        self.waiting
            .range(keys_for(ip))
            .any(|(_, request)| request.is_pending(now))
    }

    /// Records that a router has its row. Returns the time since its first request in ms, if it was
    /// waiting.
    pub(super) fn record_row_created(&mut self, key: Key, now: Millis) -> Option<u64> {
        let request = self.waiting.remove(&key)?;
        self.row_created_at.insert(key.ip, now);
        let is_waiting = request.is_pending(now);
        is_waiting.then(|| now.since(request.first_sent))
    }

    /// Returns the pending rows, with the milliseconds elapsed since each was first requested.
    pub(super) fn waiting(&self, now: Millis) -> impl Iterator<Item = (Key, u64)> {
        self.waiting
            .iter()
            .filter(move |(_, request)| request.is_pending(now))
            .map(move |(key, request)| (*key, now.since(request.first_sent)))
    }

    /// The number of stored requests, including expired ones until the next `purge`.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The routers that have run out of tokens, each with its number of untracked requests since
    /// `purge` last removed its token bucket.
    pub(super) fn untracked_counts(&self) -> impl Iterator<Item = (Slot, u64)> {
        self.budgets
            .iter()
            .map(|(slot, budget)| (*slot, budget.untracked_requests))
            .filter(|(_, untracked_requests)| *untracked_requests > 0)
    }

    /// Forgets a router.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.waiting.retain(|key, _| key.slot != slot);
        self.budgets.remove(&slot);
    }

    /// Drops requests whose packets OVN no longer buffers, and buckets that have refilled.
    pub(super) fn purge(&mut self, now: Millis) {
        self.row_created_at
            .retain(|_, at| now.since(*at) < BURST_QUIET_MS);
        self.waiting.retain(|_, request| request.is_pending(now));
        let full_refill_ms = REQUEST_BURST * TOKENS_PER_REQUEST / REQUESTS_PER_SECOND;
        self.budgets
            .retain(|_, budget| now.since(budget.refilled_at) < full_refill_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32, slot: Slot) -> Key {
        let ip = std::net::Ipv4Addr::from_bits(0x0a00_0000 + number).into();
        Key { ip, slot }
    }

    #[test]
    fn scanning_router_exhausts_only_its_own_budget() {
        let mut requests = Requests::default();
        let scanner = Slot::FIRST;
        let other = scanner.next();
        let mut now = Millis(1);
        let mut tracked = 0;
        for number in 0..100_000 {
            now = Millis(1 + u64::from(number) / 10);
            if requests.record_request(key(number, scanner), now).is_some() {
                tracked += 1;
            }
        }
        // The bucket allows 200 requests at once, and then 20 per second. The scan ends 1 ms short
        // of ten seconds, which is too early for the last of those.
        assert_eq!(tracked, 200 + 10 * 20 - 1);
        assert_eq!(requests.len(), tracked);
        assert_eq!(
            requests.untracked_counts().collect::<Vec<_>>(),
            [(scanner, 100_000 - tracked as u64)]
        );
        assert!(requests.record_request(key(7, other), now).is_some());
        requests.purge(now.after(BUFFER_TIMEOUT_MS));
        assert_eq!(requests.len(), 0);
        assert_eq!(requests.untracked_counts().count(), 0);
    }

    #[test]
    fn repeated_requests_share_one_entry() {
        let mut requests = Requests::default();
        let accepted = (0..100_000).all(|ms| {
            requests
                .record_request(key(1, Slot::FIRST), Millis(ms))
                .is_some()
        });
        assert!(accepted);
        assert_eq!(requests.len(), 1);
    }
}
