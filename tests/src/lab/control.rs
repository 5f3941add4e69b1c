//! The lab's daemons: starting and stopping them, querying them, waiting for OVN.

use std::os::unix::net::UnixStream;
use std::process::Command;
use std::sync::PoisonError;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;

use super::command::run;
use super::daemon::{Daemon, Process, cpu_time, last_lines};
use super::error::{LabError, Result, wait_until};
use super::network::BRIDGE;
use super::{Database, Lab};

/// How long OVN may take for a change.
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
    /// If the daemon does not run, or refuses the command.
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
    /// If that takes more than five minutes, or a daemon has ended meanwhile.
    pub fn sync(&self) -> Result<()> {
        self.wait_for_configuration("hv_cfg", "ovn-controller to install everything")
    }

    /// Calls [`Lab::sync`], and purges the datapath's cached flows. Until their revalidation, they
    /// would still send packets to a meter that a scan has used up.
    ///
    /// # Errors
    /// As [`Lab::sync`].
    pub fn sync_datapath(&self) -> Result<()> {
        self.sync()?;
        self.appctl(Daemon::Vswitchd, &["revalidator/purge"])
            .map(drop)
    }

    /// Waits until ovn-northd has translated the current northbound configuration.
    ///
    /// # Errors
    /// As [`Lab::sync`].
    pub fn sync_northd(&self) -> Result<()> {
        self.wait_for_configuration("sb_cfg", "ovn-northd to translate everything")
    }

    /// Raises `nb_cfg` and waits until a column of `NB_Global` follows (ovn-nb(5)).
    fn wait_for_configuration(&self, column: &str, what: &str) -> Result<()> {
        let number = |rows: &[serde_json::Value], column: &str| {
            rows.first()
                .and_then(|row| row[column].as_i64())
                .unwrap_or_default()
        };
        let wanted = self.with_database(Daemon::Northbound, |northbound| {
            let results = northbound
                .transact(vec![json!({"op": "mutate", "table": "NB_Global",
                "where": [], "mutations": [["nb_cfg", "+=", 1]]})])?;
            if results.first().and_then(|result| result["count"].as_i64()) != Some(1) {
                return Err(LabError::Other("NB_Global has no row".to_owned()));
            }
            let rows = northbound.select("NB_Global", json!([]), &["nb_cfg"])?;
            Ok(number(&rows, "nb_cfg"))
        })?;

        wait_until(SYNC_TIMEOUT, what, || {
            let rows = self.with_database(Daemon::Northbound, |northbound| {
                northbound.select("NB_Global", json!([]), &[column])
            });
            let reached = number(&rows.map_err(|error| error.to_string())?, column);
            if reached >= wanted {
                return Ok(Ok(()));
            }
            self.check_daemons(Err(format!("{column} {reached} instead of {wanted}")))
        })?
    }

    /// Returns `not_yet` to a [`wait_until`] probe, or aborts the wait if a daemon has exited.
    pub(super) fn check_daemons<E>(&self, not_yet: Result<(), E>) -> Result<Result<()>, E> {
        let ended = self.daemons.iter().find(|(_, process)| process.has_ended());
        match ended {
            Some((daemon, _)) => Ok(Err(LabError::DaemonExited {
                daemon: daemon.name(),
                log: self
                    .daemon_log(*daemon)
                    .map(|log| last_lines(&log))
                    .unwrap_or_default(),
            })),
            None => not_yet.map(Ok),
        }
    }

    /// Returns a daemon's PID.
    ///
    /// # Errors
    /// If the daemon is not running.
    pub fn pid(&self, daemon: Daemon) -> Result<u32> {
        self.daemons
            .get(&daemon)
            .map(Process::pid)
            .ok_or_else(|| LabError::Other(format!("{} does not run", daemon.name())))
    }

    /// Returns the CPU time that a daemon has used since it started, to 10 ms.
    ///
    /// # Errors
    /// If the daemon is not running.
    pub fn cpu(&self, daemon: Daemon) -> Result<Duration> {
        cpu_time(self.pid(daemon)?)
    }

    /// Returns a coverage counter of ovs-vswitchd, such as `rev_flow_table`.
    ///
    /// # Errors
    /// If ovs-vswitchd does not answer, or has no such counter.
    pub fn coverage(&self, counter: &str) -> Result<u64> {
        let text = self.appctl(Daemon::Vswitchd, &["coverage/read-counter", counter])?;
        let count = text.trim().parse();
        count.map_err(|_| LabError::Unexpected {
            what: "a coverage counter",
            text,
        })
    }

    /// Opens or closes a second socket of a database server, and returns its remote. Closing the socket ends the
    /// connections of its clients, and of no others.
    ///
    /// # Errors
    /// If the server does not answer.
    pub fn set_second_socket(&self, server: Daemon, is_open: bool) -> Result<String> {
        let socket = self.directory().join(format!("{}-2.sock", server.name()));
        let listener = format!("punix:{}", socket.display());
        let listeners = self.appctl(server, &["ovsdb-server/list-remotes"])?;
        match (is_open, listeners.contains(&listener)) {
            (true, false) => drop(self.appctl(server, &["ovsdb-server/add-remote", &listener])?),
            (false, true) => drop(self.appctl(server, &["ovsdb-server/remove-remote", &listener])?),
            _ => {}
        }
        Ok(format!("unix:{}", socket.display()))
    }

    /// Starts a daemon that does not run, and waits until it is ready.
    ///
    /// # Errors
    /// If the daemon fails to start.
    pub fn start_daemon(&mut self, daemon: Daemon) -> Result<()> {
        if self.daemons.contains_key(&daemon) {
            return Ok(());
        }

        let (program, in_node) = daemon.program();
        let is_ovs_daemon = matches!(daemon, Daemon::OvsDatabase | Daemon::Vswitchd);
        let user = if is_ovs_daemon {
            self.state.switch_user
        } else {
            None
        };
        let path = self.programs.path(program);
        let executable = if user.is_some() {
            "setpriv".as_ref()
        } else {
            path.as_os_str()
        };
        let mut command = if in_node {
            self.node.command(executable)
        } else {
            Command::new(executable)
        };
        if let Some(user) = user {
            // Avoid `--user`, which drops DAC_OVERRIDE: the lab's directory and /dev/net/tun are root's alone.
            let capabilities = "+net_admin,+net_raw,+dac_override";
            command
                .args([format!("--reuid={user}"), format!("--regid={user}")])
                .args(["--clear-groups", "--inh-caps", capabilities])
                .args(["--ambient-caps", capabilities])
                .arg(&path);
        }
        command
            .args(daemon.arguments(self.directory()))
            .envs(self.environment());

        let output = self.directory().join(format!("{}.out", daemon.name()));
        let mut process = Process::spawn(command, self.directory(), &output)?;
        let ready = process.wait_ready(daemon, self.directory());
        self.daemons.insert(daemon, process);
        ready?;
        if daemon == Daemon::Vswitchd {
            self.wait_for_bridges()?;
        }
        Ok(())
    }

    /// Waits until a switch that was started again has made the bridges that the database names.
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

    /// Stops a daemon by SIGTERM.
    ///
    /// # Errors
    /// If the process does not exit.
    pub fn stop_daemon(&mut self, daemon: Daemon) -> Result<()> {
        self.disconnect(daemon);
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
        self.disconnect(daemon);
        match self.daemons.remove(&daemon) {
            Some(mut process) => process.kill(daemon.name()),
            None => Ok(()),
        }
    }

    /// Stops a daemon and starts it again; ovn-controller keeps its chassis and flows, as in an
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
        match self.daemons.get(&daemon) {
            Some(process) => {
                process.signal(signal);
                Ok(())
            }
            None => self.pid(daemon).map(drop),
        }
    }

    /// Takes the connection to a database server out of the pool.
    pub(super) fn disconnect(&self, daemon: Daemon) -> Option<Database> {
        let mut databases = self
            .databases
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        databases.remove(&daemon)
    }
}
