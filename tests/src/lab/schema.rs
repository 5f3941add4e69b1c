//! The schemas of Open vSwitch's and OVN's databases.

/// A schema; as a path it is the older versions' file, which fits the programs in `PATH`.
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
    /// Where the packages install it.
    pub(crate) fn installed(self) -> &'static str {
        match self {
            Self::OpenVswitch => "/usr/share/openvswitch/vswitch.ovsschema",
            Self::Northbound => "/usr/share/ovn/ovn-nb.ovsschema",
            Self::Southbound => "/usr/share/ovn/ovn-sb.ovsschema",
        }
    }
}
