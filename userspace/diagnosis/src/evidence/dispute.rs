//! Tracks a dispute (multiple hosts using the same address) until it is repaired or the evidence
//! expires.
//!
//! Silence does not prove that the conflict is fixed, because the hosts stay quiet until the
//! address is resolved again. A single reply to a request does not prove it either, because OVN and
//! the kernel probe a known MAC by unicast.

use std::collections::BTreeSet;

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{base::time::Millis, model::constants::BINDING_AGE_MS};

use super::{Claim, reply_balance::REPLY_TIMEOUT_MS};

/// How long after the last conflicting frame a dispute is considered quiet, in ms.
pub(super) const QUIET_AFTER_MS: u64 = 12_000;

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

/// How often an address's MAC has changed recently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecentChanges {
    /// A lower bound on the number of changes.
    pub(crate) count: usize,
    /// The period that the changes span.
    pub(crate) seconds: u64,
}

/// The latest evidence that several MACs are using the same address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dispute {
    pub(crate) kind: DisputeKind,
    pub(crate) macs: BTreeSet<Mac>,
    pub(crate) changes: RecentChanges,
    /// When the eBPF counters last showed a conflicting frame.
    pub(super) at: Millis,
    pub(super) is_repaired: bool,
}

impl Dispute {
    pub(crate) const fn is_quiet(&self, now: Millis) -> bool {
        now.since(self.at) >= QUIET_AFTER_MS
    }

    /// Whether the dispute stays open after going quiet, until it is repaired or expires.
    pub(super) fn awaits_repair(&self) -> bool {
        self.kind != DisputeKind::Flapping && !self.is_repaired
    }

    pub(super) fn is_open(&self, now: Millis) -> bool {
        let has_expired = now.since(self.at) >= BINDING_AGE_MS;
        !self.is_quiet(now) || (self.awaits_repair() && !has_expired)
    }

    /// Checks whether the frames seen since a broadcast request show that the conflict is fixed.
    /// Sets `is_repaired` if so. Returns `false` if it is too early to check, because replies may
    /// still be in flight.
    pub(super) fn try_check_repair(
        &mut self,
        claims: &[Claim],
        request: BroadcastWindow,
        now: Millis,
    ) -> bool {
        if now.since(request.end) < REPLY_TIMEOUT_MS {
            return false;
        }
        let has_replied = |claim: &Claim| {
            claim
                .last_answer
                .max(claim.last_announcement)
                .is_some_and(|at| at >= request.start)
        };
        let active_macs: BTreeSet<_> = claims
            .iter()
            .filter(|claim| {
                let is_active_rival = claim.last >= request.start && self.macs.contains(&claim.mac);
                has_replied(claim) || is_active_rival
            })
            .map(|claim| claim.mac)
            .collect();
        // At most one host may remain active, or none at all if the request went unanswered.
        let is_answered = claims.iter().any(has_replied);
        if active_macs.is_empty() || (is_answered && active_macs.len() == 1) {
            self.is_repaired = true;
        }
        true
    }
}

/// The time window in which a broadcast ARP request or multicast NS was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BroadcastWindow {
    pub(super) start: Millis,
    pub(super) end: Millis,
}
