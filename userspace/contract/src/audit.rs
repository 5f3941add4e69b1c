//! JSON output of `neighsteer audit`, which checks each bridge and measures how many resubmits an
//! incoming frame takes. The command prints one [`Audit`] per bridge.
//!
//! A resubmit is one flow table lookup in Open vSwitch, which is why some JSON keys say `lookups`.
//! Steering flows stop fan-out, the copying of one frame to every gateway router. The resolver is
//! the part of the agent that answers the routers' ARP requests and NS.

use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::{
    lists::{List, TruncatedList},
    need::Need,
    resubmits::Limit,
    text::Text,
};

/// Audit results for one bridge.
#[derive(Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Default, F: Deserialize<'de>"))]
pub struct Audit<T = Text, F = IgnoredAny> {
    pub bridge: T,
    /// Whether the bridge has a steering flow.
    pub steered: bool,
    /// Problems found on the bridge, such as fan-out.
    #[serde(default)]
    pub findings: TruncatedList<F>,
    /// The resubmit cost of each traced frame.
    pub lookups: List<Lookups<T>>,
    /// Whether an agent holds the resolver's lease; `None` if the bridge has no flows for the
    /// resolver.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resolver_lease: Option<bool>,
    /// A description of each finding. Not reported by 0.1.0 and earlier.
    pub descriptions: Option<TruncatedList<T>>,
    /// Whether the bridge needs steering. Not reported by 0.2.0 and earlier.
    pub verdict: Option<Verdict<T>>,
}

/// Whether a bridge needs steering.
///
/// `limit`, `resubmits` and `room` only consider the resubmit cost of frames that must reach the
/// routers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(bound(deserialize = "T: Deserialize<'de> + Default"))]
pub struct Verdict<T = Text> {
    /// How close the most expensive frame is to the resubmit limit.
    pub limit: Limit,
    /// Resubmit count for the most expensive frame, capped at the limit. `None` if no frame was
    /// traced.
    pub resubmits: Option<usize>,
    /// Estimated number of networks that can still be added. `None` if the per-network cost is zero
    /// or unknown.
    #[serde(rename = "room")]
    pub spare_networks: Option<usize>,
    /// Human-readable form of the verdict.
    pub description: T,
    /// The overall verdict, taking every limit into account. Not reported by 0.3.0 and earlier.
    pub need: Option<Need<T>>,
}

impl<T> Verdict<T> {
    /// Creates a verdict that includes the overall `need`.
    #[must_use]
    pub const fn new(
        limit: Limit,
        resubmits: Option<usize>,
        spare_networks: Option<usize>,
        description: T,
        need: Need<T>,
    ) -> Self {
        Self {
            limit,
            resubmits,
            spare_networks,
            description,
            need: Some(need),
        }
    }
}

/// The cost of processing one frame from the uplink in Open vSwitch.
#[derive(Debug, Serialize, Deserialize)]
pub struct Lookups<T = Text> {
    /// The kind of frame, such as `unicast-arp`.
    #[serde(default)]
    pub frame: T,
    /// How many resubmits the frame takes.
    pub lookups: u32,
    /// Whether the frame exceeds the limit of 4,096 resubmits, and is dropped.
    pub over_limit: bool,
    /// Number of gateway routers that receive the frame.
    pub routers: u32,
    /// Whether the source router, which learns neighbours for the others, receives the frame.
    #[serde(default)]
    pub source: bool,
}
