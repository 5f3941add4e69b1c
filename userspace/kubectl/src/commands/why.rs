//! `why`: the agent's `why` on the pod's node, and on a few others.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use neighsteer_contract::why as contract;

use crate::{
    api::{Api, Error, objects::Pod},
    args::{Selection, Why, is_name},
    fleet::{Agent, Fleet, agents, port_forward_or_exec},
    merge::{
        Coverage,
        why::{Path, WhyReport},
    },
    text::Text,
};

const DEFAULT_NETWORK: &str = "default";

/// Returns the pod of `why` as `NAMESPACE/NAME`, and the cluster's agents.
///
/// `-n` names the pod's namespace. In release 0.1.0, `-n` named the agents' namespace; command lines that worked there keep that meaning.
pub(super) async fn locate(
    api: &Api,
    selection: &Selection,
    pod: &str,
) -> anyhow::Result<(String, Vec<Agent>)> {
    let pod = match pod.split_once('/') {
        // `kubectl get -o name` prints this form. A namespace may have that name too.
        Some((kind @ ("pod" | "pods"), name)) if !exists(api, kind, name).await => name,
        _ => pod,
    };
    let context_namespace = api.default_namespace();
    let named = selection.namespace.as_deref();
    let pod_namespace = pod.split_once('/').map(|(namespace, _)| namespace);
    let namespaces = match (selection.agent_namespace.as_deref(), named, pod_namespace) {
        (Some(agent_namespace), ..) => vec![agent_namespace],
        (None, Some(named), Some(pod_namespace)) if named != pod_namespace => vec![named],
        (None, Some(named), None) if named != context_namespace && is_name(context_namespace) => {
            if exists(api, context_namespace, pod).await
                && let Ok(agents) = agents::find(api, selection, &[named]).await
            {
                return Ok((format!("{context_namespace}/{pod}"), agents));
            }
            agents::usual_namespaces(api, Some(named))
        }
        _ => agents::usual_namespaces(api, named),
    };
    let agents = agents::find(api, selection, &namespaces).await?;
    if pod_namespace.is_some() {
        return Ok((pod.to_owned(), agents));
    }
    let namespace = named.unwrap_or(context_namespace);
    ensure!(is_name(namespace), "give the pod as NAMESPACE/POD");
    Ok((format!("{namespace}/{pod}"), agents))
}

/// Whether the user can get this pod.
async fn exists(api: &Api, namespace: &str, name: &str) -> bool {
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
        .context("give the pod as NAMESPACE/POD")?;
    let pod = Text::new(pod);
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let object = fleet.api.get::<Pod>(&path).await;
    let spec = object
        .with_context(|| format!("cannot get the pod {pod}"))?
        .spec;
    let node = spec.node_name;
    ensure!(!node.is_empty(), "the pod {pod} is not scheduled to a node");
    ensure!(
        !spec.host_network,
        "the pod {pod} uses the host's network, so no gateway router is on its path"
    );

    let agent = fleet.agent(&node);
    let agent = agent.with_context(|| format!("the pod {pod} is on {node}, which has no agent"))?;
    ensure!(
        !agent.is_dpu_host,
        "the pod {pod} is on {node}, the host of a DPU: run `neighsteer why` in the agent's pod on that DPU"
    );
    let path = fleet.one(agent, query_path(fleet, agent, &pod, args)).await;
    let path = match path {
        Err(Error::Forbidden { .. }) if !args.passive => {
            path.context("a probe needs exec; --passive sends none, and needs only port-forward")?
        }
        _ => path.with_context(|| node.to_string())?,
    };

    // Each probe is a broadcast, so only a few nodes take part, spread over all of them.
    let candidates: Vec<_> = fleet
        .agents_with_ovn()
        .filter(|other| other.node != node && other.is_ready)
        .collect();
    let step = (candidates.len() / args.others.max(1)).max(1);
    let sample = candidates.into_iter().step_by(step).take(args.others);
    // The name comes from a node, and must not be read as a flag on another one.
    let network = path
        .network
        .as_deref()
        .filter(|name| !name.starts_with('-'));
    let network = network.unwrap_or(DEFAULT_NETWORK);
    let query = async |agent: &Agent| match query_path(fleet, agent, network, args).await {
        // The network is not on every node, and an older agent does not know it by this name.
        Err(_) if network != DEFAULT_NETWORK => {
            query_path(fleet, agent, DEFAULT_NETWORK, args).await
        }
        result => result,
    };
    let mut others = BTreeMap::new();
    let merge = |agent: &Agent, path| {
        others.insert(agent.node.clone(), path);
    };
    let mut coverage = fleet.each(sample, query, merge).await?;
    coverage.answered += 1;
    Ok((WhyReport::new(args, (pod, node), path, others), coverage))
}

async fn query_path(fleet: &Fleet, agent: &Agent, from: &str, args: &Why) -> Result<Path, Error> {
    let address = args.address.to_string();
    let mut arguments = vec!["why", from, &address];
    if args.passive {
        arguments.push("--passive");
    }
    let by_exec = async { Ok(fleet.json::<contract::Why>(agent, &arguments).await?.0) };
    let why = if args.passive {
        let query = form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("from", from), ("address", &address)])
            .finish();
        port_forward_or_exec(fleet.get(agent, &format!("/why?{query}")), by_exec).await?
    } else {
        by_exec.await?
    };
    Ok(why.into())
}
