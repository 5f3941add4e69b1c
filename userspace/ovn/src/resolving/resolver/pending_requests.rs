//! The addresses that followers wait for, and the requests that were sent for them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use super::{Frame, RETRY_MS};
use crate::{base::time::Millis, ids::OfPort, model::constants::BUFFER_TIMEOUT_MS};

/// The most addresses that one port waits for. So a tenant that scans displaces only its own
/// requests.
pub(super) const MAX_PER_PORT: usize = 256;
/// The most different requests for one address that others can be merged with, such as a broadcast
/// and a probe of each MAC.
const MAX_DISTINCT_REQUESTS: usize = 4;
/// The longest request that others are merged with, in bytes. An NS with a VLAN tag and its option has 90.
const MAX_REQUEST_BYTES: usize = 128;
/// For one request, a follower gets at most this many replies that OVN may not learn from.
const MAX_DOUBTFUL_REPLIES: u8 = 3;

#[derive(Debug)]
struct Waiter {
    last_request: Millis,
    doubtful_replies: u8,
}

impl Waiter {
    const fn is_waiting(&self, now: Millis) -> bool {
        now.since(self.last_request) < BUFFER_TIMEOUT_MS
    }
}

#[derive(Debug)]
struct Sent {
    frame: Frame,
    at: Millis,
    /// The last port whose request was merged with this one since `at`; `None` if no resend is needed.
    merged: Option<OfPort>,
}

#[derive(Debug, Default)]
struct Address {
    waiters: BTreeMap<OfPort, Waiter>,
    sent: Vec<Sent>,
}

/// The unresolved addresses of a bridge, each with the followers that wait for it and the requests that were sent.
#[derive(Debug, Default)]
pub(super) struct Pending {
    addresses: BTreeMap<IpAddr, Address>,
    /// The addresses that each port has requested, the oldest first.
    by_port: BTreeMap<OfPort, VecDeque<IpAddr>>,
    /// When merged requests are due to go out.
    resends: BTreeSet<(Millis, IpAddr)>,
}

impl Pending {
    /// Records that a port waits for an address. Returns whether that has displaced another address
    /// that the port waited for.
    pub(super) fn wait(&mut self, port: OfPort, ip: IpAddr, now: Millis) -> bool {
        let waiter = Waiter {
            last_request: now,
            doubtful_replies: 0,
        };
        let address = self.addresses.entry(ip).or_default();
        address.waiters.insert(port, waiter);
        let requested = self.by_port.entry(port).or_default();
        requested.retain(|other| *other != ip);
        requested.push_back(ip);
        if requested.len() > MAX_PER_PORT
            && let Some(oldest) = requested.pop_front()
            && let Some(address) = self.addresses.get_mut(&oldest)
        {
            let displaced = address.waiters.remove(&port);
            if address.waiters.is_empty() {
                self.addresses.remove(&oldest);
            }
            return displaced.is_some_and(|waiter| waiter.is_waiting(now));
        }
        false
    }

    /// Merges a request with an equal one that has just been sent, and returns whether there was
    /// one. If not, the caller must send this request.
    ///
    /// Only equal bytes are merged: a neighbour may answer one sender address or destination MAC and not another.
    pub(super) fn merge(&mut self, port: OfPort, ip: IpAddr, frame: &Frame, now: Millis) -> bool {
        let Some(Address { sent, .. }) = self.addresses.get_mut(&ip) else {
            return false;
        };
        sent.retain(|sent| sent.merged.is_some() || now.since(sent.at) < RETRY_MS);
        if let Some(equal) = sent.iter_mut().find(|sent| sent.frame == *frame) {
            equal.merged = Some(port);
            self.resends.insert((equal.at.after(RETRY_MS), ip));
            return true;
        }
        if sent.len() < MAX_DISTINCT_REQUESTS && frame.len() <= MAX_REQUEST_BYTES {
            sent.push(Sent {
                frame: Arc::clone(frame),
                at: now,
                merged: None,
            });
        }
        false
    }

    /// When [`resend`](Self::resend) is due.
    pub(super) fn next_resend(&self) -> Option<Millis> {
        self.resends.first().map(|(at, _)| *at)
    }

    /// Returns the requests to send again, because others were merged with them and no reply has
    /// come. The first one may be lost, or the neighbour may be up by now.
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
                    && let Some(port) = sent.merged.take()
                {
                    sent.at = now;
                    requests.push((port, Arc::clone(&sent.frame)));
                }
            }
        }
        requests
    }

    /// Ends the wait for an address, and returns the ports that waited.
    pub(super) fn answer(&mut self, ip: IpAddr, now: Millis) -> Vec<OfPort> {
        let waiters = self.addresses.remove(&ip).unwrap_or_default().waiters;
        waiters
            .into_iter()
            .filter(|(_, waiter)| waiter.is_waiting(now))
            .map(|(port, _)| port)
            .collect()
    }

    /// Returns the waiting ports that are to get a reply which OVN may discard. They go on waiting.
    pub(super) fn answer_doubtfully(&mut self, ip: IpAddr, now: Millis) -> Vec<OfPort> {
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

    /// Ends each wait whose last request is `BUFFER_TIMEOUT_MS` old: OVN has dropped the buffered packet by then.
    pub(super) fn purge(&mut self, now: Millis) {
        self.addresses.retain(|_, address| {
            address.waiters.retain(|_, waiter| waiter.is_waiting(now));
            !address.waiters.is_empty()
        });
        self.by_port.retain(|port, requested| {
            let is_waiting = |address: &Address| address.waiters.contains_key(port);
            requested.retain(|ip| self.addresses.get(ip).is_some_and(is_waiting));
            !requested.is_empty()
        });
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.addresses.len()
    }
}
