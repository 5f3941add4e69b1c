//! The schemas of Open vSwitch's and OVN's databases.

/// A database schema. As a path, it is the file of the oldest version, which matches the programs
/// in `PATH`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Schema {
    /// The database of ovs-vswitchd.
    OpenVswitch,
    /// OVN's northbound database.
    Northbound,
    /// OVN's southbound database.
    Southbound,
}

impl Schema {
    /// Returns the path at which Debian's packages install the schema.
    pub(crate) fn installed(self) -> &'static str {
        match self {
            Self::OpenVswitch => "/usr/share/openvswitch/vswitch.ovsschema",
            Self::Northbound => "/usr/share/ovn/ovn-nb.ovsschema",
            Self::Southbound => "/usr/share/ovn/ovn-sb.ovsschema",
        }
    }
}
