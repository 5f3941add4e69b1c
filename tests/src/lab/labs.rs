//! Detaches, attaches and removes labs that outlive their process.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;

use super::Lab;
use super::daemon::{Daemon, Process};
use super::directory::{Datapath, Directory, State, is_alive, this_process};
use super::error::{LabError, Result};
use super::network::Network;
use super::programs::OvnVersion;

/// A `(PID, start time)` that matches no running process.
const DEAD_OWNER: (u32, u64) = (0, 0);

impl Lab {
    /// Leaves the lab running in the background. To stop it, run `neighsteer-lab down`, or call
    /// [`Lab::attach`] and drop the result.
    ///
    /// # Errors
    /// If its directory cannot be written.
    pub fn detach(mut self) -> Result<State> {
        self.state.owner = None;
        self.directory.write_state(&self.state)?;
        let state = self.state.clone();
        // Dropping the lab would stop it.
        std::mem::forget(self);
        Ok(state)
    }

    /// Takes ownership of a lab left running by [`Lab::detach`].
    ///
    /// # Errors
    /// If the lab does not exist, or a running process owns it.
    pub fn attach(id: &str) -> Result<Self> {
        let directory = Directory::all()
            .into_iter()
            .find(|directory| directory.id == id)
            .ok_or_else(|| LabError::Other(format!("no lab {id} on this machine")))?;
        let mut state = directory.state()?;
        if let Some(owner) = state.owner
            && is_alive(owner)
        {
            let (pid, _) = owner;
            return Err(LabError::Other(format!("process {pid} owns lab {id}")));
        }

        let programs = state.ovn.programs()?;
        state.owner = this_process();
        let daemons = Daemon::ALL
            .into_iter()
            .filter_map(|daemon| {
                let file = directory.path.join(format!("{}.pid", daemon.name()));
                let text = std::fs::read_to_string(file).ok()?;
                let pid = text.trim().parse().ok()?;
                Some((daemon, Process::adopt(pid)))
            })
            .collect();

        let lab = Self {
            programs,
            node: directory.namespace("node"),
            external: directory.namespace("ext"),
            networks: (0..=state.udns).map(Network).collect(),
            daemons,
            manager: None,
            databases: Mutex::new(BTreeMap::new()),
            secondaries: Vec::new(),
            state,
            directory,
        };
        lab.directory.write_state(&lab.state)?;
        Ok(lab)
    }
}

/// A lab that was found on this machine.
#[derive(Debug)]
pub struct ListedLab {
    /// The lab's settings and owner.
    pub state: State,
    /// The directory with the lab's sockets, databases and logs.
    pub directory: PathBuf,
    /// Whether a running process owns the lab.
    pub has_live_owner: bool,
}

/// Lists all labs on this machine.
#[must_use]
pub fn labs() -> Vec<ListedLab> {
    Directory::all()
        .into_iter()
        .filter_map(|directory| {
            let state = directory.state().ok()?;
            let has_live_owner = state.owner.is_some_and(is_alive);
            Some(ListedLab {
                state,
                directory: directory.path,
                has_live_owner,
            })
        })
        .collect()
}

/// Removes every lab that matches `predicate`, regardless of its condition.
///
/// # Errors
/// Returns the first error, after trying to remove the remaining labs.
pub fn remove_labs(mut predicate: impl FnMut(&State) -> bool) -> Result<Vec<String>> {
    let mut removed = Vec::new();
    let mut result = Ok(());
    for directory in Directory::all() {
        // A lab without a state file is half removed. Treat its owner as dead.
        let state = directory.state().unwrap_or_else(|_| State {
            id: directory.id.clone(),
            owner: Some(DEAD_OWNER),
            udns: 0,
            pods: Vec::new(),
            ipv6: false,
            age_threshold: 0,
            ovn: OvnVersion::default(),
            datapath: Datapath::default(),
            masquerade: false,
            switch_user: None,
            release: Default::default(),
            vlan: None,
            shuffle: None,
        });
        if predicate(&state) {
            let removal = directory.remove();
            if result.is_ok() {
                result = removal;
            }
            removed.push(state.id);
        }
    }
    result.map(|()| removed)
}

/// Cleans up labs whose owner has died.
///
/// # Errors
/// Returns the first error, after trying to remove the remaining labs.
pub fn sweep() -> Result<Vec<String>> {
    remove_labs(|state| state.owner.is_some_and(|owner| !is_alive(owner)))
}
