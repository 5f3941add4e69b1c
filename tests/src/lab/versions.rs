//! The versions of OVN and Open vSwitch that a lab runs.

use serde::Serialize;

use super::{
    daemon::Daemon,
    error::{LabError, Result},
    running::Lab,
};

/// The versions that the running daemons report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Versions {
    /// ovn-controller's release.
    pub ovn: String,
    /// ovs-vswitchd's release.
    pub open_vswitch: String,
}

impl Lab {
    /// Queries the running daemons for their versions.
    ///
    /// # Errors
    /// If a daemon does not answer.
    pub fn versions(&self) -> Result<Versions> {
        let query = |daemon| -> Result<String> {
            let text = self.appctl(daemon, &["version"])?;
            // `ovs-vswitchd (Open vSwitch) 3.1.0`, and perhaps lines on libraries.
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
