//! What a topology leaves out.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An object that is in no group, or has another role than it seems to have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Skipped {
    /// Its name: of a router, a port, a bridge or a key.
    pub object: Arc<str>,
    /// Why.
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

/// Why an object is left out. Reasons that are only shown are texts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum SkipReason {
    /// A router that is pinned to another chassis.
    #[error("it is pinned to chassis {0}")]
    OtherChassis(Arc<str>),
    /// A router that is no follower, as the northbound database says: its network is not primary, it has no way
    /// to a localnet port, or its VLAN is not the source's.
    #[error("{0}")]
    NoFollower(String),
    /// A bridge with gateway routers has no uplink, or several ports could be it.
    #[error("{0}")]
    NoUplink(String),
    /// On a DPU, a bridge without a port that leads to the host.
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
    /// JSON has only the text.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::Other)
    }
}
