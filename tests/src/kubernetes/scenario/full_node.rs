//! An upgrade while a tenant's pod has all of a node's CPU that the old agent leaves.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{
    docs,
    rollout::IMAGE,
    scene::{KUBECTL, Scene, first_pings_arrive},
};
use crate::kubernetes::{node::Node, shape::POD, wait::until};

/// The new pod must wait while the old agent steers, and start after the manual's command. The tenant's pod must stay.
pub(super) fn upgrade(scene: &Scene) -> Result<()> {
    let node = scene.cluster.last()?;
    let user = &scene.cluster.user;
    let tenant = format!("kubectl --namespace {}", POD.0);
    let pod = filler(scene, node)?;
    user.run(&format!("echo '{pod}' | {tenant} create --filename -"))?;
    user.until(&format!("{tenant} wait --for condition=Ready pod/filler"))?;
    let old = scene.pod_name(node)?;

    scene.follow_docs(docs::UPGRADE)?;
    until("the scheduler to find no room for a new pod", || {
        let reasons = format!("{KUBECTL} get pods --output 'jsonpath={{..conditions[*].message}}'");
        user.attempt(&reasons)?
            .printing(&["Insufficient cpu", "preemptionPolicy=Never"])
    })?;
    ensure!(scene.pod_name(node)? == old, "the old pod was replaced");
    first_pings_arrive(node)?;
    scene.follow_docs(&docs::MAKE_ROOM.replace("NODE", &node.name))?;
    scene.expect_agents(true, IMAGE)?;

    let pod = user
        .attempt(&format!("{tenant} get pod filler --output json"))?
        .json()?;
    let runs =
        pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null();
    ensure!(runs, "the tenant's pod was evicted: {pod}");
    user.run(&format!("{tenant} delete pod filler")).map(drop)
}

fn filler(scene: &Scene, node: &Node) -> Result<Value> {
    let line = format!("kubectl get node {} --output json", node.name);
    let all = millicores(&scene.cluster.user.attempt(&line)?.json()?["status"]["allocatable"])?;
    let agent = millicores(&scene.pod(node)?["spec"]["containers"][0]["resources"]["requests"])?;
    let requests = json!({ "cpu": format!("{}m", all - agent) });
    Ok(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "filler" },
        "spec": {
            "nodeName": node.name, "terminationGracePeriodSeconds": 1,
            "containers": [{ "name": "filler", "image": "pause:lab", "resources": { "requests": requests } }],
        },
    }))
}

fn millicores(resources: &Value) -> Result<u64> {
    let cpu = resources["cpu"].as_str().context("no quantity of CPU")?;
    Ok(match cpu.strip_suffix('m') {
        Some(millicores) => millicores.parse()?,
        None => cpu.parse::<u64>()? * 1000,
    })
}
