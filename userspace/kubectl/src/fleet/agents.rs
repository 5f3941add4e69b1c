//! Discovers agent pods through the API server, picks one per node and applies the user's node
//! selection.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use neighsteer_contract::{text::Text, words::names as short_list};

use super::rollout::UnreadyPod;
use crate::{
    api::{
        Api, Container, Error, Query,
        objects::{NODES, Object, Pod},
    },
    args::{Selection, is_kubernetes_name},
};

/// Namespaces that OVN-Kubernetes runs in. We deliberately don't search the whole cluster, because
/// any tenant could put our label on a pod.
const OVN_NAMESPACES: [&str; 2] = ["ovn-kubernetes", "openshift-ovn-kubernetes"];
/// Name of the agent container in the chart.
const CONTAINER: &str = "agent";

/// The agent pod on one node.
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    pub(crate) node: Text,
    pub(crate) container: Container,
    pub(crate) image: Text,
    /// Whether the node is a DPU host. These don't run Open vSwitch, so they report no neighbours
    /// or incidents.
    pub(crate) is_dpu_host: bool,
    pub(crate) is_ready: bool,
    /// The agent's loopback HTTP port, if the pod's settings annotation specifies one.
    pub(super) port: Option<u16>,
    /// Set if the pod can't be reached by either exec or port-forward.
    pub(super) unreachable_reason: Option<Error>,
    pub(super) is_terminating: bool,
    /// The pods of this node that are not ready, whichever pod is queried.
    pub(super) unready_pods: Vec<UnreadyPod>,
}

/// A pod's suitability for queries. Fields are compared in order, and `true` ranks higher.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_running: bool,
    is_not_terminating: bool,
    is_ready: bool,
}

impl Agent {
    fn from_pod(pod: &Pod, namespace: &str) -> Self {
        let name = &pod.metadata.name;
        let status = &pod.status;
        let containers = &pod.spec.containers;
        let container = containers
            .iter()
            .find(|container| container.name == CONTAINER)
            .or(containers.first());
        let container_name = container
            .map(|container| container.name.clone())
            .unwrap_or_default();
        let unreachable_reason = unreachable_reason(pod, &container_name);
        Self {
            node: if pod.spec.node_name.is_empty() {
                Text::new(format!("pod/{name}"))
            } else {
                pod.spec.node_name.clone()
            },
            container: Container {
                namespace: namespace.to_owned(),
                pod: name.to_string(),
                name: container_name,
            },
            image: container
                .map(|container| container.image.clone())
                .unwrap_or_default(),
            is_dpu_host: pod
                .metadata
                .labels
                .get("mode")
                .is_some_and(|mode| mode == "dpu-host"),
            is_ready: status
                .conditions
                .iter()
                .any(|condition| condition.kind == "Ready" && condition.status == "True"),
            port: http_port(&pod.metadata.annotations.settings),
            unreachable_reason: unreachable_reason.map(Error::other),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            unready_pods: Vec::new(),
        }
    }

    /// When a node has several pods during an update, the highest-ranked one is queried.
    const fn rank(&self) -> Rank {
        Rank {
            is_running: self.unreachable_reason.is_none(),
            is_not_terminating: !self.is_terminating,
            is_ready: self.is_ready,
        }
    }
}

/// Explains why the agent's container cannot be queried; `None` if it can.
fn unreachable_reason(pod: &Pod, container_name: &str) -> Option<String> {
    if !is_kubernetes_name(&pod.metadata.name) {
        return Some("the agent's pod has an invalid name".to_owned());
    }
    if pod.spec.node_name.is_empty() {
        return Some("not scheduled to a node yet".to_owned());
    }
    // Kubernetes reports the state as a map with one key: `running`, `waiting` or `terminated`.
    let state = pod
        .status
        .container_statuses
        .iter()
        .find(|status| status.name == container_name)
        .and_then(|status| status.state.first_key_value());
    if state.is_some_and(|(state_name, _)| state_name == "running") {
        return None;
    }
    let reason = state
        .and_then(|(_, details)| details.reason.as_ref())
        .unwrap_or(&pod.status.phase);
    Some(format!("the agent's container is not running: {reason}"))
}

/// Parses the port from the `http = "127.0.0.1:PORT"` line written by the chart.
fn http_port(settings: &str) -> Option<u16> {
    let (_, address) = settings
        .lines()
        .filter_map(|line| line.split_once('='))
        .find(|(key, _)| key.trim() == "http")?;
    let (_, port) = address.trim().trim_matches(['"', '\'']).rsplit_once(':')?;
    port.parse().ok()
}

/// Returns the default namespaces to search for agents, in order: the OVN-Kubernetes namespaces,
/// the context namespace, `extra`, and the namespace created by the OpenShift instructions.
pub(crate) fn usual_namespaces<'a>(api: &'a Api, extra: Option<&'a str>) -> Vec<&'a str> {
    let mut namespaces = Vec::from(OVN_NAMESPACES);
    for namespace in [api.default_namespace()]
        .into_iter()
        .chain(extra)
        .chain(["neighsteer"])
    {
        if is_kubernetes_name(namespace) && !namespaces.contains(&namespace) {
            namespaces.push(namespace);
        }
    }
    namespaces
}

/// Returns the agents from the first namespace that has any, one per node and sorted by node name.
/// Fails if none are found.
///
/// Only the pod selector in `selection` is applied here, not the node filters.
pub(crate) async fn find(
    api: &Api,
    selection: &Selection,
    namespaces: &[impl AsRef<str>],
) -> anyhow::Result<Vec<Agent>> {
    let namespaces: Vec<_> = namespaces.iter().map(AsRef::as_ref).collect();
    let mut first_forbidden = None;
    for namespace in &namespaces {
        let mut agents = BTreeMap::<Text, Agent>::new();
        let query = Query {
            path: &format!("/api/v1/namespaces/{namespace}/pods"),
            selector: Some(&selection.selector),
            ..Query::default()
        };
        let request = api.list(query, |pod: Pod| {
            let agent = Agent::from_pod(&pod, namespace);
            let is_working = agent.is_ready && agent.unreachable_reason.is_none();
            let best = agents
                .entry(agent.node.clone())
                .or_insert_with(|| agent.clone());
            if !is_working && !agent.is_terminating {
                best.unready_pods.push(UnreadyPod::new(&pod));
            }
            if best.rank() < agent.rank() {
                let unready_pods = std::mem::take(&mut best.unready_pods);
                *best = Agent {
                    unready_pods,
                    ..agent
                };
            }
        });
        match request.await {
            Ok(()) if agents.is_empty() => {}
            Ok(()) => return Ok(agents.into_values().collect()),
            // Try the remaining namespaces, and report this only if they have no agents.
            Err(error @ Error::Forbidden { .. }) => {
                first_forbidden = first_forbidden.or(Some(error))
            }
            Err(error) => return Err(error).context("cannot list the agents' pods"),
        }
    }
    match first_forbidden {
        Some(error) => Err(error.into()),
        None => bail!(
            "no pod has the labels {} in {}: install the chart, or name the agents' namespace \
             with --agent-namespace; to check a cluster without agents, see \
             https://github.com/neighsteer/neighsteer/blob/main/docs/install.md#do-i-have-this-problem",
            selection.selector,
            namespaces.join(", ")
        ),
    }
}

/// Lists the names of nodes matching `selector`.
pub(super) async fn list_node_names(
    api: &Api,
    selector: Option<&str>,
) -> Result<BTreeSet<Text>, Error> {
    let query = Query {
        path: NODES,
        selector,
        only_metadata: true,
    };
    let mut nodes = BTreeSet::new();
    api.list(query, |node: Object| {
        nodes.insert(node.metadata.name);
    })
    .await?;
    Ok(nodes)
}

/// Returns the nodes matching both `--node` and `--node-selector`, or `None` (meaning all nodes) if
/// neither flag is set.
///
/// Fails if any `--node` is missing an agent, or if none of the selected nodes has one.
pub(super) async fn select_nodes(
    api: &Api,
    selection: &Selection,
    agents: &[Agent],
) -> anyhow::Result<Option<BTreeSet<Text>>> {
    let explicit_nodes: BTreeSet<_> = selection.nodes.iter().map(Text::new).collect();
    let has_agent = |node: &Text| {
        agents
            .binary_search_by(|agent| agent.node.cmp(node))
            .is_ok()
    };
    let missing = short_list(explicit_nodes.iter().filter(|node| !has_agent(node)));
    ensure!(missing.is_empty(), "there is no agent pod on {missing}");
    let Some(selector) = &selection.node_selector else {
        return Ok(if explicit_nodes.is_empty() {
            None
        } else {
            Some(explicit_nodes)
        });
    };
    let mut nodes = list_node_names(api, Some(selector))
        .await
        .context("cannot apply --node-selector")?;
    nodes.retain(|node| explicit_nodes.is_empty() || explicit_nodes.contains(node));
    ensure!(
        nodes.iter().any(has_agent),
        "there is no agent pod on a selected node with the labels {selector}"
    );
    Ok(Some(nodes))
}
