//! Finds the agents: one pod for each node.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};

use crate::{
    api::{
        Api, Container, Error, Query,
        objects::{NODES, Object, Pod},
    },
    args::{Selection, is_name},
    text::{Text, names},
};

/// The namespaces in which OVN-Kubernetes runs. There is no cluster-wide search: any tenant can give a pod our label.
const NAMESPACES: [&str; 2] = ["ovn-kubernetes", "openshift-ovn-kubernetes"];
/// The name that the chart gives to the agent's container.
const CONTAINER: &str = "agent";

/// The agent of a node.
#[derive(Clone, Debug)]
pub(crate) struct Agent {
    pub(crate) node: Text,
    pub(crate) container: Container,
    pub(crate) image: Text,
    /// Whether the node is the host of a DPU, which has no Open vSwitch, and so no neighbours or incidents.
    pub(crate) is_dpu_host: bool,
    pub(crate) is_ready: bool,
    /// The agent's HTTP port on the node's loopback; `None` if the pod's settings annotation names none.
    pub(super) port: Option<u16>,
    /// Why the agent's pod cannot be queried, by exec or by port-forward; `None` if it can.
    pub(super) obstacle: Option<Error>,
    is_terminating: bool,
}

impl Agent {
    fn from_pod(pod: &Pod, namespace: &str) -> Self {
        let name = &pod.metadata.name;
        let status = &pod.status;
        let containers = &pod.spec.containers;
        let container = containers
            .iter()
            .find(|container| container.name == CONTAINER);
        let container = container.or(containers.first());
        let container_name = container
            .map(|container| container.name.clone())
            .unwrap_or_default();
        let mut statuses = status.container_statuses.iter();
        let state = statuses.find(|status| status.name == container_name);
        let obstacle = match state.and_then(|status| status.state.first_key_value()) {
            _ if !is_name(name) => Some("the agent's pod has an invalid name".to_owned()),
            _ if pod.spec.node_name.is_empty() => Some("not scheduled to a node yet".to_owned()),
            Some((state, _)) if state == "running" => None,
            state => {
                let reason = state.and_then(|(_, state)| state.reason.as_ref());
                let reason = reason.unwrap_or(&status.phase);
                Some(format!("the agent's container is not running: {reason}"))
            }
        };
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
            obstacle: obstacle.map(Error::other),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
        }
    }

    /// Ranks the pod by: running, not terminating, ready. Of the pods that a node has during an update, the highest rank is queried.
    const fn rank(&self) -> [bool; 3] {
        [self.obstacle.is_none(), !self.is_terminating, self.is_ready]
    }
}

/// The port in the line `http = "127.0.0.1:PORT"` that the chart writes.
fn http_port(settings: &str) -> Option<u16> {
    let mut pairs = settings.lines().filter_map(|line| line.split_once('='));
    let (_, address) = pairs.find(|(key, _)| key.trim() == "http")?;
    let (_, port) = address.trim().trim_matches(['"', '\'']).rsplit_once(':')?;
    port.parse().ok()
}

/// The namespaces that are searched for agents unless the user names one: OVN-Kubernetes', the context's, `last`,
/// then the one that the manual creates on OpenShift.
pub(crate) fn usual_namespaces<'a>(api: &'a Api, last: Option<&'a str>) -> Vec<&'a str> {
    let mut namespaces = Vec::from(NAMESPACES);
    for namespace in [api.default_namespace()]
        .into_iter()
        .chain(last)
        .chain(["neighsteer"])
    {
        if is_name(namespace) && !namespaces.contains(&namespace) {
            namespaces.push(namespace);
        }
    }
    namespaces
}

/// The agents of the first namespace that has any, one for each node and sorted by node; fails if there are none.
/// Only the pod selector of `selection` applies, not its choice of nodes.
pub(crate) async fn find(
    api: &Api,
    selection: &Selection,
    namespaces: &[impl AsRef<str>],
) -> anyhow::Result<Vec<Agent>> {
    let namespaces: Vec<_> = namespaces.iter().map(AsRef::as_ref).collect();
    let mut forbidden = None;
    for namespace in &namespaces {
        let mut agents = BTreeMap::<Text, Agent>::new();
        let query = Query {
            path: &format!("/api/v1/namespaces/{namespace}/pods"),
            selector: Some(&selection.selector),
            ..Query::default()
        };
        let listed = api.list(query, |pod: Pod| {
            let agent = Agent::from_pod(&pod, namespace);
            if agents
                .get(&agent.node)
                .is_none_or(|known| known.rank() < agent.rank())
            {
                agents.insert(agent.node.clone(), agent);
            }
        });
        match listed.await {
            Ok(()) if agents.is_empty() => {}
            Ok(()) => return Ok(agents.into_values().collect()),
            Err(error @ Error::Forbidden { .. }) => forbidden = forbidden.or(Some(error)),
            Err(error) => return Err(error).context("cannot list the agents' pods"),
        }
    }
    match forbidden {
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

/// The names of the nodes that have these labels.
pub(super) async fn nodes(api: &Api, selector: Option<&str>) -> Result<BTreeSet<Text>, Error> {
    let query = Query {
        path: NODES,
        selector,
        only_metadata: true,
    };
    let mut nodes = BTreeSet::new();
    let listed = api.list(query, |node: Object| {
        nodes.insert(node.metadata.name);
    });
    listed.await.map(|()| nodes)
}

/// The nodes that match both `--node` and `--node-selector`; `None` without either flag, which means all nodes.
/// Fails if a node of `--node` has no agent, or if no selected node has one.
pub(super) async fn selected(
    api: &Api,
    selection: &Selection,
    agents: &[Agent],
) -> anyhow::Result<Option<BTreeSet<Text>>> {
    let named: BTreeSet<_> = selection.nodes.iter().map(Text::new).collect();
    let has_agent = |node: &Text| {
        agents
            .binary_search_by(|agent| agent.node.cmp(node))
            .is_ok()
    };
    let missing = names(named.iter().filter(|node| !has_agent(node)), false);
    ensure!(missing.is_empty(), "no agent's pod is on {missing}");
    let Some(selector) = &selection.node_selector else {
        return Ok(if named.is_empty() { None } else { Some(named) });
    };
    let nodes = nodes(api, Some(selector)).await;
    let mut nodes = nodes.context("cannot apply --node-selector")?;
    nodes.retain(|node| named.is_empty() || named.contains(node));
    ensure!(
        nodes.iter().any(has_agent),
        "no agent's pod is on a selected node with the labels {selector}"
    );
    Ok(Some(nodes))
}
