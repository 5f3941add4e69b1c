//! Starts, stops and queries the lab's daemons, and waits for OVN to apply configuration changes.

use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::sync::PoisonError;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;

use super::command::run;
use super::daemon::{Daemon, Process, cpu_time, last_lines};
use super::error::{LabError, ProbeError, Result, wait_or_abort, wait_until};
use super::network::BRIDGE;
use super::{Database, Lab};

/// How long to wait for OVN to apply a change.
const SYNC_TIMEOUT: Duration = Duration::from_secs(300);

impl Lab {
    /// Runs `ovs-vsctl` on the lab's database.
    ///
    /// # Errors
    /// If the command fails.
    pub fn vsctl<S: AsRef<std::ffi::OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
    ) -> Result<String> {
        let mut command = self.tool("ovs-vsctl");
        command.arg(format!("--db={}", self.ovs_remote()));
        run(command.arg("--timeout=60").args(arguments))
    }

    /// Runs `ovs-appctl` on a daemon.
    ///
    /// # Errors
    /// If the daemon is not running or rejects the command.
    pub fn appctl(&self, daemon: Daemon, arguments: &[&str]) -> Result<String> {
        let socket = daemon.control_socket(self.directory(), self.pid(daemon)?);
        let mut command = self.tool("ovs-appctl");
        run(command
            .arg("-t")
            .arg(socket)
            .arg("--timeout=60")
            .args(arguments))
    }

    /// Waits until ovn-controller has installed the current northbound configuration.
    ///
    /// # Errors
    /// If this takes more than five minutes or a daemon exits while waiting.
    pub fn sync(&self) -> Result<()> {
        self.wait_for_configuration("hv_cfg", "ovn-controller to apply the configuration")
    }

    /// Calls [`Lab::sync`] and then purges the datapath flow cache. Otherwise, stale flows would
    /// keep sending packets to OVN's rate limiter, which an address scan may have exhausted.
    ///
    /// # Errors
    /// Same as [`Lab::sync`].
    pub fn sync_datapath(&self) -> Result<()> {
        self.sync()?;
        self.appctl(Daemon::Vswitchd, &["revalidator/purge"])
            .map(drop)
    }

    /// Waits until ovn-northd has translated the current northbound configuration.
    ///
    /// # Errors
    /// Same as [`Lab::sync`].
    pub fn sync_northd(&self) -> Result<()> {
        self.wait_for_configuration("sb_cfg", "ovn-northd to translate the configuration")
    }

    /// Increments `nb_cfg` and waits for `column` in `NB_Global` to catch up. See ovn-nb(5).
    fn wait_for_configuration(&self, column: &str, what: &str) -> Result<()> {
        let sequence_number = |rows: &[serde_json::Value], column: &str| {
            rows.first()
                .and_then(|row| row[column].as_i64())
                .unwrap_or_default()
        };
        let target = self.with_database(Daemon::Northbound, |northbound| {
            let results = northbound
                .transact(vec![json!({"op": "mutate", "table": "NB_Global",
                "where": [], "mutations": [["nb_cfg", "+=", 1]]})])?;
            let updated_rows = results.first().and_then(|result| result["count"].as_i64());
            if updated_rows != Some(1) {
                return Err(LabError::Other("NB_Global has no row".to_owned()));
            }
            let rows = northbound.select("NB_Global", json!([]), &["nb_cfg"])?;
            Ok(sequence_number(&rows, "nb_cfg"))
        })?;

        wait_or_abort(SYNC_TIMEOUT, what, || {
            let rows = self
                .with_database(Daemon::Northbound, |northbound| {
                    northbound.select("NB_Global", json!([]), &[column])
                })
                .map_err(|error| ProbeError::Retry(error.to_string()))?;
            let current = sequence_number(&rows, column);
            if current >= target {
                return Ok(());
            }
            Err(self
                .retry_unless_daemon_exited(format!("{column} is {current}, expected {target}")))
        })
    }

    /// Decides how a wait continues after an unsuccessful probe. If a daemon has exited, the wait
    /// aborts with the end of that daemon's log.
    pub(super) fn retry_unless_daemon_exited(&self, observed_state: String) -> ProbeError<String> {
        let dead_daemon = self
            .daemons
            .iter()
            .find(|(_, process)| process.has_exited());
        match dead_daemon {
            Some((daemon, _)) => ProbeError::Abort(LabError::DaemonExited {
                daemon: daemon.name(),
                log: self
                    .daemon_log(*daemon)
                    .map(|log| last_lines(&log))
                    .unwrap_or_default(),
            }),
            None => ProbeError::Retry(observed_state),
        }
    }

    /// Returns a daemon's PID.
    ///
    /// # Errors
    /// If the daemon is not running.
    pub fn pid(&self, daemon: Daemon) -> Result<u32> {
        self.process(daemon).map(Process::pid)
    }

    fn process(&self, daemon: Daemon) -> Result<&Process> {
        self.daemons
            .get(&daemon)
            .ok_or_else(|| LabError::Other(format!("{} is not running", daemon.name())))
    }

    /// Returns the CPU time a daemon has used since it started, with 10 ms resolution.
    ///
    /// # Errors
    /// If the daemon is not running.
    pub fn cpu(&self, daemon: Daemon) -> Result<Duration> {
        cpu_time(self.pid(daemon)?)
    }

    /// Reads an ovs-vswitchd coverage counter, such as `rev_flow_table`.
    ///
    /// # Errors
    /// If ovs-vswitchd does not respond or the counter does not exist.
    pub fn coverage(&self, counter: &str) -> Result<u64> {
        let text = self.appctl(Daemon::Vswitchd, &["coverage/read-counter", counter])?;
        text.trim().parse().map_err(|_| LabError::Unexpected {
            what: "a coverage counter",
            text,
        })
    }

    /// Makes a database server listen on a second socket, and returns the socket's address.
    ///
    /// # Errors
    /// If the server does not respond.
    pub fn open_second_socket(&self, server: Daemon) -> Result<String> {
        let socket = self.second_socket(server);
        let listener = format!("punix:{}", socket.display());
        if !self.has_listener(server, &listener)? {
            self.appctl(server, &["ovsdb-server/add-remote", &listener])?;
        }
        Ok(format!("unix:{}", socket.display()))
    }

    /// Undoes [`Lab::open_second_socket`]. Only the clients of that socket are disconnected.
    ///
    /// # Errors
    /// If the server does not respond.
    pub fn close_second_socket(&self, server: Daemon) -> Result<()> {
        let listener = format!("punix:{}", self.second_socket(server).display());
        if self.has_listener(server, &listener)? {
            self.appctl(server, &["ovsdb-server/remove-remote", &listener])?;
        }
        Ok(())
    }

    fn second_socket(&self, server: Daemon) -> PathBuf {
        self.directory().join(format!("{}-2.sock", server.name()))
    }

    fn has_listener(&self, server: Daemon, listener: &str) -> Result<bool> {
        let listeners = self.appctl(server, &["ovsdb-server/list-remotes"])?;
        Ok(listeners.contains(listener))
    }

    /// Starts a daemon and waits for it to become ready. Does nothing if it is already running.
    ///
    /// # Errors
    /// If the daemon fails to start.
    pub fn start_daemon(&mut self, daemon: Daemon) -> Result<()> {
        if self.daemons.contains_key(&daemon) {
            return Ok(());
        }

        let command = self.daemon_command(daemon);
        let output_file = self.directory().join(format!("{}.out", daemon.name()));
        let mut process = Process::spawn(command, self.directory(), &output_file)?;
        let ready = process.wait_ready(daemon, self.directory());
        // Record the process even if it is not ready, so that it is stopped with the lab.
        self.daemons.insert(daemon, process);
        ready?;
        if daemon == Daemon::Vswitchd {
            self.wait_for_bridges()?;
        }
        Ok(())
    }

    /// Builds the command that runs a daemon in its namespace and as its user.
    fn daemon_command(&self, daemon: Daemon) -> Command {
        let is_ovs_daemon = matches!(daemon, Daemon::OvsDatabase | Daemon::Vswitchd);
        let user = if is_ovs_daemon {
            self.state.switch_user
        } else {
            None
        };
        let daemon_path = self.programs.path(daemon.program());
        // `setpriv` switches to the user and then runs the daemon.
        let executable = if user.is_some() {
            "setpriv".as_ref()
        } else {
            daemon_path.as_os_str()
        };
        let mut command = if daemon.runs_in_node_netns() {
            self.node.command(executable)
        } else {
            Command::new(executable)
        };
        if let Some(user) = user {
            // Avoid `--user` because it drops DAC_OVERRIDE, and only root can access the lab
            // directory and /dev/net/tun.
            let capabilities = "+net_admin,+net_raw,+dac_override";
            command
                .args([format!("--reuid={user}"), format!("--regid={user}")])
                .args(["--clear-groups", "--inh-caps", capabilities])
                .args(["--ambient-caps", capabilities])
                .arg(&daemon_path);
        }
        command
            .args(daemon.arguments(self.directory()))
            .envs(self.environment());
        command
    }

    /// Waits for a restarted ovs-vswitchd to recreate the bridges in its database.
    fn wait_for_bridges(&self) -> Result<()> {
        let bridges = self.vsctl(["list-br"])?;
        for bridge in bridges.lines() {
            let socket = self.management_socket(bridge);
            wait_until(
                SYNC_TIMEOUT,
                format_args!("{bridge} to be recreated"),
                || UnixStream::connect(&socket).map(drop),
            )?;
        }
        if bridges.lines().any(|bridge| bridge == BRIDGE) {
            self.configure_bridge_interface()?;
        }
        Ok(())
    }

    /// Stops a daemon with SIGTERM.
    ///
    /// # Errors
    /// If the process does not exit.
    pub fn stop_daemon(&mut self, daemon: Daemon) -> Result<()> {
        // Close the pooled connection, if the daemon is a database server.
        self.take_connection(daemon);
        match self.daemons.remove(&daemon) {
            Some(mut process) => process.terminate(daemon.name()),
            None => Ok(()),
        }
    }

    /// Kills a daemon.
    ///
    /// # Errors
    /// If the process does not exit.
    pub fn kill_daemon(&mut self, daemon: Daemon) -> Result<()> {
        // Close the pooled connection, if the daemon is a database server.
        self.take_connection(daemon);
        match self.daemons.remove(&daemon) {
            Some(mut process) => process.kill(daemon.name()),
            None => Ok(()),
        }
    }

    /// Restarts a daemon. ovn-controller keeps its chassis and flows, as it would during an
    /// upgrade.
    ///
    /// # Errors
    /// If the daemon fails to stop or to start.
    pub fn restart_daemon(&mut self, daemon: Daemon) -> Result<()> {
        if daemon == Daemon::Controller {
            self.appctl(daemon, &["exit", "--restart"])?;
        }
        self.stop_daemon(daemon)?;
        self.start_daemon(daemon)
    }

    /// Sends a signal to a daemon (SIGSTOP freezes it, SIGCONT resumes it).
    ///
    /// # Errors
    /// If the daemon is not running.
    pub fn signal_daemon(&self, daemon: Daemon, signal: Signal) -> Result<()> {
        self.process(daemon)?.signal(signal);
        Ok(())
    }

    /// Removes and returns the pooled connection to a database server.
    pub(super) fn take_connection(&self, daemon: Daemon) -> Option<Database> {
        let mut databases = self
            .databases
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        databases.remove(&daemon)
    }
}
