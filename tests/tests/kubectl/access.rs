//! Tests how the plugin accesses the cluster: RBAC permissions, kubeconfig errors and kubectl's
//! flags.

use std::fs;

use neighsteer_tests::apiserver::{Cluster, Permission};
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_OK};
use serde_json::{Value, json};

use crate::{
    cluster, healthy_agent_reply, node,
    plugin::{Plugin, PluginOutput, binary},
};

/// The permissions granted by an RBAC manifest.
pub struct Roles {
    pub role: Vec<Permission>,
    pub cluster_role: Vec<Permission>,
}

pub fn shipped_roles() -> Roles {
    parse_roles(include_str!("../../../deploy/krew/rbac.yaml"))
}

/// Parses an RBAC manifest that contains a Role followed by a ClusterRole.
pub fn parse_roles(file: &str) -> Roles {
    let (role, cluster_role) = file.split_once("\n---\n").unwrap();
    Roles {
        role: parse_permissions(role),
        cluster_role: parse_permissions(cluster_role),
    }
}

fn parse_permissions(text: &str) -> Vec<Permission> {
    let role: Value = serde_saphyr::from_str(text).unwrap();
    let strings = |list: &Value| serde_json::from_value::<Vec<String>>(list.clone()).unwrap();
    let mut permissions = Vec::new();
    for rule in role["rules"].as_array().unwrap() {
        for resource in strings(&rule["resources"]) {
            permissions.extend(strings(&rule["verbs"]).into_iter().map(|verb| Permission {
                namespace: role["metadata"]["namespace"].as_str().map(str::to_owned),
                verb,
                resource: resource.clone(),
            }));
        }
    }
    permissions
}

/// Sets up the plugin with a 100-node cluster. `None` grants every permission.
fn plugin_with_permissions(permissions: Option<Vec<Permission>>) -> Plugin {
    let mut cluster = cluster(100, |_, args| healthy_agent_reply(args));
    let pod = json!({"metadata": {"name": "web"}, "spec": {"nodeName": node(0)}});
    cluster.add("/api/v1/namespaces/shop/pods", pod);
    cluster.permissions = permissions;
    Plugin::new(cluster)
}

#[track_caller]
fn assert_one_line_error(output: PluginOutput, text: &str) {
    let output = output.expect(EXIT_ERROR, &[text]);
    assert!(output.stdout.is_empty() && output.stderr.lines().count() == 1);
}

#[test]
fn shipped_role_suffices_and_missing_permissions_are_reported() {
    let Roles { role, cluster_role } = shipped_roles();
    // Only `status --wait` lists DaemonSets, and it works without that right.
    for missing in role.iter().filter(|right| right.resource != "daemonsets") {
        let mut permissions = role.clone();
        permissions.retain(|permission| permission != missing);
        let plugin = plugin_with_permissions(Some(permissions));
        let verb = &missing.verb;
        let resource = &missing.resource;
        let text =
            format!("you lack permission to {verb} {resource} in the namespace ovn-kubernetes");
        for command in [
            "status",
            "incidents",
            "neighbors 172.18.0.1",
            "check",
            "bundle out",
        ] {
            assert_one_line_error(plugin.run(command), &text);
        }
    }

    let plugin = plugin_with_permissions(Some(role.clone()));
    for command in ["status", "incidents", "check", "bundle"] {
        plugin
            .run(&format!("{command} --node node-001"))
            .expect(EXIT_OK, &[]);
    }
    let note =
        "services were not searched: you lack permission to list services in the whole cluster";
    plugin
        .run("neighbors 172.18.0.1 --node node-001")
        .expect(EXIT_OK, &["is at 02:42:ac:12:00:01", note]);
    assert_one_line_error(
        plugin.run("why shop/web 172.18.0.1"),
        "permission to get pods in the namespace shop",
    );
    assert_one_line_error(
        plugin.run("status --node-selector a=b"),
        "permission to list nodes in the whole cluster",
    );

    let plugin = plugin_with_permissions(Some([role, cluster_role].concat()));
    plugin.run("why shop/web 172.18.0.1").expect(EXIT_OK, &[]);
    let output = plugin
        .run("neighbors 172.18.0.1 --node node-001")
        .expect(EXIT_OK, &[]);
    assert!(!output.stdout.contains("note"));
}

#[test]
fn flags_select_agents_and_nodes() {
    let plugin = plugin_with_permissions(None);
    let filtered_command =
        "incidents -n ovn-kubernetes -l mode=full --node-selector kubernetes.io/hostname=node-099";
    plugin.run(filtered_command).expect(EXIT_OK, &["on 1 node"]);
    for (flags, text) in [
        (
            "-n shop",
            "no pod has the labels k8s-app=neighsteer in shop",
        ),
        (
            "-l a=b",
            "in ovn-kubernetes, openshift-ovn-kubernetes, default, neighsteer: install the chart",
        ),
        ("-l a=b", "docs/install.md#do-i-have-this-problem"),
        ("--node node-001,gone", "there is no agent pod on gone"),
        (
            "--node-selector a=b",
            "there is no agent pod on a selected node with the labels a=b",
        ),
        ("--context gone", "it has no context gone"),
        ("--cluster gone", "it has no cluster gone"),
        ("--kubeconfig gone", "gone: No such file"),
    ] {
        assert_one_line_error(plugin.run(&format!("incidents {flags}")), text);
    }
}

#[test]
fn credential_errors_do_not_leak_secrets() {
    let plugin = Plugin::new(Cluster::new(|_, _| unreachable!()));
    let valid_config = fs::read_to_string(plugin.server.kubeconfig()).unwrap();
    let (config_before_users, _) = valid_config.split_once("users:").unwrap();
    let leaky_credential_plugin = |exit_code: u8| {
        format!(
            "exec: {{apiVersion: client.authentication.k8s.io/v1, command: /bin/sh, \
             args: [-c, 'echo hunter2; exit {exit_code}']}}"
        )
    };
    for (user, text) in [
        (
            "token: hunter2".to_owned(),
            "does not accept your credentials",
        ),
        (
            r#"token: "hunter2\nx""#.to_owned(),
            "an HTTP header cannot hold",
        ),
        ("token: [hunter2".to_owned(), "invalid YAML"),
        (
            "client-certificate-data: hunter2, client-key-data: hunter2".to_owned(),
            "client-certificate-data is not valid base64",
        ),
        (leaky_credential_plugin(1), "the credential plugin failed"),
        (leaky_credential_plugin(0), "no usable credentials"),
    ] {
        let config = format!("{config_before_users}users: [{{name: u, user: {{{user}}}}}]\n");
        fs::write(plugin.folder.path().join("config"), config).unwrap();
        let output = plugin.run("status --kubeconfig config");
        assert!(!output.stderr.contains("hunter2"), "{output:?}");
        assert_one_line_error(output, text);
    }

    // A token file may end with a newline. The plugin logs in, and finds the cluster empty.
    let valid_token_with_newline = "first\n";
    plugin.server.write_token(valid_token_with_newline).unwrap();
    assert_one_line_error(plugin.run("status"), "no pod has the labels");
}

#[test]
fn kubectl_discovers_plugin_and_forwards_flags() {
    let plugin = plugin_with_permissions(None);
    let path = std::env::var("PATH").unwrap();
    let mut kubectl = plugin.command("kubectl");
    kubectl.env(
        "PATH",
        format!("{}:{path}", binary().parent().unwrap().display()),
    );
    kubectl.args("neighsteer incidents --context tested --node node-001 -o json".split(' '));
    let output = PluginOutput::from(kubectl.output().unwrap()).expect(EXIT_OK, &[]);
    assert_eq!(
        output.json(),
        json!({"open": [], "left_out": {}, "answered": 1, "unanswered": {}})
    );
}
