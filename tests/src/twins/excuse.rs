//! The names of the known limits, and the loss that a limit excuses in one step.
//!
//! The conditions under which each limit applies are in `limits.rs`.

use std::time::Duration;

use clap::ValueEnum;

use super::history::Address;
use super::record::Seen;
use crate::frames::Mac;

/// A difference that is known, and its reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Limit {
    /// The agent is dead or cannot mirror, and its flows are still there. Until they are gone, followers
    /// resolve nothing and get no announcements. A redirect keeps its MAC until it times out.
    AgentDead,
    /// As [`Self::OnDemand`], because the shared lookup has ended with the agent.
    AgentLeft,
    /// An address has moved without a frame that corrects the rows. A follower that would have
    /// sent a request uses the source's old MAC, by the shared lookup or in a copy, until that is healed.
    SilentMove,
    /// An address has silently returned to a MAC that healing had replaced. Without the agent, the stale row works again.
    MovedBack,
    /// A node has moved, and no running agent has seen an announcement. Static bindings keep the
    /// old MAC until a running agent heals it.
    StaticBinding,
    /// With `--mirror asked`, a follower resolves a neighbour whose reply the fan-out would have brought it. That takes
    /// a request, which a proxy may answer, and connections beyond OVN's buffer need a retry.
    OnDemand,
    /// Another MAC has claimed a node's address. Static bindings follow only after probes which the old MAC leaves
    /// unanswered: these are requests, and they take time.
    NodeProbes,
    /// A request, or the reply to a follower that resolves on demand, has named another MAC than the rows have. The
    /// agent probes the old MAC. This explains no loss and no delay.
    OldMacProbes,
    /// Nothing has come back from the MAC in use, so the agent has probed that MAC. This explains no loss and no delay.
    HealingProbes,
    /// The agent has left rows of different ages for a virtual MAC, whose replies refresh no row. By the fan-out, one
    /// router's probe then brings back another's expired row, as it does without the agent once ages differ.
    StaggeredRows,
}

/// The loss that a limit excuses in one step.
#[derive(Debug, Clone, Copy)]
pub(super) struct Excuse {
    pub(super) limit: Limit,
    /// Echo requests count again from this time after the step's start.
    pub(super) outage: Duration,
}

impl Limit {
    pub(super) fn lasting(self, outage: Duration) -> Excuse {
        Excuse {
            limit: self,
            outage,
        }
    }
}

/// One network's echoes in one step, on both labs.
pub(super) struct Moment<'a> {
    pub(super) address: Address,
    pub(super) network: u8,
    pub(super) without: &'a Seen,
    pub(super) with: &'a Seen,
}

impl Moment<'_> {
    /// The time from the step's start to `end`, on the lab with the agent.
    pub(super) fn until(&self, end: Duration) -> Duration {
        end.saturating_sub(self.with.at)
    }

    pub(super) fn row_with(&self) -> Option<Mac> {
        self.with.rows.get(&self.network).copied()
    }

    pub(super) fn row_without(&self) -> Option<Mac> {
        self.without.rows.get(&self.network).copied()
    }
}
