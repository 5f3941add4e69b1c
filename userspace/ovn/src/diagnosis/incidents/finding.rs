//! What is wrong at one moment, in words and in numbers.

use std::{
    fmt::{self, Display},
    sync::Arc,
};

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::AddedCause;
use crate::ids::Mac;

/// The troubleshooting page, which the alert rules link to as well.
pub(super) const RUNBOOK: &str =
    "https://github.com/neighsteer/neighsteer/blob/main/docs/troubleshooting.md";

/// The cause of an incident.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    /// Another host claims an address of this node.
    NodeAddressTaken,
    /// Several hosts claim one address.
    AddressDisputed,
    /// A neighbour has another MAC than gateway routers have for it.
    OldMac,
    /// This node sends requests for a neighbour that does not answer.
    NoAnswer,
    /// A neighbour answers, and the gateway router that sent the request learns nothing.
    AnswerLost,
    /// A gateway router sends requests for many neighbours that do not answer.
    Scan,
    /// Hosts send more ARP and NDP than a network needs.
    Flood,
    /// One frame for all gateway routers needs more resubmits than Open vSwitch allows.
    LookupLimit,
    /// A MAC address goes back and forth between ports of the bridge.
    MacMoves,
    /// The bridge receives frames of a host, and does not learn its port.
    NotLearnt,
    /// The bridge's forwarding table is nearly full.
    ForwardingTableFull,
    /// A meter of ovn-controller drops what gateway routers would learn from.
    RateLimit,
    /// There are more neighbours than are mirrored.
    MirrorFull,
    /// The host's own neighbour table is nearly full.
    KernelTableFull,
    /// Packets go to a neighbour's known MAC, and nothing comes back.
    SilentHost,
    /// A cause that was added after this list was released. An incident's JSON has its name.
    #[default]
    #[serde(other)]
    #[value(skip)]
    Unknown,
}

impl Cause {
    /// The URL of the cause's section in the troubleshooting page.
    #[must_use]
    pub fn runbook(self) -> String {
        format!("{RUNBOOK}#{self}")
    }
}

impl fmt::Display for Cause {
    /// Writes the name that JSON has for the cause.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The description of one fault, for people.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Diagnosis {
    /// The cause of the fault.
    pub cause: Cause,
    /// The affected bridge; `None` if the fault concerns the whole node.
    pub bridge: Option<Arc<str>>,
    /// The affected address, router or table. Cause, bridge and subject together identify an incident.
    pub subject: String,
    /// A sentence that says what is wrong.
    pub what: String,
    /// A sentence that says how pods are affected.
    pub effect: String,
    /// A sentence that says how to repair the fault.
    pub advice: String,
}

/// The numbers and names of a [`Diagnosis`], for programs. Fields that do not apply to the cause are left out of JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Figures {
    /// How many there are of what [`unit`](Self::unit) names.
    pub count: u64,
    /// What is counted, such as `requests` or `entries`.
    pub unit: String,
    /// The time in which `count` was reached, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u64>,
    /// The limit: a table's size, a meter's rate in packets a second, or the number of all routers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    /// The MACs involved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub macs: Vec<Mac>,
    /// The networks that are known to be involved, by their names in Kubernetes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// Whether the subject is a next hop of the gateway routers.
    pub is_next_hop: bool,
    /// The cause of a [`Finding`], if [`Cause`] lacks it. The other structs of a finding can take no further field.
    #[serde(skip)]
    pub(crate) cause: Option<AddedCause>,
}

impl Figures {
    pub(super) fn of(count: impl TryInto<u64>, unit: &str) -> Self {
        Self {
            count: count.try_into().unwrap_or(u64::MAX),
            unit: unit.to_owned(),
            ..Self::default()
        }
    }
}

/// A diagnosis with its figures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The description for people.
    pub diagnosis: Diagnosis,
    /// The numbers for programs; `None` if there is nothing to count.
    pub figures: Option<Figures>,
}

impl From<Diagnosis> for Finding {
    fn from(diagnosis: Diagnosis) -> Self {
        Self {
            diagnosis,
            figures: None,
        }
    }
}

impl Diagnosis {
    pub(super) const fn with(self, figures: Figures) -> Finding {
        Finding {
            diagnosis: self,
            figures: Some(figures),
        }
    }
}

/// A number with its noun, which takes an `s` in the plural.
pub(super) fn counted(count: impl Display, noun: &str) -> String {
    match count.to_string() {
        one if one == "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}
