//! Defines the status structure shared by the agent, the CLI, `/readyz` and the status page.
//!
//! The CLI may be older or newer than the agent, so missing fields use their defaults and unknown
//! fields and enum values are tolerated.
//!
//! Static strings are deserialised by interning them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::{
    health::Settings,
    need::{Need, NoEvidence, Observed},
    status::Problem,
};
use neighsteer_diagnosis::{
    incidents::{Incident, Incidents},
    node_checks::Resubmits,
};
use neighsteer_ovn::{
    base::lenient::or_default,
    mirroring::{mirror, shared_lookup},
    model::topology::{BridgeGroup, Skipped},
    resolving::scans::Routers,
    steering::redirect,
};
use neighsteer_ovsdb::lock_state::LockState;
use serde::{Deserialize, Serialize};

use crate::agent::{
    bindings::{
        mirrors::Mirrors,
        node_ips::{NodeBindings, NodeBindingsStatus},
        redirector::Redirector,
        resolvers,
        scan_limits::ScanLimiter,
    },
    config::Config,
    ebpf::{
        attach::Attachments, datapath_status::DatapathStatus, drop_support::why_cannot_drop,
        no_evidence::why_no_evidence,
    },
    healing,
    mode::NodeMode,
    model::{Desired, Model},
    process::reload,
    static_str::{self, StaticStr},
    steering::{BridgeSteering, Statuses, lasting::Lasting},
};

/// Returns the reason for each configured address on which the agent does not listen.
pub(super) fn listen_errors() -> MutexGuard<'static, BTreeMap<SocketAddr, String>> {
    static ERRORS: Mutex<BTreeMap<SocketAddr, String>> = Mutex::new(BTreeMap::new());
    ERRORS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The agent's status in its wire format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AgentStatus {
    /// The agent's version.
    #[serde(deserialize_with = "static_str::string")]
    pub(crate) version: StaticStr,
    /// The node name, taken from `--node-name`, the Node object, `host-k8s-nodename` or the
    /// hostname, in that order.
    pub(crate) node: String,
    /// Version of the most recently active ovn-northd, such as `26.03.1`, if known.
    pub(crate) ovn_version: Option<String>,
    /// Whether this is a regular node, a DPU or a DPU host.
    #[serde(deserialize_with = "or_default")]
    pub(crate) mode: NodeMode,
    /// The agent's process ID.
    pub(crate) pid: u32,
    /// Why the last reload was refused. The agent still runs with its earlier settings.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reload_error: Option<String>,
    /// Whether the agent runs with the settings that its file has now. `None` for older agents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) settings: Option<Settings<String>>,
    /// The reason for each address of `--http` and `--metrics` on which the agent cannot listen.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) listen_errors: BTreeMap<SocketAddr, String>,
    /// Whether `disable-udn-arp-ndp-flood` is on. It stays true while the agent is paused.
    pub(crate) steering_gate: bool,
    /// Whether a user has paused steering and mirroring.
    pub(crate) paused: bool,
    /// Bridges where steering is suspended because the agent cannot mirror, along with the reason.
    pub(crate) suspended: BTreeMap<Arc<str>, String>,
    /// Whether every bridge has converged to its current plan. Bridges left to another program are
    /// considered converged, but suspended bridges are not.
    pub(crate) settled: bool,
    /// Connection state for each database.
    #[serde(deserialize_with = "static_str::keys")]
    pub(crate) databases: BTreeMap<StaticStr, DatabaseStatus>,
    /// Groups of gateway routers by bridge.
    pub(crate) groups: Vec<GroupStatus>,
    /// Routers, ports, bridges and settings excluded from the topology, and why.
    pub(crate) skipped: Vec<Skipped>,
    /// The state of the eBPF program on each interface.
    pub(crate) datapath: Vec<DatapathStatus>,
    /// The state of each bridge's flows, no-flood flags and static FDB entry.
    pub(crate) steering: Vec<BridgeSteering>,
    /// Number of `MAC_Binding` rows received with an invalid port, IP or MAC since startup.
    pub(crate) bad_bindings: u64,
    /// State of the southbound mirror lock for this chassis, or `None` if the steering gate is off.
    #[serde(deserialize_with = "or_default")]
    pub(crate) mirror_lock: Option<LockState>,
    /// Mirror status for each bridge.
    pub(crate) mirror: BTreeMap<String, mirror::Status>,
    /// Redirect status for each bridge. Empty with `--no-redirect`.
    pub(crate) redirects: BTreeMap<String, redirect::Status>,
    /// Followers that are individually rate-limited because too many of their ARP requests went
    /// unanswered.
    pub(crate) limited_routers: Routers,
    /// Whether a scan limit is waiting to be written or deleted.
    pub(crate) scan_limits_pending: bool,
    /// Status of the node IP bindings. Only present if the agent started with steering enabled, a
    /// source of Node objects, `--keep-rows`, or static bindings left by a previous run.
    pub(crate) nodes: Option<NodeBindingsStatus>,
    /// What to do about those of `nodes.warnings` that name no object to correct.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) node_advice: BTreeMap<String, String>,
    /// The open incidents.
    pub(crate) incidents: Vec<Incident>,
    /// Whether incidents were open before a restart or a reload, and may yet be found again.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) not_judged: bool,
    /// An error message for each bridge whose flows and ports could not be checked.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) not_checked: BTreeMap<Arc<str>, String>,
    /// Faults that are not incidents yet, because ovnkube-node is still starting.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) startup_faults: Vec<String>,
    /// Problems derived from the other fields. The CLI computes them again.
    #[serde(skip_deserializing)]
    pub(crate) problems: Vec<Problem<String>>,
    /// The state of each resolver.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(crate) resolver: ByBridge<resolvers::Status>,
    /// Resubmit count for the most expensive frame on each bridge.
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) resubmits: ByBridge<Resubmits>,
    /// Whether each bridge needs steering.
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) need: ByBridge<Need<String>>,
    /// Whether our flows survive a sync by ovnkube-node, which replaces the bridge's flows.
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) lasting_flows: ByBridge<Lasting>,
    /// Whether followers without a row use the source's binding.
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) shared_lookup: ByBridge<shared_lookup::Status>,
    /// Stale MAC healing status for each bridge.
    #[serde(deserialize_with = "or_default")]
    pub(crate) healing: BTreeMap<Arc<str>, healing::Status>,
    /// If `--heal` is set, the bridges that the agent can heal only while it steers them. A program
    /// that is not attached yet does not put a bridge here.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) heal_needs_steering: BTreeSet<Arc<str>>,
}

/// Per-bridge values. `None` on DPU hosts and for older agents.
type ByBridge<T> = Option<BTreeMap<Arc<str>, T>>;

impl AgentStatus {
    /// Returns the initial status at startup.
    pub(crate) fn new(mode: NodeMode) -> Self {
        let (settings, reload_error) = reload::status();
        Self {
            version: env!("CARGO_PKG_VERSION"),
            mode,
            pid: std::process::id(),
            reload_error,
            settings,
            listen_errors: listen_errors().clone(),
            ..Self::default()
        }
    }

    /// Builds the status for a DPU host, where the agent only runs the eBPF program.
    pub(crate) fn for_dpu_host(config: &Config, datapath: Vec<DatapathStatus>) -> Self {
        Self {
            // A DPU host has neither an OVN model nor Node objects to take the name from.
            node: node_name(config, None, None),
            settled: true,
            datapath,
            ..Self::new(config.connection.host.mode)
        }
    }

    /// Builds the status for a node running OVS and OVN.
    pub(crate) fn from_inputs(inputs: StatusInputs<'_>) -> Self {
        let config = inputs.config;
        let topology = inputs.model.topology();
        let mirrors = inputs.mirrors;
        let settled = inputs.desired.iter().all(|(bridge, desired)| {
            inputs.steering.get(bridge).is_some_and(|steering| {
                let applied_plan = steering.done.as_ref();
                steering.converged && applied_plan == Some(desired)
            })
        });
        // Idle bridges without gateway routers, such as br-int, are not listed.
        let has_routers = |bridge: &str| {
            topology.group(bridge).is_some()
                || topology
                    .skipped
                    .iter()
                    .any(|skipped| *skipped.object == *bridge)
        };
        let heal_needs_steering = topology
            .groups
            .iter()
            .filter(|group| {
                config.is_told_to_heal
                    && (why_no_evidence(topology, group, config.hook).is_some()
                        || inputs.attachments.path_blind_spot(group).is_some())
            })
            .map(|group| Arc::clone(&group.bridge))
            .collect();
        Self {
            heal_needs_steering,
            node: node_name(config, Some(inputs.model), inputs.nodes),
            ovn_version: inputs
                .northd_version
                .and_then(|version| version.trim().split('-').next())
                .map(str::to_owned),
            paused: inputs.paused,
            settled,
            steering_gate: config.gates.steering(),
            databases: inputs.databases.clone(),
            groups: topology
                .groups
                .iter()
                .map(|group| GroupStatus::new(group, why_cannot_drop(group, config)))
                .collect(),
            skipped: topology.skipped.clone(),
            datapath: inputs.attachments.status(&[]),
            steering: inputs
                .steering
                .values()
                .filter(|steering| !steering.is_idle() || has_routers(&steering.bridge))
                .cloned()
                .collect(),
            bad_bindings: mirrors.map_or(0, |mirrors| mirrors.bad_rows),
            mirror_lock: mirrors.and_then(Mirrors::lock_state),
            mirror: mirrors.map(Mirrors::status).unwrap_or_default(),
            redirects: inputs.redirector.status(),
            limited_routers: inputs.scans.limited_routers(),
            scan_limits_pending: inputs.scans.is_pending(),
            nodes: inputs.nodes.map(NodeBindings::status),
            node_advice: inputs.nodes.map(NodeBindings::advice).unwrap_or_default(),
            incidents: inputs.incidents.open().cloned().collect(),
            ..Self::new(config.connection.host.mode)
        }
    }

    /// Returns the failures observed on `bridge`, which the CLI factors into its verdict.
    pub(crate) fn observed(&self, bridge: &str) -> Observed {
        let need = self
            .need
            .as_ref()
            .and_then(|by_bridge| by_bridge.get(bridge));
        need.map(|need| need.observed).unwrap_or_default()
    }

    /// Returns why the agent's verdict rules out healing alone on `bridge`.
    pub(crate) fn no_evidence(&self, bridge: &str) -> Option<NoEvidence> {
        self.need.as_ref()?.get(bridge)?.no_evidence
    }

    /// Whether the agent wants no steering on `bridge`: it observes, is paused, or leaves the bridge
    /// to OVN-Kubernetes. An agent that a stray flow blocks still wants to steer.
    pub(crate) fn leaves_alone(&self, bridge: &str) -> bool {
        let mut bridges = self.steering.iter();
        !self.should_steer() || bridges.any(|it| *it.bridge == *bridge && it.is_left_to_ovnkube())
    }

    /// Whether the steering gate is on and the agent is not paused.
    pub(crate) const fn should_steer(&self) -> bool {
        self.steering_gate && !self.paused
    }
}

/// The agent state needed to build an [`AgentStatus`].
pub(crate) struct StatusInputs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) model: &'a Model,
    /// The `northd_internal_version` option from the OVN databases.
    pub(crate) northd_version: Option<&'a str>,
    pub(crate) paused: bool,
    pub(crate) databases: &'a BTreeMap<StaticStr, DatabaseStatus>,
    pub(crate) desired: &'a Desired,
    pub(crate) steering: &'a Statuses,
    pub(crate) attachments: &'a Attachments,
    pub(crate) mirrors: Option<&'a Mirrors>,
    pub(crate) nodes: Option<&'a NodeBindings>,
    pub(crate) redirector: &'a Redirector,
    pub(crate) scans: &'a ScanLimiter,
    pub(crate) incidents: &'a Incidents,
}

/// Determines the node name from `--node-name`, the Node object, `host-k8s-nodename` or the
/// hostname, in that order.
pub(crate) fn node_name(
    config: &Config,
    model: Option<&Model>,
    nodes: Option<&NodeBindings>,
) -> String {
    let name_in_node_object = || {
        let nodes = nodes?;
        let topology = model?.topology();
        let name = nodes.own_name(topology)?;
        Some(name.to_string())
    };
    let name_in_ovs = || model?.node_name(None).map(str::to_owned);
    config
        .nodes
        .name
        .clone()
        .or_else(name_in_node_object)
        .or_else(name_in_ovs)
        .unwrap_or_else(host_name)
}

pub(crate) fn host_name() -> String {
    let name = nix::unistd::gethostname().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// The state of one database connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DatabaseStatus {
    /// Whether a snapshot has arrived at least once.
    pub(crate) synced: bool,
    /// Whether the database is currently connected.
    pub(crate) connected: bool,
    /// The most recent connection error. Not cleared on reconnect.
    pub(crate) last_error: Option<String>,
    /// How many times the connection was lost.
    pub(crate) disconnects: u64,
    /// How many connections and connection attempts have failed, by
    /// [`SessionError::cause`](neighsteer_ovsdb::error::SessionError::cause).
    #[serde(deserialize_with = "static_str::keys")]
    pub(crate) reconnects: BTreeMap<StaticStr, u64>,
}

/// The gateway routers that share one bridge.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupStatus {
    /// The bridge's name.
    pub(crate) bridge: String,
    /// The MAC that the gateway routers share.
    pub(crate) bridge_mac: Mac,
    /// A description and suggested fix if the bridge's own port and the routers have different
    /// MACs.
    pub(crate) mac_trouble: Option<String>,
    /// The port facing the host: `LOCAL`, or the representor name on a DPU.
    pub(crate) host: String,
    /// Ports that receive external frames, starting with the uplink.
    pub(crate) external_ingress_ports: Vec<String>,
    /// The uplink and the interfaces behind it; `None` if the uplink is a single network interface.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) uplink_path: Option<String>,
    /// Why the uplink configuration prevents eBPF programs from counting frames. `None` does not
    /// imply that a program is attached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) not_counted: Option<String>,
    /// Why invalid frames still reach the bridge even though dropping is enabled.
    #[serde(deserialize_with = "static_str::option")]
    pub(crate) no_drop: Option<StaticStr>,
    /// The gateway router that ARP and NDP frames are steered to.
    pub(crate) source: String,
    /// Gateway routers that the source's bindings are mirrored to.
    pub(crate) followers: Vec<String>,
    /// Maps each router name to its Kubernetes network name.
    pub(crate) networks: BTreeMap<String, String>,
}

impl Default for GroupStatus {
    fn default() -> Self {
        Self {
            bridge: String::new(),
            bridge_mac: Mac([0; 6]),
            mac_trouble: None,
            host: String::new(),
            external_ingress_ports: Vec::new(),
            uplink_path: None,
            not_counted: None,
            no_drop: None,
            source: String::new(),
            followers: Vec::new(),
            networks: BTreeMap::new(),
        }
    }
}

impl GroupStatus {
    /// A description and suggested fix if the bridge's port and the routers have different MACs.
    pub(crate) fn mac_mismatch(&self) -> Option<&str> {
        self.mac_trouble.as_deref()
    }

    /// Returns `true` if the uplink cannot have a program, which is no fault. The JSON only exposes
    /// this through the `not_counted` reason.
    pub(crate) fn cannot_be_counted(&self) -> bool {
        use neighsteer_ovn::model::topology::UplinkPath;
        matches!(
            self.not_counted.as_deref(),
            Some(UplinkPath::DPDK | UplinkPath::SHARED_BLOCK)
        )
    }

    /// Builds the status for `group`. `no_drop` is the reason, if any, that invalid frames can't be
    /// dropped before they reach the bridge.
    #[must_use]
    pub(crate) fn new(group: &BridgeGroup, no_drop: Option<StaticStr>) -> Self {
        Self {
            no_drop,
            bridge: group.bridge.to_string(),
            bridge_mac: group.bridge_mac,
            mac_trouble: group
                .describe_mac_mismatch()
                .map(|(problem, advice)| format!("{problem}; to do: {advice}")),
            host: group
                .host
                .representor()
                .map_or("LOCAL".to_owned(), ToString::to_string),
            external_ingress_ports: group
                .ingress_ports()
                .map(|port| port.name.to_string())
                .collect(),
            uplink_path: group.uplink_path.as_ref().map(|_| group.describe_uplink()),
            not_counted: group
                .uplink_path
                .as_ref()
                .and_then(|path| path.not_counted.clone()),
            source: group.source.name.to_string(),
            networks: group
                .routers()
                .map(|router| {
                    (
                        router.name.to_string(),
                        neighsteer_ovn::model::gateway::network_name(router.network.as_deref()),
                    )
                })
                .collect(),
            followers: group
                .followers
                .iter()
                .map(|follower| follower.name.to_string())
                .collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use neighsteer_diagnosis::incidents::Cause;
    use serde_json::{Value, json};

    use super::*;

    fn parse_status(json: &Value) -> AgentStatus {
        AgentStatus::deserialize(json).unwrap()
    }

    #[test]
    fn unknown_fields_and_variants_are_tolerated() {
        // "new" stands for a field or value that only a future version knows.
        let status = parse_status(&json!({
            "version": "9.0.0", "mode": "new", "new": 1, "paused": true, "mirror_lock": "new",
            "databases": { "New": { "connected": true, "reconnects": { "new": 2 } } },
            "datapath": [{ "interface": "eth1", "mode": "new", "validate": "new" }],
            "mirror": { "br-ex": {
                "bindings": 3, "recipients": "new", "clock": { "state": "new" },
                "mode": { "setting": "new", "in_use": "new", "why": "a reason" },
                "counters": { "writes": { "new": 1, "refresh": 2 }, "skips": { "new": 1 } },
            } },
            "nodes": { "strategy": "new", "lock": "new",
                "static_rows": { "ours": 4, "mode": "new", "targets": { "new": 1, "follower": 2 } } },
            "incidents": [{ "cause": "new", "what": "something is wrong" }],
        }));
        assert_eq!(status.version, "9.0.0");
        assert!(status.paused);
        assert_eq!(status.databases["New"].reconnects["new"], 2);
        assert_eq!(status.datapath[0].interface, "eth1");
        let mirror = &status.mirror["br-ex"];
        assert_eq!(mirror.bindings, 3);
        assert_eq!(mirror.counters.writes.total(), 2);
        assert_eq!(status.nodes.unwrap().static_rows.ours, 4);
        let issue = &status.incidents[0].issue;
        assert_eq!(issue.cause, Cause::Unknown);
        assert_eq!(issue.what, "something is wrong");
    }

    #[test]
    fn status_contains_all_plugin_fields() {
        fn assert_subset(subset: &Value, superset: &Value) {
            match subset {
                Value::Object(fields) => {
                    for (name, field) in fields {
                        assert_subset(field, superset.get(name).expect(name));
                    }
                }
                Value::Array(items) => {
                    for (index, item) in items.iter().enumerate() {
                        assert_subset(item, &superset[index]);
                    }
                }
                scalar => match superset.as_array() {
                    // The plugin reduces some lists to their length.
                    Some(items) => assert_eq!(*scalar, items.len()),
                    None => assert_eq!(scalar, superset),
                },
            }
        }
        let status = parse_status(&json!({
            "version": "0.2.0", "mode": "dpu-host", "groups": [{"bridge": "br-ex", "followers": ["a", "b"]}],
            "steering": [{"bridge": "br-ex", "standing_down": true}],
            "shared_lookup": {"br-ex": {"state": "unavailable", "reason": "no table"}},
            "incidents": [{"cause": "no-carrier", "figures": {"count": 2}}],
            "mirror": {"br-ex": {"mode": {"setting": "auto", "in_use": "asked"}}, "br-1": {}},
        }));
        let wire_json = json!(status.with_problems());
        let plugin_status = neighsteer_contract::status::Status::deserialize(&wire_json).unwrap();
        assert_subset(&json!(plugin_status), &wire_json);
        assert!(!plugin_status.problems.unwrap().kept.is_empty());
    }

    #[test]
    fn json_round_trips_and_has_counters_that_are_zero() {
        let status = AgentStatus {
            groups: vec![GroupStatus::default()],
            datapath: vec![DatapathStatus::default()],
            steering: vec![BridgeSteering::default()],
            mirror: [("br-ex".to_owned(), mirror::Status::default())].into(),
            nodes: Some(NodeBindingsStatus::default()),
            incidents: vec![Incident::default()],
            ..AgentStatus::new(NodeMode::Dpu)
        };
        let json = json!(status);
        assert_eq!(json!(parse_status(&json)), json);
        for path in [
            "counters/writes/drift",
            "counters/skips/fresh",
            "counters/latency/sum",
        ] {
            let found = json["mirror"]["br-ex"].pointer(&format!("/{path}"));
            assert_eq!(found, Some(&json!(0)), "{path}");
        }
    }
}
