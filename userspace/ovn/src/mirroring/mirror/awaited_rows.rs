//! The rows that OVN is about to make, because their routers have sent an ARP request or NS.
//!
//! The resolver serves these requests and reports them. The mirror must not insert such a row too, and incidents name the
//! routers that never get one.

use std::{collections::BTreeMap, net::IpAddr};

use super::row_key::{Key, Slot, keys_for};
use crate::{base::time::Millis, model::constants::BUFFER_TIMEOUT_MS};

/// How long OVN may take to make a row of a reply, ms.
const LEARNING_MS: u64 = 2_000;
/// For how much of that time the rows of other routers wait, ms. If OVN's meter has dropped requests, their routers
/// still get a copy before TCP's first retry.
const OTHERS_WAIT_MS: u64 = 500;
/// For how long those rows still wait after a requested row has appeared, ms.
const QUIET_MS: u64 = 50;
/// The size of a router's token bucket: for how many new addresses in a burst its requests are tracked.
const REQUEST_BURST: u64 = 200;
const REQUESTS_PER_SECOND: u64 = 20;

/// A token bucket that limits how many of one router's requests are tracked. A tenant that scans uses up only its own.
#[derive(Clone, Copy, Debug)]
struct Budget {
    /// The tokens left, in thousandths of a request.
    tokens: u64,
    at: Millis,
    excess: u64,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    first: Millis,
    last: Millis,
    /// Until when OVN may be making the row.
    learns_until: Millis,
}

/// The followers' requests that have not led to a row yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Requests {
    waiting: BTreeMap<Key, Request>,
    budgets: BTreeMap<Slot, Budget>,
    /// When OVN last made a requested row for each neighbour.
    answered: BTreeMap<IpAddr, Millis>,
}

impl Requests {
    /// Records a router's ARP request or NS. Returns the time by which OVN should have made the row, which a retry does
    /// not extend; `None` if the router has requested too many new addresses.
    pub(super) fn request(&mut self, key: Key, now: Millis) -> Option<Millis> {
        if let Some(request) = self.waiting.get_mut(&key)
            && now.since(request.last) < BUFFER_TIMEOUT_MS
        {
            request.last = now;
            return Some(request.learns_until);
        }

        let full = Budget {
            tokens: REQUEST_BURST * 1_000,
            at: now,
            excess: 0,
        };
        let budget = self.budgets.entry(key.slot).or_insert(full);
        let refill = now.since(budget.at).saturating_mul(REQUESTS_PER_SECOND);
        budget.tokens = budget
            .tokens
            .saturating_add(refill)
            .min(REQUEST_BURST * 1_000);
        budget.at = now;
        let Some(tokens) = budget.tokens.checked_sub(1_000) else {
            budget.excess += 1;
            return None;
        };
        budget.tokens = tokens;

        let request = Request {
            first: now,
            last: now,
            learns_until: now.after(LEARNING_MS),
        };
        self.waiting.insert(key, request);
        Some(request.learns_until)
    }

    /// Records that the source has learnt a neighbour. OVN may now be making rows for all routers
    /// that wait for it.
    pub(super) fn source_learnt(&mut self, ip: IpAddr, now: Millis) {
        for (_, request) in self.waiting.range_mut(keys_for(ip)) {
            request.learns_until = now.after(LEARNING_MS);
        }
    }

    /// Until when OVN may be making a router's row, which can be in the past; `None` if the router does not wait. A
    /// second row would fail ovn-controller's transaction, and make it recompute everything.
    pub(super) fn learns_until(&self, key: Key, now: Millis) -> Option<Millis> {
        let request = self.waiting.get(&key)?;
        let is_waiting = now.since(request.last) < BUFFER_TIMEOUT_MS;
        if is_waiting {
            Some(request.learns_until)
        } else {
            None
        }
    }

    /// Until when a neighbour's copies wait, because OVN is making rows for it. Further routers' requests may be
    /// queued in ovs-vswitchd then, and a copy for one of them would fail ovn-controller's transaction.
    pub(super) fn delay(&self, ip: IpAddr, now: Millis) -> Option<Millis> {
        let is_learning = self.waiting.range(keys_for(ip)).any(|(_, request)| {
            request.learns_until.since(now) > LEARNING_MS - OTHERS_WAIT_MS
                && now.since(request.last) < BUFFER_TIMEOUT_MS
        });
        let last = if is_learning {
            now
        } else {
            *self.answered.get(&ip)?
        };
        let until = last.after(QUIET_MS);
        if now < until { Some(until) } else { None }
    }

    /// Whether any router waits for a neighbour.
    pub(super) fn is_awaited(&self, ip: IpAddr, now: Millis) -> bool {
        let mut waiting = self.waiting.range(keys_for(ip));
        waiting.any(|(_, request)| now.since(request.last) < BUFFER_TIMEOUT_MS)
    }

    /// Records that a router has its row. Returns the time since its first request in ms, if it was
    /// waiting.
    pub(super) fn answered(&mut self, key: Key, now: Millis) -> Option<u64> {
        let request = self.waiting.remove(&key)?;
        self.answered.insert(key.ip, now);
        let is_waiting = now.since(request.last) < BUFFER_TIMEOUT_MS;
        is_waiting.then(|| now.since(request.first))
    }

    /// The rows that routers wait for, each with the time since the first request, ms.
    pub(super) fn waiting(&self, now: Millis) -> impl Iterator<Item = (Key, u64)> {
        self.waiting
            .iter()
            .filter(move |(_, request)| now.since(request.last) < BUFFER_TIMEOUT_MS)
            .map(move |(key, request)| (*key, now.since(request.first)))
    }

    /// The number of stored requests, including expired ones until the next `purge`.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The routers that have run out of tokens, each with its number of untracked requests since `purge` last removed
    /// its token bucket.
    pub(super) fn excess(&self) -> impl Iterator<Item = (Slot, u64)> {
        self.budgets
            .iter()
            .map(|(slot, budget)| (*slot, budget.excess))
            .filter(|(_, excess)| *excess > 0)
    }

    /// Forgets a router.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.waiting.retain(|key, _| key.slot != slot);
        self.budgets.remove(&slot);
    }

    /// Forgets the requests for which OVN buffers no packet any more, and the budgets that are full
    /// again.
    pub(super) fn purge(&mut self, now: Millis) {
        self.answered.retain(|_, at| now.since(*at) < QUIET_MS);
        self.waiting
            .retain(|_, request| now.since(request.last) < BUFFER_TIMEOUT_MS);
        self.budgets
            .retain(|_, budget| now.since(budget.at) < REQUEST_BURST * 1_000 / REQUESTS_PER_SECOND);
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
    fn a_router_that_scans_the_network_costs_its_own_requests_only() {
        let mut requests = Requests::default();
        let scanner = Slot::FIRST;
        let other = scanner.next();
        let mut now = Millis(1);
        let mut tracked = 0;
        for number in 0..100_000 {
            now = Millis(1 + u64::from(number) / 10);
            tracked += usize::from(requests.request(key(number, scanner), now).is_some());
        }
        // Ten seconds at 10,000 a second.
        assert_eq!(tracked, 200 + 10 * 20 - 1);
        assert_eq!(requests.len(), tracked);
        assert_eq!(
            requests.excess().collect::<Vec<_>>(),
            [(scanner, 100_000 - tracked as u64)]
        );
        assert!(requests.request(key(7, other), now).is_some());
        requests.purge(now.after(BUFFER_TIMEOUT_MS));
        assert_eq!((requests.len(), requests.excess().count()), (0, 0));
    }

    #[test]
    fn a_router_that_repeats_a_request_has_one_entry() {
        let mut requests = Requests::default();
        let accepted =
            (0..100_000).all(|ms| requests.request(key(1, Slot::FIRST), Millis(ms)).is_some());
        assert!(accepted && requests.len() == 1);
    }
}
