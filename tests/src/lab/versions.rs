//! Queries a lab's daemons for their OVN and Open vSwitch versions.

use serde::Serialize;

use super::{
    daemon::Daemon,
    error::{LabError, Result},
    running::Lab,
};

/// The versions that the running daemons report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Versions {
    /// The ovn-controller version.
    pub ovn: String,
    /// The ovs-vswitchd version.
    pub open_vswitch: String,
}

impl Lab {
    /// Queries the running daemons for their versions.
    ///
    /// # Errors
    /// If a daemon does not respond.
    pub fn versions(&self) -> Result<Versions> {
        let query = |daemon| -> Result<String> {
            let text = self.appctl(daemon, &["version"])?;
            // The first line looks like `ovs-vswitchd (Open vSwitch) 3.1.0`. Any further lines
            // describe libraries.
            let first = text.lines().next().unwrap_or_default();
            match first.rsplit_once(' ') {
                Some((_, version)) => Ok(version.to_owned()),
                None => Err(LabError::Unexpected {
                    what: "a daemon's version",
                    text,
                }),
            }
        };
        Ok(Versions {
            ovn: query(Daemon::Controller)?,
            open_vswitch: query(Daemon::Vswitchd)?,
        })
    }
}
