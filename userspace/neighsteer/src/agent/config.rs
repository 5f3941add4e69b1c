//! The agent's configuration, checked once at start.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use neighsteer_common::Validate;

use super::mode::HostConfig;
pub use crate::mirror::MirrorTo;
use crate::{
    datapath::Hook,
    mirror::Settings,
    ovsdb::{Remote, TlsFiles},
    plan::{Gates, Install},
    sources::{self, SourceConfig, SourceError},
    statics::{self, Strategy},
    topology::Prefix,
};

/// The agent's configuration.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Where the databases and the switch are.
    pub connection: Connection,
    /// The feature gates of OKEP-6691.
    pub gates: Gates,
    /// Which flows are installed.
    pub install: Install,
    /// Where the state file, the lock and the control socket are.
    pub state_directory: PathBuf,
    /// The BPF file system.
    pub bpffs: PathBuf,
    /// Where the datapath attaches to the uplink; `None` = nowhere.
    pub hook: Option<Hook>,
    /// The skb mark's base value, if frames are tagged.
    pub tag: Option<u32>,
    /// What the program does with frames that every receiver must discard.
    pub validate: Validate,
    /// The loopback address of metrics, probes and the page; `None` = nowhere.
    pub http: Option<SocketAddr>,
    /// Where metrics are served to other machines; `None` = nowhere.
    pub metrics: Option<SocketAddr>,
    /// Who may read them there; empty = all.
    pub metrics_from: Vec<Prefix>,
    /// How often each bridge is compared with its plan, without any event.
    pub check_interval: Duration,
    /// Which followers get a new neighbour.
    pub mirror_to: MirrorTo,
    /// How the mirror behaves.
    pub mirror: Settings,
    /// Whether packets to a neighbour's old MAC are redirected until all routers have its new one.
    pub redirect: bool,
    /// Whether a follower that scans gets a limit of its own.
    pub limit_scans: bool,
    /// Addresses that are never mirrored.
    pub node_addresses: BTreeSet<IpAddr>,
    /// How node IPs are treated.
    pub nodes: NodeConfig,
}

/// How node IPs are treated.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Where the agent reads the nodes; `None` = it does not know them.
    pub source: Option<SourceConfig>,
    /// This node's name, if its chassis does not identify it.
    pub name: Option<String>,
    /// How followers know node IPs.
    pub bindings: Strategy,
    /// How many static rows an OVN before 25.03 gets at most.
    pub static_rows: usize,
    /// How static rows are written.
    pub settings: statics::Settings,
    /// Whether static rows of ours stay while the gate is off.
    pub keep_rows: bool,
}

impl NodeConfig {
    /// Tries the configuration of the source of nodes, and sends no request. Must be called on a tokio runtime.
    ///
    /// # Errors
    /// If it cannot work.
    pub fn check(&self) -> Result<(), SourceError> {
        let source = self.source.clone();
        source.map(sources::start).transpose().map(drop)
    }
}

/// Where OVN's daemons have their sockets by default, under either name of that folder.
pub(super) const OVN_RUN_DIRECTORIES: [&str; 2] = ["/var/run/ovn", "/run/ovn"];

/// The folder of an OpenShift node that OVN's pods see as their default one.
pub(super) const OPENSHIFT_RUN_DIRECTORY: &str = "/var/run/ovn-ic";

/// Where the databases and the switch are.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The Open_vSwitch database.
    pub ovs: Vec<Remote>,
    /// OVN's northbound database.
    pub northbound: Vec<Remote>,
    /// OVN's southbound database; `None` = `external_ids:ovn-remote` of the Open_vSwitch row.
    pub southbound: Option<Vec<Remote>>,
    /// Key, certificate and authorities, for `ssl:` remotes.
    pub tls: Option<TlsFiles>,
    /// ovs-vswitchd's run directory: `<bridge>.mgmt` and its control socket.
    pub ovs_run_directory: PathBuf,
    /// What kind of node this is.
    pub host: HostConfig,
    /// How long the databases may take to answer at start.
    pub startup_timeout: Duration,
}

/// Adds to each socket in OVN's default folder those with the same name in the switch's run directory and in
/// `/var/run/ovn-ic`. OVN-Kubernetes has its sockets in the first, OpenShift in the second, and only pods see them
/// in the default folder. The agent uses the socket that answers.
#[must_use]
pub fn in_both_folders(remotes: Vec<Remote>, ovs_run_directory: &Path) -> Vec<Remote> {
    let beside = |remote: &Remote| match remote {
        Remote::Unix(path) => {
            let folder = path.parent()?;
            let is_default = OVN_RUN_DIRECTORIES.iter().any(|it| folder == Path::new(it));
            let name = path.file_name().filter(|_| is_default)?;
            let folders = [ovs_run_directory, Path::new(OPENSHIFT_RUN_DIRECTORY)];
            Some(folders.map(|folder| Remote::Unix(folder.join(name))))
        }
        _ => None,
    };
    let both = remotes.into_iter().flat_map(|remote| {
        // Named last if none answers: the usual one.
        beside(&remote).into_iter().flatten().chain([remote])
    });
    both.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_of_ovns_default_folder_is_looked_for_in_the_switchs_and_openshifts_too() {
        let both = |text| {
            let remotes = Remote::parse_list(text).unwrap();
            let both = in_both_folders(remotes, Path::new("/var/run/openvswitch"));
            both.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let nb = [
            "unix:/var/run/openvswitch/ovnnb_db.sock",
            "unix:/var/run/ovn-ic/ovnnb_db.sock",
            "unix:/var/run/ovn/ovnnb_db.sock",
        ];
        assert_eq!(both(nb[2]), nb);
        assert_eq!(both("unix:/elsewhere/nb.sock,tcp:a:1").len(), 2);
    }
}
