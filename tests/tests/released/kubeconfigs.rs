//! Regression tests for kubeconfigs and environment variables that worked in 0.1.0 but that 0.2.0
//! rejected or interpreted differently.

use std::{fs, net::TcpListener, process::Command};

use tokio_rustls::rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};

use crate::network::{MockNetwork, NO_ENV, TOKEN_ACCEPTED, plugin};

/// The mock network's log if no request was served.
const NO_REQUESTS: &[&str] = &[];
/// The mock server's log entry for a request from user `a` with password `b`.
const BASIC_AUTH: &str = "login a:b";
const BASIC_AUTH_WITHOUT_PASSWORD: &str = "login a:";
/// The mock proxy's log entry for a tunnel that was opened without credentials.
const TUNNEL_WITHOUT_LOGIN: &str = "CONNECT 0.0.0.0 -";

/// Starts a server with `ca.crt` and `ca.key`, and returns its port. `other.crt` is an unrelated
/// certificate.
fn start_tls_server() -> (MockNetwork, u16) {
    let names = ["127.0.0.1", "0.0.0.0"].map(str::to_owned);
    let server_identity = rcgen::generate_simple_self_signed(names.clone()).unwrap();
    let other = rcgen::generate_simple_self_signed(names).unwrap();
    let mut network = MockNetwork::new();
    network.write("ca.crt", &server_identity.cert.pem());
    network.write("ca.key", &server_identity.signing_key.serialize_pem());
    network.write("other.crt", &other.cert.pem());
    let key = PrivatePkcs8KeyDer::from(server_identity.signing_key.serialize_der());
    let tls = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![server_identity.cert.der().clone()], key.into());
    let port = network.start_server(Some(tls.unwrap()));
    (network, port)
}

/// Asserts that both the plugin and the agent send the expected requests, print `warning` exactly
/// once and do not leak secrets, which contain the word "invented" in these tests.
///
/// `expected` is the mock network's log, where [`TOKEN_ACCEPTED`] is a request with the kubeconfig's token.
#[track_caller]
fn assert_requests_and_warning(network: &MockNetwork, expected: &[&str], warning: &str) {
    for client in [plugin(), network.agent(&["--kubeconfig=config"])] {
        let stderr = network.run(client, NO_ENV, expected);
        assert_eq!(stderr.matches(warning).count(), 1, "{warning}: {stderr}");
        assert!(!stderr.contains("invented"), "{stderr}");
    }
}

#[test]
fn kubeconfigs_from_0_1_0_connect_with_warning() {
    let (network, port) = start_tls_server();
    for (name, warning) in [
        (
            "insecure-with-ca",
            "insecure-skip-tls-verify and certificate-authority",
        ),
        ("token-and-username", "token with username"),
        ("two-of-one-name", "two contexts with the same name"),
    ] {
        let folder = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/released/5ecc4e67/kubeconfigs"
        );
        let text = fs::read_to_string(format!("{folder}/{name}.yaml")).unwrap();
        // Replace the fixture's port and token with the mock server's.
        let text = text.replace("16443", &port.to_string());
        network.write("config", &text.replace("invented", "invented-token"));
        assert_requests_and_warning(&network, &[TOKEN_ACCEPTED], warning);
    }
}

#[test]
fn conflicting_settings_keep_0_1_0_precedence() {
    let (network, port) = start_tls_server();
    let read_as_base64 = |name: &str| {
        let output = Command::new("base64")
            .arg("-w0")
            .arg(network.folder().join(name))
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };

    let certificate = read_as_base64("ca.crt");
    let key = read_as_base64("ca.key");
    let pem = fs::read_to_string(network.folder().join("ca.crt")).unwrap();
    network.write("bom.crt", &format!("\u{feff}{pem}"));
    network.write("indented.crt", &format!("\n{pem}").replace('\n', "\r\n  "));
    network.write("header.crt", &pem.replacen('\n', "\nComment: a\n\n", 1));
    let inline_ca = &*format!("certificate-authority-data: {certificate}");
    let inline_and_file_ca = &*format!("{inline_ca}, certificate-authority: other.crt");
    let identity = format!("client-certificate-data: {certificate}, client-key-data: {key}");
    let server = format!("server: 'https://127.0.0.1:{port}'");

    for (cluster_fields, user_fields, warning) in [
        (
            "insecure-skip-tls-verify: true, certificate-authority: other.crt",
            "",
            "is not verified",
        ),
        (
            "insecure-skip-tls-verify: true, certificate-authority: ca.key",
            "",
            "is not verified",
        ),
        ("insecure-skip-tls-verify: 'true'", "", "in quotes"),
        ("certificate-authority: bom.crt", "", "byte order mark"),
        ("certificate-authority: indented.crt", "", "other text"),
        ("certificate-authority: header.crt", "", "header line"),
        (inline_and_file_ca, "", "certificate-authority-data"),
        (
            inline_ca,
            "client-certificate: gone",
            "client-certificate-data",
        ),
        (inline_ca, "client-key: gone", "client-key-data"),
        (inline_ca, "password: invented", "token is used"),
    ] {
        network.write_config(
            &format!("{server}, {cluster_fields}"),
            &format!("{identity}, {user_fields}"),
        );
        assert_requests_and_warning(&network, &[TOKEN_ACCEPTED], warning);
    }

    network.write_config(
        &format!("{server}, {inline_ca}"),
        "username: a, password: b",
    );
    assert_requests_and_warning(&network, &[BASIC_AUTH], "token is ignored");
    network.write_config(&format!("{server}, insecure-skip-tls-verify: 'false'"), "");
    assert_requests_and_warning(&network, NO_REQUESTS, "in quotes");
}

#[test]
fn credentials_match_0_1_0_or_warning_explains_fix() {
    let (network, port) = start_tls_server();
    network.write("token", "invented-token");
    network.write("login", r#"{"status": {"token": "invented-token"}}"#);
    network.write("login-without-token", r#"{"status": {}}"#);
    // The braces end the first user in the template below, and start a second one.
    let two_users_with_same_name = "token: invented-token}}, {name: u, user: {token: old";
    for (user, expected, warning) in [
        (two_users_with_same_name, &[TOKEN_ACCEPTED][..], "two users"),
        (
            "exec: {command: cat, args: [login], interactiveMode: Always}",
            &[TOKEN_ACCEPTED],
            "interactiveMode",
        ),
        (
            "exec: {command: cat, args: [login]}, username: a",
            &[TOKEN_ACCEPTED],
            "exec is used",
        ),
        (
            "exec: {command: cat, args: [login-without-token]}",
            NO_REQUESTS,
            "returned neither a token",
        ),
        (
            "username: a, password: ''",
            &[BASIC_AUTH_WITHOUT_PASSWORD],
            "empty password",
        ),
        // 0.1.0 and 0.2.0 disagree on these two cases. We keep the 0.2.0 behaviour.
        (
            "token: old, tokenFile: token",
            &[TOKEN_ACCEPTED],
            "remove tokenFile",
        ),
        (
            "exec: {command: cat, args: [login]}, client-certificate: ca.crt, client-key: ca.key",
            NO_REQUESTS,
            "remove client-certificate",
        ),
    ] {
        let text = format!(
            "current-context: c\ncontexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
             clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:{port}', certificate-authority: ca.crt}}}}]\n\
             users: [{{name: u, user: {{{user}}}}}]\n"
        );
        network.write("config", &text);
        assert_requests_and_warning(&network, expected, warning);
    }
    network.expect_from_plugin("--user gone --token invented-token", &[TOKEN_ACCEPTED]);
}

#[test]
fn in_cluster_client_connects_directly_when_proxy_fails() {
    let (mut network, port) = start_tls_server();
    network.write("token", "invented-token");
    network.write("namespace", "default");
    let unresponsive_proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let mount_service_account = "mount -t tmpfs none /var/run && mkdir -p /var/run/secrets/kubernetes.io && \
                   ln -s \"$PWD\" /var/run/secrets/kubernetes.io/serviceaccount && exec \"$@\"";
    for (scheme, proxy_port, expected) in [
        (
            "http",
            network.http_proxy(port),
            &[TUNNEL_WITHOUT_LOGIN, TOKEN_ACCEPTED][..],
        ),
        ("http", network.refusing_proxy(), &[TOKEN_ACCEPTED]),
        (
            "http",
            unresponsive_proxy.local_addr().unwrap().port(),
            &[TOKEN_ACCEPTED],
        ),
        ("socks4", port, &[TOKEN_ACCEPTED]),
    ] {
        let agent = network.agent(&[]);
        let mut pod = Command::new("unshare");
        pod.args(["--mount", "sh", "-c", mount_service_account, "sh"]);
        pod.arg(agent.get_program()).args(agent.get_args());
        let variables = [
            // 0.0.0.0 connects to 127.0.0.1 but is not treated as a loopback address.
            ("KUBERNETES_SERVICE_HOST", "0.0.0.0"),
            ("KUBERNETES_SERVICE_PORT", &port.to_string()),
            ("HTTPS_PROXY", &format!("{scheme}://127.0.0.1:{proxy_port}")),
        ];
        let stderr = network.run(pod, &variables, expected);
        let bypasses_proxy = expected == [TOKEN_ACCEPTED];
        if bypasses_proxy {
            assert!(stderr.contains("HTTPS_PROXY"), "{stderr}");
        }
    }
}

#[test]
fn proxy_error_suggests_no_proxy_when_using_kubeconfig() {
    let (mut network, port) = start_tls_server();
    let proxy = format!("http://a:invented@127.0.0.1:{}", network.refusing_proxy());
    network.write_config(
        &format!("server: 'https://0.0.0.0:{port}', certificate-authority: ca.crt"),
        "",
    );
    // NO_PROXY is compared with the server's address, as in 0.2.0. 0.1.0 used the proxy's address.
    let variables = [("HTTPS_PROXY", &*proxy), ("NO_PROXY", "127.0.0.1")];
    for client in [plugin(), network.agent(&["--kubeconfig=config"])] {
        let stderr = network.run(client, &variables, NO_REQUESTS);
        assert!(
            stderr.contains("add the API server to NO_PROXY"),
            "{stderr}"
        );
        assert!(!stderr.contains("invented"), "{stderr}");
    }
}
