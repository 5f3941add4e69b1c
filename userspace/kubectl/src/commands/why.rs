//! `why`: the agent's `why` on the pod's node, and on a few others.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};

use crate::{
    answers,
    api::{Error, objects::Pod},
    args::{Why, is_name},
    fleet::{Agent, Fleet},
    merge::{
        Coverage,
        why::{Path, WhyReport},
    },
    text::Text,
};

const DEFAULT_NETWORK: &str = "default";

pub(super) async fn run(fleet: &Fleet, args: &Why) -> anyhow::Result<(WhyReport, Coverage)> {
    let own = (fleet.api.default_namespace(), &*args.pod);
    let (namespace, name) = args.pod.split_once('/').unwrap_or(own);
    ensure!(is_name(namespace), "give the pod as NAMESPACE/POD");
    let pod = Text::new(format!("{namespace}/{name}"));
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
    let path = fleet.one(agent, follow(fleet, agent, &pod, args)).await;
    let path = path.with_context(|| node.to_string())?;

    // Each probe is a broadcast, so only a few nodes take part, spread over all of them.
    let candidates = fleet
        .observers()
        .filter(|it| it.node != node && it.is_ready);
    let candidates = Vec::from_iter(candidates);
    let step = (candidates.len() / args.others.max(1)).max(1);
    let sample = candidates.into_iter().step_by(step).take(args.others);
    // The name comes from a node, and must not be read as a flag on another one.
    let network = path.network.as_deref().filter(|it| !it.starts_with('-'));
    let network = network.unwrap_or(DEFAULT_NETWORK);
    let query = async |agent: &Agent| match follow(fleet, agent, network, args).await {
        // The network is not on every node, and an older agent does not know it by this name.
        Err(_) if network != DEFAULT_NETWORK => follow(fleet, agent, DEFAULT_NETWORK, args).await,
        result => result,
    };
    let mut others = BTreeMap::new();
    let merge = |agent: &Agent, path| drop(others.insert(agent.node.clone(), path));
    let mut coverage = fleet.each(sample, query, merge).await?;
    coverage.answered += 1;
    Ok((WhyReport::new(args, (pod, node), path, others), coverage))
}

async fn follow(fleet: &Fleet, agent: &Agent, from: &str, args: &Why) -> Result<Path, Error> {
    let address = args.address.to_string();
    let mut arguments = vec!["why", from, &address];
    arguments.extend(args.passive.then_some("--passive"));
    let (why, _): (answers::Why, _) = fleet.json(agent, &arguments, None).await?;
    Ok(why.into())
}
