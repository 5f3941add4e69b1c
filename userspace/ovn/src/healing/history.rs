//! Remembers the last probe result for each neighbour MAC and decides when it may be probed again.
//!
//! A MAC is *replaced* when it stops answering and another MAC, its *successor*, answers for the
//! address. The successor may only be a proxy, so the replaced MAC is retried for a while.
//!
//! A *path* is the traffic to one destination address and MAC. All routed traffic through a next
//! hop counts as one path, whose destination is the unspecified address (`0.0.0.0` or `::`).

use super::{Node, OtherClaim, Path, Traffic, prober::Target};
use crate::{base::time::Millis, ids::Mac, model::constants::BINDING_AGE_MS};

/// Minimum interval between probes to a healthy neighbour (ReachableTime in RFC 4861).
pub(super) const REACHABLE_TIME_MS: u64 = 60_000;
/// Maximum interval between probes to an unresponsive next hop.
const MAX_NEXT_HOP_PAUSE_MS: u64 = 4_000;
/// Minimum interval between probes to a replaced MAC that only ever had one-way traffic. In that
/// case the address has probably really moved.
const MIN_REPLACED_PAUSE_MS: u64 = 15_000;
/// A host that is expected back soon is retried after this fraction of its outage so far.
const QUICK_RETRY_DIVISOR: u64 = 32;
/// How long results are kept. Without the agent, routers could keep using an old MAC for this long.
pub(super) const HISTORY_MS: u64 = 2 * BINDING_AGE_MS;

#[derive(Clone, Copy, Debug)]
pub(super) struct LastResult {
    pub(super) at: Millis,
    pub(super) kind: ResultKind,
    /// A competing MAC that had claimed the address when this result was recorded.
    pub(super) claimant: Option<Mac>,
    /// Whether the probe ran within a minute of a healthy result. Two such probes in a row are not
    /// allowed.
    pub(super) was_recently_healthy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResultKind {
    /// The MAC answered the probe. Holds the path whose unanswered traffic triggered that probe.
    Healthy(Path),
    /// The MAC answered after an earlier failure, or took over from `replaced`.
    Recovered { replaced: Option<Mac> },
    /// The MAC stopped answering at `since`. `successor` is the MAC that answered instead, if any.
    Failed {
        since: Millis,
        retry_at: Millis,
        successor: Option<Mac>,
    },
}

impl ResultKind {
    /// Creates a failure whose retry delay grows with the length of the outage. Hosts that had
    /// two-way traffic are retried sooner, since they may be back shortly.
    pub(super) fn failed(
        since: Millis,
        is_next_hop: bool,
        was_two_way: bool,
        successor: Option<Mac>,
        now: Millis,
    ) -> Self {
        let failed_for_ms = now.since(since);
        let pause_ms = if is_next_hop && successor.is_none() {
            (failed_for_ms / QUICK_RETRY_DIVISOR).min(MAX_NEXT_HOP_PAUSE_MS)
        } else if was_two_way {
            failed_for_ms / QUICK_RETRY_DIVISOR
        } else if successor.is_some() {
            failed_for_ms.max(MIN_REPLACED_PAUSE_MS)
        } else {
            failed_for_ms
        };
        Self::Failed {
            since,
            retry_at: now.after(pause_ms.min(REACHABLE_TIME_MS)),
            successor,
        }
    }
}

impl LastResult {
    /// Returns whether unanswered traffic on `path` may trigger another probe to this target.
    pub(super) fn allows_probe(
        &self,
        (ip, mac): Target,
        path: Path,
        traffic: &Traffic,
        node: &impl Node,
        now: Millis,
    ) -> bool {
        let has_new_answers = traffic.is_answered_after(self.at);
        let is_due = match self.kind {
            ResultKind::Failed { retry_at, .. } => has_new_answers || now >= retry_at,
            _ if now.since(self.at) >= REACHABLE_TIME_MS => true,
            // A pod's unanswered packets to the gateway's own address can trigger a probe. That must
            // not delay healing for traffic routed through the gateway, which may probe again early.
            ResultKind::Healthy(probed_path) => {
                let (destination, _) = path;
                let is_routed = destination.is_unspecified();
                has_new_answers && probed_path != path && is_routed
            }
            ResultKind::Recovered { .. } => has_new_answers,
        };
        if is_due {
            return true;
        }

        // A claim by a new MAC allows one early probe.
        let is_new_claim = |claim: OtherClaim| {
            let is_after_last_probe = claim.at > self.at;
            is_after_last_probe && Some(claim.mac) != self.claimant
        };
        !self.was_recently_healthy && node.other_claim(ip, mac).is_some_and(is_new_claim)
    }

    /// Returns when the MAC started failing, unless it has since answered a probe or a packet.
    pub(super) fn failed_since(&self, traffic: &Traffic) -> Option<Millis> {
        match self.kind {
            ResultKind::Failed { since, .. } if !traffic.is_answered_after(self.at) => Some(since),
            _ => None,
        }
    }

    /// Whether a replaced MAC is due for a probe.
    pub(super) fn is_retry_due(&self, now: Millis) -> bool {
        let ResultKind::Failed {
            since, retry_at, ..
        } = self.kind
        else {
            return false;
        };
        now >= retry_at && now.since(since) < HISTORY_MS
    }
}
