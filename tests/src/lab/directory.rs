//! Manages the temporary directory that holds a lab's sockets, databases and logs. The directory
//! also records which process owns the lab, so that orphaned labs can be found and removed.

use std::{
    fs::{self, DirBuilder},
    os::unix::fs::DirBuilderExt as _,
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use super::{
    daemon::kill_members,
    error::{LabError, Result},
    namespace::Namespace,
    programs::OvnVersion,
    release::Release,
};

const PREFIX: &str = "neighsteer-lab-";
const STATE_FILE: &str = "lab.json";
/// Where the agent pins its programs and maps.
const PINS: &str = "/sys/fs/bpf/neighsteer";

/// A lab's settings and owner, as stored in its directory.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
pub struct State {
    /// A random six-character ID, used to keep resource names unique.
    pub id: String,
    /// The owning process, as `(PID, start time in clock ticks since boot)`. The lab lives only as
    /// long as its owner. `None` for a detached lab, which runs until `neighsteer-lab down`.
    pub owner: Option<(u32, u64)>,
    /// The number of UDNs the lab was started with.
    pub udns: u16,
    /// Networks that have a pod.
    pub pods: Vec<u16>,
    /// Whether routers and pods have IPv6 addresses.
    pub ipv6: bool,
    /// `mac_binding_age_threshold` in seconds.
    pub age_threshold: u32,
    /// The versions of Open vSwitch and OVN.
    // Older builds omit this field. A parse error would make their labs look half removed.
    #[serde(default)]
    pub ovn: OvnVersion,
    /// The datapath of the lab's bridges.
    #[serde(default)]
    pub datapath: Datapath,
    /// Whether the masquerade routes and addresses are configured on the routers and the host.
    #[serde(default)]
    pub masquerade: bool,
    /// The UID and GID that ovs-vswitchd and its database server run as, or `None` for root.
    #[serde(default)]
    pub switch_user: Option<u32>,
    /// The release of OVN-Kubernetes that manages the external bridge.
    #[serde(default)]
    pub release: Release,
    /// The gateway VLAN.
    #[serde(default)]
    pub vlan: Option<u16>,
    /// The seed that shuffles the order in which the bridge's flows copy a frame to the routers, or
    /// `None` to order them by network ID.
    #[serde(default)]
    pub shuffle: Option<u64>,
}

/// An Open vSwitch datapath.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
pub enum Datapath {
    /// The userspace datapath in ovs-vswitchd.
    #[default]
    Userspace,
    /// The kernel's openvswitch module.
    Kernel,
}

impl Datapath {
    /// Returns the value for `Bridge.datapath_type`.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::Userspace => "netdev",
            Self::Kernel => "system",
        }
    }
}

/// The directory holding a lab's sockets, databases, logs and [`State`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Directory {
    pub(crate) path: PathBuf,
    pub(crate) id: String,
}

impl Directory {
    /// Creates a directory with a random ID, and stores the result of `make_state(id)` in it.
    pub(crate) fn create(make_state: impl Fn(&str) -> State) -> Result<(Self, State)> {
        let id: String = std::iter::repeat_with(fastrand::alphanumeric)
            .map(|letter| letter.to_ascii_lowercase())
            .take(6)
            .collect();
        let path = std::env::temp_dir().join(format!("{PREFIX}{id}"));
        // Use a hidden name until the state is written, since `sweep` removes labs without a state.
        let staging = Self {
            path: std::env::temp_dir().join(format!(".{PREFIX}{id}")),
            id,
        };
        let state = make_state(&staging.id);
        DirBuilder::new()
            .mode(0o700)
            .create(&staging.path)
            .map_err(LabError::io("create", staging.path.display()))?;
        staging.write_state(&state)?;
        fs::rename(&staging.path, &path).map_err(LabError::io("create", path.display()))?;
        let id = staging.id;
        Ok((Self { path, id }, state))
    }

    /// Returns all labs on this machine.
    pub(crate) fn all() -> Vec<Self> {
        let Ok(entries) = fs::read_dir(std::env::temp_dir()) else {
            return Vec::new();
        };
        entries
            .filter_map(|entry| {
                let path = entry.ok()?.path();
                let id = path.file_name()?.to_str()?.strip_prefix(PREFIX)?.to_owned();
                if path.is_dir() {
                    Some(Self { path, id })
                } else {
                    None
                }
            })
            .collect()
    }

    pub(crate) fn write_state(&self, state: &State) -> Result<()> {
        let file = self.path.join(STATE_FILE);
        let text = serde_json::to_vec_pretty(state)
            .map_err(std::io::Error::from)
            .map_err(LabError::io("write", file.display()))?;
        // Write and then rename, so that readers never see a partial file.
        let staging_file = self.path.join("lab.json.new");
        fs::write(&staging_file, text)
            .and_then(|()| fs::rename(&staging_file, &file))
            .map_err(LabError::io("write", file.display()))
    }

    pub(crate) fn state(&self) -> Result<State> {
        let file = self.path.join(STATE_FILE);
        let text = fs::read(&file).map_err(LabError::io("read", file.display()))?;
        serde_json::from_slice(&text)
            .map_err(std::io::Error::from)
            .map_err(LabError::io("read", file.display()))
    }

    /// Returns the prefix of the lab's namespace names.
    pub(crate) fn namespace_prefix(&self) -> String {
        format!("nsl{}-", self.id)
    }

    pub(crate) fn namespace(&self, role: &str) -> Namespace {
        Namespace::named(format!("{}{role}", self.namespace_prefix()))
    }

    /// Returns the uplink's name. It is unique to the lab, because BPF pins are named after it and
    /// all namespaces share them.
    pub(crate) fn uplink(&self) -> String {
        format!("eth{}", self.id)
    }

    /// Kills the lab's processes, and removes its namespaces, pins and directory.
    ///
    /// Keeps going if a step fails, and returns the first error.
    pub(crate) fn remove(&self) -> Result<()> {
        let mut result = kill_members(&self.path);
        for namespace in Namespace::with_prefix(&self.namespace_prefix()) {
            result = result.and(namespace.remove());
        }
        let _ = fs::remove_dir_all(pins(&self.id));
        // The lock file that keeps two agents off one switch is outside the lab's directory.
        if let Some(lock) = neighsteer::agent::process::lock::switch_lock(&self.path) {
            let _ = fs::remove_file(lock);
        }
        // An agent started without `--bpffs` pins under `PINS/VERSION/UPLINK` instead.
        if let Ok(versions) = fs::read_dir(PINS) {
            for version in versions.flatten() {
                let _ = fs::remove_dir_all(version.path().join(self.uplink()));
            }
        }
        let directory_result = match fs::remove_dir_all(&self.path) {
            // The lab's owner removed the directory first.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(LabError::io("remove", self.path.display())),
        };
        result.and(directory_result)
    }
}

/// Returns the directory that holds a lab's BPF pins.
pub(crate) fn pins(id: &str) -> PathBuf {
    PathBuf::from(format!("{PINS}-lab-{id}"))
}

/// Returns the PID and start time of this process.
pub(crate) fn this_process() -> Option<(u32, u64)> {
    let pid = std::process::id();
    Some((pid, start_time(pid)?))
}

/// Returns whether a lab's owner is still running.
pub(crate) fn is_alive((pid, started): (u32, u64)) -> bool {
    start_time(pid) == Some(started)
}

/// Returns a process's start time in clock ticks since boot: field 22 of /proc/PID/stat.
fn start_time(pid: u32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let (_, fields) = text.rsplit_once(')')?;
    // The first field after the parenthesised name is field 3.
    fields.split_whitespace().nth(22 - 3)?.parse().ok()
}
