//! JSON returned by `neighsteer status` and the `/status` endpoint. Only the fields used by
//! off-node clients are modelled here.
//!
//! The "source" is the gateway router that learns neighbours for a bridge, and the "followers" are
//! the other gateway routers, to which its MAC bindings are mirrored. Steering flows keep ARP and
//! NDP frames from being copied to every router, and healing repairs stale MAC bindings.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{
    incidents::Incident,
    lists::{Count, List, TruncatedList},
    text::Text,
};

/// An agent's status, as seen by off-node clients.
#[derive(Debug, Serialize, Deserialize)]
pub struct Status {
    pub version: Text,
    /// The version of ovn-northd, such as `26.03.1`; `None` if it is not known.
    pub ovn_version: Option<Text>,
    /// The kind of node: `full`, `dpu` or `dpu-host`.
    pub mode: Text,
    /// Whether `disable-udn-arp-ndp-flood` is enabled. If so, the agent steers unless paused.
    pub steering_gate: bool,
    pub paused: bool,
    /// Whether every bridge has converged to its plan.
    pub settled: bool,
    pub groups: List<Group>,
    pub steering: List<Steering>,
    /// The open incidents.
    #[serde(default)]
    pub incidents: List<Incident>,
    /// Problems on the node. Bundles of 0.1.0 lack them.
    pub problems: Option<TruncatedList<Problem>>,
    /// Mirror status for each bridge.
    #[serde(default)]
    pub mirror: BTreeMap<Text, Mirror>,
    /// Shared lookup status for each bridge.
    #[serde(default)]
    pub shared_lookup: BTreeMap<Text, SharedLookup>,
    /// Stale MAC healing status for each bridge.
    #[serde(default)]
    pub healing: BTreeMap<Text, Healing>,
    /// Routers, ports and bridges the agent ignores, such as a router on another chassis or a
    /// bridge without an uplink.
    #[serde(default)]
    pub skipped: Count,
}

/// The error for a running agent whose answers the commands cannot use. Its bundles still open.
pub const TOO_OLD: &str = "the agent is too old: upgrade it to 0.4.0 or later";

/// Whether a running agent of this version gets [`TOO_OLD`].
#[must_use]
pub fn is_too_old(version: &str) -> bool {
    ["0.1.", "0.2.", "0.3."]
        .iter()
        .any(|series| version.starts_with(series))
}

/// The gateway routers that share a bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Group {
    pub bridge: Text,
    /// Number of gateway routers that the source's bindings are mirrored to.
    pub followers: Count,
    /// Why the uplink topology prevents eBPF programs from counting frames on this bridge. `None`
    /// does not imply that a program is attached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_counted: Option<Text>,
}

impl Group {
    /// Returns the number of networks on the bridge: one per follower, plus one for the source.
    #[must_use]
    pub const fn networks(&self) -> usize {
        let Count(followers) = self.followers;
        followers + 1
    }
}

/// Conditions that prevent the agent from steering a bridge. Steered bridges are also listed, with
/// both fields `false`.
#[derive(Debug, Serialize, Deserialize)]
pub struct Steering {
    /// Whether another program steers the bridge.
    pub standing_down: bool,
    /// Whether the agent is waiting for ovnkube-node to install its flows.
    #[serde(default)]
    pub waits_for_manager: bool,
}

/// Healing status for one bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Healing {
    /// `off`, `paused`, `unavailable` or `active`.
    pub state: Text,
}

/// Mirror status for one bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Mirror {
    /// The mirror mode (`all` or `asked`) and why it was chosen. Not reported by older agents.
    pub(crate) mode: Option<MirrorMode>,
}

/// Status of the shared lookup, which lets followers without their own row fall back to the
/// source's binding.
#[derive(Debug, Serialize, Deserialize)]
pub struct SharedLookup {
    /// `active`, `starting`, `unavailable` or `off`.
    pub state: Text,
    pub reason: Option<Text>,
}

/// Formats the warning shown when the shared lookup is `unavailable`.
#[must_use]
pub fn shared_lookup_warning(reason: Option<&str>) -> String {
    format!(
        "the shared lookup is unavailable: {}; simultaneous connections to a neighbour \
         that their network has not used yet may wait a second",
        reason.unwrap_or("see the agent's log")
    )
}

/// Describes which followers a new neighbour is mirrored to, and why.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct MirrorMode<T = Text> {
    /// The value of `--mirror`.
    pub setting: T,
    /// The mode in use: `all` (every follower) or `asked` (followers that request the neighbour).
    pub in_use: T,
    /// Why this mode was chosen.
    pub why: T,
    /// Whether the resolver is connected to the bridge, and so can receive packet-ins.
    pub packet_ins: bool,
}

/// A problem detected on a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem<T = Text> {
    /// Description of the problem.
    pub found: T,
    /// Suggested fix, if known.
    pub advice: Option<T>,
    /// Whether the problem is also listed as an open incident.
    #[serde(default)]
    pub is_incident: bool,
}

impl Problem<String> {
    /// Creates a problem with no advice and no associated incident.
    pub fn new(description: impl Into<String>) -> Self {
        Self {
            found: description.into(),
            advice: None,
            is_incident: false,
        }
    }

    /// Creates a problem, appending `error` to the description if present.
    #[must_use]
    pub fn with_cause(description: &str, error: Option<&String>) -> Self {
        match error {
            Some(error) => Self::new(format!("{description}: {error}")),
            None => Self::new(description),
        }
    }

    #[must_use]
    pub fn with_advice(self, advice: impl Into<String>) -> Self {
        Self {
            advice: Some(advice.into()),
            ..self
        }
    }
}

impl<T: fmt::Display> fmt::Display for Problem<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.found)?;
        if let Some(advice) = &self.advice {
            write!(f, "; to do: {advice}")?;
        }
        Ok(())
    }
}
