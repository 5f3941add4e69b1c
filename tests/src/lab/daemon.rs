//! Starts and stops a lab's daemons, and reads their CPU and memory usage.

use std::fmt;
use std::fs::{self, File};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::schema::Schema;
use super::{
    error::{LabError, ProbeError, Result, wait_or_abort, wait_uninterruptibly},
    members::{MEMBER_VARIABLE, pids_of_members},
};

/// How long to wait for a daemon to start or exit.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Clock ticks per second in /proc/PID/stat. This value is fixed by the kernel ABI.
const TICKS_PER_SECOND: u64 = 100;
/// The number of the field that follows the process name in /proc/PID/stat. See proc(5).
const FIRST_FIELD_AFTER_NAME: usize = 3;
/// The number of the `utime` field in /proc/PID/stat. The next field is `stime`.
const UTIME_FIELD: usize = 14;

/// One of the daemons that make up a lab.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Daemon {
    /// ovsdb-server with the Open_vSwitch database.
    OvsDatabase,
    /// ovsdb-server with the OVN_Northbound database.
    Northbound,
    /// ovsdb-server with the OVN_Southbound database.
    Southbound,
    /// ovs-vswitchd, with the userspace datapath.
    Vswitchd,
    /// ovn-northd.
    Northd,
    /// ovn-controller.
    Controller,
}

impl Daemon {
    /// All daemons, in startup order.
    pub const ALL: [Self; 6] = [
        Self::OvsDatabase,
        Self::Northbound,
        Self::Southbound,
        Self::Vswitchd,
        Self::Northd,
        Self::Controller,
    ];

    /// Returns the name used in messages and file names.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::OvsDatabase => "ovsdb-server-ovs",
            Self::Northbound => "ovsdb-server-nb",
            Self::Southbound => "ovsdb-server-sb",
            Self::Vswitchd => "ovs-vswitchd",
            Self::Northd => "ovn-northd",
            Self::Controller => "ovn-controller",
        }
    }

    pub(crate) fn runs_in_node_netns(self) -> bool {
        matches!(self, Self::Vswitchd | Self::Controller)
    }

    /// Returns the name of the daemon's executable.
    pub(crate) fn program(self) -> &'static str {
        match self {
            Self::OvsDatabase | Self::Northbound | Self::Southbound => "ovsdb-server",
            Self::Vswitchd => "ovs-vswitchd",
            Self::Northd => "ovn-northd",
            Self::Controller => "ovn-controller",
        }
    }

    /// Returns the daemon's command-line arguments for the lab in `directory`.
    pub(crate) fn arguments(self, directory: &Path) -> Vec<String> {
        let path = |name: &str| directory.join(name).display().to_string();
        let mut arguments = vec![
            "--no-chdir".to_owned(),
            format!("--pidfile={}", path(&format!("{}.pid", self.name()))),
            format!("--log-file={}", path(&format!("{}.log", self.name()))),
            // Everything is already in the log file, and there is no terminal to show stderr.
            "-vconsole:off".to_owned(),
        ];
        let unixctl_flag = format!("--unixctl={}", path(&format!("{}.ctl", self.name())));
        if let Some(database) = self.database() {
            arguments.push(unixctl_flag);
            arguments.push(format!("--remote=punix:{}", path(database.socket)));
            arguments.push(path(database.file));
            return arguments;
        }
        match self {
            Self::Vswitchd => arguments.extend([unixctl_flag, format!("unix:{}", path("db.sock"))]),
            Self::Northd => arguments.extend([
                unixctl_flag,
                format!("--ovnnb-db=unix:{}", path("nb.sock")),
                format!("--ovnsb-db=unix:{}", path("sb.sock")),
            ]),
            // This is ovn-controller, which does not support --unixctl in OVN 23.03.
            _ => arguments.push(format!("unix:{}", path("db.sock"))),
        }
        arguments
    }

    /// Returns the socket, file and schema of a database server.
    pub(crate) fn database(self) -> Option<DatabaseFiles> {
        let (socket, file, schema) = match self {
            Self::OvsDatabase => ("db.sock", "ovs.db", Schema::OpenVswitch),
            Self::Northbound => ("nb.sock", "nb.db", Schema::Northbound),
            Self::Southbound => ("sb.sock", "sb.db", Schema::Southbound),
            Self::Vswitchd | Self::Northd | Self::Controller => return None,
        };
        Some(DatabaseFiles {
            socket,
            file,
            schema,
        })
    }

    /// Returns the socket for `ovs-appctl -t`.
    pub(crate) fn control_socket(self, directory: &Path, pid: u32) -> PathBuf {
        match self {
            Self::Controller => directory.join(format!("ovn-controller.{pid}.ctl")),
            _ => directory.join(format!("{}.ctl", self.name())),
        }
    }

    /// Returns the socket that accepts connections once the daemon is ready.
    fn ready_socket(self, directory: &Path, pid: u32) -> PathBuf {
        match self.database() {
            Some(database) => directory.join(database.socket),
            None => self.control_socket(directory, pid),
        }
    }
}

/// A database server's schema, and the names of its socket and file in the lab directory.
pub(crate) struct DatabaseFiles {
    pub(crate) socket: &'static str,
    pub(crate) file: &'static str,
    pub(crate) schema: Schema,
}

/// A lab process, either spawned by us or adopted from a detached lab.
#[derive(Debug)]
pub(crate) struct Process {
    pid: u32,
    /// `None` if the process is not our child.
    child: Option<Child>,
}

impl Process {
    /// Spawns a command as a member of the lab, detached from the terminal and with its output
    /// redirected to a file.
    pub(crate) fn spawn(mut command: Command, directory: &Path, output: &Path) -> Result<Self> {
        let file = File::options()
            .create(true)
            .append(true)
            .open(output)
            .map_err(LabError::io("open", output.display()))?;
        let stderr_file = file
            .try_clone()
            .map_err(LabError::io("open", output.display()))?;
        let program = command.get_program().to_string_lossy().into_owned();
        let child = command
            .env(MEMBER_VARIABLE, directory)
            .stdin(Stdio::null())
            .stdout(file)
            .stderr(stderr_file)
            // Use a separate process group so that Ctrl-C only reaches the lab's owner, which then
            // shuts the processes down in order.
            .process_group(0)
            .spawn()
            .map_err(|source| LabError::Spawn { program, source })?;
        Ok(Self {
            pid: child.id(),
            child: Some(child),
        })
    }

    /// Adopts a lab process that is not our child.
    pub(crate) fn adopt(pid: u32) -> Self {
        Self { pid, child: None }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.pid
    }

    pub(crate) fn signal(&self, signal: Signal) {
        // A child's PID cannot be reused until the child is reaped.
        let _ = kill(nix_pid(self.pid), signal);
    }

    /// Returns the exit status if the process has exited. Always `None` if it is not our child.
    pub(crate) fn try_wait(&mut self) -> Result<Option<ExitStatus>> {
        match &mut self.child {
            Some(child) => child.try_wait().map_err(LabError::io("wait for", self.pid)),
            None => Ok(None),
        }
    }

    /// Checks whether the process has exited, even if it is not reaped yet.
    pub(crate) fn has_exited(&self) -> bool {
        // State `Z` means the process has exited but has not been reaped.
        fs::read_to_string(format!("/proc/{}/stat", self.pid))
            .ok()
            .and_then(|text| {
                let (_, fields) = text.rsplit_once(')')?;
                Some(fields.trim_start().starts_with('Z'))
            })
            .unwrap_or(true)
    }

    /// Waits for the process to exit. Returns its status, or `None` if it is not our child.
    pub(crate) fn wait(&mut self, timeout: Duration, name: &str) -> Result<Option<ExitStatus>> {
        let pid = self.pid;
        wait_uninterruptibly(timeout, format_args!("{name} ({pid}) to exit"), || {
            if let Some(child) = &mut self.child {
                let status = child.try_wait().map_err(|error| error.to_string())?;
                if status.is_some() {
                    return Ok(status);
                }
            } else if self.has_exited() {
                return Ok(None);
            }
            Err("still running".to_owned())
        })
    }

    /// Sends SIGTERM, falling back to SIGKILL after a timeout.
    pub(crate) fn terminate(&mut self, name: &str) -> Result<()> {
        self.signal(Signal::SIGTERM);
        if self.wait(TIMEOUT, name).is_err() {
            self.kill(name)?;
        }
        Ok(())
    }

    /// Sends SIGKILL, and waits for the process to exit.
    pub(crate) fn kill(&mut self, name: &str) -> Result<()> {
        self.signal(Signal::SIGKILL);
        self.wait(TIMEOUT, name).map(drop)
    }

    /// Waits for the daemon to accept connections. Fails if it exits first.
    pub(crate) fn wait_ready(&mut self, daemon: Daemon, directory: &Path) -> Result<()> {
        let socket = daemon.ready_socket(directory, self.pid);
        let what = format!("{} to open {}", daemon.name(), socket.display());
        wait_or_abort(TIMEOUT, what, || {
            if UnixStream::connect(&socket).is_ok() {
                return Ok(());
            }
            match self.try_wait() {
                // Read the log lazily: only a timeout prints it.
                Ok(None) => {
                    let log = fmt::from_fn(|f| f.write_str(&log_tail(directory, daemon)));
                    Err(ProbeError::Retry(log))
                }
                Ok(Some(status)) => Err(ProbeError::Abort(LabError::DaemonFailedToStart {
                    daemon: daemon.name(),
                    status,
                    output: log_tail(directory, daemon),
                })),
                Err(error) => Err(ProbeError::Abort(error)),
            }
        })
    }
}

fn log_tail(directory: &Path, daemon: Daemon) -> String {
    ["log", "out"]
        .map(|extension| {
            let file = directory.join(format!("{}.{extension}", daemon.name()));
            last_lines(&fs::read_to_string(file).unwrap_or_default())
        })
        .join("\n")
}

/// Returns the last few lines of a log.
pub(crate) fn last_lines(text: &str) -> String {
    const MAX_LINES: usize = 8;
    let lines: Vec<_> = text.lines().collect();
    let (_, tail) = lines.split_at(lines.len().saturating_sub(MAX_LINES));
    tail.join("\n")
}

/// Kills all member processes of the lab in `directory` and waits for them to exit.
///
/// Members are identified by an environment variable, so none are missed and a reused PID cannot
/// cause an unrelated process to be killed.
pub(crate) fn kill_members(directory: &Path) -> Result<()> {
    let own_pids = this_process_and_ancestors();
    wait_uninterruptibly(TIMEOUT, "the lab's processes to exit", || {
        let mut members = pids_of_members(directory);
        // We are a member ourselves when run from a shell inside the lab.
        members.retain(|member| !own_pids.contains(member));
        if members.is_empty() {
            return Ok(());
        }
        for member in &members {
            let _ = kill(nix_pid(*member), Signal::SIGKILL);
        }
        Err(format!("processes {members:?} are still running"))
    })
}

fn this_process_and_ancestors() -> Vec<u32> {
    let parent = |pid: &u32| {
        let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        // The parenthesised name is followed by the state and then the parent PID. See proc(5).
        let (_, fields) = text.rsplit_once(')')?;
        fields.split_whitespace().nth(1)?.parse().ok()
    };
    std::iter::successors(Some(std::process::id()), parent).collect()
}

/// Returns a process's user and system CPU time, summed over all threads.
///
/// # Errors
/// If there is no such process.
pub fn cpu_time(pid: u32) -> Result<Duration> {
    let file = format!("/proc/{pid}/stat");
    let text = fs::read_to_string(&file).map_err(LabError::io("read", file))?;
    // Skip the parenthesised name, which can contain any character.
    let Some((_, after_name)) = text.rsplit_once(')') else {
        return Err(LabError::Unexpected {
            what: "a process's stat file",
            text,
        });
    };
    let user_and_system_ticks = after_name
        .split_whitespace()
        .skip(UTIME_FIELD - FIRST_FIELD_AFTER_NAME)
        .take(2);
    let ticks: u64 = user_and_system_ticks
        .filter_map(|field| field.parse::<u64>().ok())
        .sum();
    Ok(Duration::from_millis(ticks * 1000 / TICKS_PER_SECOND))
}

/// Reads a memory field such as `VmRSS`, `VmHWM` or `RssAnon` from /proc/PID/status and converts it
/// to bytes. See proc(5).
///
/// # Errors
/// If there is no such process.
pub fn memory_bytes(pid: u32, field: &str) -> Result<u64> {
    let file = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&file).map_err(LabError::io("read", file))?;
    let kib = text.lines().find_map(|line| {
        let value = line.strip_prefix(field)?.strip_prefix(':')?;
        value.split_whitespace().next()?.parse::<u64>().ok()
    });
    kib.map(|kib| kib * 1024).ok_or(LabError::Unexpected {
        what: "a process's status file",
        text,
    })
}

#[expect(clippy::cast_possible_wrap, reason = "PIDs are below 2^22")]
fn nix_pid(number: u32) -> Pid {
    Pid::from_raw(number as i32)
}
