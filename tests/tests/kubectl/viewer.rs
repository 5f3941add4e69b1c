//! Checks that the chart's viewer roles allow read-only queries over port-forward but do not allow
//! running commands on a node.

use std::sync::Arc;

use neighsteer_tests::apiserver::{Cluster, Exec, Permission};
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use serde_json::json;

use crate::{
    access::parse_roles, error_reply, healthy_agent_reply, node, plugin::Plugin, recorded,
};

/// Returns the permissions granted by the chart's Role and ClusterRole.
fn viewer_permissions() -> Vec<Permission> {
    let template = include_str!("../../../deploy/helm/neighsteer/templates/viewer.yaml");
    let template = template.replace("{{ $namespace }}", "ovn-kubernetes");
    // Drop the Helm directives, which leaves plain YAML.
    let lines: Vec<_> = template
        .lines()
        .filter(|line| !line.starts_with("{{"))
        .collect();
    let roles = parse_roles(&lines.join("\n"));
    [roles.role, roles.cluster_role].concat()
}

/// Builds a cluster with a current agent on node-000, a too old one on node-001, and no listener
/// on node-002. `exec` handles the commands that the plugin runs in an agent pod.
fn mixed_cluster_plugin(permissions: Option<Vec<Permission>>, exec: fn(&[&str]) -> Exec) -> Plugin {
    let mut cluster = Cluster::new(move |_, args| {
        let args_after_program = &args[1..];
        exec(args_after_program)
    });
    for number in 0..3 {
        cluster.add_agent(&node(number), |pod| {
            let settings = "metrics = \"0.0.0.0:1\"\nhttp = \"127.0.0.1:9999\"\n";
            pod["metadata"]["annotations"] = json!({"neighsteer/settings": settings});
        });
    }

    let pod = json!({"metadata": {"name": "web"}, "spec": {"nodeName": node(0)}});
    cluster.add("/api/v1/namespaces/shop/pods", pod);
    cluster.permissions = permissions;
    // Serve port-forwarded HTTP requests. `None` means that nothing listens on the port.
    cluster.port_forward_handler = Arc::new(|pod, port, request| {
        let is_current_agent = pod == "agent-node-000";
        let route = request.split([' ', '?']).nth(1)?;
        if pod == "agent-node-002" || port != 9_999 {
            return None;
        }
        let (http_status, body) = match route {
            "/status" => {
                let mut status = recorded("status");
                if !is_current_agent {
                    status["version"] = json!("0.1.0");
                }
                (200, status)
            }
            "/incidents" => (200, json!({"open": [], "over": [], "left_out": 0})),
            "/neighbors" => (200, recorded("neighbors")),
            "/why" if is_current_agent => (200, recorded("why")),
            _ => (404, json!("try /status")),
        };
        let body = body.to_string();
        let length = body.len();
        Some(format!(
            "HTTP/1.1 {http_status} x\r\nContent-Length: {length}\r\n\r\n{body}"
        ))
    });
    Plugin::new(cluster)
}

/// Turns off permission checks in the mock API server.
const UNRESTRICTED: Option<Vec<Permission>> = None;
const PASSIVE_WHY: &str = "why shop/web 172.18.0.1 --passive";
const READ_ONLY_COMMANDS: [&str; 4] = [
    "status",
    "incidents --all",
    "neighbors 172.18.0.1",
    PASSIVE_WHY,
];

#[test]
fn viewer_can_query_but_not_exec() {
    let plugin = mixed_cluster_plugin(Some(viewer_permissions()), healthy_agent_reply);
    for command in READ_ONLY_COMMANDS {
        plugin
            .run(&format!("{command} --node node-000"))
            .expect(EXIT_OK, &[]);
    }
    for command in [
        "pause --all-nodes",
        "resume",
        "check",
        "doctor",
        "audit",
        "bundle",
    ] {
        plugin
            .run(command)
            .expect(EXIT_ERROR, &["you lack permission to get pods/exec"]);
    }

    plugin
        .run("why shop/web 172.18.0.1")
        .expect(EXIT_ERROR, &["--passive", "pods/exec"]);
    let unreachable = "node-002: port-forward failed: error forwarding port 9999";
    plugin
        .run("status")
        .expect(EXIT_FAULT, &["node-001: the agent is too old", unreachable]);
    plugin
        .run(PASSIVE_WHY)
        .expect(EXIT_OK, &["node-001: the agent is too old"]);
    plugin
        .run("neighbors 172.18.0.2 --node node-001")
        .expect(EXIT_OK, &["is unknown on 1 node"]);
}

#[test]
fn exec_is_only_a_fallback_for_port_forward() {
    let admin = mixed_cluster_plugin(UNRESTRICTED, |_| error_reply("exec was used"));
    for command in READ_ONLY_COMMANDS {
        let output = admin.run(&format!("{command} --node node-000"));
        assert!(!output.expect(EXIT_OK, &[]).stdout.contains("exec was used"));
    }
    // node-002 has no listener, so the plugin falls back to exec.
    mixed_cluster_plugin(UNRESTRICTED, healthy_agent_reply)
        .run("status --node node-000,node-002")
        .expect(EXIT_OK, &["node-002"]);
    // The Role in deploy/krew/rbac.yaml permits that fallback.
    let role = crate::access::shipped_roles().role;
    mixed_cluster_plugin(Some(role), healthy_agent_reply)
        .run("status --node node-000,node-002")
        .expect(EXIT_OK, &["node-002"]);
}

#[test]
fn permission_error_suggests_port_forward_over_exec() {
    let mut permissions = viewer_permissions();
    permissions.retain(|permission| permission.resource != "pods/portforward");
    let missing = ["you lack permission to get pods/portforward in the namespace ovn-kubernetes"];
    mixed_cluster_plugin(Some(permissions), healthy_agent_reply)
        .run("incidents")
        .expect(EXIT_ERROR, &missing);
}
