//! A real Kubernetes cluster on one machine: etcd, the control plane, and for each node a lab with containerd and a kubelet.
//!
//! `cargo xtask cluster` puts programs and images into a folder, and this starts them. Everything belongs to a lab, and
//! ends with it. Needs root.

mod cgroups;
mod command;
mod files;
mod host;
mod machine;
mod network;
mod node;
mod record;
mod scenario;
mod user;

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result};

pub use self::command::Options;
use self::{command::Shape, network::Switches, node::Node, record::Record, user::User};
use crate::{
    demo::Progress,
    lab::{Network, wait_until},
};

/// How long anything may take on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(4);
/// The one Pod object of a tenant, as namespace and name. It is on the last node.
const POD: (&str, &str) = ("shop", "web");
/// The UDN of that pod. Every node has a lab's pod in it.
const TENANT: Network = Network(1);

/// A running cluster. Dropping it ends its processes; [`Record::remove`] removes the rest.
struct Cluster {
    nodes: Vec<Node>,
    switches: Switches,
    user: User,
}

impl Cluster {
    /// The steps that [`Cluster::start`] announces.
    const STEPS: u64 = 3;

    /// Returns once all nodes are ready. What it makes is in the record, also after an error.
    fn start(folder: &Path, shape: &Shape, progress: &mut Progress) -> Result<Self> {
        let mut record = Record::create(folder)?;
        progress.step(format_args!("starting {} lab nodes", shape.nodes));
        let mut nodes = Vec::new();
        for number in 1..=shape.nodes {
            nodes.push(Node::start(number, shape, &mut record)?);
        }
        let (first, last) = nodes.first().zip(nodes.last()).context("no node")?;
        last.lab.name_pod(TENANT, POD.0, POD.1)?;
        let switches = Switches::connect(&first.lab, &nodes)?;
        record.set_control(&switches.control)?;
        files::write(folder, &nodes)?;

        progress.step("starting the control plane");
        machine::start_control(&first.lab, &switches.control, &mut record)?;
        let user = User::new(folder, switches.control.clone());
        let logs = folder.join("logs");
        let see = || format!("the logs are in {}", logs.display());
        user.until("kubectl get serviceaccount default")
            .with_context(see)?;

        progress.step("starting containerd and the kubelets");
        for node in &mut nodes {
            node.machine = machine::start_node(node, &mut record)?;
        }
        for node in &nodes {
            node.join(&user).with_context(see)?;
        }
        let cluster = Self {
            nodes,
            switches,
            user,
        };
        cluster.create_objects().with_context(see)?;
        Ok(cluster)
    }

    /// What a cluster has before neighsteer comes.
    fn create_objects(&self) -> Result<()> {
        let ((namespace, pod), user) = (POD, &self.user);
        user.run("kubectl create namespace ovn-kubernetes")?;
        user.run(&format!("kubectl create namespace {namespace}"))?;
        user.until(&format!(
            "kubectl -n {namespace} get serviceaccount default"
        ))?;
        let node = &self.last()?.name;
        user.run(&format!(
            r#"kubectl -n {namespace} run {pod} --image pause:lab --overrides '{{"spec":{{"nodeName":"{node}"}}}}'"#
        ))?;
        user.until(&format!(
            "kubectl -n {namespace} wait --for condition=Ready pod/{pod}"
        ))
        .map(drop)
    }

    fn first(&self) -> Result<&Node> {
        self.nodes.first().context("the cluster has no node")
    }

    fn last(&self) -> Result<&Node> {
        self.nodes.last().context("the cluster has no node")
    }

    /// Leaves it running when this process ends.
    fn detach(self) -> Result<()> {
        for node in self.nodes {
            node.lab.detach()?;
        }
        Ok(())
    }
}

/// Repeats an attempt until it succeeds; the error has its last failure.
fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    Ok(wait_until(TIMEOUT, what, || {
        attempt().map_err(|error| {
            // An attempt starts kubectl, which would take the processor from the cluster.
            std::thread::sleep(Duration::from_secs(1));
            format!("{error:#}")
        })
    })?)
}
