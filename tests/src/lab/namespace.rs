//! Creates network namespaces and runs commands and closures inside them. A lab has one namespace
//! for the node, one for the external host and one per pod.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use nix::sched::{CloneFlags, setns};

use super::command::{run, run_with_input};
use super::error::{LabError, Result};

/// Where iproute2 keeps named network namespaces.
const DIRECTORY: &str = "/run/netns";

/// A handle to a named network namespace. The lab owns the namespace, so dropping the handle does
/// not remove it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Namespace {
    name: String,
}

impl Namespace {
    /// Returns a handle to a namespace, which does not need to exist yet.
    pub(crate) fn named(name: impl Into<String>) -> Self {
        Self { name: name.into() }
    }

    /// Creates the namespace, brings up loopback and disables duplicate address detection.
    pub(crate) fn create(&self) -> Result<()> {
        run(Command::new("ip").args(["netns", "add", &self.name]))?;
        self.ip("link set lo up")?;
        // Addresses must be usable immediately, and the lab never assigns duplicates.
        self.sysctl("net/ipv6/conf/all/accept_dad", "0")?;
        self.sysctl("net/ipv6/conf/default/accept_dad", "0")
    }

    /// Removes the namespace if it exists.
    pub(crate) fn remove(&self) -> Result<()> {
        if !self.path().exists() {
            return Ok(());
        }
        run(Command::new("ip").args(["netns", "del", &self.name])).map(drop)
    }

    /// Returns the namespaces on this machine whose name starts with `prefix`.
    pub(crate) fn with_prefix(prefix: &str) -> Vec<Self> {
        let Ok(entries) = fs::read_dir(DIRECTORY) else {
            return Vec::new();
        };
        entries
            .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
            .filter(|name| name.starts_with(prefix))
            .map(Self::named)
            .collect()
    }

    /// Returns the name, as `ip netns` prints it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the namespace's file in `/run/netns`.
    #[must_use]
    pub(crate) fn path(&self) -> PathBuf {
        PathBuf::from(DIRECTORY).join(&self.name)
    }

    /// Builds a command that runs in the namespace.
    ///
    /// This uses `nsenter` because `ip netns exec` also remounts /sys, which would hide the BPF
    /// pins.
    #[must_use]
    pub fn command(&self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={}", self.path().display()))
            .arg("--")
            .arg(program);
        command
    }

    /// Runs `lines` through `ip -batch` in the namespace, stopping at the first failure.
    ///
    /// # Errors
    /// If a line fails.
    pub fn ip(&self, lines: &str) -> Result<()> {
        let mut command = Command::new("ip");
        command.args(["-n", &self.name, "-batch", "-"]);
        run_with_input(&mut command, lines).map(drop)
    }

    /// Sets a sysctl in the namespace. `key` is a path relative to /proc/sys.
    ///
    /// # Errors
    /// If the key does not exist or the kernel rejects the value.
    pub fn sysctl(&self, key: &str, value: &str) -> Result<()> {
        let file = format!("/proc/sys/{key}");
        let value = value.to_owned();
        self.enter(move || fs::write(&file, value).map_err(LabError::io("write", file)))?
    }

    /// Disables TX checksum offload. The userspace datapath forwards frames unchanged, so an
    /// offloaded checksum would never be filled in.
    pub(crate) fn disable_checksum_offload(&self, interface: &str) -> Result<()> {
        run(self.command("ethtool").args(["-K", interface, "tx", "off"])).map(drop)
    }

    /// Runs a closure in a thread inside the namespace, and waits for it.
    ///
    /// # Errors
    /// If the namespace cannot be entered.
    ///
    /// # Panics
    /// If the closure panics.
    pub fn enter<T: Send>(&self, closure: impl FnOnce() -> T + Send) -> Result<T> {
        thread::scope(|scope| {
            let worker = scope.spawn(|| {
                self.move_this_thread()?;
                Ok(closure())
            });
            match worker.join() {
                Ok(result) => result,
                Err(panic) => std::panic::resume_unwind(panic),
            }
        })
    }

    /// Permanently moves the calling thread into the namespace.
    pub(crate) fn move_this_thread(&self) -> Result<()> {
        let file = File::open(self.path()).map_err(LabError::io("open", self.path().display()))?;
        setns(file, CloneFlags::CLONE_NEWNET).map_err(LabError::errno("enter", &self.name))
    }
}

/// Returns the `ip` commands to create a veth pair, with `local_end` in the current namespace and
/// `peer_end` in `peer_netns`.
pub(crate) fn veth(local_end: &str, peer_end: &str, peer_netns: &Namespace) -> String {
    let mut lines = String::new();
    let _ = writeln!(
        lines,
        "link add {local_end} type veth peer name {peer_end} netns {}",
        peer_netns.name()
    );
    let _ = writeln!(lines, "link set {local_end} up");
    lines
}
