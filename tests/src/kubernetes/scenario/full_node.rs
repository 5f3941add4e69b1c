//! Tests upgrading on a full node, where a tenant pod has requested all the CPU not reserved by the
//! old agent.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{
    context::{KUBECTL, Mode, StepContext, check_first_pings},
    docs,
    rollout::IMAGE,
};
use crate::kubernetes::{node::Node, shape::POD, wait::retry_until};

/// The new pod must stay pending while the old agent keeps steering, then start once the documented
/// command frees up room. The tenant pod must not be evicted.
pub(super) fn upgrade(context: &StepContext) -> Result<()> {
    let node = context.cluster.last_node()?;
    let user = &context.cluster.user;
    let tenant = format!("kubectl --namespace {}", POD.namespace);
    let pod = cpu_filler_pod(context, node)?;
    user.run(&format!("echo '{pod}' | {tenant} create --filename -"))?;
    user.run_until_success(&format!("{tenant} wait --for condition=Ready pod/filler"))?;
    let old_pod = context.pod_name(node)?;

    context.run_documented(docs::UPGRADE)?;
    retry_until("the scheduler to find no room for a new pod", || {
        let reasons = format!("{KUBECTL} get pods --output 'jsonpath={{..conditions[*].message}}'");
        user.run_unchecked(&reasons)?
            .expect_output(&["Insufficient cpu", "preemptionPolicy=Never"])
    })?;
    ensure!(
        context.pod_name(node)? == old_pod,
        "the old pod was replaced"
    );
    check_first_pings(node)?;
    context.run_documented(&docs::MAKE_ROOM.replace("NODE", &node.name))?;
    context.expect_agents(Mode::Steer, IMAGE)?;

    let pod = user
        .run_unchecked(&format!("{tenant} get pod filler --output json"))?
        .json()?;
    let is_running =
        pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null();
    ensure!(is_running, "the tenant's pod was evicted: {pod}");
    user.run(&format!("{tenant} delete pod filler")).map(drop)
}

fn cpu_filler_pod(context: &StepContext, node: &Node) -> Result<Value> {
    let line = format!("kubectl get node {} --output json", node.name);
    let allocatable =
        millicores(&context.cluster.user.run_unchecked(&line)?.json()?["status"]["allocatable"])?;
    let agent = millicores(&context.pod(node)?["spec"]["containers"][0]["resources"]["requests"])?;
    let requests = json!({ "cpu": format!("{}m", allocatable - agent) });
    Ok(json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "filler" },
        "spec": {
            "nodeName": node.name, "terminationGracePeriodSeconds": 1,
            "containers": [{ "name": "filler", "image": "pause:lab", "resources": { "requests": requests } }],
        },
    }))
}

fn millicores(resources: &Value) -> Result<u64> {
    let cpu = resources["cpu"].as_str().context("missing CPU quantity")?;
    Ok(match cpu.strip_suffix('m') {
        Some(millicores) => millicores.parse()?,
        None => cpu.parse::<u64>()? * 1000,
    })
}
