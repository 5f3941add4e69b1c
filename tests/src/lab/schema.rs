//! Identifies the Open vSwitch and OVN database schemas and where they are installed.

/// A database schema. Its `AsRef<Path>` impl returns the schema file for the oldest version, which
/// matches the programs in `PATH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schema {
    /// The ovs-vswitchd configuration database.
    OpenVswitch,
    /// OVN's northbound database.
    Northbound,
    /// OVN's southbound database.
    Southbound,
}

impl Schema {
    /// Returns the path at which Debian's packages install the schema.
    pub(crate) fn install_path(self) -> &'static str {
        match self {
            Self::OpenVswitch => "/usr/share/openvswitch/vswitch.ovsschema",
            Self::Northbound => "/usr/share/ovn/ovn-nb.ovsschema",
            Self::Southbound => "/usr/share/ovn/ovn-sb.ovsschema",
        }
    }
}
