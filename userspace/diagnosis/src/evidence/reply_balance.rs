//! Compares the replies for an address with this node's requests for it.
//!
//! Load-sharing routers (GLBP) send one reply per request, from varying MACs, whereas two hosts
//! with the same address send two.
//!
//! A "reading" is one poll of the eBPF counters, normally every 2 s.

use std::collections::{BTreeMap, BTreeSet};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Millis,
    model::gateway::{FrameKind, ReceivedFrame, known_macs::share_load_balancing_group},
};

use super::{Claim, RequestCounts, VlanAddress};

/// Maximum time from a request to its replies, in ms. Linux delays proxy ARP replies by up to 800
/// ms.
pub(super) const REPLY_TIMEOUT_MS: u64 = 1_000;
/// How long before the last request a reply may arrive and still count as a duplicate, in ms.
const MAX_LOOKBACK_MS: u64 = REPLY_TIMEOUT_MS / 2;
/// How quickly a host's kernel replies, in ms. This is too short for a failover to occur between
/// two replies.
const KERNEL_REPLY_MS: u64 = 100;
/// The eBPF program may miss a request during a burst, which leaves a reply unmatched. Extra
/// replies therefore only count if there is at least one for this many requests.
const REQUESTS_PER_EXTRA_REPLY: u64 = 4;
/// Maximum number of (MAC, interface) pairs tracked during a probe.
const MAX_REPLIERS: usize = 16;

/// How the new ARP replies or NAs for one address compare with this node's requests, in one reading
/// of the eBPF maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyPattern {
    /// Replies do not outnumber requests, within the `REQUESTS_PER_EXTRA_REPLY` tolerance. If
    /// request counts are unavailable, this means that all replies came from the virtual MACs of
    /// one group of load-sharing routers.
    OnePerRequest,
    /// Several MACs have replied to the last request.
    SeveralPerRequest {
        /// Whether two MACs replied within [`KERNEL_REPLY_MS`].
        both_replied_at_once: bool,
    },
    /// Several MACs have replied, none more often than it was asked, but not to the last request.
    /// That request may have been a unicast probe.
    SeveralEarlier,
    /// The replies arrived while the maps were being read, so the matching requests may appear in
    /// the next reading.
    Early,
    /// The replies do not match any request from this node, or request counts are unavailable.
    Unsolicited,
}

/// The balance of requests and replies for one address.
#[derive(Clone, Copy, Debug, Default)]
struct Balance {
    /// The eBPF program's count of requests.
    total_requests: u64,
    /// When the last request was sent.
    last_request: Millis,
    /// The number of new requests in the last reading.
    new_requests: u64,
    /// The number of requests still awaiting a reply.
    open_requests: u64,
    /// Replies from the previous reading that may match requests in this one.
    early_replies: u64,
}

/// This node's outstanding requests, per address. Bounded by the size of the eBPF map.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenRequests {
    /// The request counts by address; `None` if no eBPF program counts outgoing requests.
    balances: Option<BTreeMap<VlanAddress, Balance>>,
}

impl OpenRequests {
    /// Updates the open requests from the eBPF program's counts. `previous_reading` is the time of
    /// the last reading.
    pub(crate) fn update(
        &mut self,
        counts: Option<&[RequestCounts]>,
        previous_reading: Option<Millis>,
    ) {
        let previous = self.balances.take().unwrap_or_default();
        let updated_balance = |counts: &RequestCounts| {
            let old = previous.get(&counts.target).copied().unwrap_or_default();
            let has_new_requests = previous_reading.is_some_and(|read_at| counts.last >= read_at);
            // The counter restarts if the eBPF program evicted the address in the meantime.
            let was_reset = counts.requests < old.total_requests
                || (counts.requests == old.total_requests && counts.last != old.last_request);
            let new_requests = if !has_new_requests {
                0
            } else if was_reset {
                counts.requests
            } else {
                counts.requests - old.total_requests
            };
            let old_requests_may_get_replies = previous_reading
                .is_some_and(|read_at| read_at.since(old.last_request) < REPLY_TIMEOUT_MS);
            // Don't let requests for a silent host accumulate, or they would mask duplicate replies
            // later.
            let sent_in_previous_reading = old.new_requests;
            let carried_over = old.open_requests.min(sent_in_previous_reading);
            let balance = Balance {
                total_requests: counts.requests,
                last_request: counts.last,
                new_requests,
                open_requests: if old_requests_may_get_replies {
                    new_requests + carried_over
                } else {
                    new_requests
                },
                early_replies: old.early_replies,
            };
            (counts.target, balance)
        };
        self.balances = counts.map(|counts| counts.iter().map(updated_balance).collect());
    }

    /// When the last request for an address was sent.
    pub(crate) fn last_sent(&self, key: VlanAddress) -> Option<Millis> {
        Some(self.balances.as_ref()?.get(&key)?.last_request)
    }

    /// The addresses whose last replies were [`ReplyPattern::Early`].
    pub(crate) fn addresses_with_early_replies(&self) -> impl Iterator<Item = VlanAddress> {
        self.balances
            .iter()
            .flatten()
            .filter(|(_, balance)| balance.early_replies > 0)
            .map(|(key, _)| *key)
    }

    /// Matches the new replies in `claims` with the open requests for the address, and classifies
    /// them.
    pub(crate) fn match_replies(
        &mut self,
        key: VlanAddress,
        claims: &[Claim],
        now: Millis,
    ) -> ReplyPattern {
        let is_incoming = |claim: &&Claim| claim.port.is_some();
        let repliers = claims
            .iter()
            .filter(is_incoming)
            .filter_map(|claim| Some((claim, claim.last_answer?)));
        let Some(balances) = &mut self.balances else {
            // Without request counts, only the virtual MACs of one router group show load sharing.
            let macs: BTreeSet<_> = repliers.map(|(claim, _)| claim.mac).collect();
            let shares_group_with_all = |one: &Mac| {
                macs.iter()
                    .all(|other| share_load_balancing_group(*one, *other))
            };
            return if macs.first().is_some_and(shares_group_with_all) {
                ReplyPattern::OnePerRequest
            } else {
                ReplyPattern::Unsolicited
            };
        };
        let Some(balance) = balances.get_mut(&key) else {
            return ReplyPattern::Unsolicited;
        };

        let early_replies = std::mem::take(&mut balance.early_replies);
        let new_replies: u64 = repliers.clone().map(|(claim, _)| claim.new_replies()).sum();
        let requests = balance.open_requests;
        let replies = early_replies + new_replies;
        balance.open_requests = requests.saturating_sub(replies);
        let surplus = replies.saturating_sub(requests);
        let is_within_tolerance =
            surplus == 0 || surplus.saturating_mul(REQUESTS_PER_EXTRA_REPLY) < requests;
        if is_within_tolerance {
            return ReplyPattern::OnePerRequest;
        }
        // A reply at or after `now` arrived while the maps were being read.
        if early_replies == 0 && repliers.clone().any(|(_, at)| at >= now) {
            balance.early_replies = surplus;
            return ReplyPattern::Early;
        }

        let several_replied_within = |ms: u64| {
            // If there were several requests, the last may have been the agent's unicast probe,
            // which only reaches one host. Extend the window backwards.
            let lookback_ms = if requests > 1 {
                ms.min(MAX_LOOKBACK_MS)
            } else {
                0
            };
            let window = Millis(balance.last_request.0.saturating_sub(lookback_ms))
                ..balance.last_request.after(ms);
            let in_window = repliers.clone().filter(|(_, at)| window.contains(at));
            let macs: BTreeSet<_> = in_window.map(|(claim, _)| claim.mac).collect();
            macs.len() > 1
        };
        // A later unicast probe moves `last_request` and one host's last reply. The time of a
        // host's first frame still shows that two replies came together.
        let new_repliers = || {
            repliers
                .clone()
                .filter(|(claim, _)| claim.new_replies() > 0)
        };
        let first_reply =
            |claim: &Claim| (claim.frames == [0, claim.new_replies(), 0]).then_some(claim.first);
        let reply_times = || {
            new_repliers().flat_map(|(claim, last)| {
                first_reply(claim)
                    .into_iter()
                    .chain([last])
                    .map(move |at| (claim.mac, at))
            })
        };
        let have_replied_together = requests > 1
            && reply_times().any(|(mac, at)| {
                reply_times().any(|(other, other_at)| {
                    other != mac && at.0.abs_diff(other_at.0) < KERNEL_REPLY_MS
                })
            });
        if have_replied_together || several_replied_within(REPLY_TIMEOUT_MS) {
            ReplyPattern::SeveralPerRequest {
                both_replied_at_once: have_replied_together
                    || several_replied_within(KERNEL_REPLY_MS),
            }
        } else if requests > 1
            && new_repliers().count() > 1
            && new_repliers().all(|(claim, _)| claim.new_replies() <= requests)
        {
            ReplyPattern::SeveralEarlier
        } else {
            ReplyPattern::Unsolicited
        }
    }
}

/// Counts requests and replies for one address during a `why` probe, which works without an agent.
#[derive(Debug, Default)]
pub struct ProbeReplies {
    /// The number of broadcast requests on the uplink since the last unanswered one of the probe,
    /// including any from the routers or the host.
    pub requests: usize,
    /// Whether a frame arrived that a router would learn the address from.
    pub is_resolved: bool,
    /// The number of such frames, including copies on other interfaces.
    pub frames: usize,
    /// Reply counts by MAC and interface index. The bridge's local port receives a copy of each
    /// reply.
    replies: BTreeMap<(Mac, usize), usize>,
}

impl ProbeReplies {
    /// Records a frame received on `interface` and sets `is_resolved`. Only unicast replies add to
    /// the reply count.
    pub fn note(&mut self, received: &ReceivedFrame, interface: usize) {
        self.is_resolved = true;
        self.frames += 1;
        let is_unicast_reply =
            received.form == FrameKind::Reply && !received.destination.is_multicast();
        if is_unicast_reply && self.replies.len() < MAX_REPLIERS {
            *self.replies.entry((received.mac, interface)).or_default() += 1;
        }
    }

    /// The MACs that have replied.
    #[must_use]
    pub fn repliers(&self) -> BTreeSet<Mac> {
        self.replies.keys().map(|(mac, _)| *mac).collect()
    }

    /// Whether several MACs have replied, with more replies than requests. To exclude copies, each
    /// MAC is only counted on the interface that received the most replies from it.
    #[must_use]
    pub fn is_duplicate(&self) -> bool {
        let replies_from = |mac: &Mac| {
            self.replies
                .range((*mac, 0)..=(*mac, usize::MAX))
                .map(|(_, count)| *count)
                .max()
        };
        let replies: usize = self.repliers().iter().filter_map(replies_from).sum();
        self.repliers().len() > 1 && replies > self.requests
    }
}
