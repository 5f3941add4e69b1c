//! Checks against a real API server that the RBAC roles in docs/reference/plugin.md are both
//! necessary and sufficient.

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
    let expect_denied = |arguments: &str, permission: &str| {
        let denial = as_user(arguments)?
            .expect_exit(2)?
            .expect_output(&[permission])?
            .stderr;
        ensure!(denial.lines().count() == 1, "expected one line:\n{denial}");
        Ok(())
    };
    // Retry, since role bindings take a moment to apply.
    let expect_allowed = |arguments: &str| until(arguments, || as_user(arguments)?.expect_exit(0));
    let [apply, bind_role, bind_cluster_role] = docs::GRANT;
    let why = format!("why {}/{} {GATEWAY_IPV4}", POD.namespace, POD.name);

    expect_denied("status", "list pods")?;
    scene.follow_docs(apply)?;
    scene.follow_docs(bind_role)?;
    expect_allowed("status")?;
    expect_denied(&why, "get pods")?;
    scene.follow_docs(bind_cluster_role)?;
    expect_allowed(&why)?;
    let node = scene.cluster.last()?;
    let owner = format!("belongs to: Node {}", node.name);
    expect_allowed(&format!("neighbors {}", node.addresses.ipv4))?.expect_output(&[&owner])?;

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
        until(arguments, || as_viewer(arguments)?.expect_exit(0))?;
    }
    for arguments in ["pause --all-nodes", why] {
        as_viewer(arguments)?
            .expect_exit(2)?
            .expect_output(&["pods/exec"])?;
    }
    let pod = scene.pod_name(scene.cluster.first()?)?;
    let exec = format!("{KUBECTL} --as VIEWER exec {pod} -- neighsteer status");
    let denial = scene.cluster.user.attempt(&exec)?.expect_exit(1)?;
    denial.expect_output(&["pods/exec"])?;
    let delete =
        "kubectl -n ovn-kubernetes delete rolebinding,clusterrolebinding neighsteer-viewer";
    scene.cluster.user.run(delete).map(drop)
}
