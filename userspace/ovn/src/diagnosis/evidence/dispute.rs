//! Tracks a dispute (multiple hosts using the same address) until it is repaired or the evidence
//! expires.
//!
//! Silence does not prove that the conflict is fixed, because the hosts stay quiet until the
//! address is resolved again. A single reply to a request does not prove it either, because OVN and
//! the kernel probe a known MAC by unicast.

use std::collections::BTreeSet;

use super::{Claim, reply_balance::REPLY_TIMEOUT_MS};
use crate::{base::time::Millis, ids::Mac, model::constants::BINDING_AGE_MS};

/// How long after the last conflicting frame a dispute is considered quiet, in ms.
pub(super) const SETTLED_MS: u64 = 12_000;

/// How a dispute was detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DisputeKind {
    /// Several MACs reply to one request.
    TwoReplies,
    /// Several MACs use the address at the same time.
    Concurrent,
    /// Several MACs take turns announcing the address.
    Flapping,
}

/// The latest evidence that several MACs are using the same address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dispute {
    pub(crate) kind: DisputeKind,
    pub(crate) macs: BTreeSet<Mac>,
    /// The minimum number of MAC changes, and the period they span in seconds.
    pub(crate) changes: (usize, u64),
    /// The last reading with a conflicting frame.
    pub(super) at: Millis,
    pub(super) is_repaired: bool,
}

impl Dispute {
    pub(crate) const fn is_quiet(&self, now: Millis) -> bool {
        now.since(self.at) >= SETTLED_MS
    }

    /// Whether the dispute stays open after going quiet, until it is repaired or expires.
    pub(super) fn awaits_repair(&self) -> bool {
        self.kind != DisputeKind::Flapping && !self.is_repaired
    }

    pub(super) fn is_open(&self, now: Millis) -> bool {
        !self.is_quiet(now) || self.awaits_repair() && now.since(self.at) < BINDING_AGE_MS
    }

    /// Checks whether the frames seen since a broadcast request show that the conflict is fixed.
    /// Returns `false` if replies may still be in flight.
    pub(super) fn check_repair(
        &mut self,
        claims: &[Claim],
        request: Broadcast,
        now: Millis,
    ) -> bool {
        if now.since(request.before) < REPLY_TIMEOUT_MS {
            return false;
        }
        let has_replied = |claim: &Claim| {
            claim
                .last_answer
                .max(claim.announced_at)
                .is_some_and(|at| at >= request.after)
        };
        let present: BTreeSet<_> = claims
            .iter()
            .filter(|claim| {
                has_replied(claim) || claim.last >= request.after && self.macs.contains(&claim.mac)
            })
            .map(|claim| claim.mac)
            .collect();
        // At most one host may remain active, or none at all if the request went unanswered.
        let is_answered = claims.iter().any(has_replied);
        if present.is_empty() || (is_answered && present.len() == 1) {
            self.is_repaired = true;
        }
        true
    }
}

/// The time window in which a broadcast ARP request or multicast NS was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Broadcast {
    pub(super) after: Millis,
    pub(super) before: Millis,
}
