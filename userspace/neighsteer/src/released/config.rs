//! The agent's configuration as of 0.4.0, and the public functions that take it.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use neighsteer_common::Validate;

use crate::{
    agent::{
        clock::Clock,
        config::{Config, Connection, DEFAULT_MIRROR_GRACE, MirrorTo, NodeConfig},
        ebpf::{attach::Attachments, drop_support},
        model::Model,
        monitor::Neighbours,
        steering::reconcile::{self, Managed},
    },
    datapath::Hook,
    mirror::Settings,
    openflow::Switch,
    plan::{Gates, Install},
    topology::{BridgeGroup, Prefix},
};

/// The agent's configuration.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// Where the databases and the switch are.
    pub connection: Connection,
    /// The feature gates of OKEP-6691, of which `disable-udn-arp-ndp-flood` enables steering and mirroring.
    pub gates: Gates,
    /// Whether the flows overlay those of ovnkube-node, or are a complete set.
    pub install: Install,
    /// The directory of the state file, the lock and the control socket.
    pub state_directory: PathBuf,
    /// The mount point of the BPF file system.
    pub bpffs: PathBuf,
    /// The hook at which the eBPF program attaches; `None` attaches no program.
    pub hook: Option<Hook>,
    /// `--tag`: ARP and NDP frames get this plus the eBPF decision's number as their skb mark; `None` sets no mark.
    pub tag: Option<u32>,
    /// Whether the eBPF program ignores, counts or drops invalid ARP and NDP frames.
    pub validate: Validate,
    /// The loopback address for metrics, health probes and the status page; `None` disables it.
    pub http: Option<SocketAddr>,
    /// The address on which other machines get metrics; `None` disables it.
    pub metrics: Option<SocketAddr>,
    /// The client networks that may read from `metrics`. An empty list allows all.
    pub metrics_from: Vec<Prefix>,
    /// The interval of the periodic checks, such as those of each bridge's flows, the eBPF programs and scan limits.
    pub check_interval: Duration,
    /// Which followers get a row for a new neighbour.
    pub mirror_to: MirrorTo,
    /// The mirror's limits and timings.
    pub mirror: Settings,
    /// Whether packets to a neighbour's old MAC are redirected until all routers have its new one.
    pub redirect: bool,
    /// Whether a follower that scans gets its own rate limit.
    pub limit_scans: bool,
    /// Addresses that are never mirrored.
    pub node_addresses: BTreeSet<IpAddr>,
    /// The source of Node objects, and whether and how node IPs get static bindings.
    pub nodes: NodeConfig,
}

impl AgentConfig {
    /// Converts to the agent's own type.
    pub(super) fn to_config(&self) -> Config {
        Config {
            connection: self.connection.clone(),
            gates: self.gates,
            install: self.install,
            state_directory: self.state_directory.clone(),
            bpffs: self.bpffs.clone(),
            hook: self.hook,
            tag: self.tag,
            validate: self.validate,
            http: self.http,
            metrics: self.metrics,
            metrics_from: self.metrics_from.clone(),
            check_interval: self.check_interval,
            mirror_to: self.mirror_to,
            mirror: self.mirror,
            redirect: self.redirect,
            limit_scans: self.limit_scans,
            node_addresses: self.node_addresses.clone(),
            nodes: self.nodes.clone(),
            lasting_flows: self.gates.lasting_flows(),
            shared_lookup: self.gates.shared_lookup(),
            // Settings that are newer than this type have the defaults of their flags.
            heal: self.gates.steering(),
            mirror_grace: DEFAULT_MIRROR_GRACE,
        }
    }
}

impl Attachments {
    /// Starts with no wanted interface and no program.
    #[must_use]
    pub fn new(config: &AgentConfig) -> Self {
        Self::from_config(&config.to_config())
    }
}

impl Neighbours {
    /// Starts with no bridges, neighbours or incidents.
    #[must_use]
    pub fn new(config: &AgentConfig, clock: Clock) -> Self {
        Self::from_config(&config.to_config(), clock)
    }
}

/// Returns why invalid frames reach a group's bridge although dropping them is configured. `None`
/// if dropping works, or is not configured.
#[must_use]
pub fn why_tc_cannot_drop(group: &BridgeGroup, config: &AgentConfig) -> Option<&'static str> {
    drop_support::why_cannot_drop(group, &config.to_config())
}

/// Logs a warning for each bridge for which tc cannot drop invalid frames.
pub fn warn_if_tc_cannot_drop(model: &Model, config: &AgentConfig) {
    drop_support::warn_if_cannot_drop(model, &config.to_config());
}

/// Checks that `--flows complete` is not used on a bridge that OVN-Kubernetes manages. Skips a
/// bridge that does not answer.
///
/// # Errors
/// Names the first bridge that is managed.
pub async fn refuse_managed(
    model: &Model,
    config: &AgentConfig,
    switch: &Switch,
) -> Result<(), Managed> {
    reconcile::ensure_unmanaged(model, &config.to_config(), switch).await
}
