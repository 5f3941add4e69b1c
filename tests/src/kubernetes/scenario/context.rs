//! Shared context and assertions for the scenario steps. Agent state is verified independently of
//! the plugin, using `kubectl exec` and by inspecting each node's bridge.

use std::{collections::BTreeSet, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use neighsteer_ovn::steering::plan::COOKIE;
use serde_json::Value;

use super::docs;
use crate::{
    kubernetes::{
        cluster::Cluster, node::Node, shape::TENANT, user::CommandOutput, wait::retry_until,
    },
    lab::{BRIDGE, GATEWAY_IPV4, GATEWAY_IPV6, Network},
};

pub(super) const KUBECTL: &str = "kubectl --namespace ovn-kubernetes";

/// The mode that an agent is expected to run in.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mode {
    Observe,
    Steer,
}

/// The context that is passed to every step.
pub(super) struct StepContext<'a> {
    pub(super) cluster: &'a Cluster,
    /// The run's directory, which holds the transcript and the last release.
    pub(super) folder: &'a Path,
    /// Each node's inventory (one line per flow, port flag, pin and so on) before the first step.
    pub(super) initial_snapshots: Vec<BTreeSet<String>>,
}

impl StepContext<'_> {
    /// Runs a command from the documentation.
    pub(super) fn run_documented(&self, command: &str) -> Result<()> {
        self.cluster.user.run(&docs::expand(command)).map(drop)
    }

    /// Runs `kubectl neighsteer`.
    pub(super) fn run_plugin(&self, arguments: &str) -> Result<CommandOutput> {
        self.cluster
            .user
            .run_unchecked(&format!("kubectl neighsteer {arguments}"))
    }

    /// Fetches the agent's Pod object for `node`.
    pub(super) fn pod(&self, node: &Node) -> Result<Value> {
        let name = &node.name;
        let line =
            format!("{KUBECTL} get pods --field-selector spec.nodeName={name} --output json");
        let mut pods = self
            .cluster
            .user
            .run_unchecked(&line)?
            .expect_exit(0)?
            .json()?;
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

    /// Runs `neighsteer` in the agent pod on `node`.
    pub(super) fn run_on_node(&self, node: &Node, arguments: &str) -> Result<CommandOutput> {
        let pod = self.pod_name(node)?;
        self.cluster
            .user
            .run_unchecked(&format!("{KUBECTL} exec {pod} -- neighsteer {arguments}"))
    }

    /// Waits until the agent on `node` is healthy, has discovered all nodes and is in the expected
    /// mode. Then checks that it has never restarted and that pods can reach the gateway.
    pub(super) fn expect_agent(&self, node: &Node, mode: Mode) -> Result<()> {
        let name = &node.name;
        let steers = mode == Mode::Steer;
        let verb = if steers { "steer" } else { "observe" };
        retry_until(&format!("the agent on {name} to {verb}"), || {
            let output = self.run_on_node(node, "status --output json")?;
            let status = output.expect_exit(0)?.json()?;

            // `steering_gate` shows whether steering is enabled. The datapath has a mode once the
            // eBPF program is attached.
            let is_ready = status["steering_gate"] == steers
                && status["steering"][0]["converged"] == true
                && status["datapath"][0]["mode"].is_string()
                && status["nodes"]["source"]["nodes"]["known"] == self.cluster.nodes.len();
            ensure!(is_ready, "the agent is not ready: {status}");

            let our_cookie = format!("cookie={COOKIE}");
            let has_flows = node
                .lab
                .flows(BRIDGE)?
                .iter()
                .any(|flow| flow.contains(&our_cookie));
            ensure!(
                has_flows == steers,
                "the flows on {BRIDGE} do not match the reported status"
            );
            Ok(())
        })?;
        let pod = self.pod(node)?;
        let restarts = &pod["status"]["containerStatuses"][0]["restartCount"];
        ensure!(
            restarts == 0,
            "the agent on {name} restarted {restarts} times"
        );
        check_first_pings(node)
    }

    /// Waits for the rollout to finish, then checks that every node runs `image` and passes
    /// [`Self::expect_agent`].
    pub(super) fn expect_agents(&self, mode: Mode, image: &str) -> Result<()> {
        self.run_documented(docs::WAIT_FOR_ROLLOUT)?;
        for node in &self.cluster.nodes {
            self.expect_agent(node, mode)?;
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

/// Clears the node's MAC bindings and checks that each pod's first ping to the gateway succeeds.
pub(super) fn check_first_pings(node: &Node) -> Result<()> {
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
