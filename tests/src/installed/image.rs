//! Runs the image in podman with the mounts, capabilities, settings and service account of the
//! chart's pod.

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

/// The prefix that runs a command in the pod.
pub(super) const ENTER: &str = "podman exec agent";
/// The options that are not read from the manifest. The lab's sockets have non-default names.
const RUN: &str = "podman run --network=host --cgroups=disabled --read-only --read-only-tmpfs=false \
    --user=0 --cap-drop=all --security-opt=no-new-privileges --security-opt=seccomp=unconfined \
    --volume=/pod/account:/var/run/secrets/kubernetes.io/serviceaccount:ro \
    --volume=/pod/settings:/etc/neighsteer:ro --env=NEIGHSTEER_NODE_NAME=node \
    --env=NEIGHSTEER_OVN_NB=unix:/var/run/ovn/nb.sock --env=NEIGHSTEER_OVN_SB=unix:/var/run/ovn/sb.sock";

/// An agent in its image.
pub(super) struct Pod<'a> {
    machine: &'a Machine,
    run: String,
    api: ApiServer,
}

impl<'a> Pod<'a> {
    /// Loads `/packages/new.oci.tar` and starts it.
    pub(super) fn start(lab: &Lab, machine: &'a Machine, root: &Path) -> Result<Self> {
        let api = serve(lab)?;
        // The agent would treat an empty node list as an error, and retry.
        api.put(NODES, json!({"metadata": {"name": "node"}}));
        let account = root.join("pod/account");
        api.write_account(&account)
            .map_err(LabError::io("write", account.display()))?;
        let pod = chart::Pod::steering();
        write(&root.join("pod/settings/config.toml"), pod.settings())?;

        let address = api.address();
        let ip = address.ip();
        let port = address.port();
        let mut run = format!(
            "{RUN} --env=KUBERNETES_SERVICE_HOST={ip} --env=KUBERNETES_SERVICE_PORT={port}"
        );
        for capability in pod.capabilities() {
            let _ = write!(run, " --cap-add={capability}");
        }
        for (folder, mount_point) in pod.host_folders() {
            let _ = write!(run, " --volume={folder}:{mount_point}:rslave");
        }
        machine.run("mkdir -p /run/neighsteer && podman load --input /packages/new.oci.tar")?;
        let image = concat!("neighsteer:", env!("CARGO_PKG_VERSION"));
        let arguments = pod.arguments().join(" ");
        machine.run(&format!("{run} --detach --name=agent {image} {arguments}"))?;
        Ok(Self {
            machine,
            run: format!("{run} --rm {image}"),
            api,
        })
    }

    /// Waits until the agent watches the cluster's nodes.
    pub(super) fn wait_for_node_watch(&self) -> Result<()> {
        wait_until(TIMEOUT, "the agent to watch nodes", || {
            match self.api.watches() {
                0 => Err(format!("{:?}", self.api.recorded())),
                _ => Ok(()),
            }
        })
    }

    /// Stops the agent, and runs `cleanup` in another container.
    pub(super) fn clean_up(self) -> Result<()> {
        self.machine.run("podman stop agent")?;
        self.machine.run(&format!("{} cleanup", self.run)).map(drop)
    }
}

/// Starts an API server on the node's loopback interface. Its thread ends with this process.
fn serve(lab: &Lab) -> Result<ApiServer> {
    let node = lab.node_netns().clone();
    let (started, server) = mpsc::channel();
    thread::spawn(move || {
        node.enter(|| -> io::Result<()> {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                drop(started.send(ApiServer::start().await));
                future::pending().await
            })
        })
    });
    let server = server.recv().map_err(io::Error::other).flatten();
    server.map_err(LabError::io("start", "an API server"))
}
