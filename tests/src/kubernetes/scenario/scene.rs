//! What the agents do, found out without the plugin: by `kubectl exec`, and on the nodes' bridges.

use std::{collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use neighsteer::plan::COOKIE;
use serde_json::Value;

use super::{docs, false_alarm};
use crate::{
    kubernetes::{cluster::Cluster, node::Node, shape::TENANT, user::CommandOutput, wait::until},
    lab::{BRIDGE, GATEWAY_IPV4, GATEWAY_IPV6, Network},
};

pub(super) const KUBECTL: &str = "kubectl --namespace ovn-kubernetes";

/// The context that is passed to every step.
pub(super) struct Scene<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) folder: &'a Path,
    /// Each node's inventory before the first step.
    pub(super) before: Vec<BTreeSet<String>>,
}

impl Scene<'_> {
    /// Runs a command of the docs.
    pub(super) fn follow_docs(&self, command: &str) -> Result<()> {
        self.cluster.user.run(&docs::typed(command)).map(drop)
    }

    /// Runs `kubectl neighsteer`.
    pub(super) fn plugin(&self, arguments: &str) -> Result<CommandOutput> {
        self.cluster
            .user
            .attempt(&format!("kubectl neighsteer {arguments}"))
    }

    /// The Pod object of a node's agent.
    pub(super) fn pod(&self, node: &Node) -> Result<Value> {
        let name = &node.name;
        let line =
            format!("{KUBECTL} get pods --field-selector spec.nodeName={name} --output json");
        let mut pods = self.cluster.user.attempt(&line)?.ending_with(0)?.json()?;
        match pods["items"].as_array_mut().map(Vec::as_mut_slice) {
            Some([pod]) => Ok(pod.take()),
            _ => anyhow::bail!("{name} does not have exactly one agent"),
        }
    }

    pub(super) fn pod_name(&self, node: &Node) -> Result<String> {
        let pod = self.pod(node)?;
        let name = pod["metadata"]["name"].as_str();
        name.map(str::to_owned).context("a pod has no name")
    }

    /// Runs `neighsteer` in the pod of a node's agent.
    pub(super) fn on_node(&self, node: &Node, arguments: &str) -> Result<CommandOutput> {
        let pod = self.pod_name(node)?;
        self.cluster
            .user
            .attempt(&format!("{KUBECTL} exec {pod} -- neighsteer {arguments}"))
    }

    /// Waits until a node's agent is healthy, knows all nodes, and steers or not. The agent may not have been restarted, and the pods
    /// must reach the gateway.
    pub(super) fn expect_agent(&self, node: &Node, steers: bool) -> Result<()> {
        let name = &node.name;
        let mode = if steers { "steer" } else { "observe" };
        until(&format!("the agent of {name} to {mode}"), || {
            let ran = self.on_node(node, "status --output json")?;
            let status = ran.json()?;
            if ran.code == Some(1) && status["version"] == false_alarm::EARLIER_VERSION {
                false_alarm::ensure_only_problem(&self.on_node(node, "status")?.stdout)?;
            } else {
                ran.ending_with(0)?;
            }
            let is_right = status["steering_gate"] == steers
                && status["steering"][0]["converged"] == true
                && status["datapath"][0]["mode"].is_string()
                && status["nodes"]["source"]["nodes"]["known"] == self.cluster.nodes.len();
            ensure!(is_right, "{status}");
            let our_cookie = format!("cookie={COOKIE}");
            let has_flows = node
                .lab
                .flows(BRIDGE)?
                .iter()
                .any(|flow| flow.contains(&our_cookie));
            ensure!(
                has_flows == steers,
                "the flows of {BRIDGE} do not fit its status"
            );
            Ok(())
        })?;
        let pod = self.pod(node)?;
        let restarts = &pod["status"]["containerStatuses"][0]["restartCount"];
        ensure!(
            restarts == 0,
            "the restart count of the agent of {name} is {restarts}"
        );
        first_pings_arrive(node)
    }

    /// Waits for the rollout. Then each node must pass [`Self::expect_agent`], and run this image.
    pub(super) fn expect_agents(&self, steer: bool, image: &str) -> Result<()> {
        self.follow_docs(docs::WAIT)?;
        for node in &self.cluster.nodes {
            self.expect_agent(node, steer)?;
            let actual_image = &self.pod(node)?["spec"]["containers"][0]["image"];
            ensure!(
                actual_image == image,
                "{} runs {actual_image}, not {image}",
                node.name
            );
        }
        Ok(())
    }
}

/// Deletes a node's MAC bindings. The first echo request of each pod must then get its reply.
pub(super) fn first_pings_arrive(node: &Node) -> Result<()> {
    node.lab.clear_mac_bindings()?;
    node.lab.sync_datapath()?;
    for network in [TENANT, Network::DEFAULT] {
        for gateway in [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()] {
            let reply = node.lab.ping(network, gateway, Duration::from_secs(20))?;
            let network = network.name();
            let node = &node.name;
            ensure!(
                reply.is_some(),
                "the pod of {network} on {node} got no reply from {gateway}"
            );
        }
    }
    Ok(())
}
