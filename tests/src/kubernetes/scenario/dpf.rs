//! Tests the manifests in deploy/dpf by installing the chart with the values and Secret that DPF
//! would generate from them.
//!
//! A single cluster acts as both the host cluster and the DPU cluster. The pod's service account
//! has no permissions, so the agent must use the token from the Secret to read Nodes.
//!
//! DPF (NVIDIA's DOCA Platform Framework) deploys services on DPUs, the smart NICs that run Open
//! vSwitch for their hosts.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{
    context::{KUBECTL, StepContext},
    docs, rollout,
};
use crate::{
    kubernetes::{network::API_SERVER, wait::retry_until},
    lab::BRIDGE,
};

const SERVICE: &str = include_str!("../../../../deploy/dpf/service.yaml");
const ROLES: &str = "--filename deploy/dpf/hosts-rbac.yaml";
/// A veth standing in for the host representor. It can't be discovered through sysfs, so it is
/// configured explicitly.
const REPRESENTOR: &str = "pf0hpf";
const DPF_KUBECTL: &str = "kubectl --namespace dpf-operator-system";

pub(super) fn install(context: &StepContext) -> Result<()> {
    // The first node acts as the DPU, and the last node as that DPU's host.
    let node = context.cluster.first_node()?;
    let user = &context.cluster.user;

    // The first YAML document requests credentials. Create them as DPF would.
    let (request_yaml, service_yaml) = SERVICE
        .split_once("\n---\n")
        .context("service.yaml has no DPUService document")?;
    let request: Value = serde_saphyr::from_str(request_yaml)?;
    let account = &request["spec"]["serviceAccount"]["name"];
    let secret = &request["spec"]["secret"]["name"];
    user.run(&format!(
        "kubectl create namespace dpf-operator-system
        {DPF_KUBECTL} create serviceaccount {account}
        kubectl apply {ROLES}
        {KUBECTL} create secret generic {secret} --from-literal TOKEN_FILE=$({DPF_KUBECTL} create token {account}) \
            --from-file KUBERNETES_CA_DATA=\"$HOME/../authority.pem\" \
            --from-literal KUBERNETES_SERVICE_HOST={API_SERVER} --from-literal KUBERNETES_SERVICE_PORT=443"
    ))?;

    // Take the DPUService's Helm values, and restrict the agent to one node.
    let mut spec = serde_saphyr::from_str::<Value>(service_yaml)?["spec"].take();
    let mut values = spec["helmChart"]["values"].take();
    values["serviceDaemonSet"] = spec["serviceDaemonSet"].take();
    let on_this_node = json!({ "matchExpressions": [
        { "key": "kubernetes.io/hostname", "operator": "In", "values": [node.name] },
    ] });
    values["serviceDaemonSet"]["nodeSelector"] = json!({ "nodeSelectorTerms": [on_this_node] });
    // Use the chart's default image instead of the manifest's placeholder registry.
    values["image"] = json!({});
    // Installation and removal must also work if the DaemonSet does not have its default name.
    values["fullnameOverride"] = json!("neighsteer-renamed");
    values["neighsteer-node"] = json!({ "settings": { "host-representor": [REPRESENTOR] } });
    fs::write(user.home().join("dpf.json"), values.to_string())?;

    let veth = format!("link add {REPRESENTOR} up type veth\n");
    node.lab.node_netns().ip(&veth)?;
    node.lab.vsctl(["add-port", BRIDGE, REPRESENTOR])?;

    // Make sure that no Node matches the chassis ID, forcing the agent to use the host's node name.
    let host_name = &context.cluster.last_node()?.name;
    user.run(&format!(
        "kubectl annotate node {} --overwrite k8s.ovn.org/node-chassis-id=other",
        node.name
    ))?;
    let external_id = format!("external_ids:host-k8s-nodename={host_name}");
    node.lab.vsctl(["set", "Open_vSwitch", ".", &external_id])?;

    user.run(&format!("{} --values ~/dpf.json", docs::INSTALL))?;
    context.run_documented(docs::WAIT_FOR_ROLLOUT)?;
    retry_until("the agent to read the host cluster's Nodes", || {
        let status = context.run_on_node(node, "status --output json")?.json()?;
        let kubernetes_status = &status["nodes"]["source"];
        let has_all_nodes = kubernetes_status["nodes"]["known"] == context.cluster.nodes.len();
        ensure!(
            status["mode"] == "dpu" && status["node"] == host_name.as_str() && has_all_nodes,
            "the agent reports the wrong mode, node name or node count: {status}"
        );
        Ok(())
    })?;

    // Removal starts with a Helm upgrade that rolls out pods which clean up the node.
    let [start_removal, ..] = docs::REMOVE;
    context.run_documented(start_removal)?;
    user.run(&format!(
        "{KUBECTL} rollout status daemonset neighsteer-renamed-dpu --timeout 6m"
    ))?;
    user.run(&format!(
        "kubectl delete {ROLES}; {DPF_KUBECTL} delete serviceaccount {account}; \
         {KUBECTL} delete secret {secret}"
    ))?;
    rollout::remove(context)
}
