//! The OVN-Kubernetes releases that a lab can emulate. They differ in how they configure the
//! external bridge.

use std::fmt;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A release of OVN-Kubernetes.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum,
)]
pub enum Release {
    /// Like v1.3, but all IPv6 from the uplink passes conntrack, and the host's port is never an
    /// access port
    #[value(name = "v1.1")]
    V1_1,
    /// Routers get broadcasts by NORMAL, and Neighbor Advertisements by FLOOD. v1.2 has the same
    /// bridge
    #[value(name = "v1.3")]
    V1_3,
    /// UDN ports are no-flood, and flows name each of them. Recorded two weeks before v1.4.0
    #[value(name = "v1.4")]
    #[default]
    V1_4,
    /// Like v1.4, but the default network gets each frame first. Its feature gate can steer
    #[value(name = "v1.5")]
    V1_5,
}

impl Release {
    /// All releases, oldest first.
    pub const ALL: [Self; 4] = [Self::V1_1, Self::V1_3, Self::V1_4, Self::V1_5];
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
