//! Implements `why`, which diagnoses a pod's path to an address on its own node and then on a few
//! other nodes for comparison.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use neighsteer_contract::{text::Text, why as contract};

use crate::{
    api::{Api, Error, objects::Pod},
    args::{Selection, Why, is_kubernetes_name},
    fleet::{
        Fleet,
        agents::{self, Agent},
        port_forward_or_exec,
    },
    merge::{
        Coverage,
        why::{PathDiagnosis, WhyReport},
    },
};

const DEFAULT_NETWORK: &str = "default";

/// Resolves the pod argument to `NAMESPACE/NAME` and finds the cluster's agents.
///
/// `-n` selects the pod's namespace, unless it can only mean that of the agents, as it does for the
/// other commands.
pub(super) async fn locate(
    api: &Api,
    selection: &Selection,
    pod: &str,
) -> anyhow::Result<(String, Vec<Agent>)> {
    let pod = match pod.split_once('/') {
        // Accept `pod/NAME` as printed by `kubectl get -o name`, unless the prefix turns out to be
        // the pod's namespace.
        Some((kind @ ("pod" | "pods"), name)) if !pod_exists(api, kind, name).await => name,
        _ => pod,
    };
    let context_namespace = api.default_namespace();
    let flag_namespace = selection.namespace.as_deref();
    let pod_namespace = pod.split_once('/').map(|(namespace, _)| namespace);

    // With a bare pod name, `-n` is ambiguous. It is the agents' namespace if that finds both the
    // pod and the agents.
    if selection.agent_namespace.is_none()
        && pod_namespace.is_none()
        && let Some(flag_namespace) = flag_namespace
        && flag_namespace != context_namespace
        && is_kubernetes_name(context_namespace)
        && pod_exists(api, context_namespace, pod).await
        && let Ok(agents) = agents::find(api, selection, &[flag_namespace]).await
    {
        return Ok((format!("{context_namespace}/{pod}"), agents));
    }

    let agent_namespaces = if let Some(agent_namespace) = selection.agent_namespace.as_deref() {
        vec![agent_namespace]
    } else if let Some(flag_namespace) = flag_namespace
        && let Some(pod_namespace) = pod_namespace
        && flag_namespace != pod_namespace
    {
        // The pod names a different namespace, so `-n` must refer to the agents.
        vec![flag_namespace]
    } else {
        agents::usual_namespaces(api, flag_namespace)
    };
    let agents = agents::find(api, selection, &agent_namespaces).await?;
    if pod_namespace.is_some() {
        return Ok((pod.to_owned(), agents));
    }
    let namespace = flag_namespace.unwrap_or(context_namespace);
    ensure!(
        is_kubernetes_name(namespace),
        "specify the pod as NAMESPACE/POD"
    );
    Ok((format!("{namespace}/{pod}"), agents))
}

/// Returns `true` if the pod exists and the user can read it.
async fn pod_exists(api: &Api, namespace: &str, name: &str) -> bool {
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    api.get::<Pod>(&path).await.is_ok()
}

pub(super) async fn run(
    fleet: &Fleet,
    pod: &str,
    args: &Why,
) -> anyhow::Result<(WhyReport, Coverage)> {
    let (namespace, name) = pod
        .split_once('/')
        .context("specify the pod as NAMESPACE/POD")?;
    let pod = Text::new(pod);
    let pod_url = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let spec = fleet
        .api
        .get::<Pod>(&pod_url)
        .await
        .with_context(|| format!("cannot get the pod {pod}"))?
        .spec;
    let node = spec.node_name;
    ensure!(!node.is_empty(), "the pod {pod} is not scheduled to a node");
    ensure!(
        !spec.host_network,
        "the pod {pod} uses the host's network, so no gateway router is on its path"
    );

    let agent = fleet
        .agent(&node)
        .with_context(|| format!("the pod {pod} is on {node}, which has no agent"))?;
    ensure!(
        !agent.is_dpu_host,
        "the pod {pod} is on {node}, the host of a DPU: run `neighsteer why` in the agent's pod on that DPU"
    );
    let result = fleet
        .query_one(agent, diagnose_path(fleet, agent, &pod, args))
        .await;
    let diagnosis = match result {
        Err(Error::Forbidden { .. }) if !args.passive => {
            result.context("probing needs exec permission; --passive needs only port-forward")?
        }
        _ => result.with_context(|| node.to_string())?,
    };

    // Every probe is a broadcast, so only query a small, evenly spaced sample of nodes.
    let candidates: Vec<_> = fleet
        .agents_with_ovn()
        .filter(|other| other.node != node && other.is_ready)
        .collect();
    let step = (candidates.len() / args.others.max(1)).max(1);
    let sample = candidates.into_iter().step_by(step).take(args.others);
    // The other nodes don't have the pod, so they start from its network. That name was supplied by
    // a node, so make sure that it can't be parsed as a flag.
    let network = diagnosis
        .network
        .as_deref()
        .filter(|name| !name.starts_with('-'))
        .unwrap_or(DEFAULT_NETWORK);
    let query = async |agent: &Agent| match diagnose_path(fleet, agent, network, args).await {
        // The network may not exist on this node.
        Err(_) if network != DEFAULT_NETWORK => {
            diagnose_path(fleet, agent, DEFAULT_NETWORK, args).await
        }
        result => result,
    };
    let mut others = BTreeMap::new();
    let merge = |agent: &Agent, diagnosis| {
        others.insert(agent.node.clone(), diagnosis);
    };
    let mut coverage = fleet.query_each(sample, query, merge).await?;
    // Count the pod's own node too.
    coverage.answered += 1;
    Ok((WhyReport::new(args, pod, node, diagnosis, others), coverage))
}

/// Runs `why` on one node. `from` names a pod or a network.
async fn diagnose_path(
    fleet: &Fleet,
    agent: &Agent,
    from: &str,
    args: &Why,
) -> Result<PathDiagnosis, Error> {
    let address = args.address.to_string();
    let mut arguments = vec!["why", from, &address];
    if args.passive {
        arguments.push("--passive");
    }
    let via_exec = async {
        let (why, _exit_code) = fleet.exec_json::<contract::Why>(agent, &arguments).await?;
        Ok(why)
    };
    let why = if args.passive {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("from", from), ("address", &address)])
            .finish();
        port_forward_or_exec(fleet.http_get(agent, &format!("/why?{query}")), via_exec).await?
    } else {
        via_exec.await?
    };
    if why.network.is_none() && why.verdict.is_none() {
        return Err(Error::TooOld);
    }
    Ok(why.into())
}
