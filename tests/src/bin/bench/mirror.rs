//! A common interface for starting and monitoring the mirror implementations that the benchmarks
//! compare.
//!
//! With steering, only one gateway router (the source) receives ARP and NDP replies. A mirror makes
//! its MAC bindings available to the other routers (the followers).

use std::net::IpAddr;

use neighsteer_tests::{
    lab::{AgentProcess, FlowSet, Lab},
    performance::variant,
};

use crate::{node, reference::Reference};

/// Selects how the followers' MAC bindings are populated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MirrorKind {
    /// No mirror. The fan-out flows deliver every frame to the routers.
    FanOut,
    /// No mirror, but the bridge is steered.
    SteeringOnly,
    /// The baseline in [`crate::reference`], which copies every row to every follower.
    Reference,
    /// The agent with its default settings.
    Default,
    /// The agent with `--mirror asked`, which copies a row when a follower requests the address.
    OnDemand,
    /// The agent with failover redirects disabled (`--no-redirect`).
    NoRedirect,
}

impl MirrorKind {
    /// Returns the label used for this variant in the results.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::FanOut | Self::SteeringOnly => variant::NO_AGENT,
            Self::Reference => variant::REFERENCE,
            Self::Default => variant::DEFAULT,
            Self::OnDemand => variant::ON_DEMAND,
            Self::NoRedirect => variant::NO_REDIRECT,
        }
    }

    /// Returns the extra agent flags for this variant.
    fn flags(self) -> &'static [&'static str] {
        match self {
            Self::OnDemand => &["--mirror=asked"],
            Self::NoRedirect => &["--no-redirect"],
            Self::FanOut | Self::SteeringOnly | Self::Reference | Self::Default => &[],
        }
    }
}

/// A running mirror.
pub(crate) enum Mirror<'a> {
    None,
    Reference(Reference),
    Agent(&'a Lab, AgentProcess),
}

impl<'a> Mirror<'a> {
    /// Resets the node, starts the mirror and waits until it is idle.
    pub(crate) fn start(
        lab: &'a Lab,
        kind: MirrorKind,
        age_threshold_secs: u32,
    ) -> anyhow::Result<Self> {
        let flows = match kind {
            MirrorKind::SteeringOnly | MirrorKind::Reference => FlowSet::Steering,
            MirrorKind::FanOut
            | MirrorKind::Default
            | MirrorKind::OnDemand
            | MirrorKind::NoRedirect => FlowSet::Legacy,
        };
        node::reset(lab, flows)?;
        Ok(match kind {
            MirrorKind::FanOut | MirrorKind::SteeringOnly => Self::None,
            MirrorKind::Reference => Self::Reference(Reference::start(lab, age_threshold_secs)?),
            MirrorKind::Default | MirrorKind::OnDemand | MirrorKind::NoRedirect => {
                Self::Agent(lab, node::start_agent(lab, kind.flags())?)
            }
        })
    }

    /// Waits until the mirror has written all rows.
    pub(crate) fn settle(&mut self) -> anyhow::Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Reference(reference) => reference.settle(),
            Self::Agent(lab, _) => node::wait_until_settled(lab, |_| true),
        }
    }

    /// Waits until the followers can use the source's binding for `host`. Returns immediately if
    /// this variant does not share bindings.
    pub(crate) fn wait_until_shared(&self, lab: &Lab, host: IpAddr) -> anyhow::Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Reference(_) => node::wait_for_copies(lab, host),
            Self::Agent(..) => node::wait_for_shared_lookup(lab),
        }
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        match self {
            Self::None => None,
            Self::Reference(reference) => Some(reference.pid()),
            Self::Agent(_, agent) => Some(agent.pid()),
        }
    }
}
