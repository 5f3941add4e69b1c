//! Preserves the 0.2.0 `AgentStatus` type for backwards compatibility. The agent's JSON status
//! contains additional fields, such as `problems` and `resolver`.

use std::collections::BTreeMap;

use neighsteer_ovn::lenient::or_default;
use serde::{Deserialize, Serialize};

pub use crate::agent::api::agent_status::{DatabaseStatus, DatapathStatus, GroupStatus};
use crate::{
    agent::{
        NodeMode,
        api::{agent_status as live, metrics::Samples},
        bindings::node_ips::NodeBindingsStatus,
        static_str::{self, StaticStr},
        steering::BridgeSteering,
    },
    incidents::Incident,
    mirror,
    ovsdb::LockState,
    redirect,
    scans::Routers,
    topology::Skipped,
};

/// The agent's status.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs, reason = "documented at the live type")]
pub struct AgentStatus {
    #[serde(deserialize_with = "static_str::string")]
    pub version: StaticStr,
    pub node: String,
    pub ovn_version: Option<String>,
    #[serde(deserialize_with = "or_default")]
    pub mode: NodeMode,
    pub pid: u32,
    pub steering_gate: bool,
    pub paused: bool,
    pub settled: bool,
    #[serde(deserialize_with = "static_str::keys")]
    pub databases: BTreeMap<StaticStr, DatabaseStatus>,
    pub groups: Vec<GroupStatus>,
    pub skipped: Vec<Skipped>,
    pub datapath: Vec<DatapathStatus>,
    pub steering: Vec<BridgeSteering>,
    pub bad_bindings: u64,
    #[serde(deserialize_with = "or_default")]
    pub mirror_lock: Option<LockState>,
    pub mirror: BTreeMap<String, mirror::Status>,
    pub redirects: BTreeMap<String, redirect::Status>,
    pub limited_routers: Routers,
    pub scan_limits_pending: bool,
    pub nodes: Option<NodeBindingsStatus>,
    pub incidents: Vec<Incident>,
}

impl AgentStatus {
    /// The status of an agent that has just started.
    #[must_use]
    pub fn new(mode: NodeMode) -> Self {
        let live::AgentStatus { version, pid, .. } = live::AgentStatus::new(mode);
        Self {
            version,
            mode,
            pid,
            ..Self::default()
        }
    }
}

impl Samples {
    /// Collects metrics derived from `status`, plus the process's CPU time and memory usage.
    #[must_use]
    pub fn of_agent(status: &AgentStatus) -> Self {
        let status = status.clone();
        Self::from_status(&live::AgentStatus {
            version: status.version,
            steering_gate: status.steering_gate,
            paused: status.paused,
            databases: status.databases,
            groups: status.groups,
            datapath: status.datapath,
            steering: status.steering,
            mirror: status.mirror,
            redirects: status.redirects,
            ..live::AgentStatus::new(status.mode)
        })
    }
}
