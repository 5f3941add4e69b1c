//! `neighsteer incidents` and `/incidents`.

use std::{collections::BTreeMap, net::IpAddr};

use serde::{Deserialize, Serialize};

use crate::{First, List, Mac, Text};

/// The incidents of a node.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Ord, I: Deserialize<'de>"))]
pub struct Incidents<T = Text, I = Incident> {
    pub open: List<I>,
    /// The incidents that have ended, the latest first. The command prints them only with `--all`.
    #[serde(default)]
    pub over: List<I>,
    /// How many incidents are not tracked, because too many are open.
    pub left_out: u64,
    /// By bridge, a sentence that says which kinds of incident the agent cannot detect there, and why.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub not_seen: BTreeMap<T, T>,
}

/// One fault of the external network or of the node, from its start to its end.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Incident {
    /// The kind of fault, such as `address-disputed`.
    pub cause: Text,
    /// The bridge that has the fault; `None` for a fault of the whole node.
    pub bridge: Option<Text>,
    /// The address, router or table that has the fault. With cause and bridge, the subject identifies an incident.
    pub subject: Text,
    /// What is wrong, as a sentence.
    pub what: Text,
    /// What the fault does to pods.
    pub effect: Text,
    /// What to do.
    pub advice: Text,
    pub figures: Option<Figures>,
    /// When the fault was first found, ms since the epoch.
    pub since_ms: i64,
    /// When the incident's text last changed, ms since the epoch; `None` if it never did.
    pub changed_ms: Option<i64>,
    /// When the fault was last found, ms since the epoch.
    pub last_ms: i64,
    pub is_over: bool,
    /// The URL of the page that explains the cause; empty if the agent is too old to name one.
    pub runbook: Text,
}

/// The numbers and names of an incident, for programs. Those that do not apply to its cause are left out.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// How many of `unit` were counted.
    pub count: u64,
    /// What is counted, such as `requests` or `entries`.
    pub unit: Text,
    /// The period that `count` covers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// What `count` is compared with: a table's capacity, the incident's threshold, the rate of OVN's meter in packets
    /// a second, or a total of routers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The MACs that are involved in the incident.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub macs: Vec<Mac>,
    /// The Kubernetes names of the networks that are known to be involved in the incident.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub networks: Option<First<Text>>,
    /// Whether the incident's subject is a next hop of the gateway routers.
    pub is_next_hop: bool,
    /// The first 1,000 addresses of an incident that is about many.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// Whether the incident rests on earlier frames alone, so that a new probe is better evidence.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_past: bool,
}
