//! The agent's configuration, which is validated once at startup.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    time::Duration,
};

use neighsteer_common::check::Validate;
use neighsteer_datapath::hook::Hook;
use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::{
    mirroring::{
        mirror::{MirrorTo, Settings},
        statics::{self, Strategy},
    },
    model::prefix::Prefix,
    steering::plan::{Gates, Install, idle_timeout},
};
use neighsteer_ovsdb::{remote::Remote, tls::TlsFiles};
use neighsteer_sources::{SourceConfig, error::SourceError};

use super::mode::HostConfig;

/// Default for `--mirror-grace`, in seconds. Long enough to ride out a typical database restart.
pub(crate) const DEFAULT_MIRROR_GRACE: u32 = 5;

/// Default for `--next-hop-probe-interval`.
pub(crate) const DEFAULT_NEXT_HOP_PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// The agent's configuration.
#[derive(Clone, Debug)]
pub(crate) struct Config {
    /// How to connect to the databases and the switch.
    pub(crate) connection: Connection,
    /// The OKEP-6691 feature gates. `disable-udn-arp-ndp-flood` enables steering and mirroring.
    pub(crate) gates: Gates,
    /// Whether the agent heals stale MACs.
    pub(crate) heal: bool,
    /// Whether `--heal` was set, and is not merely implied by steering.
    pub(crate) is_told_to_heal: bool,
    /// How often healing probes a next hop that is in use and has not replied.
    pub(crate) next_hop_probe_interval: Duration,
    /// Whether to overlay ovnkube-node's flows or install a complete set.
    pub(crate) install: Install,
    /// Whether overlay flows are written so that they outlast ovnkube-node's `replace-flows`.
    pub(crate) lasting_flows: bool,
    /// Directory that holds the state file, lock and control socket.
    pub(crate) state_directory: PathBuf,
    /// The mount point of the BPF file system.
    pub(crate) bpffs: PathBuf,
    /// The hook at which the eBPF program attaches; `None` attaches no program.
    pub(crate) hook: Option<Hook>,
    /// Base skb mark for ARP and NDP frames (`--tag`). The eBPF program adds its decision code to
    /// this value. `None` disables marking.
    pub(crate) tag: Option<u32>,
    /// Whether the eBPF program ignores, counts or drops invalid ARP and NDP frames.
    pub(crate) validate: Validate,
    /// The loopback address for metrics, health probes and the status page; `None` disables it.
    pub(crate) http: Option<SocketAddr>,
    /// Address for serving metrics to remote clients; `None` disables it.
    pub(crate) metrics: Option<SocketAddr>,
    /// The client networks that may read from `metrics`. An empty list allows all.
    pub(crate) metrics_from: Vec<Prefix>,
    /// How often to run the periodic checks on bridge flows, eBPF programs, scan limits and so on.
    pub(crate) check_interval: Duration,
    /// Which followers get a row for a new neighbour.
    pub(crate) mirror_to: MirrorTo,
    /// Whether `--mirror auto` may write flows to the integration bridge.
    pub(crate) shared_lookup: bool,
    /// The mirror's limits and timings.
    pub(crate) mirror: Settings,
    /// How long to keep steering after mirroring becomes unavailable, in seconds.
    pub(crate) mirror_grace: u32,
    /// Whether packets to a neighbour's old MAC are redirected until all routers have its new one.
    pub(crate) redirect: bool,
    /// Whether a follower that scans gets its own rate limit.
    pub(crate) limit_scans: bool,
    /// Addresses that are never mirrored.
    pub(crate) node_addresses: BTreeSet<IpAddr>,
    /// Node discovery and static binding settings.
    pub(crate) nodes: NodeConfig,
}

impl Config {
    /// Returns the reason if the configuration disables the shared lookup.
    pub(crate) const fn lookup_disabled_reason(&self) -> Option<&'static str> {
        match self.mirror_to {
            MirrorTo::All => Some("--mirror all is set"),
            MirrorTo::Asked => Some("--mirror asked is set"),
            MirrorTo::Auto if self.shared_lookup => None,
            MirrorTo::Auto => Some("--no-shared-lookup is set"),
        }
    }

    /// Builds the OpenFlow client. Lasting flows survive ovnkube-node's `replace-flows`, so they
    /// are only needed in overlay mode, where it also writes to the bridge.
    pub(crate) fn switch(&self) -> Switch {
        let switch = Switch::new(&self.connection.ovs_run_directory);
        if self.lasting_flows && self.install == Install::Overlay {
            // The flows get no hard timeout. `idle_timeout` picks those that expire when unused.
            const NO_TIMEOUT: u16 = 0;
            switch
                .with_lasting_flows(|_| NO_TIMEOUT)
                .with_idle_timeout(idle_timeout)
        } else {
            switch
        }
    }
}

/// Configures where Node objects are read from and how static bindings are created for node IPs.
#[derive(Clone, Debug)]
pub(crate) struct NodeConfig {
    /// Where to read Node objects from, if anywhere.
    pub(crate) source: Option<SourceConfig>,
    /// The node name reported in API responses (`--node-name`). Also used to find the local Node
    /// object if the chassis does not identify one.
    pub(crate) name: Option<String>,
    /// How followers get their bindings for node IPs.
    pub(crate) bindings: Strategy,
    /// Maximum number of static bindings when the OVN version is unknown or older than 25.03. If
    /// more are needed, none are written and followers resolve node IPs dynamically.
    pub(crate) static_rows: usize,
    /// Batching and retry settings for static binding writes, plus the masquerade addresses to
    /// leave untouched.
    pub(crate) settings: statics::Settings,
    /// Whether to leave our existing static bindings in place. Set when `--keep-rows` is passed and
    /// the steering gate is off.
    pub(crate) keep_rows: bool,
}

impl NodeConfig {
    /// Validates the node source configuration without sending a request. Must be called from
    /// within a tokio runtime.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub(crate) fn check(&self) -> Result<(), SourceError> {
        // Starting the source validates it, and dropping it stops it again.
        if let Some(source) = &self.source {
            drop(neighsteer_sources::start(source.clone())?);
        }
        Ok(())
    }
}

/// The two equivalent paths to OVN's default socket directory.
pub(super) const OVN_RUN_DIRECTORIES: [&str; 2] = ["/var/run/ovn", "/run/ovn"];

/// The directory on an OpenShift node that OVN's pods mount as their default run directory.
pub(super) const OPENSHIFT_RUN_DIRECTORY: &str = "/var/run/ovn-ic";

/// How to connect to the databases and the switch.
#[derive(Clone, Debug)]
pub(crate) struct Connection {
    /// The Open_vSwitch database.
    pub(crate) ovs: Vec<Remote>,
    /// OVN's northbound database.
    pub(crate) northbound: Vec<Remote>,
    /// OVN's southbound database; `None` uses `external_ids:ovn-remote` of the Open_vSwitch row.
    pub(crate) southbound: Option<Vec<Remote>>,
    /// Private key, certificate and CA certificates for `ssl:` remotes.
    pub(crate) tls: Option<TlsFiles>,
    /// ovs-vswitchd's run directory: `<bridge>.mgmt` and its control socket.
    pub(crate) ovs_run_directory: PathBuf,
    /// The node's mode (ordinary node, DPU or DPU's host), and the settings for the two DPU modes.
    pub(crate) host: HostConfig,
    /// How long the agent waits at start for each database's first snapshot, and for the chassis to
    /// be configured.
    pub(crate) startup_timeout: Duration,
}

/// For each Unix socket in OVN's default run directory, adds two alternatives with the same file
/// name: in the switch's run directory (OVN-Kubernetes) and in `/var/run/ovn-ic` (OpenShift). On
/// those nodes, only pods see the sockets in the default directory. The agent uses whichever socket
/// answers.
#[must_use]
pub(crate) fn with_alternative_sockets(
    remotes: Vec<Remote>,
    ovs_run_directory: &Path,
) -> Vec<Remote> {
    let is_default = |directory: &Path| {
        OVN_RUN_DIRECTORIES
            .iter()
            .any(|default| directory == Path::new(default))
    };

    let mut candidates = Vec::new();
    for remote in remotes {
        if let Remote::Unix(path) = &remote
            && path.parent().is_some_and(is_default)
            && let Some(name) = path.file_name()
        {
            for directory in [ovs_run_directory, Path::new(OPENSHIFT_RUN_DIRECTORY)] {
                candidates.push(Remote::Unix(directory.join(name)));
            }
        }
        // Put the original last so that it appears in the error if every connection fails.
        candidates.push(remote);
    }
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_socket_path_expands_to_ovs_and_openshift_paths() {
        let expand = |text| {
            let remotes = Remote::parse_list(text).unwrap();
            let paths = with_alternative_sockets(remotes, Path::new("/var/run/openvswitch"));
            paths.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        let default_socket = "unix:/var/run/ovn/ovnnb_db.sock";
        let expected = [
            "unix:/var/run/openvswitch/ovnnb_db.sock",
            "unix:/var/run/ovn-ic/ovnnb_db.sock",
            default_socket,
        ];
        assert_eq!(expand(default_socket), expected);
        assert_eq!(expand("unix:/elsewhere/nb.sock,tcp:a:1").len(), 2);
    }
}
