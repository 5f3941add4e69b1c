//! Checks against a real API server that the RBAC roles in docs/reference/plugin.md are both
//! necessary and sufficient.

use anyhow::{Result, ensure};

use super::{
    context::{KUBECTL, StepContext},
    docs,
};
use crate::{
    exit_code::{EXIT_ERROR, EXIT_OK},
    kubernetes::{shape::POD, wait::retry_until},
    lab::GATEWAY_IPV4,
};

pub(super) fn minimal_roles(context: &StepContext) -> Result<()> {
    let as_user = |arguments: &str| context.run_plugin(&format!("--as USER {arguments}"));
    let expect_denied = |arguments: &str, permission: &str| {
        let denial = as_user(arguments)?
            .expect_exit(EXIT_ERROR)?
            .expect_output(&[permission])?
            .stderr;
        ensure!(denial.lines().count() == 1, "expected one line:\n{denial}");
        Ok(())
    };
    // Retry, since role bindings take a moment to apply.
    let expect_allowed =
        |arguments: &str| retry_until(arguments, || as_user(arguments)?.expect_exit(EXIT_OK));
    let [apply, bind_role, bind_cluster_role] = docs::GRANT;
    let why = format!("why {}/{} {GATEWAY_IPV4}", POD.namespace, POD.name);

    expect_denied("status", "list pods")?;
    context.run_documented(apply)?;
    context.run_documented(bind_role)?;
    expect_allowed("status")?;
    expect_denied(&why, "get pods")?;
    context.run_documented(bind_cluster_role)?;
    expect_allowed(&why)?;
    let node = context.cluster.last_node()?;
    let owner = format!("belongs to: Node {}", node.name);
    expect_allowed(&format!("neighbors {}", node.addresses.ipv4))?.expect_output(&[&owner])?;

    let delete = "kubectl delete --filename deploy/krew/rbac.yaml
        kubectl -n ovn-kubernetes delete rolebinding,clusterrolebinding neighsteer-user";
    context.cluster.user.run(delete)?;
    check_viewer_role(context, &why)
}

/// Checks that a viewer can run the read-only commands, but nothing that needs `pods/exec`.
fn check_viewer_role(context: &StepContext, why: &str) -> Result<()> {
    let as_viewer = |arguments: &str| context.run_plugin(&format!("--as VIEWER {arguments}"));
    for command in docs::GRANT_VIEWER {
        context.run_documented(command)?;
    }
    let neighbors = format!("neighbors {GATEWAY_IPV4}");
    for arguments in [
        "status",
        "incidents",
        &neighbors,
        &format!("{why} --passive"),
    ] {
        retry_until(arguments, || as_viewer(arguments)?.expect_exit(EXIT_OK))?;
    }
    for arguments in ["pause --all-nodes", why] {
        as_viewer(arguments)?
            .expect_exit(EXIT_ERROR)?
            .expect_output(&["pods/exec"])?;
    }
    let pod = context.pod_name(context.cluster.first_node()?)?;
    let exec = format!("{KUBECTL} --as VIEWER exec {pod} -- neighsteer status");
    let denial = context.cluster.user.run_unchecked(&exec)?.expect_exit(1)?;
    denial.expect_output(&["pods/exec"])?;
    let delete =
        "kubectl -n ovn-kubernetes delete rolebinding,clusterrolebinding neighsteer-viewer";
    context.cluster.user.run(delete).map(drop)
}
