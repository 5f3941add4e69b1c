//! The agent's status: one structure for the agent, its commands, `/readyz` and the page.
//!
//! A command may be older or newer than the agent. So a missing field is read as its default, and an unknown field
//! or enum value is no error.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_contract::need::{Need, Observed};
use neighsteer_contract::status::Problem;
use neighsteer_ovn::{lenient::or_default, node_checks::Resubmits, shared_lookup};
use serde::{Deserialize, Serialize};

use super::retired;
pub use crate::agent::ebpf::datapath_status::DatapathStatus;
use crate::{
    agent::{
        bindings::{
            mirrors::Mirrors,
            node_ips::{NodeBindings, NodeBindingsStatus},
            redirector::Redirector,
            resolvers,
            scan_limits::Scans,
        },
        config::Config,
        ebpf::drop_support::why_cannot_drop,
        healing,
        mode::NodeMode,
        model::{Desired, Model},
        steering::{BridgeSteering, Statuses, lasting::Lasting},
        word::{self, Word},
    },
    diagnosis::incidents::{Incident, Incidents},
    ids::Mac,
    mirror,
    ovsdb::LockState,
    redirect,
    scans::Routers,
    topology::{BridgeGroup, Skipped},
};

/// The agent's status, as it is sent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AgentStatus {
    /// The agent's version.
    #[serde(deserialize_with = "word::one")]
    pub(crate) version: Word,
    /// The node's name: `--node-name`, else that of its Node object, else `host-k8s-nodename`, else the host name.
    pub(crate) node: String,
    /// The version of the ovn-northd that was last active, such as `26.03.1`; `None` if it is not known.
    pub(crate) ovn_version: Option<String>,
    /// Whether this is an ordinary node, a DPU or a DPU's host.
    #[serde(deserialize_with = "or_default")]
    pub(crate) mode: NodeMode,
    /// The agent's process ID.
    pub(crate) pid: u32,
    /// Whether `disable-udn-arp-ndp-flood` is on. It stays true while the agent is paused.
    pub(crate) steering_gate: bool,
    /// Whether a user has paused steering and mirroring.
    pub(crate) paused: bool,
    /// For each bridge that the agent does not steer because it cannot mirror, the reason.
    pub(crate) suspended: BTreeMap<Arc<str>, String>,
    /// Whether every bridge has converged to its current plan. A bridge that the agent leaves to
    /// another program counts as converged, and one in `suspended` does not.
    pub(crate) settled: bool,
    /// The databases by name.
    #[serde(deserialize_with = "word::keys")]
    pub(crate) databases: BTreeMap<Word, DatabaseStatus>,
    /// Groups of gateway routers by bridge.
    #[serde(serialize_with = "retired::groups")]
    pub(crate) groups: Vec<GroupStatus>,
    /// The routers, ports, bridges and settings that are left out of the topology, each with the reason.
    pub(crate) skipped: Vec<Skipped>,
    /// The state of the eBPF program on each interface.
    #[serde(serialize_with = "retired::datapath")]
    pub(crate) datapath: Vec<DatapathStatus>,
    /// The state of each bridge's flows, no-flood flags and static FDB entry.
    pub(crate) steering: Vec<BridgeSteering>,
    /// How often a `MAC_Binding` row arrived with an unreadable port, IP or MAC since the agent's start.
    pub(crate) bad_bindings: u64,
    /// The state of this chassis' mirror lock in the southbound database; `None` if the steering gate is off.
    #[serde(deserialize_with = "or_default")]
    pub(crate) mirror_lock: Option<LockState>,
    /// The mirrors by bridge.
    #[serde(serialize_with = "retired::mirror")]
    pub(crate) mirror: BTreeMap<String, mirror::Status>,
    /// The redirects by bridge; no bridge has an entry with `--no-redirect`.
    pub(crate) redirects: BTreeMap<String, redirect::Status>,
    /// The followers whose ARP requests have a rate limit of their own, because too many were unanswered.
    pub(crate) limited_routers: Routers,
    /// Whether a scan limit is still to be written or deleted.
    pub(crate) scan_limits_pending: bool,
    /// The status of the bindings for node IPs. `None` if the agent started with none of these: steering enabled, a
    /// source of Node objects, `--keep-rows`, static bindings of an earlier run.
    pub(crate) nodes: Option<NodeBindingsStatus>,
    /// The open incidents.
    pub(crate) incidents: Vec<Incident>,
    /// For each bridge whose flows and ports the agent cannot check, a sentence with the error.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) not_checked: BTreeMap<Arc<str>, String>,
    /// The problems that the other fields show. A command derives them itself, because older agents send none.
    #[serde(skip_deserializing)]
    pub(crate) problems: Vec<Problem<String>>,
    /// The state of each resolver.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(crate) resolver: ByBridge<resolvers::Status>,
    /// The resubmits of the most expensive frame.
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) resubmits: ByBridge<Resubmits>,
    /// Whether the bridge needs steering.
    #[serde(
        deserialize_with = "or_default",
        skip_serializing_if = "Option::is_none"
    )]
    pub(crate) need: ByBridge<Need<String>>,
    /// Whether our flows outlast the syncs of the bridge's manager.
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
    /// The healing of stale MACs, by bridge.
    #[serde(deserialize_with = "or_default")]
    pub(crate) healing: BTreeMap<Arc<str>, healing::Status>,
}

/// A value for each bridge; `None` on the host of a DPU, and from an older agent.
type ByBridge<T> = Option<BTreeMap<Arc<str>, T>>;

impl AgentStatus {
    /// The status of an agent that has just started.
    pub(crate) fn new(mode: NodeMode) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            mode,
            pid: std::process::id(),
            ..Self::default()
        }
    }

    /// The status of an agent on the host of a DPU, which only runs the eBPF program.
    pub(crate) fn of_dpu_host(config: &Config, datapath: Vec<DatapathStatus>) -> Self {
        Self {
            node: node_name(config, None, None),
            settled: true,
            datapath,
            ..Self::new(config.connection.host.mode)
        }
    }

    /// The status of an agent on a node with OVS and OVN.
    pub(crate) fn of(parts: Parts<'_>) -> Self {
        let config = parts.config;
        let topology = parts.model.topology();
        let mirrors = parts.mirrors;
        let settled = parts.desired.iter().all(|(bridge, desired)| {
            let status = parts.steering.get(bridge);
            status.is_some_and(|steering| {
                steering.converged && steering.done.as_ref() == Some(desired)
            })
        });
        // Idle bridges without gateway routers, such as br-int, are not listed.
        let has_routers = |bridge: &str| {
            let mut left_out = topology.skipped.iter();
            topology.group(bridge).is_some() || left_out.any(|skipped| *skipped.object == *bridge)
        };
        Self {
            node: node_name(config, Some(parts.model), parts.nodes),
            ovn_version: parts
                .northd_version
                .and_then(|version| version.trim().split('-').next())
                .map(str::to_owned),
            paused: parts.paused,
            settled,
            steering_gate: config.gates.steering(),
            databases: parts.databases.clone(),
            groups: topology
                .groups
                .iter()
                .map(|group| GroupStatus::new(group, why_cannot_drop(group, config)))
                .collect(),
            skipped: topology.skipped.clone(),
            datapath: parts.datapath,
            steering: parts
                .steering
                .values()
                .filter(|steering| !steering.is_idle() || has_routers(&steering.bridge))
                .cloned()
                .collect(),
            bad_bindings: mirrors.map_or(0, |mirrors| mirrors.bad_rows),
            mirror_lock: mirrors.and_then(Mirrors::lock_state),
            mirror: mirrors.map(Mirrors::status).unwrap_or_default(),
            redirects: parts.redirector.status(),
            limited_routers: parts.scans.limited(),
            scan_limits_pending: parts.scans.is_pending(),
            nodes: parts.nodes.map(NodeBindings::status),
            incidents: parts.incidents.open().cloned().collect(),
            ..Self::new(config.connection.host.mode)
        }
    }

    /// What the agent has seen go wrong on a bridge, for the verdict of a command.
    pub(crate) fn observed(&self, bridge: &str) -> Observed {
        let need = self.need.as_ref().and_then(|all| all.get(bridge));
        need.map(|need| need.observed).unwrap_or_default()
    }

    /// Whether the steering gate is on and the agent is not paused.
    pub(crate) const fn should_steer(&self) -> bool {
        self.steering_gate && !self.paused
    }
}

/// The parts of the agent that its status is built from.
pub(crate) struct Parts<'a> {
    pub(crate) config: &'a Config,
    pub(crate) model: &'a Model,
    /// The option `northd_internal_version` of OVN's databases.
    pub(crate) northd_version: Option<&'a str>,
    pub(crate) paused: bool,
    pub(crate) databases: &'a BTreeMap<Word, DatabaseStatus>,
    pub(crate) desired: &'a Desired,
    pub(crate) steering: &'a Statuses,
    pub(crate) datapath: Vec<DatapathStatus>,
    pub(crate) mirrors: Option<&'a Mirrors>,
    pub(crate) nodes: Option<&'a NodeBindings>,
    pub(crate) redirector: &'a Redirector,
    pub(crate) scans: &'a Scans,
    pub(crate) incidents: &'a Incidents,
}

/// This node's name: `--node-name`, else the name of its Node object, else `host-k8s-nodename`, else the host name.
pub(crate) fn node_name(
    config: &Config,
    model: Option<&Model>,
    nodes: Option<&NodeBindings>,
) -> String {
    let node_object = || Some(nodes?.own_name(model?.topology())?.to_string());
    let name_in_ovs = || model?.node_name(None).map(str::to_owned);
    let name = config.nodes.name.clone().or_else(node_object);
    name.or_else(name_in_ovs).unwrap_or_else(host_name)
}

pub(crate) fn host_name() -> String {
    let name = nix::unistd::gethostname().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// The state of one database connection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DatabaseStatus {
    /// Whether a snapshot has arrived at least once.
    pub synced: bool,
    /// Whether the database is connected now.
    pub connected: bool,
    /// Why the connection last failed; it is kept after a reconnect.
    pub last_error: Option<String>,
    /// How many times the connection was lost.
    pub disconnects: u64,
    /// How many connections and connection attempts have failed, by
    /// [`SessionError::cause`](crate::ovsdb::SessionError::cause).
    #[serde(deserialize_with = "word::keys")]
    pub reconnects: BTreeMap<Word, u64>,
}

/// The gateway routers that share one bridge.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupStatus {
    /// The bridge's name.
    pub bridge: String,
    /// The MAC that the gateway routers share.
    pub bridge_mac: Mac,
    /// The problem and its remedy, if the bridge's own port has another MAC than the routers.
    pub mac_trouble: Option<String>,
    /// The port that the host is behind: `LOCAL`, or on a DPU the representor's name.
    pub host: String,
    /// The names of the ports on which external frames arrive, the uplink first.
    pub external_ingress_ports: Vec<String>,
    /// The uplink and the interfaces behind it; `None` if the uplink is a single network interface.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uplink_path: Option<String>,
    /// Why the uplink's setup lets no eBPF program count frames. `None` does not imply that a program is attached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_counted: Option<String>,
    /// Why invalid frames reach the bridge although dropping them is configured.
    #[serde(deserialize_with = "word::option")]
    pub no_drop: Option<Word>,
    /// The gateway router that ARP and NDP frames are steered to.
    pub source: String,
    /// The gateway routers that get copies of the source's bindings.
    pub followers: Vec<String>,
    /// The Kubernetes name of each router's network, by router name.
    pub networks: BTreeMap<String, String>,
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
    /// Whether the uplink uses DPDK. The agent's JSON shows this only by the text of `not_counted`.
    pub(crate) fn is_dpdk(&self) -> bool {
        self.not_counted.as_deref() == Some(crate::topology::UplinkPath::DPDK)
    }

    /// The status of `group`. `no_drop` says why invalid frames cannot be dropped before its
    /// bridge, if so.
    #[must_use]
    pub fn new(group: &BridgeGroup, no_drop: Option<Word>) -> Self {
        Self {
            no_drop,
            bridge: group.bridge.to_string(),
            bridge_mac: group.bridge_mac,
            mac_trouble: group
                .mac_trouble()
                .map(|(found, advice)| format!("{found}; to do: {advice}")),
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
                        neighsteer_ovn::gateway::network_name(router.network.as_deref()),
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
    use serde_json::{Value, json};

    use super::*;
    use crate::diagnosis::incidents::Cause;

    fn read(json: &Value) -> AgentStatus {
        AgentStatus::deserialize(json).unwrap()
    }

    #[test]
    fn unknown_fields_and_enum_values_of_a_newer_agent_are_no_error() {
        let status = read(&json!({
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
        assert_eq!((status.version, status.paused), ("9.0.0", true));
        assert_eq!(status.databases["New"].reconnects["new"], 2);
        assert_eq!(status.datapath[0].interface, "eth1");
        let mirror = &status.mirror["br-ex"];
        assert_eq!((mirror.bindings, mirror.counters.writes.total()), (3, 2));
        assert_eq!(status.nodes.unwrap().static_rows.ours, 4);
        let issue = &status.incidents[0].issue;
        assert_eq!(issue.cause, Cause::Unknown);
        assert_eq!(issue.what, "something is wrong");
    }

    #[test]
    fn the_plugin_reads_each_of_its_fields_from_the_status() {
        fn assert_within(part: &Value, whole: &Value) {
            match part {
                Value::Object(fields) => {
                    for (name, field) in fields {
                        assert_within(field, whole.get(name).expect(name));
                    }
                }
                Value::Array(items) => {
                    for (index, item) in items.iter().enumerate() {
                        assert_within(item, &whole[index]);
                    }
                }
                // A list of which the plugin keeps only the length.
                _ if let Some(items) = whole.as_array() => assert_eq!(*part, items.len()),
                _ => assert_eq!(part, whole),
            }
        }
        let status = read(&json!({
            "version": "0.2.0", "mode": "dpu-host", "groups": [{"bridge": "br-ex", "followers": ["a", "b"]}],
            "steering": [{"bridge": "br-ex", "standing_down": true}],
            "shared_lookup": {"br-ex": {"state": "unavailable", "reason": "no table"}},
            "incidents": [{"cause": "no-carrier", "figures": {"count": 2}}],
            "mirror": {"br-ex": {"mode": {"setting": "auto", "in_use": "asked", "warning": "probes"}}, "br-1": {}},
        }));
        let sent = json!(status.with_problems());
        let read = neighsteer_contract::status::Status::deserialize(&sent).unwrap();
        assert_within(&json!(read), &sent);
        assert!(!read.problems.unwrap().kept.is_empty());
    }

    #[test]
    fn the_json_is_read_back_whole_and_has_the_fields_of_the_first_release() {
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
        assert_eq!(json!(read(&json)), json);
        for path in ["/groups/0/no_mark", "/datapath/0/steering_mark"] {
            assert_eq!(json.pointer(path), Some(&Value::Null), "{path}");
        }
        for path in [
            "pinned",
            "counters/writes/drift",
            "counters/node_writes/fill",
            "counters/skips/fresh",
            "counters/bad_rows/no_port",
            "counters/latency/sum",
            "counters/transaction_rows/count",
        ] {
            let found = json["mirror"]["br-ex"].pointer(&format!("/{path}"));
            assert_eq!(found, Some(&json!(0)), "{path}");
        }
    }
}
