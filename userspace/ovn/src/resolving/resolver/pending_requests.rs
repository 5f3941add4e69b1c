//! Tracks which followers are waiting on each unresolved address, merges their duplicate requests
//! and schedules retransmissions.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::OfPort;

use super::{Frame, RETRY_MS};
use crate::{base::time::Millis, model::constants::BUFFER_TIMEOUT_MS};

/// The maximum number of pending addresses per port. The limit is per port so that a scanning
/// tenant only evicts its own requests.
pub(super) const MAX_PER_PORT: usize = 256;
/// The maximum number of distinct requests kept for merging per address, e.g. a broadcast plus a
/// probe for each MAC.
const MAX_DISTINCT_REQUESTS: usize = 4;
/// Larger requests are never merged. A VLAN-tagged NS is 90 bytes including its option.
const MAX_REQUEST_BYTES: usize = 128;
/// The per-request limit on relaying replies that OVN might discard.
const MAX_DOUBTFUL_REPLIES: u8 = 3;

/// A follower that is waiting for a reply.
#[derive(Debug)]
struct Waiter {
    last_request: Millis,
    /// How many replies that OVN might discard, e.g. from another VLAN, arrived since the request.
    doubtful_replies: u8,
}

impl Waiter {
    const fn is_waiting(&self, now: Millis) -> bool {
        now.since(self.last_request) < BUFFER_TIMEOUT_MS
    }
}

/// A request that went out on the wire, kept so that duplicates can be merged with it.
#[derive(Debug)]
struct SentRequest {
    frame: Frame,
    at: Millis,
    /// The last port whose request was merged with this one since `at`; `None` if no resend is
    /// needed.
    merged_port: Option<OfPort>,
}

#[derive(Debug, Default)]
struct PendingAddress {
    waiters: BTreeMap<OfPort, Waiter>,
    sent: Vec<SentRequest>,
}

/// A bridge's unresolved addresses, along with their waiting followers and sent requests.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    addresses: BTreeMap<IpAddr, PendingAddress>,
    /// The addresses that each port has requested, oldest first.
    by_port: BTreeMap<OfPort, VecDeque<IpAddr>>,
    /// Retransmission deadlines for merged requests.
    resends: BTreeSet<(Millis, IpAddr)>,
}

impl PendingRequests {
    /// Registers `port` as waiting for `ip`. Returns `true` if this evicted another of the port's
    /// pending addresses.
    pub(super) fn add_waiter(&mut self, port: OfPort, ip: IpAddr, now: Millis) -> bool {
        let waiter = Waiter {
            last_request: now,
            doubtful_replies: 0,
        };
        let address = self.addresses.entry(ip).or_default();
        address.waiters.insert(port, waiter);

        let requested = self.by_port.entry(port).or_default();
        requested.retain(|other| *other != ip);
        requested.push_back(ip);

        // Evict the port's oldest request if it has too many.
        if requested.len() > MAX_PER_PORT
            && let Some(oldest) = requested.pop_front()
            && let Some(address) = self.addresses.get_mut(&oldest)
        {
            let evicted = address.waiters.remove(&port);
            if address.waiters.is_empty() {
                self.addresses.remove(&oldest);
            }
            return evicted.is_some_and(|waiter| waiter.is_waiting(now));
        }
        false
    }

    /// Tries to merge a request with an identical one that was sent recently. If this returns
    /// `false`, the caller must send the request.
    ///
    /// Frames must match byte for byte, because whether a neighbour answers can depend on the
    /// sender address or destination MAC.
    pub(super) fn try_merge(
        &mut self,
        port: OfPort,
        ip: IpAddr,
        frame: &Frame,
        now: Millis,
    ) -> bool {
        let Some(PendingAddress { sent, .. }) = self.addresses.get_mut(&ip) else {
            return false;
        };
        // Forget requests that are too old to merge with, unless they await a resend.
        sent.retain(|request| request.merged_port.is_some() || now.since(request.at) < RETRY_MS);
        if let Some(duplicate) = sent.iter_mut().find(|request| request.frame == *frame) {
            duplicate.merged_port = Some(port);
            self.resends.insert((duplicate.at.after(RETRY_MS), ip));
            return true;
        }
        if sent.len() < MAX_DISTINCT_REQUESTS && frame.len() <= MAX_REQUEST_BYTES {
            sent.push(SentRequest {
                frame: Arc::clone(frame),
                at: now,
                merged_port: None,
            });
        }
        false
    }

    /// When [`resend`](Self::resend) is due.
    pub(super) fn next_resend(&self) -> Option<Millis> {
        self.resends.first().map(|(at, _)| *at)
    }

    /// Returns the merged requests that are still unanswered and due for retransmission. The
    /// original may have been lost, or the neighbour may have come up since.
    pub(super) fn resend(&mut self, now: Millis) -> Vec<(OfPort, Frame)> {
        let mut requests = Vec::new();
        while self.next_resend().is_some_and(|at| at <= now)
            && let Some((_, ip)) = self.resends.pop_first()
        {
            let Some(address) = self.addresses.get_mut(&ip) else {
                continue;
            };
            for sent in &mut address.sent {
                if now.since(sent.at) >= RETRY_MS
                    && let Some(port) = sent.merged_port.take()
                {
                    sent.at = now;
                    requests.push((port, Arc::clone(&sent.frame)));
                }
            }
        }
        requests
    }

    /// Marks an address as resolved and returns the ports that were waiting for it.
    pub(super) fn take_waiters(&mut self, ip: IpAddr, now: Millis) -> Vec<OfPort> {
        let waiters = self.addresses.remove(&ip).unwrap_or_default().waiters;
        waiters
            .into_iter()
            .filter(|(_, waiter)| waiter.is_waiting(now))
            .map(|(port, _)| port)
            .collect()
    }

    /// Returns the ports that should receive a reply that OVN might discard. Their requests stay
    /// pending.
    pub(super) fn record_doubtful_reply(&mut self, ip: IpAddr, now: Millis) -> Vec<OfPort> {
        let Some(address) = self.addresses.get_mut(&ip) else {
            return Vec::new();
        };
        let mut ports = Vec::new();
        for (port, waiter) in &mut address.waiters {
            waiter.doubtful_replies = waiter.doubtful_replies.saturating_add(1);
            if waiter.is_waiting(now) && waiter.doubtful_replies <= MAX_DOUBTFUL_REPLIES {
                ports.push(*port);
            }
        }
        ports
    }

    /// Removes waiters whose last request is at least `BUFFER_TIMEOUT_MS` old, since OVN will have
    /// dropped the buffered packet.
    pub(super) fn purge(&mut self, now: Millis) {
        self.addresses.retain(|_, address| {
            address.waiters.retain(|_, waiter| waiter.is_waiting(now));
            !address.waiters.is_empty()
        });
        self.by_port.retain(|port, requested| {
            let has_port = |address: &PendingAddress| address.waiters.contains_key(port);
            requested.retain(|ip| self.addresses.get(ip).is_some_and(has_port));
            !requested.is_empty()
        });
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.addresses.len()
    }
}
