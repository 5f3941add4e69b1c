//! Brings up the test cluster: starts the labs, control plane and kubelets, then creates the
//! initial Kubernetes objects.

use std::path::Path;

use anyhow::{Context as _, Result};

use super::{
    files, machine,
    network::Switches,
    node::Node,
    record::ResourceRecord,
    shape::{ClusterSpec, POD, TENANT},
    user::User,
};
use crate::demo::Progress;

/// A running cluster. Dropping it stops its processes; call [`ResourceRecord::tear_down_cluster`] to clean up
/// the remaining resources.
pub(super) struct Cluster {
    pub(super) nodes: Vec<Node>,
    pub(super) switches: Switches,
    pub(super) user: User,
}

impl Cluster {
    /// Number of progress steps reported by [`Cluster::start`].
    pub(super) const STEPS: u64 = 3;

    /// Starts a cluster and waits until all nodes are ready. Every resource is tracked in the
    /// [`ResourceRecord`], even if startup fails.
    pub(super) fn start(
        directory: &Path,
        spec: &ClusterSpec,
        progress: &mut Progress,
    ) -> Result<Self> {
        let mut record = ResourceRecord::create(directory)?;
        progress.step(format_args!("starting {} lab nodes", spec.nodes));
        let mut nodes = Vec::new();
        for number in 1..=spec.nodes {
            nodes.push(Node::start(number, spec, &mut record)?);
        }
        let first = nodes.first().context("the cluster has no nodes")?;
        let last = nodes.last().context("the cluster has no nodes")?;
        last.lab.name_pod(TENANT, POD.namespace, POD.name)?;
        let switches = Switches::connect(&first.lab, &nodes)?;
        record.set_control(&switches.control)?;
        files::write(directory, &nodes)?;

        progress.step("starting the control plane");
        machine::start_control(&first.lab, &switches.control, &mut record)?;
        let user = User::new(directory, switches.control.clone());
        let logs = directory.join("logs");
        let log_hint = || format!("the logs are in {}", logs.display());
        user.run_until_success("kubectl get serviceaccount default")
            .with_context(log_hint)?;

        progress.step("starting containerd and the kubelets");
        for node in &mut nodes {
            node.machine_pid = machine::start_node(node, &mut record)?;
        }
        for node in &nodes {
            node.join(&user).with_context(log_hint)?;
        }
        let cluster = Self {
            nodes,
            switches,
            user,
        };
        cluster.create_objects().with_context(log_hint)?;
        Ok(cluster)
    }

    /// Creates the namespaces and tenant pod that would already exist before neighsteer is
    /// installed.
    fn create_objects(&self) -> Result<()> {
        let namespace = POD.namespace;
        let pod = POD.name;
        let user = &self.user;
        user.run("kubectl create namespace ovn-kubernetes")?;
        user.run(&format!("kubectl create namespace {namespace}"))?;
        user.run_until_success(&format!(
            "kubectl -n {namespace} get serviceaccount default"
        ))?;
        let node = &self.last_node()?.name;
        user.run(&format!(
            r#"kubectl -n {namespace} run {pod} --image pause:lab --overrides '{{"spec":{{"nodeName":"{node}"}}}}'"#
        ))?;
        user.run_until_success(&format!(
            "kubectl -n {namespace} wait --for condition=Ready pod/{pod}"
        ))
        .map(drop)
    }

    pub(super) fn first_node(&self) -> Result<&Node> {
        self.nodes.first().context("the cluster has no nodes")
    }

    pub(super) fn last_node(&self) -> Result<&Node> {
        self.nodes.last().context("the cluster has no nodes")
    }

    /// Leaves the cluster running after this process exits.
    pub(super) fn detach(self) -> Result<()> {
        for node in self.nodes {
            node.lab.detach()?;
        }
        Ok(())
    }
}
