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
    /// UDN ports are no-flood, and flows name each of them. Recorded two weeks before v1.4.0; also
    /// accepted as `master`
    #[value(name = "v1.4", alias = "master")]
    #[default]
    Master,
}

impl Release {
    /// All releases, oldest first.
    pub const ALL: [Self; 3] = [Self::V1_1, Self::V1_3, Self::Master];
    /// The latest release recorded from a release tag. This is the default for `--ovnkube`.
    pub const LATEST: Self = Self::V1_3;
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}
