//! Checks the health of the OVS and OVN daemons by querying their sockets. This works from inside a
//! pod, where the processes themselves are not visible.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use neighsteer_diagnosis::node_checks::{Daemon, DaemonState};
use neighsteer_openflow::unixctl::{UnixCtl, UnixCtlError, UnixCtlSession};
use neighsteer_ovsdb::remote::Remote;
use tokio::task::JoinSet;

use crate::agent::config::{Connection, OPENSHIFT_RUN_DIRECTORY, OVN_RUN_DIRECTORIES};

/// Returns the directories to search for OVN control sockets: wherever the OVN database sockets
/// are, plus the Open vSwitch run directory.
pub(crate) fn ovn_directories(connection: &Connection) -> BTreeSet<PathBuf> {
    let southbound = connection.southbound.iter().flatten();
    let directories = connection
        .northbound
        .iter()
        .chain(southbound)
        .filter_map(|remote| match remote {
            Remote::Unix(path) => path.parent().map(PathBuf::from),
            Remote::Tcp { .. } | Remote::Ssl { .. } => None,
        })
        .chain([connection.ovs_run_directory.clone()]);
    // In a pod, the same directory may be reachable through two paths.
    directories
        .map(|path| path.canonicalize().unwrap_or(path))
        .collect()
}

/// Queries one daemon's health, and rediscovers its socket after a restart.
#[derive(Debug)]
pub(crate) struct DaemonClient {
    pub(crate) daemon: Daemon,
    directories: BTreeSet<PathBuf>,
    /// The current remotes, if this daemon is a database server.
    pub(super) remotes: Vec<Remote>,
    timeout: Duration,
    /// Kept open, because each connect and close makes the daemon run its whole main loop.
    session: Option<UnixCtlSession>,
    has_answered: bool,
}

impl DaemonClient {
    pub(crate) fn new(daemon: Daemon, connection: &Connection, timeout: Duration) -> Self {
        let mut directories = match daemon {
            Daemon::Switch => [connection.ovs_run_directory.clone()].into(),
            Daemon::Controller => ovn_directories(connection),
            Daemon::Southbound | Daemon::SwitchDatabase => BTreeSet::new(),
        };

        // Without a local database socket to locate OVN's run directory, try the defaults.
        let has_local_northbound = connection
            .northbound
            .iter()
            .any(|remote| matches!(remote, Remote::Unix(_)));
        if daemon == Daemon::Controller && !has_local_northbound {
            let default_directories = OVN_RUN_DIRECTORIES
                .into_iter()
                .chain([OPENSHIFT_RUN_DIRECTORY]);
            directories
                .extend(default_directories.filter_map(|path| Path::new(path).canonicalize().ok()));
        }
        Self {
            daemon,
            directories,
            remotes: if daemon == Daemon::SwitchDatabase {
                connection.ovs.clone()
            } else {
                Vec::new()
            },
            timeout,
            session: None,
            has_answered: false,
        }
    }

    pub(crate) async fn state(&mut self) -> DaemonState {
        if self.daemon.is_database() {
            return self.database_state().await;
        }
        if let Some(session) = self.session.take() {
            match self.query(session).await {
                // The daemon may have restarted, so look for its new socket below.
                DaemonState::Gone => {}
                state => return state,
            }
        }
        // Daemons remove their pid file on exit, but a missing file could also mean that we cannot
        // see OVN's run directory. Finding ovn-northd's pid file rules that out.
        let mut sees_run_directory = self.has_answered || self.daemon == Daemon::Switch;
        for directory in self.directories.clone() {
            sees_run_directory |= UnixCtl::for_daemon(&directory, "ovn-northd").is_ok();
            let state = match UnixCtl::for_daemon(&directory, self.daemon.name()) {
                Ok(control) => {
                    sees_run_directory = true;
                    match control.with_timeout(self.timeout).connect().await {
                        Ok(session) => self.query(session).await,
                        Err(error) => state_from_error(&error),
                    }
                }
                Err(error) => state_from_error(&error),
            };
            if state != DaemonState::Gone {
                return state;
            }
        }
        if sees_run_directory {
            DaemonState::Gone
        } else {
            DaemonState::Unknown
        }
    }

    /// Detects a database server that is hung behind a Unix socket. ovn-controller does not use an
    /// inactivity probe on such sockets, and the agent's probe takes two minutes. Other failures
    /// close the connection, so they need no check here.
    async fn database_state(&self) -> DaemonState {
        // Query concurrently, because a pod may have several paths to the same socket.
        let mut calls = JoinSet::new();
        for remote in &self.remotes {
            // A database server has a single health command, which needs a Unix socket.
            let (Remote::Unix(path), [method]) = (remote, self.daemon.commands()) else {
                return DaemonState::Unknown;
            };
            let control = UnixCtl::new(path).with_timeout(self.timeout);
            calls.spawn(async move { control.call(method, &[]).await });
        }
        let replies = calls.join_all().await;
        let mut errors = replies.iter().filter_map(|reply| reply.as_ref().err());
        if replies.iter().any(Result::is_ok) {
            DaemonState::Works
        } else if errors.any(|error| state_from_error(error) == DaemonState::Stalled) {
            DaemonState::Stalled
        } else {
            DaemonState::Unknown
        }
    }

    /// Runs the daemon's health commands and returns the first unhealthy state, if any. Keeps the
    /// session if the daemon responds.
    async fn query(&mut self, mut session: UnixCtlSession) -> DaemonState {
        let mut state = DaemonState::Works;
        for command in self.daemon.commands() {
            match session.call(command, &[]).await {
                Ok(reply) if state == DaemonState::Works => state = DaemonState::from_reply(&reply),
                // Even a version that rejects the command has shown that it is responsive.
                Ok(_) | Err(UnixCtlError::Command { .. }) => {}
                Err(error) => return state_from_error(&error),
            }
        }
        self.session = Some(session);
        self.has_answered = true;
        state
    }
}

fn state_from_error(error: &UnixCtlError) -> DaemonState {
    match error {
        UnixCtlError::Timeout { .. } => DaemonState::Stalled,
        UnixCtlError::SocketMissing { .. } | UnixCtlError::Closed { .. } => DaemonState::Gone,
        UnixCtlError::PidFile { source, .. } | UnixCtlError::Connection { source, .. } => {
            match source.kind() {
                // The socket's backlog is full.
                ErrorKind::WouldBlock => DaemonState::Stalled,
                ErrorKind::NotFound
                | ErrorKind::ConnectionRefused
                | ErrorKind::ConnectionReset
                | ErrorKind::BrokenPipe => DaemonState::Gone,
                _ => DaemonState::Unknown,
            }
        }
        UnixCtlError::Malformed { .. } | UnixCtlError::Command { .. } => DaemonState::Unknown,
    }
}
