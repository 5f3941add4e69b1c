//! JSON returned by `neighsteer incidents` and the `/incidents` endpoint, listing the faults an
//! agent has detected.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::Mac;
use serde::{Deserialize, Serialize};

use crate::{
    lists::{List, TruncatedList},
    text::Text,
};

/// All incidents reported by one node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Ord, I: Deserialize<'de>"))]
pub struct Incidents<T = Text, I = Incident> {
    pub open: List<I>,
    /// Resolved incidents, most recent first. The command only prints these with `--all`.
    #[serde(default)]
    #[serde(rename = "over")]
    pub resolved: List<I>,
    /// Number of incidents that are not being tracked because too many are already open.
    pub left_out: u64,
    /// Explains which kinds of incident the agent cannot detect and why, keyed by bridge.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub not_seen: BTreeMap<T, T>,
}

impl<T, I> Incidents<T, I> {
    /// Creates a report with no untracked incidents and no detection gaps.
    #[must_use]
    pub const fn new(open: List<I>, resolved: List<I>) -> Self {
        Self {
            open,
            resolved,
            left_out: 0,
            not_seen: BTreeMap::new(),
        }
    }

    /// Returns the open and the resolved incidents.
    #[must_use]
    pub fn into_open_and_resolved(self) -> (List<I>, List<I>) {
        (self.open, self.resolved)
    }
}

/// A fault in the external network or on the node, tracked until it clears.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// The kind of fault, such as `address-disputed`.
    pub cause: Text,
    /// The affected bridge, or `None` if the fault is node-wide.
    pub bridge: Option<Text>,
    /// The affected address, router or table. An incident is identified by its cause, bridge and
    /// subject.
    pub subject: Text,
    /// Human-readable description of the fault.
    pub what: Text,
    /// The impact on pods.
    pub effect: Text,
    /// Suggested fix.
    pub advice: Text,
    /// The measurements behind the description, if any.
    pub figures: Option<Figures>,
    /// When the fault was first detected, in ms since the epoch.
    pub since_ms: i64,
    /// When the description last changed, if ever, in ms since the epoch.
    pub changed_ms: Option<i64>,
    /// When the fault was last detected, in ms since the epoch.
    pub last_ms: i64,
    /// Whether the fault has cleared.
    pub is_over: bool,
    /// URL of the runbook for this cause. Empty for older agents.
    pub runbook: Text,
}

/// Machine-readable incident details. Fields that don't apply to the cause are omitted.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// The measured value, expressed in `unit`.
    pub count: u64,
    /// What is counted, such as `requests` or `entries`.
    pub unit: Text,
    /// The period that `count` covers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The reference value for `count`: a table capacity, the incident threshold, the OVN meter
    /// rate in packets per second, or the total number of routers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The MACs involved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub macs: Vec<Mac>,
    /// Kubernetes names of the networks known to be involved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<TruncatedList<Text>>,
    /// Whether the gateway routers use the subject as a next hop.
    pub is_next_hop: bool,
    /// The affected addresses, for incidents that cover many. Truncated to 1,000.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Whether the incident is based only on past frames, in which case a fresh probe is more
    /// reliable.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_past: bool,
    /// For `silent-host`: the MAC that served until the traffic went to the silent one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_mac: Option<Mac>,
    /// For `no-answer` and `address-disputed`: whether the next hop still forwards the traffic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_forwarding: bool,
}
