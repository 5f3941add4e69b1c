//! Defines the agent's command-line flags and converts them into a validated `Config`.
//!
//! On each bridge, the *source* is the gateway router that receives ARP and NDP. Its MAC bindings
//! are mirrored to the other routers, the *followers*.
//!
//! `switch()` in an attribute makes a boolean flag that also accepts `=true` or `=false`.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use clap::builder::{RangedU64ValueParser as Ranged, Resettable, TypedValueParser as _};
use neighsteer_common::check::Validate;
use neighsteer_datapath::hook::Hook;
use neighsteer_ovn::{
    mirroring::mirror::{MirrorTo, Settings},
    model::prefix::Prefix,
    steering::plan::{GateError, Gates, Install},
};

use super::{
    connection::{ConnectionArgs, StateArgs},
    gates::GateArgs,
    nodes::NodeArgs,
    policy::{self, BpffsArgs},
    values::{Switch as _, list_item, seconds},
};
use crate::agent::config::{
    Config, DEFAULT_MIRROR_GRACE, DEFAULT_NEXT_HOP_PROBE_INTERVAL, NodeConfig,
};

/// The agent's settings, as flags of `agent`, `doctor` and `config show`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct AgentSettings {
    #[command(flatten)]
    gates: GateArgs,
    /// Heal stale MACs: probe neighbours whose traffic gets no answer, and announce such EgressIPs
    /// of this node. Without --steer, this writes no flows or rows [default: on if the agent
    /// steers]
    #[arg(long, env = "NEIGHSTEER_HEAL", switch(), default_value = Resettable::Reset, help_heading = "Feature gates")]
    heal: Option<bool>,
    /// overlay: install steering flows above those of ovnkube-node. complete: install all ARP and
    /// NDP flows, for bridges without a manager
    #[arg(
        long,
        env = "NEIGHSTEER_FLOWS",
        value_enum,
        hide_possible_values = true,
        value_name = "SET",
        default_value_t,
        help_heading = "Feature gates"
    )]
    pub(crate) flows: Install,
    /// Where the eBPF program attaches to the uplink
    #[arg(
        long,
        env = "NEIGHSTEER_DATAPATH",
        value_enum,
        value_name = "HOOK",
        default_value_t = HookArg::Tc,
        help_heading = "Datapath"
    )]
    pub(crate) datapath: HookArg,
    /// Set skb->mark on ARP and NDP frames to MARK plus the classifier's decision code (tc only)
    #[arg(
        long,
        env = "NEIGHSTEER_TAG",
        value_name = "MARK",
        value_parser = policy::parse_tag,
        help_heading = "Datapath"
    )]
    tag: Option<u32>,
    /// What happens to invalid NDP, which every receiver must discard (RFC 4861, RFC 6980)
    #[arg(
        long,
        env = "NEIGHSTEER_VALIDATE",
        value_name = "ACTION",
        default_value_t,
        value_parser = policy::validate(),
        help_heading = "Datapath"
    )]
    validate: Validate,
    /// Serve metrics, health probes and a web page on this loopback address, such as 127.0.0.1:9477
    /// [default: none]
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse_loopback_address, env = "NEIGHSTEER_HTTP")]
    http: Option<SocketAddr>,
    /// Serve metrics, and nothing else, on this address, such as 0.0.0.0:9478 [default: none]
    #[arg(long, value_name = "ADDRESS:PORT", env = "NEIGHSTEER_METRICS")]
    metrics: Option<SocketAddr>,
    /// Networks from which --metrics may be read, such as 10.0.0.7/32. Repeatable [default: all]
    #[arg(
        long,
        value_name = "CIDR",
        value_delimiter = ',',
        value_parser = list_item::<Prefix>,
        env = "NEIGHSTEER_METRICS_FROM"
    )]
    metrics_from: Vec<Prefix>,
    /// The interval at which the agent reconciles flows, port flags and FDB entries
    #[arg(
        long,
        env = "NEIGHSTEER_CHECK_INTERVAL",
        value_name = "SECONDS",
        default_value_t = 15,
        value_parser = seconds(1..=3600)
    )]
    check_interval: u64,
    /// How often healing probes a next hop if the agent cannot see the traffic, as with hardware offload or DPDK, from 1s to 5m
    #[arg(
        long,
        env = "NEIGHSTEER_NEXT_HOP_PROBE_INTERVAL",
        value_name = "SECONDS",
        default_value_t = DEFAULT_NEXT_HOP_PROBE_INTERVAL.as_secs(),
        value_parser = seconds(1..=300)
    )]
    next_hop_probe_interval: u64,
    /// How long to wait for each database at startup. They may start late while a node is booting
    #[arg(
        long,
        env = "NEIGHSTEER_STARTUP_TIMEOUT",
        value_name = "SECONDS",
        default_value_t = 3600,
        value_parser = seconds(1..=3600)
    )]
    startup_timeout: u64,
    /// Take over from an agent that is already running on this node, after preflight checks. If the
    /// running agent also has this flag, it hands over, and resumes if the new one exits. Otherwise
    /// the running agent must exit first. If a check fails, the exit code is 2
    #[arg(long, env = "NEIGHSTEER_WAIT_FOR_LOCK", switch())]
    pub(crate) wait_for_lock: bool,
    /// Give a gateway router that scans for addresses its own meter for ARP requests, so that other
    /// networks can still resolve new neighbours. This writes the router's copp column, which
    /// ovnkube owns
    #[arg(long, env = "NEIGHSTEER_SCAN_LIMIT", switch())]
    scan_limit: bool,
    /// Do not add flows that rewrite a neighbour's old MAC after a failover. Each router then sends
    /// to the old MAC until ovn-controller has applied its row
    #[arg(long, env = "NEIGHSTEER_NO_REDIRECT", switch())]
    no_redirect: bool,
    /// Write ordinary flows, which ovnkube-node deletes at each sync. Steering then has a short gap
    /// each time, and with OVN-Kubernetes up to v1.3, broadcasts are not steered
    #[arg(long, env = "NEIGHSTEER_NO_LASTING_FLOWS", switch())]
    no_lasting_flows: bool,
    /// An address that is never mirrored. Repeatable
    #[arg(
        long,
        env = "NEIGHSTEER_NODE_ADDRESS",
        value_delimiter = ',',
        value_parser = list_item::<IpAddr>,
        value_name = "IP"
    )]
    node_address: Vec<IpAddr>,
    #[command(flatten)]
    mirror: MirrorArgs,
    #[command(flatten)]
    nodes: NodeArgs,
    /// Keep the static bindings of node IPs while steering is off. They never age
    #[arg(
        long,
        env = "NEIGHSTEER_KEEP_ROWS",
        switch(),
        help_heading = "Node IPs"
    )]
    keep_rows: bool,
    #[command(flatten)]
    pub(crate) connection: ConnectionArgs,
    #[command(flatten)]
    pub(crate) state: StateArgs,
    #[command(flatten)]
    pub(crate) bpffs: BpffsArgs,
}

/// Parses `--http`. Only loopback addresses are allowed, because responses expose tenant networks
/// and addresses.
fn parse_loopback_address(text: &str) -> Result<SocketAddr, &'static str> {
    match text.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_loopback() => Ok(address),
        Ok(_) => Err(
            "other hosts could reach this address: use 127.0.0.1 or [::1] behind an \
             authenticating proxy",
        ),
        Err(_) => Err("expected ADDRESS:PORT, such as 127.0.0.1:9477"),
    }
}

/// The `--mirror` flags: which bindings the followers get, how often copies are refreshed, and the
/// size limits.
#[derive(Clone, Copy, Debug, clap::Args)]
#[command(next_help_heading = "Mirror")]
pub(crate) struct MirrorArgs {
    /// Which routers get a row for a known neighbour. auto: those that keep using it, while the
    /// others share one row. all: every router. asked: those that resolve it. Every router gets
    /// rows for its next hops
    #[arg(
        long = "mirror",
        value_enum,
        hide_possible_values = true,
        value_name = "auto|all|asked",
        default_value_t,
        env = "NEIGHSTEER_MIRROR"
    )]
    to: MirrorTo,
    /// Do not let followers use the source's bindings, which takes flows on OVN's integration
    /// bridge. --mirror auto then works like --mirror asked
    #[arg(long, env = "NEIGHSTEER_NO_SHARED_LOOKUP", switch())]
    no_shared_lookup: bool,
    /// The time before a follower's row is refreshed again. At most three quarters of the routers'
    /// `mac_binding_age_threshold` [default: half of that threshold]
    #[arg(
        long,
        env = "NEIGHSTEER_MIRROR_COOLDOWN",
        value_name = "SECONDS",
        value_parser = seconds(0..=86_400)
    )]
    mirror_cooldown: Option<u64>,
    /// The interval at which the agent compares all bindings
    #[arg(
        long,
        env = "NEIGHSTEER_MIRROR_COMPARE_INTERVAL",
        value_name = "SECONDS",
        default_value_t = 60,
        value_parser = seconds(1..=3600)
    )]
    mirror_compare_interval: u64,
    /// How long the agent keeps steering while it cannot write to the southbound database. UDNs
    /// miss failovers in that time
    #[arg(
        long,
        env = "NEIGHSTEER_MIRROR_GRACE",
        value_name = "SECONDS",
        default_value_t = DEFAULT_MIRROR_GRACE,
        value_parser = seconds(1..=3600).try_map(u32::try_from)
    )]
    mirror_grace: u32,
    /// The maximum number of MAC_Binding rows in a transaction
    #[arg(
        long,
        env = "NEIGHSTEER_MIRROR_ROWS",
        value_name = "ROWS",
        default_value_t = Settings::default().rows,
        value_parser = Ranged::<usize>::new().range(1..=100_000)
    )]
    mirror_rows: usize,
    /// The maximum number of neighbours that are copied to a follower. Next hops do not count
    /// [default: as many as fit in 250,000 rows per bridge, between 100 and 4000]
    #[arg(
        long,
        env = "NEIGHSTEER_MIRROR_NEIGHBOURS",
        value_name = "NEIGHBOURS",
        value_parser = Ranged::<usize>::new().range(1..=1_000_000)
    )]
    mirror_neighbours: Option<usize>,
}

/// The values of `--datapath`: where the eBPF program attaches to the uplink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum HookArg {
    /// TCX, or clsact before Linux 6.6
    Tc,
    /// XDP, which sees frames before Open vSwitch's userspace datapath does
    Xdp,
    /// Attach no program, and count nothing
    None,
}

impl AgentSettings {
    pub(crate) const fn gates(&self) -> Result<Gates, GateError> {
        self.gates.gates()
    }

    pub(crate) fn node_config(&self) -> NodeConfig {
        self.nodes.config()
    }

    pub(crate) fn config(&self) -> anyhow::Result<Config> {
        anyhow::ensure!(
            self.tag.is_none() || self.datapath == HookArg::Tc,
            "--tag needs --datapath tc: only a tc program can mark frames"
        );
        let gates = self.gates()?;
        self.connection.host.mode.check(gates)?;
        let startup_timeout = Duration::from_secs(self.startup_timeout);
        let mirror = &self.mirror;
        Ok(Config {
            connection: self.connection.parse(startup_timeout)?,
            gates,
            heal: self.heal.unwrap_or(gates.steering()),
            is_told_to_heal: self.heal == Some(true),
            next_hop_probe_interval: Duration::from_secs(self.next_hop_probe_interval),
            install: self.flows,
            lasting_flows: !self.no_lasting_flows,
            state_directory: self.state.state_dir.clone(),
            bpffs: self.bpffs.bpffs.clone(),
            hook: match self.datapath {
                HookArg::Tc => Some(Hook::Tc),
                HookArg::Xdp => Some(Hook::Xdp),
                HookArg::None => None,
            },
            tag: self.tag,
            validate: self.validate,
            http: self.http,
            metrics: self.metrics,
            metrics_from: self.metrics_from.clone(),
            check_interval: Duration::from_secs(self.check_interval),
            mirror_to: mirror.to,
            shared_lookup: !mirror.no_shared_lookup,
            mirror: Settings {
                rows: mirror.mirror_rows,
                cooldown_ms: mirror.mirror_cooldown.map(|seconds| seconds * 1000),
                compare_ms: mirror.mirror_compare_interval * 1000,
                neighbours: mirror.mirror_neighbours,
                ..Settings::default()
            },
            mirror_grace: mirror.mirror_grace,
            redirect: !self.no_redirect,
            limit_scans: self.scan_limit,
            node_addresses: self.node_address.iter().copied().collect(),
            nodes: NodeConfig {
                keep_rows: self.keep_rows && !gates.steering(),
                ..self.node_config()
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Agent {
        #[command(flatten)]
        settings: AgentSettings,
    }

    #[test]
    fn heal_defaults_to_steering_setting() {
        for (flags, expected) in [
            ("", false),
            ("--heal", true),
            ("--steer", true),
            (
                "--enable-network-segmentation --disable-udn-arp-ndp-flood",
                true,
            ),
            ("--steer --heal=false", false),
            ("--steer=false --heal", true),
        ] {
            let args = Agent::parse_from(format!("agent {flags}").split_whitespace());
            assert_eq!(args.settings.config().unwrap().heal, expected, "{flags}");
        }
    }

    #[test]
    fn next_hop_probe_interval_is_between_a_second_and_five_minutes() {
        let parse = |flags: &str| {
            let args = Agent::try_parse_from(format!("agent {flags}").split_whitespace());
            args.map(|args| args.settings.config().unwrap().next_hop_probe_interval)
        };
        assert_eq!(parse("").unwrap(), Duration::from_secs(10));
        for (text, seconds) in [("1", 1), ("2s", 2), ("5m", 300)] {
            let interval = parse(&format!("--next-hop-probe-interval {text}"));
            assert_eq!(interval.unwrap(), Duration::from_secs(seconds));
        }
        for (text, hint) in [("0", "1..=300"), ("6m", "1..=300"), ("500ms", "whole")] {
            let error = parse(&format!("--next-hop-probe-interval {text}")).unwrap_err();
            assert!(error.to_string().contains(hint), "{error}");
        }
    }

    #[test]
    fn scan_limit_is_opt_in() {
        for (flags, expected) in [
            ("", false),
            ("--scan-limit", true),
            ("--scan-limit=false", false),
        ] {
            let args = Agent::parse_from(format!("agent {flags}").split_whitespace());
            let config = args.settings.config().unwrap();
            assert_eq!(config.limit_scans, expected, "{flags}");
        }
    }

    #[test]
    fn static_bindings_are_written_only_on_request() {
        use neighsteer_ovn::mirroring::statics::Strategy::{Asked, Static};
        let values = include_str!("../../../../../deploy/helm/neighsteer/values.yaml");
        // `Asked` means that routers resolve node IPs on demand.
        assert!(values.contains(&format!("node-bindings: {Asked}\n")));
        for (flags, bindings) in [
            ("--steer", Asked),
            ("--steer --node-bindings static", Static),
            (
                "--enable-network-segmentation --disable-udn-arp-ndp-flood",
                Asked,
            ),
        ] {
            let args = Agent::parse_from(format!("agent --nodes /nodes {flags}").split(' '));
            let config = args.settings.config().unwrap();
            assert!(config.gates.steering(), "{flags}");
            assert_eq!(config.nodes.bindings, bindings, "{flags}");
        }
        let observer = Agent::parse_from(["agent", "--nodes", "/nodes"]);
        assert_eq!(observer.settings.config().unwrap().nodes.bindings, Asked);
    }
}
