//! The last result for a neighbour's MAC, and when that MAC may be probed again.

use super::{Node, Path, Traffic, prober::Target};
use crate::{base::time::Millis, ids::Mac, model::constants::BINDING_AGE_MS};

/// The least time between two probes of a healthy neighbour (RFC 4861's ReachableTime), ms.
pub(super) const REACHABLE_TIME_MS: u64 = 60_000;
/// The longest pause between two probes of a next hop that does not answer, ms.
const MAX_NEXT_HOP_PAUSE_MS: u64 = 4_000;
/// The least pause between two probes of a replaced MAC that only had one-way traffic, ms. The move was probably real.
const MIN_REPLACED_PAUSE_MS: u64 = 15_000;
/// For how long a result is kept, ms. Without the agent, a replaced MAC could have stayed in its rows for this long.
pub(super) const HISTORY_MS: u64 = 2 * BINDING_AGE_MS;

#[derive(Clone, Copy, Debug)]
pub(super) struct LastResult {
    pub(super) at: Millis,
    pub(super) kind: ResultKind,
    /// The other MAC that had claimed the address by then.
    pub(super) claimant: Option<Mac>,
    /// Whether this probe came within a minute of a healthy result. The next one must not.
    pub(super) is_early: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ResultKind {
    /// The MAC has answered, so it is not why this path was silent.
    Healthy(Path),
    /// The MAC has answered after a failure, or in place of the MAC `replaced`.
    Recovered { replaced: Option<Mac> },
    /// The MAC has not answered since this time. `successor` has answered in its place.
    Failed {
        since: Millis,
        retry_at: Millis,
        successor: Option<Mac>,
    },
}

impl ResultKind {
    /// A failure, whose pause grows with its length. A host that had two-way traffic may be back soon.
    pub(super) fn failed(
        since: Millis,
        is_next_hop: bool,
        was_two_way: bool,
        successor: Option<Mac>,
        now: Millis,
    ) -> Self {
        let failed_for_ms = now.since(since);
        let pause = if is_next_hop && successor.is_none() {
            (failed_for_ms / 32).min(MAX_NEXT_HOP_PAUSE_MS)
        } else if was_two_way {
            failed_for_ms / 32
        } else if successor.is_some() {
            failed_for_ms.max(MIN_REPLACED_PAUSE_MS)
        } else {
            failed_for_ms
        };
        Self::Failed {
            since,
            retry_at: now.after(pause.min(REACHABLE_TIME_MS)),
            successor,
        }
    }
}

impl LastResult {
    /// Whether the silence of `path` may cause a probe of `target`.
    pub(super) fn allows_probe(
        &self,
        (ip, mac): Target,
        path: Path,
        traffic: &Traffic,
        node: &impl Node,
        now: Millis,
    ) -> bool {
        let has_new_answers = traffic.answered > Some(self.at);
        let is_due = match self.kind {
            ResultKind::Failed { retry_at, .. } => has_new_answers || now >= retry_at,
            _ if now.since(self.at) >= REACHABLE_TIME_MS => true,
            // A pod's unanswered packets to the gateway itself must not delay the healing of all routed traffic.
            ResultKind::Healthy(silent) => {
                has_new_answers && silent != path && path.0.is_unspecified()
            }
            ResultKind::Recovered { .. } => has_new_answers,
        };
        if is_due {
            return true;
        }

        // A claim by a new MAC allows one early probe.
        !self.is_early
            && node
                .other_claim(ip, mac)
                .is_some_and(|claim| claim.at > self.at && Some(claim.mac) != self.claimant)
    }

    /// Since when the MAC has answered neither a probe nor a packet.
    pub(super) fn failed_since(&self, traffic: &Traffic) -> Option<Millis> {
        match self.kind {
            ResultKind::Failed { since, .. } if traffic.answered <= Some(self.at) => Some(since),
            _ => None,
        }
    }

    /// Whether a replaced MAC is due for a probe.
    pub(super) fn may_be_back(&self, now: Millis) -> bool {
        let ResultKind::Failed {
            since, retry_at, ..
        } = self.kind
        else {
            return false;
        };
        now >= retry_at && now.since(since) < HISTORY_MS
    }
}
