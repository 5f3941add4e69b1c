//! What a topology leaves out.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A router, port, bridge or setting that the topology leaves out, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Skipped {
    /// The name of the router, port, bridge or key, or the UUID of an unreadable row.
    pub object: Arc<str>,
    /// Why the object is left out.
    pub reason: SkipReason,
}

impl Skipped {
    pub(super) fn new(object: &str, reason: SkipReason) -> Self {
        let object = object.into();
        Self { object, reason }
    }
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.object, self.reason)
    }
}

/// Why an object is left out of the topology. Reasons that no code distinguishes are plain text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum SkipReason {
    /// A router that is pinned to another chassis.
    #[error("it is pinned to chassis {0}")]
    OtherChassis(Arc<str>),
    /// A router that cannot be a follower by its northbound configuration: its network is not
    /// primary, it is not connected to a localnet port, or its VLAN is not the source's.
    #[error("{0}")]
    NoFollower(String),
    /// A bridge with gateway routers has no uplink, or several ports could be it.
    #[error("{0}")]
    NoUplink(String),
    /// On a DPU, no port of a bridge is the host's representor, or several could be.
    #[error("{0}")]
    NoRepresentor(String),
    /// Any other reason.
    #[error("{0}")]
    Other(String),
}

impl Serialize for SkipReason {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SkipReason {
    /// JSON holds only the text, so every reason is read as [`SkipReason::Other`].
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::Other)
    }
}
