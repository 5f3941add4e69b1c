//! Starts the cluster's simulated machines. Each one is a process tree isolated in its own
//! namespaces and cgroups.

use anyhow::Result;

use super::{cgroups, node::Node, record::ResourceRecord};
use crate::lab::{Lab, Namespace};

/// Script that joins the cgroups listed before `--`, then runs the remaining arguments in a cgroup
/// namespace rooted there. The outer `unshare` process must not join: with cgroup v2, a process in
/// that root would prevent the kubelet from using controllers.
const ENTER_CGROUPS: &str =
    r#"until [ "$1" = -- ]; do echo 0 >"$1/cgroup.procs"; shift; done; exec unshare --cgroup "$@""#;
const MACHINE_SCRIPT: &str = include_str!("machine.sh");
const CONTROL_SCRIPT: &str = include_str!("control.sh");
const NODE_SCRIPT: &str = include_str!("node.sh");

/// Starts etcd and the control plane. They are stopped when `lab` is torn down.
pub(super) fn start_control(
    lab: &Lab,
    network: &Namespace,
    record: &mut ResourceRecord,
) -> Result<()> {
    start("control", lab, network, CONTROL_SCRIPT, record).map(drop)
}

/// Starts containerd and the kubelet. Returns the PID of a process in the node's mount namespace.
pub(super) fn start_node(node: &Node, record: &mut ResourceRecord) -> Result<u32> {
    let address = node.addresses.ipv4;
    let version = env!("CARGO_PKG_VERSION");
    let script = format!("address={address} version={version}\n{NODE_SCRIPT}");
    start(
        &node.name,
        &node.lab,
        node.lab.node_netns(),
        &script,
        record,
    )
}

fn start(
    name: &str,
    lab: &Lab,
    network: &Namespace,
    script: &str,
    record: &mut ResourceRecord,
) -> Result<u32> {
    let groups = cgroups::paths(&format!("neighsteer-{}-{name}", lab.state().id))?;
    record.add_cgroups(&groups)?;
    for group in &groups {
        cgroups::create(group)?;
    }

    let mut command = network.command("unshare");
    command.args([
        "--mount",
        "--uts",
        "--ipc",
        "--pid",
        "--fork",
        "--kill-child",
    ]);
    command
        .args(["sh", "-euc", ENTER_CGROUPS, "sh"])
        .args(groups);
    command.args(["--", "sh", "-euc", MACHINE_SCRIPT, "sh", name]);
    command.arg(&record.folder).arg(lab.directory()).arg(script);
    let log = record.folder.join(format!("logs/{name}.log"));
    Ok(lab.spawn(command, &log)?)
}
