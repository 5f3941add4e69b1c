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
#[cfg(not(without_released))]
pub use crate::released::config::AgentConfig;
use crate::{
    datapath::Hook,
    mirror::Settings,
    openflow::Switch,
    ovsdb::{Remote, TlsFiles},
    plan::{Gates, Install, idle_timeout},
    sources::{self, SourceConfig, SourceError},
    statics::{self, Strategy},
    topology::Prefix,
};

/// The default of `--mirror-grace`, in seconds. It outlasts a usual restart of a database.
pub(crate) const DEFAULT_MIRROR_GRACE: u32 = 5;

/// The agent's configuration.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// Where the databases and the switch are.
    pub(crate) connection: Connection,
    /// The feature gates of OKEP-6691, of which `disable-udn-arp-ndp-flood` enables steering and mirroring.
    pub(crate) gates: Gates,
    /// Whether the agent heals stale MACs.
    pub(crate) heal: bool,
    /// Whether the flows overlay those of ovnkube-node, or are a complete set.
    pub(crate) install: Install,
    /// Whether overlay flows are written so that they outlast ovnkube-node's `replace-flows`.
    pub(crate) lasting_flows: bool,
    /// The directory of the state file, the lock and the control socket.
    pub(crate) state_directory: PathBuf,
    /// The mount point of the BPF file system.
    pub(crate) bpffs: PathBuf,
    /// The hook at which the eBPF program attaches; `None` attaches no program.
    pub(crate) hook: Option<Hook>,
    /// `--tag`: ARP and NDP frames get this plus the eBPF decision's number as their skb mark; `None` sets no mark.
    pub(crate) tag: Option<u32>,
    /// Whether the eBPF program ignores, counts or drops invalid ARP and NDP frames.
    pub(crate) validate: Validate,
    /// The loopback address for metrics, health probes and the status page; `None` disables it.
    pub(crate) http: Option<SocketAddr>,
    /// The address on which other machines get metrics; `None` disables it.
    pub(crate) metrics: Option<SocketAddr>,
    /// The client networks that may read from `metrics`. An empty list allows all.
    pub(crate) metrics_from: Vec<Prefix>,
    /// The interval of the periodic checks, such as those of each bridge's flows, the eBPF programs and scan limits.
    pub(crate) check_interval: Duration,
    /// Which followers get a row for a new neighbour.
    pub(crate) mirror_to: MirrorTo,
    /// Whether `--mirror auto` may write flows to the integration bridge.
    pub(crate) shared_lookup: bool,
    /// The mirror's limits and timings.
    pub(crate) mirror: Settings,
    /// For how many seconds an agent that cannot mirror keeps steering.
    pub(crate) mirror_grace: u32,
    /// Whether packets to a neighbour's old MAC are redirected until all routers have its new one.
    pub(crate) redirect: bool,
    /// Whether a follower that scans gets its own rate limit.
    pub(crate) limit_scans: bool,
    /// Addresses that are never mirrored.
    pub(crate) node_addresses: BTreeSet<IpAddr>,
    /// The source of Node objects, and whether and how node IPs get static bindings.
    pub(crate) nodes: NodeConfig,
}

impl Config {
    /// The setting that turns the shared lookup off, if there is one.
    pub(crate) const fn lookup_is_off(&self) -> Option<&'static str> {
        match self.mirror_to {
            MirrorTo::All => Some("--mirror all is set"),
            MirrorTo::Asked => Some("--mirror asked is set"),
            MirrorTo::Auto if self.shared_lookup => None,
            MirrorTo::Auto => Some("--no-shared-lookup is set"),
        }
    }

    /// The OpenFlow client that writes flows in the configured form. Only flows beside a manager need to last.
    pub(crate) fn switch(&self) -> Switch {
        let switch = Switch::new(&self.connection.ovs_run_directory);
        if self.lasting_flows && self.install == Install::Overlay {
            switch
                .with_lasting_flows(|_| 0)
                .with_idle_timeout(idle_timeout)
        } else {
            switch
        }
    }
}

/// The source of Node objects, and whether and how node IPs get static bindings.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// Where the agent reads Node objects; `None` if it reads none.
    pub source: Option<SourceConfig>,
    /// `--node-name`: the name in the agent's answers. It selects the Node object unless the chassis identifies one.
    pub name: Option<String>,
    /// How followers get their bindings for node IPs.
    pub bindings: Strategy,
    /// The limit of static bindings if OVN is older than 25.03 or unknown. If more are needed, none are written, and
    /// followers resolve node IPs themselves.
    pub static_rows: usize,
    /// The batching and retries of static binding writes, and the masquerade addresses whose rows are never touched.
    pub settings: statics::Settings,
    /// Whether our static bindings are left as they are: `--keep-rows` is given and the steering gate is off.
    pub keep_rows: bool,
}

impl NodeConfig {
    /// Validates the configuration of the source of nodes, without sending a request. Must be
    /// called on a tokio runtime.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub fn check(&self) -> Result<(), SourceError> {
        let source = self.source.clone();
        source.map(sources::start).transpose().map(drop)
    }
}

/// The default directory of OVN's sockets, under both of its names.
pub(super) const OVN_RUN_DIRECTORIES: [&str; 2] = ["/var/run/ovn", "/run/ovn"];

/// The directory on an OpenShift node that OVN's pods mount as their default run directory.
pub(super) const OPENSHIFT_RUN_DIRECTORY: &str = "/var/run/ovn-ic";

/// Where the databases and the switch are.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The Open_vSwitch database.
    pub ovs: Vec<Remote>,
    /// OVN's northbound database.
    pub northbound: Vec<Remote>,
    /// OVN's southbound database; `None` uses `external_ids:ovn-remote` of the Open_vSwitch row.
    pub southbound: Option<Vec<Remote>>,
    /// Private key, certificate and CA certificates for `ssl:` remotes.
    pub tls: Option<TlsFiles>,
    /// ovs-vswitchd's run directory: `<bridge>.mgmt` and its control socket.
    pub ovs_run_directory: PathBuf,
    /// The node's mode (ordinary node, DPU or DPU's host), and the settings for the two DPU modes.
    pub host: HostConfig,
    /// How long the agent waits at start for each database's first snapshot, and for the chassis to be configured.
    pub startup_timeout: Duration,
}

/// For each Unix socket in OVN's default run directory, adds two alternatives with the same file
/// name: in the switch's run directory (OVN-Kubernetes) and in `/var/run/ovn-ic` (OpenShift). On
/// those nodes, only pods see the sockets in the default directory. The agent uses whichever socket
/// answers.
#[must_use]
pub fn in_both_folders(remotes: Vec<Remote>, ovs_run_directory: &Path) -> Vec<Remote> {
    let is_default = |folder: &Path| {
        OVN_RUN_DIRECTORIES
            .iter()
            .any(|default| folder == Path::new(default))
    };

    let mut candidates = Vec::new();
    for remote in remotes {
        if let Remote::Unix(path) = &remote
            && path.parent().is_some_and(is_default)
            && let Some(name) = path.file_name()
        {
            for folder in [ovs_run_directory, Path::new(OPENSHIFT_RUN_DIRECTORY)] {
                candidates.push(Remote::Unix(folder.join(name)));
            }
        }
        // The original comes last, so that an error names it if no socket answers.
        candidates.push(remote);
    }
    candidates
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
