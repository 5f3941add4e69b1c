//! The agent's status.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::{
    agent::{bindings::node_ips::NodeBindingsStatus, mode::NodeMode, steering::BridgeSteering},
    datapath::Mode,
    incidents::Incident,
    mirror,
    ovsdb::LockState,
    scans::Routers,
    topology::{BridgeGroup, Skipped},
};

/// The whole status, as `neighsteer status --output json` prints it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct AgentStatus {
    /// The agent's version.
    pub version: &'static str,
    /// What kind of node this is.
    pub mode: NodeMode,
    /// The agent's process.
    pub pid: u32,
    /// Whether `disable-udn-arp-ndp-flood` is on: the agent steers and mirrors.
    pub steering_gate: bool,
    /// Whether steering and mirroring were paused by hand.
    pub paused: bool,
    /// Whether every bridge matches its plan now, or the agent stands down there.
    pub settled: bool,
    /// The databases by name.
    pub databases: BTreeMap<&'static str, DatabaseStatus>,
    /// Groups of gateway routers by bridge.
    pub groups: Vec<GroupStatus>,
    /// Objects that are left out because they are incomplete or foreign, with the reason.
    pub skipped: Vec<Skipped>,
    /// The datapath by interface.
    pub datapath: Vec<DatapathStatus>,
    /// Flows, no-flood flags and static FDB by bridge.
    pub steering: Vec<BridgeSteering>,
    /// Bindings seen since the start with an address or MAC that is empty or cannot be read.
    pub bad_bindings: u64,
    /// The lock of the agent that mirrors for this chassis; `None` = nothing is mirrored.
    pub mirror_lock: Option<LockState>,
    /// The mirrors by bridge.
    pub mirror: BTreeMap<String, mirror::Status>,
    /// Followers that have a limit of their own, because they scan.
    pub limited_routers: Routers,
    /// Node IPs; `None` = nothing is known of nodes, and nothing was ever written for them.
    pub nodes: Option<NodeBindingsStatus>,
    /// What is wrong on the wire.
    pub incidents: Vec<Incident>,
}

impl AgentStatus {
    /// The status of an agent that has just started.
    #[must_use]
    pub fn new(mode: NodeMode) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            mode,
            pid: std::process::id(),
            ..Self::default()
        }
    }
}

/// One database connection.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DatabaseStatus {
    /// Whether the first snapshot has arrived, ever.
    pub synced: bool,
    /// Whether the connection stands.
    pub connected: bool,
    /// Why it last broke.
    pub last_error: Option<String>,
    /// How often it broke.
    pub disconnects: u64,
    /// How often it was made anew or tried again, by the cause that ended it or the attempt
    /// ([`SessionError::cause`](crate::ovsdb::SessionError::cause)).
    pub reconnects: BTreeMap<&'static str, u64>,
}

/// One group of gateway routers.
#[derive(Clone, Debug, Serialize)]
pub struct GroupStatus {
    /// The bridge that they share.
    pub bridge: String,
    /// The MAC address that they share.
    pub bridge_mac: crate::ids::Mac,
    /// What is wrong where the bridge's own port has another address, and what to do.
    pub mac_trouble: Option<String>,
    /// The port that the host is behind: `LOCAL`, or on a DPU the representor's name.
    pub host: String,
    /// The external-ingress ports' names, the uplink first.
    pub external_ingress_ports: Vec<String>,
    /// Why invalid frames reach the bridge though they are to be dropped.
    pub no_drop: Option<&'static str>,
    /// The gateway router that sees neighbour traffic.
    pub source: String,
    /// The gateway routers that get copies of its bindings.
    pub followers: Vec<String>,
}

impl GroupStatus {
    /// A group, and why nothing is dropped before it.
    #[must_use]
    pub fn new(group: &BridgeGroup, no_drop: Option<&'static str>) -> Self {
        Self {
            no_drop,
            bridge: group.bridge.to_string(),
            bridge_mac: group.bridge_mac,
            mac_trouble: (group.mac_trouble())
                .map(|(found, advice)| format!("{found}; to do: {advice}")),
            host: (group.host.representor()).map_or("LOCAL".to_owned(), ToString::to_string),
            external_ingress_ports: (group.ingress_ports())
                .map(|port| port.name.to_string())
                .collect(),
            source: group.source.name.to_string(),
            followers: group
                .followers
                .iter()
                .map(|follower| follower.name.to_string())
                .collect(),
        }
    }
}

/// The datapath on one interface.
#[derive(Clone, Debug, Serialize)]
pub struct DatapathStatus {
    /// The interface.
    pub interface: String,
    /// The direction of the frames that it counts.
    pub direction: &'static str,
    /// How the program runs; `None` = it is not attached.
    pub mode: Option<Mode>,
    /// What the program does with frames that every receiver must discard: `off`, `count` or `drop`.
    pub validate: &'static str,
    /// Why it is not attached.
    pub error: Option<String>,
    /// What its counters cannot see.
    pub warnings: Vec<String>,
}
