//! Types for reporting which objects were excluded from the topology, and why.

use std::{fmt, sync::Arc};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A router, port, bridge or setting that was excluded from the topology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Skipped {
    /// The name of the router, port, bridge or key, or the UUID of an unreadable row.
    pub object: Arc<str>,
    /// Why the object was skipped.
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

/// Why an object was skipped. Only reasons that callers need to match on have a dedicated variant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum SkipReason {
    /// A router that is pinned to another chassis.
    #[error("it is pinned to chassis {0}")]
    OtherChassis(Arc<str>),
    /// The router's northbound configuration makes it ineligible as a follower. Its network isn't
    /// primary, it isn't connected to a localnet port, or it is on a different VLAN from the
    /// source.
    #[error("{0}")]
    NoFollower(String),
    /// The bridge has gateway routers, but its uplink is missing or ambiguous.
    #[error("{0}")]
    NoUplink(String),
    /// The host's port is missing or ambiguous, or contradicts the settings.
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
    /// Only the message is serialised, so this always produces [`SkipReason::Other`].
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::Other)
    }
}
