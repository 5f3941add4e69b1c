//! Defines [`Fault`], the result of a failed node check, and its conversions to findings and from
//! incidents.

use std::{fmt::Display, net::IpAddr, sync::Arc};

use neighsteer_contract::words::names;
use neighsteer_ovn::model::{
    gateway::network_name,
    topology::{BridgeGroup, GatewayRouter},
};
use serde::Serialize;

use crate::{
    audit::FollowerNoFlood,
    incidents::{Cause, Diagnosis, Figures, Finding, Incident},
};

/// Subjects used for `frames-dropped` when the dropped frames are replies.
pub(super) const ARP_REPLIES: &str = "ARP replies";
pub(super) const ADVERTISEMENTS: &str = "neighbour advertisements";

/// A problem detected on the local node by a single check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "finding", rename = "node-fault")]
#[error("{what}; {effect}; to do: {advice}")]
pub struct Fault {
    /// The cause to report if this fault is promoted to an incident.
    pub cause: Cause,
    /// The affected bridge; `None` for all bridges.
    #[serde(skip)]
    pub bridge: Option<Arc<str>>,
    /// The daemon, port or kind of frame at fault.
    pub subject: String,
    /// What is wrong.
    pub what: String,
    /// How pods are affected.
    pub effect: String,
    /// How to repair the fault.
    pub advice: String,
    /// Kubernetes names of the affected networks. Empty if the fault isn't network-specific.
    pub networks: Vec<String>,
    /// The affected neighbours. Empty if the fault isn't neighbour-specific.
    #[serde(skip)]
    pub(super) neighbours: Vec<String>,
    #[serde(skip)]
    pub(super) certainty: Certainty,
}

/// Whether a routine restart could explain a fault. This determines how long the fault must persist
/// before it becomes an incident.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Certainty {
    /// A restart produces the same symptom for a few seconds.
    #[default]
    MayBeRestart,
    /// The fault cannot be explained by a restart.
    Certain,
    /// ovnkube-node deliberately causes this condition during startup.
    ExpectedAtStartup,
}

impl Fault {
    /// Advice for faults that are expected while ovnkube-node is starting.
    pub const STARTUP_ADVICE: &str =
        "wait; if it takes more than a few minutes, read the log of ovnkube-node";

    pub(super) fn for_bridge(bridge: &Arc<str>, cause: Cause, subject: impl Display) -> Self {
        Self {
            cause,
            bridge: Some(Arc::clone(bridge)),
            subject: subject.to_string(),
            ..Self::default()
        }
    }

    /// Builds the fault for followers whose patch ports have the `no-flood` flag set.
    pub(super) fn from_no_flood(group: &BridgeGroup, flags: &FollowerNoFlood) -> Self {
        let flagged = group
            .routers()
            .filter(|router| flags.ofports.contains(&router.ofport));
        let networks = network_names(flagged);
        Self {
            what: flags.description(),
            effect: format!("this affects {}", format_networks(&networks)),
            advice: flags.advice(),
            networks,
            ..Self::for_bridge(&group.bridge, Cause::NoFlood, "followers")
        }
    }

    /// Whether the fault has this cause.
    #[must_use]
    pub fn is(&self, cause: Cause) -> bool {
        self.cause == cause
    }

    /// Returns `true` if this fault drops replies in the same IP family as `neighbour`.
    #[must_use]
    pub fn loses_replies_of(&self, neighbour: IpAddr) -> bool {
        let replies = if neighbour.is_ipv4() {
            ARP_REPLIES
        } else {
            ADVERTISEMENTS
        };
        self.subject == replies
    }

    /// Returns `true` if this fault applies to the router's network.
    #[must_use]
    pub fn affects(&self, router: &GatewayRouter) -> bool {
        self.networks.is_empty()
            || self
                .networks
                .contains(&network_name(router.network.as_deref()))
    }
}

impl From<Fault> for Finding {
    fn from(fault: Fault) -> Self {
        let (count, unit) = match (fault.neighbours.len(), fault.networks.len()) {
            (0, 0) => (1, "faults"),
            (0, networks) => (networks, "networks"),
            (neighbours, _) => (neighbours, "neighbours"),
        };
        Self {
            diagnosis: Diagnosis {
                cause: fault.cause,
                bridge: fault.bridge,
                subject: fault.subject.into(),
                what: fault.what,
                effect: fault.effect,
                advice: fault.advice,
            },
            figures: Some(Figures {
                count: count as u64,
                unit: unit.to_owned(),
                networks: fault.networks,
                ..Figures::default()
            }),
        }
    }
}

impl From<Incident> for Fault {
    fn from(incident: Incident) -> Self {
        Self {
            cause: incident.cause(),
            bridge: incident.issue.bridge,
            subject: incident.issue.subject.into(),
            what: incident.issue.what,
            effect: incident.issue.effect,
            advice: incident.issue.advice,
            networks: incident.figures.unwrap_or_default().networks,
            ..Self::default()
        }
    }
}

pub(super) fn network_names<'a>(
    routers: impl IntoIterator<Item = &'a GatewayRouter>,
) -> Vec<String> {
    routers
        .into_iter()
        .map(|router| network_name(router.network.as_deref()))
        .collect()
}

/// Formats a list as "network blue" or "networks blue, red".
pub(super) fn format_networks(networks: &[String]) -> String {
    let plural = if networks.len() == 1 { "" } else { "s" };
    format!("network{plural} {}", names(networks))
}
