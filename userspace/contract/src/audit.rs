//! `neighsteer audit`: a list of [`Audit`].

use serde::{Deserialize, Serialize};

pub use crate::resubmits::{Limit, RESUBMIT_LIMIT};
use crate::{First, List, Text, need::Need};

/// The audit of one bridge.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Default, F: Deserialize<'de>"))]
pub struct Audit<T = Text, F = Finding> {
    pub bridge: T,
    /// Whether the bridge has a steering flow.
    pub steered: bool,
    /// The deviations that the audit has found on the bridge, such as a fan-out.
    #[serde(default)]
    pub findings: First<F>,
    pub lookups: List<Lookups<T>>,
    /// Whether an agent holds the resolver's lease; `None` if the bridge has no flows for the resolver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolver_lease: Option<bool>,
    /// A sentence for each finding; `None` from an agent of release 0.1.0 or before.
    pub descriptions: Option<First<T>>,
    /// `None` from an agent of release 0.2.0 or before.
    pub verdict: Option<Verdict<T>>,
}

/// Whether a bridge needs steering. `limit`, `resubmits` and `room` are only about the resubmits of frames that routers
/// must get.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct Verdict<T = Text> {
    pub limit: Limit,
    /// The resubmits of the most expensive frame, at most the limit; `None` if no frame was traced.
    pub resubmits: Option<usize>,
    /// About how many more networks fit; `None` if a network adds no resubmits, or if that is unknown.
    pub room: Option<usize>,
    /// The verdict as a sentence.
    pub description: T,
    /// The verdict by all limits; `None` from an agent of release 0.3.0 or before.
    pub need: Option<Need<T>>,
}

/// The field that all findings have. The other fields depend on the kind.
#[derive(Debug, Deserialize)]
pub struct Finding {
    /// The kind of finding, such as `fan-out`.
    pub finding: Text,
}

/// What one frame from the uplink costs in Open vSwitch.
#[derive(Debug, Serialize, Deserialize)]
pub struct Lookups<T = Text> {
    /// The kind of frame, such as `unicast-arp`.
    #[serde(default)]
    pub frame: T,
    /// How many resubmits the frame takes.
    pub lookups: u32,
    /// Whether the frame exceeds the limit of 4,096 resubmits, and is dropped.
    pub over_limit: bool,
    /// How many gateway routers get the frame.
    pub routers: u32,
    /// Whether the source router gets the frame.
    #[serde(default)]
    pub source: bool,
}
