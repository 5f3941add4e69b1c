//! Health checks for the OVS and OVN daemons involved in neighbour resolution. Failures are
//! reported as `daemon-down`.

use super::{Fault, fault::Certainty};
use crate::incidents::Cause;

/// A daemon that handles a pod's first packet to a neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Daemon {
    /// ovs-vswitchd.
    Switch,
    /// ovn-controller.
    Controller,
    /// The southbound ovsdb-server, where ovn-controller stores MAC bindings.
    Southbound,
    /// Open vSwitch's own ovsdb-server. ovn-controller can block on it.
    SwitchDatabase,
}

/// A daemon's health, as observed through its control socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DaemonState {
    /// The daemon is responsive and reports no problems.
    Works,
    /// This process cannot see or open the socket.
    Unknown,
    /// Nothing is listening on the socket.
    Gone,
    /// The daemon is listening but did not respond in time.
    Stalled,
    /// `debug/pause` has stopped ovn-controller's main loop.
    Paused,
    /// ovn-controller is disconnected from the southbound database.
    Disconnected,
}

impl Daemon {
    /// All daemons.
    pub const ALL: [Self; 4] = [
        Self::Switch,
        Self::Controller,
        Self::Southbound,
        Self::SwitchDatabase,
    ];

    /// Returns the database name for database servers. Otherwise returns the program name, which is
    /// also used for the pid file.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Switch => "ovs-vswitchd",
            Self::Controller => "ovn-controller",
            Self::Southbound => "OVN_Southbound",
            Self::SwitchDatabase => "Open_vSwitch",
        }
    }

    /// Returns `true` if the daemon is queried over a database socket rather than a control socket.
    #[must_use]
    pub const fn is_database(self) -> bool {
        matches!(self, Self::Southbound | Self::SwitchDatabase)
    }

    /// Returns the read-only JSON-RPC methods used to query the daemon's state.
    #[must_use]
    pub const fn commands(self) -> &'static [&'static str] {
        match self {
            Self::Switch => &["version"],
            Self::Controller => &["debug/status", "connection-status"],
            Self::Southbound | Self::SwitchDatabase => &["get_server_id"],
        }
    }

    /// Builds the fault to report when a database server fails a transaction with a storage error.
    #[must_use]
    pub fn storage_fault(self, error: &str) -> Fault {
        // The cause, subject and effect are the same as for a stalled server.
        let fault = self.fault(DaemonState::Stalled).unwrap_or_default();
        Fault {
            what: format!("the ovsdb-server of {} cannot write: {error}", self.name()),
            advice: "check the free space and the state of the file system that holds its \
                database, and read its log"
                .to_owned(),
            certainty: Certainty::Certain,
            ..fault
        }
    }

    /// Returns the fault to report for `state`, if any.
    #[must_use]
    pub fn fault(self, state: DaemonState) -> Option<Fault> {
        let name = self.name();
        let server = if self.is_database() {
            "the ovsdb-server of "
        } else {
            ""
        };
        let (what, advice) = match state {
            DaemonState::Works | DaemonState::Unknown => return None,
            DaemonState::Gone => ("is not running", "read its log on this node, and start it"),
            DaemonState::Stalled => (
                "does not answer on its socket",
                "check its CPU use and its log on this node, and restart it if it hangs",
            ),
            DaemonState::Paused => (
                "is paused",
                "run `ovn-appctl -t ovn-controller debug/resume`",
            ),
            DaemonState::Disconnected => (
                "is not connected to the southbound database",
                "check that database's ovsdb-server, and `external_ids:ovn-remote` in the \
                 Open_vSwitch table",
            ),
        };
        let effect = match self {
            Self::Switch => "new connections from pods and the host can fail",
            Self::SwitchDatabase => {
                "new pods get no port, and gateway routers may fail to learn new neighbours"
            }
            Self::Controller | Self::Southbound => {
                "gateway routers cannot learn new neighbours or MAC changes"
            }
        };
        Some(Fault {
            cause: Cause::DaemonDown,
            subject: name.to_owned(),
            what: format!("{server}{name} {what}"),
            effect: effect.to_owned(),
            advice: advice.to_owned(),
            ..Fault::default()
        })
    }
}

impl DaemonState {
    /// Parses the reply to one of [`Daemon::commands`].
    #[must_use]
    pub fn from_reply(reply: &str) -> Self {
        match reply.trim() {
            "paused" => Self::Paused,
            "not connected" => Self::Disconnected,
            _ => Self::Works,
        }
    }
}
