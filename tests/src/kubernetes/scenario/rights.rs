//! The rights of docs/reference/plugin.md, under the API server's own RBAC.

use anyhow::{Result, ensure};

use super::{
    docs,
    scene::{KUBECTL, Scene},
};
use crate::{
    kubernetes::{shape::POD, wait::until},
    lab::GATEWAY_IPV4,
};

pub(super) fn least_roles(scene: &Scene) -> Result<()> {
    let as_user = |arguments: &str| scene.plugin(&format!("--as USER {arguments}"));
    let is_refused = |arguments: &str, right: &str| {
        let refused = as_user(arguments)?
            .ending_with(2)?
            .printing(&[right])?
            .stderr;
        ensure!(refused.lines().count() == 1, "not one line:\n{refused}");
        Ok(())
    };
    // The API server takes a moment to apply a binding.
    let works = |arguments: &str| until(arguments, || as_user(arguments)?.ending_with(0));
    let [apply, bind_role, bind_cluster_role] = docs::GRANT;
    let why = format!("why {}/{} {GATEWAY_IPV4}", POD.0, POD.1);

    is_refused("status", "list pods")?;
    scene.follow_docs(apply)?;
    scene.follow_docs(bind_role)?;
    works("status")?;
    is_refused(&why, "get pods")?;
    scene.follow_docs(bind_cluster_role)?;
    works(&why)?;
    let node = scene.cluster.last()?;
    let owner = format!("belongs to: Node {}", node.name);
    works(&format!("neighbors {}", node.addresses.ipv4))?.printing(&[&owner])?;

    let delete = "kubectl delete --filename deploy/krew/rbac.yaml
        kubectl -n ovn-kubernetes delete rolebinding,clusterrolebinding neighsteer-user";
    scene.cluster.user.run(delete)?;
    viewer(scene, &why)
}

fn viewer(scene: &Scene, why: &str) -> Result<()> {
    let as_viewer = |arguments: &str| scene.plugin(&format!("--as VIEWER {arguments}"));
    for command in docs::GRANT_VIEWER {
        scene.follow_docs(command)?;
    }
    let neighbors = format!("neighbors {GATEWAY_IPV4}");
    for arguments in [
        "status",
        "incidents",
        &neighbors,
        &format!("{why} --passive"),
    ] {
        until(arguments, || as_viewer(arguments)?.ending_with(0))?;
    }
    for arguments in ["pause --all-nodes", why] {
        as_viewer(arguments)?
            .ending_with(2)?
            .printing(&["pods/exec"])?;
    }
    let pod = scene.pod_name(scene.cluster.first()?)?;
    let exec = format!("{KUBECTL} --as VIEWER exec {pod} -- neighsteer status");
    let refused = scene.cluster.user.attempt(&exec)?.ending_with(1)?;
    refused.printing(&["pods/exec"])?;
    let delete =
        "kubectl -n ovn-kubernetes delete rolebinding,clusterrolebinding neighsteer-viewer";
    scene.cluster.user.run(delete).map(drop)
}
