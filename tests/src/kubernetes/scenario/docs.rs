//! Commands copied verbatim from the documentation for the cluster test to run. A unit test checks
//! that they still appear in the docs.

pub(super) const INSTALL: &str =
    "helm install neighsteer deploy/helm/neighsteer --namespace ovn-kubernetes";
pub(super) const HEAL_ONE: &str =
    "helm upgrade … --set heal=true --set neighsteer-node.updateStrategy=OnDelete";
pub(super) const HEAL_ALL: &str =
    "helm upgrade … --set heal=true --set neighsteer-node.updateStrategy=RollingUpdate";
pub(super) const STEER_ONE: &str =
    "helm upgrade … --set steer=true --set neighsteer-node.updateStrategy=OnDelete";
pub(super) const STEER_ALL: &str =
    "helm upgrade … --set steer=true --set neighsteer-node.updateStrategy=RollingUpdate";
pub(super) const UPDATE_ALL: &str =
    "helm upgrade … --set neighsteer-node.updateStrategy=RollingUpdate";
pub(super) const OBSERVE: &str =
    "helm upgrade … --set steer=false --set neighsteer-node.updateStrategy=RollingUpdate";
pub(super) const UPGRADE: &str = "helm upgrade … --set image.tag=TAG";
pub(super) const UPGRADE_ONE: &str =
    "helm upgrade … --set image.tag=TAG --set neighsteer-node.updateStrategy=OnDelete";
pub(super) const RESTART_ONE: &str = "kubectl --namespace ovn-kubernetes delete pod \
    --selector k8s-app=neighsteer --field-selector spec.nodeName=NODE";
pub(super) const GATE_ONE: &str = "kubectl neighsteer status --wait --node NODE";
pub(super) const GATE_ALL: &str = "kubectl neighsteer status --wait";
pub(super) const ROLL_BACK: &str = "helm rollback neighsteer --namespace ovn-kubernetes";
pub(super) const MAKE_ROOM: &str = "kubectl --namespace ovn-kubernetes delete pod \
    --selector k8s-app=neighsteer --field-selector spec.nodeName=NODE,status.phase=Running";
pub(super) const WAIT_FOR_ROLLOUT: &str =
    "kubectl --namespace ovn-kubernetes rollout status daemonset --selector k8s-app=neighsteer";
pub(super) const UNINSTALL: &str = "helm uninstall neighsteer --namespace ovn-kubernetes";
pub(super) const REMOVE: [&str; 3] = [
    "helm upgrade … --set global.neighsteer.remove=true --set neighsteer-node.updateStrategy=RollingUpdate",
    WAIT_FOR_ROLLOUT,
    UNINSTALL,
];
pub(super) const GRANT: [&str; 3] = [
    "kubectl apply -f deploy/krew/rbac.yaml",
    "kubectl -n ovn-kubernetes create rolebinding neighsteer-user --role neighsteer-user --user USER",
    "kubectl create clusterrolebinding neighsteer-user --clusterrole neighsteer-user --user USER",
];
pub(super) const GRANT_VIEWER: [&str; 2] = [
    "kubectl -n ovn-kubernetes create rolebinding neighsteer-viewer --role neighsteer-viewer --user VIEWER",
    "kubectl create clusterrolebinding neighsteer-viewer --clusterrole neighsteer-viewer --user VIEWER",
];
/// Expansion of the `…` placeholder.
const RELEASE: &str = "neighsteer deploy/helm/neighsteer --namespace ovn-kubernetes --reuse-values";

/// Fills in the placeholders of a documented command.
pub(super) fn expand(command: &str) -> String {
    // Without a timeout, `rollout status` can block forever.
    let timeout = if command == WAIT_FOR_ROLLOUT {
        " --timeout 6m"
    } else {
        ""
    };
    command
        .replace('…', RELEASE)
        .replace("TAG", env!("CARGO_PKG_VERSION"))
        + timeout
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_commands_appear_in_docs() {
        let assert_documented = |name: &str, page: &str, commands: &[&str]| {
            for command in commands {
                let command = command.replace('…', RELEASE);
                assert!(page.contains(&command), "{name} lacks {command}");
            }
        };
        let install = include_str!("../../../../docs/install.md");
        assert_documented("Install", install, &[INSTALL, WAIT_FOR_ROLLOUT]);
        let rollout = include_str!("../../../../docs/rollout.md");
        // OpenShift has another namespace, so the page must name it in one place.
        assert!(rollout.contains("\nNS=ovn-kubernetes ") && !rollout.contains("--namespace ovn-"));
        let rollout = &rollout.replace("\"$NS\"", "ovn-kubernetes");
        let steps = [
            HEAL_ONE,
            HEAL_ALL,
            STEER_ONE,
            STEER_ALL,
            UPDATE_ALL,
            OBSERVE,
            UPGRADE_ONE,
            RESTART_ONE,
            GATE_ONE,
            GATE_ALL,
            ROLL_BACK,
        ];
        assert_documented("Roll out", rollout, &[&steps[..], &REMOVE].concat());
        let upgrades = include_str!("../../../../deploy/helm/neighsteer/README.md");
        assert_documented("Upgrades", upgrades, &[MAKE_ROOM]);
        let chart = include_str!("../../../../deploy/helm/neighsteer/README.md");
        let steps = [&[INSTALL, UPGRADE, ROLL_BACK][..], &REMOVE].concat();
        assert_documented("the chart's README", chart, &steps);
        let plugin = include_str!("../../../../docs/reference/plugin.md");
        let grants = [&GRANT[..], &GRANT_VIEWER].concat();
        assert_documented("the plugin's page", plugin, &grants);
    }
}
