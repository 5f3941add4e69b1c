//! Checks that the plugin and the agent pick the same credentials from a kubeconfig as a real
//! kubectl.
//!
//! Each `expect_from_*` call runs the named clients and checks what the mock server received.
//! `invented-token` is the token that they should send, and `old` is one that they should not.

use neighsteer_tests::exit_code::EXIT_OK;

use std::{fs, process::Command};

use crate::{
    network::{MockNetwork, NO_ENV, NO_REQUESTS, TOKEN_ACCEPTED},
    plugin::{PluginOutput, binary},
    routes::{cluster_fields, start_tls_server},
};

fn write_config(network: &MockNetwork, port: u16, user: &str) {
    write_config_with_entries(network, port, user, "", "");
}

/// Writes a kubeconfig with the given `user` fields, plus additional users and contexts.
fn write_config_with_entries(
    network: &MockNetwork,
    port: u16,
    user: &str,
    extra_users: &str,
    extra_contexts: &str,
) {
    let cluster = cluster_fields("127.0.0.1", port);
    let text = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\nclusters: [{{name: c, cluster: {{{cluster}}}}}]\n\
         contexts: [{{name: c, context: {{cluster: c, user: u}}}}, {extra_contexts}]\nusers: [{{name: u, user: {{{user}}}}}, {extra_users}]\n"
    );
    network.write("config", &text);
}

/// Writes a login script that prints an `ExecCredential` and logs each invocation to `runs`.
/// Returns the `exec` field for the kubeconfig.
fn write_login_script(network: &MockNetwork, credential_fields: &str) -> String {
    let version = "client.authentication.k8s.io/v1beta1";
    let output = format!(
        r#"{{"apiVersion": "{version}", "kind": "ExecCredential", "status": {{{credential_fields}}}}}"#
    );
    let script = format!("echo \"$KUBERNETES_EXEC_INFO\" >> runs\necho '{output}'\n");
    network.write("login.sh", &script);
    format!(
        "exec: {{apiVersion: {version}, command: sh, args: [login.sh], interactiveMode: IfAvailable}}"
    )
}

/// Returns and clears the login script's log, which has one line per invocation.
fn take_invocations(network: &MockNetwork) -> Vec<String> {
    let runs = fs::read_to_string(network.folder().join("runs")).unwrap_or_default();
    network.write("runs", "");
    runs.lines().map(str::to_owned).collect()
}

#[test]
fn incomplete_unused_entries_are_ignored() {
    let (network, port) = start_tls_server();
    let users = "{name: v, user: {auth-provider: {name: gcp, config: null}}}, \
                 {name: w, user: {exec: {command: x, args: null, interactiveMode: ''}}}";
    let contexts = "{name: d, context: {namespace: shop}}, {context: {cluster: c}}";
    write_config_with_entries(&network, port, "token: invented-token", users, contexts);
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
    network.expect_from_kubectl_and_plugin(
        "--kubeconfig= --context= --request-timeout=0",
        NO_ENV,
        &[TOKEN_ACCEPTED],
    );
}

#[test]
fn key_without_certificate_is_ignored() {
    let (network, port) = start_tls_server();
    write_config(&network, port, "token: invented-token, client-key: ca.crt");
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn last_duplicate_flag_wins() {
    let (network, port) = start_tls_server();
    write_config(&network, port, "token: invented-token");
    network.expect_from_kubectl_and_plugin("--context gone --context c", NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn last_duplicate_key_wins() {
    let (network, port) = start_tls_server();
    write_config(&network, port, "token: old, token: invented-token");
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn global_kubectl_flags_are_accepted() {
    let (network, port) = start_tls_server();
    write_config(&network, port, "");
    let basic_auth_received = "login a:b";
    network.expect_from_kubectl_and_plugin(
        "--username a --password b -v 2 --cache-dir cache",
        NO_ENV,
        &[basic_auth_received],
    );
    // The plugin must accept every flag that `kubectl options` lists as `--flag=default:`.
    let options = Command::new("kubectl").arg("options").output().unwrap();
    let options = String::from_utf8(options.stdout).unwrap();
    let flags: Vec<_> = options
        .split_whitespace()
        .filter(|word| word.starts_with("--"))
        .filter_map(|word| word.strip_suffix(':')?.split_once('='))
        .collect();
    assert!(flags.len() > 20, "{options}");
    for (flag, default) in flags {
        // Boolean flags keep their default. All others get an arbitrary value.
        let value = if default == "false" { default } else { "1" };
        let argument = format!("{flag}={value}");
        // The flag must be accepted both before and after the subcommand.
        let output = Command::new(binary())
            .args([&argument, "version", &argument])
            .output();
        PluginOutput::from(output.unwrap()).expect(EXIT_OK, &[env!("CARGO_PKG_VERSION")]);
    }
}

#[test]
fn token_precedence_is_flag_then_file_then_inline() {
    let (network, port) = start_tls_server();
    network.write("token", "invented-token\n");
    write_config(&network, port, "token: old, tokenFile: token");
    // The file overrides the inline token, as in kubectl 1.34. kubectl itself is not run here,
    // because Debian 12's version 1.20 behaves differently.
    network.expect_from_plugin_and_agent(NO_ENV, &[TOKEN_ACCEPTED]);
    // The flag overrides the file.
    network.write("token", "old");
    network.expect_from_plugin("--token invented-token", &[TOKEN_ACCEPTED]);
    // The inline token is the fallback for a missing file.
    write_config(&network, port, "token: invented-token, tokenFile: gone");
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn credential_plugin_runs_once_non_interactively() {
    let (network, port) = start_tls_server();
    let credential_fields =
        r#""token": "invented-token", "clientCertificateData": "", "clientKeyData": """#;
    let exec = write_login_script(&network, credential_fields);
    write_config(&network, port, &exec);
    network.expect_from_plugin("", &[TOKEN_ACCEPTED]);
    let runs = take_invocations(&network);
    assert_eq!(runs.len(), 1);
    assert!(runs[0].contains(r#""interactive":false"#), "{runs:?}");

    // With `--token`, the login script is not run at all.
    network.expect_from_plugin("--token invented-token", &[TOKEN_ACCEPTED]);
    assert_eq!(take_invocations(&network), Vec::<String>::new());
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn credential_plugin_reruns_after_token_expiry() {
    let (network, port) = start_tls_server();
    // The script prints an expired `$token`: `old` on its first run, and the right one afterwards.
    let credential_fields = r#""token": "'$token'", "expirationTimestamp": "2020-01-01T00:00:00Z""#;
    let exec = write_login_script(&network, credential_fields);
    let script = fs::read_to_string(network.folder().join("login.sh")).unwrap();
    let stale_token_first = "token=old; [ -s runs ] && token=invented-token";
    network.write("login.sh", &format!("{stale_token_first}\n{script}"));
    write_config(&network, port, &exec);
    network.expect_from_agent(NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn credentials_that_kubectl_refuses_are_refused() {
    let (network, port) = start_tls_server();
    network.write("token", "invented-token");
    let exec = write_login_script(&network, r#""token": "invented-token""#);
    let token = "token: invented-token";
    let certificate = format!("{token}, client-certificate: ca.crt, client-key: ca.crt");
    for (user, error) in [
        (format!("{token}, username: a"), "a token and a username"),
        (format!("{token}, password: invented"), "or password"),
        (format!("{token}, username: a, password: b"), "a token and"),
        ("tokenFile: token, username: a".into(), "tokenFile and"),
        (
            format!("{certificate}, client-certificate-data: invented"),
            "client-certificate-data are set",
        ),
        (
            format!("{certificate}, client-key-data: invented"),
            "client-key-data are set",
        ),
    ] {
        write_config(&network, port, &user);
        network.expect_from_kubectl_and_plugin("", NO_ENV, NO_REQUESTS);
        network.expect_message(NO_ENV, NO_REQUESTS, error);
    }
    write_config(&network, port, token);
    network.expect_from_kubectl_and_plugin("--user gone --token invented-token", NO_ENV, &[]);

    // kubectl is not run for the rest, because Debian 12's version 1.20 lacks some of these checks.
    write_config(&network, port, &exec.replace("IfAvailable", "Always"));
    network.expect_message(NO_ENV, NO_REQUESTS, "there is no terminal");
    write_config(&network, port, &write_login_script(&network, ""));
    network.expect_message(NO_ENV, NO_REQUESTS, "no usable credentials");
    for (user, context, error) in [
        ("{name: u, user: {token: old}}", "", "two users"),
        ("", "{name: c, context: {cluster: c}}", "two contexts"),
    ] {
        write_config_with_entries(&network, port, token, user, context);
        network.expect_message(NO_ENV, NO_REQUESTS, error);
    }
}

#[test]
fn surprising_credentials_get_a_warning() {
    let (network, port) = start_tls_server();
    network.write("token", "invented-token");
    let identity = rcgen::generate_simple_self_signed(["user".to_owned()]).unwrap();
    network.write("user.crt", &identity.cert.pem());
    network.write("user.key", &identity.signing_key.serialize_pem());
    let exec = write_login_script(&network, r#""token": "invented-token""#);
    for (user, expected, warning) in [
        (
            format!("{exec}, username: a"),
            &[TOKEN_ACCEPTED][..],
            "exec is used",
        ),
        (
            "username: a, password: ''".into(),
            &["login a:"],
            "empty password",
        ),
        (
            "token: old, tokenFile: token".into(),
            &[TOKEN_ACCEPTED],
            "remove tokenFile",
        ),
        (
            format!("{exec}, client-certificate: user.crt, client-key: user.key"),
            NO_REQUESTS,
            "remove client-certificate",
        ),
    ] {
        write_config(&network, port, &user);
        network.expect_message(NO_ENV, expected, warning);
    }
}
