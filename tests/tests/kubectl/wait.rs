//! Tests that `status --wait` succeeds only when the rollout has, although every agent that
//! answers is healthy.

use neighsteer_tests::{
    apiserver::Cluster,
    exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK},
};
use serde_json::{Value, json};

use crate::{access::shipped_roles, cluster, healthy_agent_reply, node, plugin::Plugin};

const WAIT: &str = "status --wait=0";

fn healthy_cluster(nodes: usize) -> Cluster {
    cluster(nodes, |_, args| healthy_agent_reply(args))
}

fn add_new_pod(cluster: &mut Cluster, status: &Value) {
    cluster.add_agent(&node(0), |pod| {
        pod["metadata"]["name"] = json!("new-0");
        pod["status"] = status.clone();
    });
}

fn crashing_containers() -> Value {
    json!([{
        "name": "agent", "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off"}},
        "lastState": {"terminated": {"reason": "Error", "message": "starting\nerror: invalid value\n"}},
    }])
}

#[test]
fn failing_new_pod_beside_the_old_one_is_named() {
    let with_state = |state| json!({"phase": "Running", "containerStatuses": [{"name": "agent", "state": state}]});
    let crash = "(CrashLoopBackOff): error: invalid value";
    for (status, reason) in [
        (json!({"containerStatuses": crashing_containers()}), crash),
        (
            json!({"initContainerStatuses": crashing_containers()}),
            crash,
        ),
        (
            with_state(json!({"waiting": {"reason": "ImagePullBackOff"}})),
            "(ImagePullBackOff)",
        ),
        (
            with_state(json!({"terminated": {"reason": "OOMKilled"}})),
            "(OOMKilled)",
        ),
        (with_state(json!({"running": {}})), "(Running)"),
    ] {
        let mut listed_last = healthy_cluster(1);
        add_new_pod(&mut listed_last, &status);
        let mut listed_first = healthy_cluster(0);
        add_new_pod(&mut listed_first, &status);
        listed_first.add_agent(&node(0), |_| {});
        for mut cluster in [listed_first, listed_last] {
            cluster.add_agent(&node(1), |_| {});
            let plugin = Plugin::new(cluster);
            let expected = format!("pod new-0 on node-000 is not ready {reason}");
            plugin.run(WAIT).expect(EXIT_FAULT, &[&expected]);
            plugin.run("status").expect(EXIT_OK, &[&expected]);
            plugin
                .run("status --wait=0 --node node-001")
                .expect(EXIT_OK, &[]);
        }
    }
}

#[test]
fn crashing_pod_is_named_if_no_agent_answers() {
    let mut cluster = healthy_cluster(0);
    add_new_pod(
        &mut cluster,
        &json!({"containerStatuses": crashing_containers()}),
    );
    Plugin::new(cluster)
        .run(WAIT)
        .expect(EXIT_ERROR, &["pod new-0", "invalid value"]);
}

#[test]
fn unscheduled_pod_counts_for_its_node() {
    let mut cluster = healthy_cluster(1);
    cluster.add_agent(&node(0), |pod| {
        pod["spec"] = json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
            {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "values": [node(0)]}]}]}}}});
        pod["status"] = json!({"phase": "Pending", "conditions":
            [{"type": "PodScheduled", "status": "False", "message": "Insufficient cpu"}]});
    });
    Plugin::new(cluster)
        .run("status --wait=0 --node node-000")
        .expect(EXIT_FAULT, &["(Pending): Insufficient cpu"]);
}

#[test]
fn deleted_pod_needs_a_successor() {
    for (successors, code) in [(0, EXIT_FAULT), (1, EXIT_OK)] {
        let mut cluster = healthy_cluster(successors);
        cluster.add_agent(&node(0), |pod| {
            pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        });
        Plugin::new(cluster).run(WAIT).expect(code, &[]);
    }
}

#[test]
fn daemon_set_must_have_reached_all_nodes() {
    for (strategy, observed, updated, available, code, text) in [
        ("RollingUpdate", 6, 2, 2, EXIT_FAULT, "has not begun"),
        ("RollingUpdate", 7, 1, 2, EXIT_FAULT, "updated 1 of 2"),
        ("RollingUpdate", 7, 2, 1, EXIT_FAULT, "ready pod on 1 of 2"),
        ("RollingUpdate", 7, 2, 2, EXIT_OK, "observing"),
        ("OnDelete", 7, 1, 2, EXIT_OK, "observing"),
    ] {
        let mut cluster = healthy_cluster(2);
        cluster.permissions = Some(shipped_roles().role);
        let set = json!({
            "metadata": {"name": "neighsteer", "generation": 7, "labels": {"k8s-app": "neighsteer"}},
            "spec": {"updateStrategy": {"type": strategy}},
            "status": {"observedGeneration": observed, "desiredNumberScheduled": 2,
                "updatedNumberScheduled": updated, "numberAvailable": available},
        });
        cluster.add("/apis/apps/v1/namespaces/ovn-kubernetes/daemonsets", set);
        Plugin::new(cluster).run(WAIT).expect(code, &[text]);
    }
}

#[test]
fn role_without_daemon_sets_gives_a_caveat() {
    let mut role = shipped_roles().role;
    role.retain(|right| right.resource != "daemonsets");
    let mut cluster = healthy_cluster(1);
    cluster.permissions = Some(role);
    Plugin::new(cluster)
        .run(WAIT)
        .expect(EXIT_OK, &["caveats:", "list daemonsets"]);
}
