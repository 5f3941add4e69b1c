//! Detects a follower that floods the agent with NS, which OVN does not meter.
//!
//! While the agent holds the resolver lease, requests from all followers share one queue in
//! ovs-vswitchd, so a follower that fills it causes drops for the others. The agent prevents this
//! by installing a flow that routes the flooding follower around the queue.

use std::collections::BTreeMap;

use neighsteer_common::ids::OfPort;

use crate::base::time::Millis;

/// The sustained rate limit for each port, expressed as the interval between NS.
const INTERVAL_MS: u64 = 2;
/// The permitted burst size, which is roughly what ovs-vswitchd and the socket can queue.
const BURST: u64 = 300;
/// How long a port is still considered to be flooding after it last exceeded the limit.
const HOLD_MS: u64 = 5_000;

/// A leaky bucket for each port.
#[derive(Debug, Default)]
pub(super) struct FloodDetector {
    /// When each port's bucket will have drained. Every NS adds `INTERVAL_MS`.
    empty_at: BTreeMap<OfPort, Millis>,
    /// The port that most recently exceeded the limit, and when.
    last_overflow: Option<(OfPort, Millis)>,
}

impl FloodDetector {
    pub(super) fn record_request(&mut self, port: OfPort, now: Millis) {
        let empty_at = self.empty_at.entry(port).or_default();
        if *empty_at < now.after(BURST * INTERVAL_MS) {
            *empty_at = now.max(*empty_at).after(INTERVAL_MS);
        } else {
            self.last_overflow = Some((port, now));
        }
    }

    pub(super) fn flooding_port(&self, now: Millis) -> Option<OfPort> {
        let (port, at) = self.last_overflow?;
        if now.since(at) < HOLD_MS {
            Some(port)
        } else {
            None
        }
    }

    pub(super) fn purge(&mut self, now: Millis) {
        self.empty_at.retain(|_, empty_at| now < *empty_at);
    }
}
