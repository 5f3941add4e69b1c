//! Runs the agent image under podman with the same mounts, capabilities, settings and service
//! account as the Helm chart.

use std::{fmt::Write as _, future, io, path::Path, sync::mpsc, thread};

use serde_json::json;
use tokio::runtime::Builder;

use super::{
    Machine,
    common::{TIMEOUT, write},
};
use crate::{
    apiserver::{ApiServer, NODES},
    chart,
    lab::{Lab, LabError, Result, wait_until},
};

/// Prefix for running a command inside the pod.
pub(super) const EXEC_PREFIX: &str = "podman exec agent";
/// Base podman command, with the options that are not taken from the manifest. The OVN socket paths
/// are overridden because the lab uses non-default names. Debian 12's seccomp profile for podman
/// forbids `bpf()`, so only the cluster test has the chart's profile.
const PODMAN_RUN: &str = "podman run --network=host --cgroups=disabled --read-only --read-only-tmpfs=false \
    --user=0 --cap-drop=all --security-opt=no-new-privileges --security-opt=seccomp=unconfined \
    --volume=/pod/account:/var/run/secrets/kubernetes.io/serviceaccount:ro \
    --volume=/pod/settings:/etc/neighsteer:ro --env=NEIGHSTEER_NODE_NAME=node \
    --env=NEIGHSTEER_OVN_NB=unix:/var/run/ovn/nb.sock --env=NEIGHSTEER_OVN_SB=unix:/var/run/ovn/sb.sock";

/// An agent running in a container.
pub(super) struct Pod<'a> {
    machine: &'a Machine,
    /// Runs the image in a temporary container. Append the subcommand.
    one_off_command: String,
    api: ApiServer,
}

impl<'a> Pod<'a> {
    /// Loads `/packages/new.oci.tar` and starts it.
    pub(super) fn start(lab: &Lab, machine: &'a Machine, root: &Path) -> Result<Self> {
        let api = start_api_server(lab)?;
        // The agent would treat an empty node list as an error, and retry.
        api.put(NODES, json!({"metadata": {"name": "node"}}));
        let account = root.join("pod/account");
        api.write_account(&account)
            .map_err(LabError::io("write", account.display()))?;
        let template = chart::Pod::steering();
        write(&root.join("pod/settings/config.toml"), template.settings())?;

        let address = api.address();
        let ip = address.ip();
        let port = address.port();
        let mut run_command = format!(
            "{PODMAN_RUN} --env=KUBERNETES_SERVICE_HOST={ip} --env=KUBERNETES_SERVICE_PORT={port}"
        );
        for capability in template.capabilities() {
            let _ = write!(run_command, " --cap-add={capability}");
        }
        for (host_path, mount_point) in template.host_folders() {
            let _ = write!(run_command, " --volume={host_path}:{mount_point}:rslave");
        }
        machine.run("mkdir -p /run/neighsteer && podman load --input /packages/new.oci.tar")?;
        let image = concat!("neighsteer:", env!("CARGO_PKG_VERSION"));
        let arguments = template.arguments().join(" ");
        machine.run(&format!(
            "{run_command} --detach --name=agent {image} {arguments}"
        ))?;
        Ok(Self {
            machine,
            one_off_command: format!("{run_command} --rm {image}"),
            api,
        })
    }

    /// Waits until the agent has opened a watch on the cluster's nodes.
    pub(super) fn wait_for_node_watch(&self) -> Result<()> {
        wait_until(TIMEOUT, "the agent to watch nodes", || {
            match self.api.watches() {
                0 => Err(format!("{:?}", self.api.recorded_requests())),
                _ => Ok(()),
            }
        })
    }

    /// Stops the agent, and runs `cleanup` in another container.
    pub(super) fn clean_up(self) -> Result<()> {
        self.machine.run("podman stop agent")?;
        self.machine
            .run(&format!("{} cleanup", self.one_off_command))?;
        Ok(())
    }
}

/// Starts a mock API server on the node's loopback interface. It runs until this process exits.
fn start_api_server(lab: &Lab) -> Result<ApiServer> {
    let node = lab.node_netns().clone();
    let (server_tx, server_rx) = mpsc::channel();
    thread::spawn(move || {
        node.enter(|| -> io::Result<()> {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                drop(server_tx.send(ApiServer::start().await));
                // Keep the runtime alive, since it drives the server's tasks.
                future::pending().await
            })
        })
    });
    let server = server_rx.recv().map_err(io::Error::other).flatten();
    server.map_err(LabError::io("start", "an API server"))
}
