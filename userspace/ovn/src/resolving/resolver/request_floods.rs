//! Detects a follower that floods the agent with NS, which OVN does not meter.
//!
//! Under the lease, all followers' requests share one queue in ovs-vswitchd, which drops requests of any follower if it is
//! full. So the agent gives a flooding follower a flow that bypasses this queue.

use std::collections::BTreeMap;

use crate::{base::time::Millis, ids::OfPort};

/// A port may send one NS in this time, ms.
const INTERVAL_MS: u64 = 2;
/// How many NS a port may send beyond that rate: about what ovs-vswitchd and the socket can queue.
const BURST: u64 = 300;
/// For how long a flood counts after the last NS beyond the limit, ms.
const HOLD_MS: u64 = 5_000;

/// A leaky bucket for each port.
#[derive(Debug, Default)]
pub(super) struct Floods {
    empty_at: BTreeMap<OfPort, Millis>,
    /// The port and the time of the last NS beyond the limit.
    last: Option<(OfPort, Millis)>,
}

impl Floods {
    pub(super) fn count(&mut self, port: OfPort, now: Millis) {
        let empty_at = self.empty_at.entry(port).or_default();
        if *empty_at < now.after(BURST * INTERVAL_MS) {
            *empty_at = now.max(*empty_at).after(INTERVAL_MS);
        } else {
            self.last = Some((port, now));
        }
    }

    pub(super) fn port(&self, now: Millis) -> Option<OfPort> {
        let (port, at) = self.last?;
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
