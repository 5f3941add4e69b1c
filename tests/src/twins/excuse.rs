//! Lists the agent's known limitations, and the types that describe how much packet loss each one
//! may account for in a step.
//!
//! The twin tests run the same scripted steps on a lab with the agent and on one without it. Doing
//! worse with the agent fails the test unless a [`Limit`] applies, which `limits.rs` decides.
//!
//! A *row* is a router's MAC binding. The agent mirrors rows from the default network's router (the
//! *source*) to the UDNs' routers (the *followers*). The *shared lookup* lets a follower use the
//! source's row without having its own. *Healing* replaces a stale MAC after probing it.

use std::time::Duration;

use clap::ValueEnum;
use neighsteer_common::ids::Mac;

use super::{
    history::{Address, is_follower},
    record::Observation,
};

/// A known reason for the node to lose packets or send extra ARP/NDP requests with the agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Limit {
    /// The agent is dead or cannot mirror, but its flows are still installed. Until they are
    /// removed, followers cannot resolve neighbours or receive announcements. A redirect keeps its
    /// MAC until it times out.
    AgentDead,
    /// The shared lookup went away with the agent, so a follower has to resolve the neighbour
    /// itself. This costs the same extra requests and retries as [`Self::OnDemand`].
    AgentLeft,
    /// An address moved without any frame that would update the rows. A follower that would
    /// otherwise have sent a request uses the source's stale MAC, or the address has returned to a
    /// MAC that healing had replaced. Packets are lost until the row is healed.
    SilentMove,
    /// A plain Linux host on the same wire loses this traffic too.
    AsLinux,
    /// A node has moved, and no running agent has seen an announcement. Static bindings keep the
    /// old MAC, so packets to that node are lost until a running agent heals them.
    StaticBinding,
    /// With `--mirror asked`, a follower has to resolve a neighbour that it would otherwise have
    /// learnt from the fan-out. A proxy may answer the extra request, and connections that overflow
    /// OVN's buffer have to retry.
    OnDemand,
    /// Another MAC claimed a node's address. Static bindings are only updated after probes to the
    /// old MAC go unanswered, which costs extra requests and time.
    NodeProbes,
    /// The agent probes the old MAC because a request, or a reply to an on-demand lookup, carried a
    /// MAC that differs from the rows. This never excuses loss or delay.
    OldMacProbes,
    /// Healing probes within its budget. This never excuses loss or delay.
    HealingProbes,
    /// Replies from a virtual MAC do not refresh rows, so the rows that the agent left behind for it
    /// expire at different times. When one router probes the neighbour, the fan-out gives the reply
    /// to a router whose row has expired, which recreates that row. This costs extra requests. A
    /// node without the agent does the same once its rows differ in age.
    StaggeredRows,
}

/// The loss that a limit excuses in one step.
#[derive(Debug, Clone, Copy)]
pub(super) struct Excuse {
    pub(super) limit: Limit,
    /// How long loss is tolerated, measured from the start of the step.
    pub(super) outage: Duration,
}

impl Limit {
    pub(super) fn excuse_for(self, outage: Duration) -> Excuse {
        Excuse {
            limit: self,
            outage,
        }
    }
}

/// The ping results for one network and one step, from both labs.
pub(super) struct PingComparison<'a> {
    pub(super) address: Address,
    pub(super) network: u8,
    /// The results from the lab without the agent.
    pub(super) without: &'a Observation,
    /// The results from the lab with the agent.
    pub(super) with: &'a Observation,
}

impl PingComparison<'_> {
    /// Whether steering can keep ARP and NDP from the sender of these pings.
    pub(super) fn is_steered(&self) -> bool {
        is_follower(self.network) && !self.with.only_heals
    }

    /// Converts `end` from a time since the agent's lab started to a time since this step started.
    pub(super) fn time_until(&self, end: Duration) -> Duration {
        let step_start = self.with.at;
        end.saturating_sub(step_start)
    }

    pub(super) fn bound_mac_with_agent(&self) -> Option<Mac> {
        self.with.rows.get(&self.network).copied()
    }

    pub(super) fn bound_mac_without_agent(&self) -> Option<Mac> {
        self.without.rows.get(&self.network).copied()
    }
}
