//! The schemas of Open vSwitch's and OVN's databases.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use crate::lab::OvnVersion;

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

impl AsRef<Path> for Schema {
    /// # Panics
    /// When the programs are not there.
    fn as_ref(&self) -> &Path {
        static FILES: LazyLock<[PathBuf; 3]> = LazyLock::new(|| {
            let programs = OvnVersion::V23_03.programs();
            let programs = programs.unwrap_or_else(|error| panic!("{error}"));
            [Schema::OpenVswitch, Schema::Northbound, Schema::Southbound]
                .map(|schema| programs.schema(schema))
        });
        let [open_vswitch, northbound, southbound] = &*FILES;
        match self {
            Self::OpenVswitch => open_vswitch,
            Self::Northbound => northbound,
            Self::Southbound => southbound,
        }
    }
}
