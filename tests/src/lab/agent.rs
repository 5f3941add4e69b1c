//! Runs the real `neighsteer` binary against a lab. [`AgentProcess`] lets tests signal the agent,
//! read its log and measure its resource usage.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    time::Duration,
};

use neighsteer::agent::api::socket;
use neighsteer_datapath::{bpffs, pins::DEFAULT_BPFFS};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use super::{
    Lab,
    daemon::{Daemon, Process, cpu_time, last_lines, memory_bytes},
    directory::pins,
    error::{LabError, ProbeError, Result, wait_or_abort},
    members::MEMBER_VARIABLE,
};

/// Flags that enable steering and mirroring without attaching any eBPF programs.
pub const STEERING: [&str; 3] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
    "--datapath=none",
];

impl Lab {
    /// Builds a command that runs `neighsteer` in the node's network namespace.
    ///
    /// # Errors
    /// If the binary is not built.
    pub fn neighsteer(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = self.node_netns().command(binary()?);
        command.args(arguments);
        Ok(command)
    }

    /// Returns the flags that point the agent at this lab's databases and run directory.
    #[must_use]
    pub fn agent_flags(&self) -> Vec<String> {
        let directory = self.directory().display().to_string();
        [
            ("--ovs-db", self.ovs_remote()),
            ("--ovn-nb", self.northbound_remote()),
            ("--ovn-sb", self.southbound_remote()),
            ("--ovs-rundir", directory),
            ("--state-dir", self.state_directory().display().to_string()),
        ]
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect()
    }

    /// Returns `Lab::environment`, plus the variables that point `neighsteer` at this lab and put
    /// it in `PATH`.
    #[must_use]
    pub fn shell_environment(&self) -> Vec<(&'static str, String)> {
        let mut variables = self.environment();
        variables.extend([
            ("NEIGHSTEER_OVS_DB", self.ovs_remote()),
            ("NEIGHSTEER_OVN_NB", self.northbound_remote()),
            ("NEIGHSTEER_OVN_SB", self.southbound_remote()),
            (
                "NEIGHSTEER_OVS_RUNDIR",
                self.directory().display().to_string(),
            ),
            (
                "NEIGHSTEER_STATE_DIR",
                self.state_directory().display().to_string(),
            ),
            // Two labs may share an interface name, and `cleanup` detaches every program it finds.
            ("NEIGHSTEER_BPFFS", self.pins().display().to_string()),
            // Processes started in the shell are killed with the lab.
            (MEMBER_VARIABLE, self.directory().display().to_string()),
        ]);
        let binary = binary().ok();
        let mut bin_dirs = vec![self.programs.bin_dir()];
        if let Some(agent_dir) = binary.as_deref().and_then(Path::parent) {
            bin_dirs.push(agent_dir.to_owned());
        }
        let mut path = std::env::var("PATH").unwrap_or_default();
        for dir in bin_dirs {
            path = format!("{}:{path}", dir.display());
        }
        variables.push(("PATH", path));
        variables
    }

    /// Symlinks the control sockets to the paths where `ovs-appctl` and `ovn-appctl` expect them.
    ///
    /// # Errors
    /// If a daemon is not running or a symlink cannot be created.
    pub fn link_control_sockets(&self) -> Result<()> {
        for daemon in [Daemon::Vswitchd, Daemon::Northd] {
            let pid = self.pid(daemon)?;
            let link = self
                .directory()
                .join(format!("{}.{pid}.ctl", daemon.name()));
            if !link.exists() {
                let socket = daemon.control_socket(self.directory(), pid);
                symlink(socket, &link).map_err(LabError::io("create", link.display()))?;
            }
        }
        Ok(())
    }

    /// Returns a directory to pass as `--bpffs`. It is removed along with the lab.
    ///
    /// Mounts bpffs first if necessary, since directories cannot be created in sysfs.
    #[must_use]
    pub fn pins(&self) -> PathBuf {
        // Ignore mount errors here. The agent will report the directory as unusable.
        let _not_mounted = bpffs::ensure(Path::new(DEFAULT_BPFFS));
        pins(&self.state.id)
    }

    /// Returns the agent's `--state-dir`.
    #[must_use]
    pub fn state_directory(&self) -> PathBuf {
        self.directory().join("state")
    }

    /// Returns the same JSON as `neighsteer status --output json`. Queries the control socket
    /// directly, because starting the program for each poll would be slow.
    ///
    /// # Errors
    /// If the agent does not respond.
    pub fn status(&self) -> Result<Value> {
        self.request(socket::Command::Status)
    }

    /// Sends a command to the agent's control socket, and returns the response.
    ///
    /// # Errors
    /// If the agent does not respond.
    pub fn request(&self, command: socket::Command) -> Result<Value> {
        let directory = self.state_directory();
        // `enter` uses a new thread, which matters if the caller's thread already has a runtime.
        self.node_netns().enter(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(LabError::io("start", "a runtime"))?;
            Ok(runtime.block_on(socket::request(&directory, command))?)
        })?
    }

    /// Starts `neighsteer agent` in the node's network namespace, passing [`Lab::agent_flags`]
    /// followed by `arguments`. Does not wait for it to become ready.
    ///
    /// # Errors
    /// If the binary is not built, or cannot be run.
    pub fn agent<S: AsRef<std::ffi::OsStr>>(
        &self,
        arguments: impl IntoIterator<Item = S>,
    ) -> Result<AgentProcess> {
        let mut command = self.neighsteer(&["agent"])?;
        command.args(self.agent_flags()).args(arguments);
        self.start_agent(command)
    }

    /// Starts an agent as root, restricted to the given capabilities (e.g. `net_admin`).
    ///
    /// # Errors
    /// Same as [`Lab::agent`].
    pub fn agent_with_capabilities<S: AsRef<std::ffi::OsStr>>(
        &self,
        capabilities: &[String],
        arguments: impl IntoIterator<Item = S>,
    ) -> Result<AgentProcess> {
        let mut command = self.node_netns().command("setpriv");
        let granted: String = capabilities
            .iter()
            .map(|capability| format!(",+{capability}"))
            .collect();
        command
            .arg(format!("--bounding-set=-all{granted}"))
            .args(["--inh-caps=-all", "--"])
            .arg(binary()?)
            .arg("agent")
            .args(self.agent_flags())
            .args(arguments);
        self.start_agent(command)
    }

    /// Spawns a custom agent command, redirecting its output to a new log file.
    ///
    /// # Errors
    /// If the command cannot be spawned.
    pub fn start_agent(&self, command: Command) -> Result<AgentProcess> {
        let log = (0..)
            .map(|nth| self.directory().join(format!("agent-{nth}.log")))
            .find(|log| !log.exists())
            .unwrap_or_default();
        let process = Process::spawn(command, self.directory(), &log)?;
        Ok(AgentProcess { process, log })
    }
}

/// A handle to a running agent. The process is killed on drop.
#[derive(Debug)]
pub struct AgentProcess {
    process: Process,
    log: PathBuf,
}

impl AgentProcess {
    /// Returns the agent's PID.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// Returns the agent's stdout and stderr so far.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the exit status, if the agent has exited.
    ///
    /// # Errors
    /// If `waitpid` fails.
    pub fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        self.process.try_wait()
    }

    /// Waits for the agent to exit.
    ///
    /// # Errors
    /// If the agent has not exited within `timeout`.
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let status = self.process.wait(timeout, "the agent");
        // Only the parent of a process can get its exit status.
        status?
            .ok_or_else(|| LabError::Other("the agent is not a child of this process".to_owned()))
    }

    /// Sends the agent a signal, such as SIGSTOP to make it hang.
    ///
    /// # Errors
    /// If the process is gone.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.pid().cast_signed());
        kill(pid, signal).map_err(LabError::errno("signal", "the agent"))
    }

    /// Sends SIGTERM and waits for the agent to exit.
    ///
    /// # Errors
    /// If the agent has not exited within `timeout`.
    pub fn terminate(&mut self, timeout: Duration) -> Result<ExitStatus> {
        self.process.signal(Signal::SIGTERM);
        self.wait(timeout)
    }

    /// Kills the agent to simulate a crash.
    ///
    /// # Errors
    /// If the process does not exit.
    pub fn kill(&mut self) -> Result<()> {
        self.process.kill("the agent")
    }

    /// Waits until the agent's log contains `text`.
    ///
    /// # Errors
    /// If the agent exits first or the wait times out. The error includes the tail of the log.
    pub fn wait_for_log(&mut self, text: &str, timeout: Duration) -> Result<()> {
        let process = &mut self.process;
        let log = &self.log;
        let read_log = || fs::read_to_string(log).unwrap_or_default();
        wait_or_abort(timeout, format_args!("`{text}` in the agent's log"), || {
            // Check for an exit before reading, so that the last log lines are not missed.
            let exit_status = process
                .try_wait()
                .map_err(|error| ProbeError::Retry(error.to_string()))?;
            if read_log().contains(text) {
                return Ok(());
            }
            match exit_status {
                Some(status) => Err(ProbeError::Abort(LabError::Command {
                    command: "neighsteer agent".to_owned(),
                    status,
                    stderr: last_lines(&read_log()),
                })),
                None => Err(ProbeError::Retry(last_lines(&read_log()))),
            }
        })
    }

    /// Returns the CPU time the agent has used so far, with 10 ms resolution.
    ///
    /// # Errors
    /// If the agent has exited.
    pub fn cpu(&self) -> Result<Duration> {
        cpu_time(self.pid())
    }

    /// Returns the agent's resident memory in bytes.
    ///
    /// # Errors
    /// If the agent has exited.
    pub(crate) fn resident_bytes(&self) -> Result<u64> {
        memory_bytes(self.pid(), "VmRSS")
    }
}

impl Drop for AgentProcess {
    fn drop(&mut self) {
        if let Ok(None) = self.process.try_wait() {
            let _ = self.process.kill("the agent");
        }
    }
}

/// Locates the agent binary. Uses `NEIGHSTEER_BIN` if set, and otherwise looks in the target
/// directory containing the current executable.
///
/// # Errors
/// If the binary has not been built.
pub fn binary() -> Result<PathBuf> {
    let path = match std::env::var_os("NEIGHSTEER_BIN") {
        Some(path) => PathBuf::from(path),
        None => {
            let executable =
                std::env::current_exe().map_err(LabError::io("find", "this executable"))?;
            let dir = executable.parent().unwrap_or(Path::new("/"));
            // Cargo puts test executables in the `deps` subdirectory.
            let dir = match dir.file_name() {
                Some(name) if name == "deps" => dir.parent().unwrap_or(dir),
                _ => dir,
            };
            dir.join("neighsteer")
        }
    };
    if path.is_file() {
        Ok(path)
    } else {
        Err(LabError::NoAgent { path })
    }
}
