//! Finds the pods and DaemonSets that keep a rollout from being complete. The agents' answers
//! cannot show these, because the old agent keeps the node while a new pod fails beside it.

use neighsteer_contract::text::Text;

use super::Fleet;
use crate::api::{
    Error, Query,
    objects::{DaemonSet, Pod},
};

/// Where a DaemonSet's pod names its node before it is scheduled.
const NODE_IN_AFFINITY: &str = "/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution\
    /nodeSelectorTerms/0/matchFields/0/values/0";

/// An agent's pod that is not ready.
#[derive(Clone, Debug)]
pub(super) struct UnreadyPod {
    node: Text,
    description: Text,
}

impl UnreadyPod {
    pub(super) fn new(pod: &Pod) -> Self {
        let planned_node = pod.spec.affinity.pointer(NODE_IN_AFFINITY);
        let node = match &*pod.spec.node_name {
            "" => planned_node
                .and_then(|node| node.as_str())
                .unwrap_or("no node"),
            node => node,
        };
        let (state, message) = pod_state(pod);
        let name = &pod.metadata.name;
        let summary = format!("pod {name} on {node} is not ready ({state})");
        Self {
            node: Text::new(node),
            description: Text::new(match message.trim().lines().next_back() {
                Some(last_line) => format!("{summary}: {last_line}"),
                None => summary,
            }),
        }
    }
}

/// Returns the pod's state as `kubectl get pods` names it, and the message that explains it.
fn pod_state(pod: &Pod) -> (&str, &str) {
    let status = &pod.status;
    for container in status
        .init_container_statuses
        .iter()
        .chain(&status.container_statuses)
    {
        if let Some(state) = container.state.values().next()
            && let Some(reason) = state.reason.as_deref()
            && reason != "Completed"
        {
            let crash = container.last_state.get("terminated");
            let crash = crash.filter(|_| reason == "CrashLoopBackOff");
            return (reason, &crash.unwrap_or(state).message);
        }
    }
    let mut conditions = status.conditions.iter();
    let scheduling = conditions.find(|condition| condition.kind == "PodScheduled");
    (
        &status.phase,
        scheduling.map_or("", |condition| condition.message.as_str()),
    )
}

/// Says what the DaemonSet's controller still has to do, if anything.
fn remaining_work(set: &DaemonSet) -> Option<Text> {
    let desired = set.status.desired_number_scheduled;
    let updated = set.status.updated_number_scheduled;
    let available = set.status.number_available;
    let work = if set.status.observed_generation < set.metadata.generation {
        "has not begun its update".to_owned()
    } else if updated < desired && set.spec.update_strategy.kind != "OnDelete" {
        format!("has updated {updated} of {desired} nodes")
    } else if available < desired {
        format!("has a ready pod on {available} of {desired} nodes")
    } else {
        return None;
    };
    Some(Text::new(format!("DaemonSet {} {work}", set.metadata.name)))
}

impl Fleet {
    /// Describes the pods of the selected nodes that are not ready, or end without a successor.
    pub(crate) fn unready_pods(&self) -> Vec<Text> {
        let pods = self.agents.iter().flat_map(|agent| &agent.unready_pods);
        let ending = self.agents().filter(|agent| agent.is_terminating);
        pods.filter(|pod| self.is_selected(&pod.node))
            .map(|pod| pod.description.clone())
            .chain(ending.map(|agent| {
                Text::new(format!(
                    "pod {} on {} is terminating",
                    agent.container.pod, agent.node
                ))
            }))
            .collect()
    }

    /// Describes the DaemonSets whose rollout is not complete. Between two batches of nodes, all
    /// pods are ready. A DaemonSet's counts say nothing about selected nodes.
    pub(crate) async fn unfinished_daemon_sets(&self, selector: &str) -> Result<Vec<Text>, Error> {
        let mut unfinished = Vec::new();
        if let (None, Some(agent)) = (&self.selected_nodes, self.agents.first()) {
            let namespace = &agent.container.namespace;
            let query = Query {
                path: &format!("/apis/apps/v1/namespaces/{namespace}/daemonsets"),
                selector: Some(selector),
                ..Query::default()
            };
            let add = |set: DaemonSet| unfinished.extend(remaining_work(&set));
            self.api.list(query, add).await?;
        }
        Ok(unfinished)
    }
}
