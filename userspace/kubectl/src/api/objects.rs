//! Minimal Kubernetes object definitions, containing only the fields the plugin uses.

use std::collections::BTreeMap;

use neighsteer_contract::text::Text;
use serde::Deserialize;

pub(crate) const NODES: &str = "/api/v1/nodes";
pub(crate) const SERVICES: &str = "/api/v1/services";
pub(crate) const EGRESS_IPS: &str = "/apis/k8s.ovn.org/v1/egressips";

/// A Kubernetes object of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Object<Spec: Default = IgnoredFields, Status: Default = IgnoredFields> {
    pub(crate) metadata: Metadata,
    pub(crate) spec: Spec,
    pub(crate) status: Status,
}

pub(crate) type Pod = Object<PodSpec, PodStatus>;
pub(crate) type DaemonSet = Object<DaemonSetSpec, DaemonSetStatus>;
pub(crate) type Node = Object<IgnoredFields, NodeStatus>;
pub(crate) type Service = Object<ServiceSpec, ServiceStatus>;
pub(crate) type EgressIp = Object<EgressIpSpec, EgressIpStatus>;

#[derive(Debug, Default, Deserialize)]
pub(crate) struct IgnoredFields {}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Metadata {
    pub(crate) name: Text,
    pub(crate) namespace: Text,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) annotations: Annotations,
    pub(crate) generation: u64,
    pub(crate) deletion_timestamp: Option<String>,
}

/// Annotations used by the plugin. OVN-Kubernetes sets the JSON ones on Nodes, and the chart puts
/// the settings on agent pods.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Annotations {
    #[serde(rename = "k8s.ovn.org/l3-gateway-config")]
    pub(crate) gateway: String,
    #[serde(rename = "k8s.ovn.org/host-cidrs")]
    pub(crate) host_cidrs: String,
    /// The agent's settings, as TOML.
    #[serde(rename = "neighsteer/settings")]
    pub(crate) settings: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodSpec {
    pub(crate) node_name: Text,
    pub(crate) affinity: serde_json::Value,
    pub(crate) host_network: bool,
    pub(crate) containers: Vec<PodContainer>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct PodContainer {
    pub(crate) name: String,
    pub(crate) image: Text,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct PodStatus {
    pub(crate) phase: Text,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) init_container_statuses: Vec<ContainerStatus>,
    pub(crate) container_statuses: Vec<ContainerStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    pub(crate) kind: String,
    pub(crate) status: String,
    pub(crate) message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerStatus {
    pub(crate) name: String,
    /// The container's state, under the key `running`, `waiting` or `terminated`.
    pub(crate) state: BTreeMap<String, ContainerState>,
    #[serde(rename = "lastState")]
    pub(crate) last_state: BTreeMap<String, ContainerState>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerState {
    pub(crate) reason: Option<Text>,
    /// For a container of the chart that has failed, this is the end of its log.
    pub(crate) message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DaemonSetSpec {
    pub(crate) update_strategy: UpdateStrategy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct UpdateStrategy {
    #[serde(rename = "type")]
    pub(crate) kind: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct DaemonSetStatus {
    pub(crate) observed_generation: u64,
    pub(crate) desired_number_scheduled: u64,
    pub(crate) updated_number_scheduled: u64,
    pub(crate) number_available: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeStatus {
    pub(crate) addresses: Vec<NodeAddress>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeAddress {
    pub(crate) address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceSpec {
    #[serde(rename = "clusterIPs")]
    pub(crate) cluster_ips: Vec<String>,
    #[serde(rename = "externalIPs")]
    pub(crate) external_ips: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ServiceStatus {
    pub(crate) load_balancer: LoadBalancer,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LoadBalancer {
    pub(crate) ingress: Vec<Ingress>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Ingress {
    pub(crate) ip: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct EgressIpSpec {
    #[serde(rename = "egressIPs")]
    pub(crate) egress_ips: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct EgressIpStatus {
    pub(crate) items: Option<Vec<Assignment>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Assignment {
    #[serde(rename = "egressIP")]
    pub(crate) egress_ip: String,
    pub(crate) node: Text,
}
