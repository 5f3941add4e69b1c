//! How long the evidence lasts that several hosts have one address, and what shows the repair.
//!
//! Such hosts are quiet until the address is resolved again, so silence is no repair. Neither is one reply to one
//! request: OVN and the kernel probe a known MAC by unicast.

use std::collections::BTreeSet;

use super::{Claim, reply_balance::REPLY_TIMEOUT_MS};
use crate::{base::time::Millis, ids::Mac, model::constants::BINDING_AGE_MS};

/// Hosts count as quiet after this time without a conflicting frame, in ms.
pub(super) const SETTLED_MS: u64 = 12_000;

/// What shows that several MACs have an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DisputeKind {
    /// Several MACs reply to one request.
    TwoReplies,
    /// Several MACs send with the address at the same time.
    Concurrent,
    /// One MAC after another announces the address.
    Flapping,
}

/// The latest evidence that several MACs have an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Dispute {
    pub(crate) kind: DisputeKind,
    pub(crate) macs: BTreeSet<Mac>,
    /// A lower bound for how often the MAC has changed, and the time span in seconds.
    pub(crate) changes: (usize, u64),
    /// The last reading with a conflicting frame.
    pub(super) at: Millis,
    pub(super) is_repaired: bool,
}

impl Dispute {
    pub(crate) const fn is_quiet(&self, now: Millis) -> bool {
        now.since(self.at) >= SETTLED_MS
    }

    /// Whether only a repair or the age of the evidence ends the dispute.
    pub(super) fn awaits_repair(&self) -> bool {
        self.kind != DisputeKind::Flapping && !self.is_repaired
    }

    pub(super) fn is_open(&self, now: Millis) -> bool {
        !self.is_quiet(now) || self.awaits_repair() && now.since(self.at) < BINDING_AGE_MS
    }

    /// Looks for the repair in the frames since a broadcast request. Returns false while replies may still come.
    pub(super) fn check_repair(
        &mut self,
        claims: &[Claim],
        request: Broadcast,
        now: Millis,
    ) -> bool {
        if now.since(request.before) < REPLY_TIMEOUT_MS {
            return false;
        }
        let has_replied =
            |claim: &Claim| claim.last_answer.max(claim.announced) >= Some(request.after);
        let present = claims.iter().filter(|claim| {
            has_replied(claim) || claim.last >= request.after && self.macs.contains(&claim.mac)
        });
        let present: BTreeSet<_> = present.map(|claim| claim.mac).collect();
        // At most one host may be left. If no host has replied, none may be sending.
        self.is_repaired |= present.len() <= usize::from(claims.iter().any(has_replied));
        true
    }
}

/// The period in which a broadcast ARP request or a multicast NS has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Broadcast {
    pub(super) after: Millis,
    pub(super) before: Millis,
}
