//! `neighsteer status` and `/status`: the part that is read outside the node.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use crate::{Count, First, List, Text, incidents::Incident};

/// The part of `neighsteer status` and `/status` that is read outside the node.
#[derive(Debug, Serialize, Deserialize)]
pub struct Status {
    pub version: Text,
    /// The version of ovn-northd, such as `26.03.1`; `None` if it is not known.
    pub ovn_version: Option<Text>,
    /// The kind of node: `full`, `dpu` or `dpu-host`.
    pub mode: Text,
    /// Whether `disable-udn-arp-ndp-flood` is on, so that the agent steers unless it is paused.
    pub steering_gate: bool,
    pub paused: bool,
    /// Whether every bridge has converged to its plan.
    pub settled: bool,
    pub groups: List<Group>,
    pub steering: List<Steering>,
    /// The open incidents.
    #[serde(default)]
    pub incidents: List<Incident>,
    /// The node's problems; `None` from an agent of release 0.1.0 or before.
    pub problems: Option<First<Problem>>,
    /// The mirrors, by bridge.
    #[serde(default)]
    pub mirror: BTreeMap<Text, Mirror>,
    /// The shared lookups, by bridge.
    #[serde(default)]
    pub shared_lookup: BTreeMap<Text, SharedLookup>,
    /// The healing of stale MACs, by bridge.
    #[serde(default)]
    pub healing: BTreeMap<Text, Healing>,
    /// The routers, ports and bridges that the agent ignores, such as a router of another chassis or a bridge without
    /// an uplink.
    #[serde(default)]
    pub skipped: Count,
}

/// The gateway routers that share a bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Group {
    pub bridge: Text,
    /// The gateway routers that get copies of the source's bindings.
    pub followers: Count,
    /// Why the uplink's topology keeps eBPF programs from counting the bridge's frames. `None` does not mean that a
    /// program is attached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_counted: Option<Text>,
}

impl Group {
    /// How many networks the bridge has: one for each follower, and one for the source.
    #[must_use]
    pub const fn networks(&self) -> usize {
        self.followers.0 + 1
    }
}

/// Whether something keeps the agent from steering a bridge. A steered bridge has an entry too, with both fields false.
#[derive(Debug, Serialize, Deserialize)]
pub struct Steering {
    /// Whether another program steers the bridge.
    pub standing_down: bool,
    /// Whether the agent waits for ovnkube-node to install its flows.
    #[serde(default)]
    pub waits_for_manager: bool,
}

/// The healing of one bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Healing {
    /// `off`, `paused`, `unavailable` or `active`.
    pub state: Text,
}

/// The mirror of one bridge.
#[derive(Debug, Serialize, Deserialize)]
pub struct Mirror {
    /// The mirror's mode (`all` or `asked`) and the reason for it; `None` if the agent is too old to report that.
    pub mode: Option<MirrorMode>,
}

/// Whether a bridge's followers use the source's binding when they have no row.
#[derive(Debug, Serialize, Deserialize)]
pub struct SharedLookup {
    /// `active`, `starting`, `unavailable` or `off`.
    pub state: Text,
    pub reason: Option<Text>,
}

/// The warning about a shared lookup that is `unavailable`.
#[must_use]
pub fn shared_lookup_warning(reason: Option<&str>) -> String {
    format!(
        "the shared lookup is unavailable: {}; connections that start together to a neighbour \
         that their network has not used may wait a second",
        reason.unwrap_or("see the agent's log")
    )
}

/// Which followers of a bridge get a new neighbour's row, and why.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct MirrorMode<T = Text> {
    /// The value of `--mirror`.
    pub setting: T,
    /// The mode in use: `all` or `asked`.
    pub in_use: T,
    /// The reason for the mode in use.
    pub why: T,
    /// Whether the resolver is connected to the bridge, and so can receive packet-ins.
    pub packet_ins: bool,
    /// The most ARP requests and NS with which OVN probes the unused rows of the present neighbours. `None` unless
    /// `--mirror all` is set, the bridge has followers, and the OVN version is known to probe.
    pub expected_probes: Option<usize>,
    /// A sentence that warns of `expected_probes`.
    pub warning: Option<T>,
}

/// Something that is wrong on a node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Problem<T = Text> {
    /// What is wrong.
    pub found: T,
    /// What to do, if that is known.
    pub advice: Option<T>,
    /// Whether the problem is also listed as an open incident.
    #[serde(default)]
    pub is_incident: bool,
}

impl Problem<String> {
    /// A problem without advice that is no incident.
    pub fn new(found: impl Into<String>) -> Self {
        Self {
            found: found.into(),
            advice: None,
            is_incident: false,
        }
    }

    /// A problem whose text ends with `error`, if there is one.
    #[must_use]
    pub fn caused(found: &str, error: Option<&String>) -> Self {
        Self::new(error.map_or_else(|| found.to_owned(), |error| format!("{found}: {error}")))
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
