//! Checks that the plugin and the agent connect to the API server the same way as a real kubectl,
//! whether directly or through a proxy.
//!
//! Each check lists the expected request log. A proxy logs `METHOD HOST LOGIN`, with `-` for no
//! login, and the server logs [`TOKEN_ACCEPTED`]. An empty log means that no request got through.

use std::fs;

use crate::{
    certificates::Chain,
    network::{MockNetwork, NO_ENV, NO_REQUESTS, TOKEN_ACCEPTED, plugin},
};

const NO_EXTRA_USER_FIELDS: &str = "";
const NO_PROXY_ADVICE: &str = "add the API server to NO_PROXY";

/// Starts a server whose CA certificate is in `ca.crt`. Returns the network and the server's port.
pub fn start_tls_server() -> (MockNetwork, u16) {
    let mut network = MockNetwork::new();
    let chain = Chain::signed_by_ca();
    network.write("ca.crt", &chain.root_pem());
    let port = network.start_server(Some(chain.tls()));
    (network, port)
}

pub fn cluster_fields(host: &str, port: u16) -> String {
    format!("server: 'https://{host}:{port}', certificate-authority: ca.crt")
}

#[test]
fn ordinary_kubeconfigs_connect() {
    let (mut network, port) = start_tls_server();
    let chain = Chain::self_signed();
    network.write("self-signed.crt", &chain.root_pem());
    // Map the ports in the kubeconfig fixtures to those of the mocks.
    let ports = [
        ("16443", port),
        ("16444", network.start_server(Some(chain.tls()))),
        ("11080", network.socks_proxy(port)),
    ];
    let proxy = format!("http://127.0.0.1:{}", network.http_proxy(port));
    let write = |text: &str| {
        let mut config = text.to_owned();
        for (fixture_port, port) in ports {
            config = config.replace(&format!(":{fixture_port}"), &format!(":{port}"));
        }
        network.write("config", &config);
    };

    write(include_str!("kubeconfigs/kubeconfig-self-signed.yaml"));
    network.expect_from_all_clients(NO_ENV, &[TOKEN_ACCEPTED]);
    write(include_str!("kubeconfigs/kubeconfig-socks5.yaml"));
    network.expect_from_all_clients(NO_ENV, &["SOCKS [127, 0, 0, 1] -", TOKEN_ACCEPTED]);
    write(include_str!("kubeconfigs/kubeconfig.yaml"));
    for no_proxy in ["127.0.0.1", "127.0.0.1,", ""] {
        let variables = [("HTTPS_PROXY", &*proxy), ("NO_PROXY", no_proxy)];
        network.expect_from_all_clients(&variables, &[TOKEN_ACCEPTED]);
    }
    network.write("empty", "");
    network.write(
        "unset",
        "apiVersion: v1\nkind: Config\ncurrent-context: \"\"\nclusters: null\n",
    );
    for files in ["gone.yaml:config", ":empty:unset:config:"] {
        network.expect_from_kubectl_and_plugin("", &[("KUBECONFIG", files)], &[TOKEN_ACCEPTED]);
    }
}

#[test]
fn proxy_env_vars_apply_to_non_loopback_server() {
    let (mut network, port) = start_tls_server();
    let proxy = format!("127.0.0.1:{}", network.http_proxy(port));
    // 0.0.0.0 connects to 127.0.0.1, but Go does not treat it as loopback.
    network.write_config(&cluster_fields("0.0.0.0", port), NO_EXTRA_USER_FIELDS);
    let direct = &[TOKEN_ACCEPTED][..];
    let proxied = &["CONNECT 0.0.0.0 -", TOKEN_ACCEPTED][..];
    for (no_proxy, expected) in [
        ("127.0.0.1,,a/b/c,0.0.0.0:1", proxied),
        ("a.invalid, 0.0.0.0 ,", direct),
        (&*format!("0.0.0.0:{port}"), direct),
        ("0.0.0.0/8", direct),
        ("*", direct),
    ] {
        network
            .expect_from_all_clients(&[("https_proxy", &proxy), ("no_proxy", no_proxy)], expected);
    }
    network.expect_from_all_clients(&[("HTTP_PROXY", &proxy), ("ALL_PROXY", &proxy)], direct);
    let refusing_address = format!("127.0.0.1:{}", network.refusing_proxy());
    network.expect_from_all_clients(&[("HTTPS_PROXY", &refusing_address)], NO_REQUESTS);
}

#[test]
fn kubeconfig_proxy_overrides_env_and_receives_credentials() {
    let (mut network, port) = start_tls_server();
    let http = network.http_proxy(port);
    let socks = network.socks_proxy(port);
    for (url, log_entry) in [
        (
            format!("http://a:b%40c@127.0.0.1:{http}"),
            // The login is `a:b@c` in base64.
            "CONNECT api.invalid YTpiQGM=",
        ),
        (
            format!("socks5://a:b%40c@127.0.0.1:{socks}"),
            "SOCKS api.invalid a:b@c",
        ),
    ] {
        let cluster = cluster_fields("api.invalid", port);
        network.write_config(
            &format!("{cluster}, proxy-url: '{url}'"),
            NO_EXTRA_USER_FIELDS,
        );
        network.expect_from_all_clients(&[("NO_PROXY", "*")], &[log_entry, TOKEN_ACCEPTED]);
    }
}

#[test]
fn plain_http_is_proxied_without_tunnel() {
    let mut network = MockNetwork::new();
    let port = network.start_server(None);
    let proxy = format!("http://a:b@127.0.0.1:{}", network.http_proxy(port));
    network.write_config(&format!("server: '0.0.0.0:{port}'"), NO_EXTRA_USER_FIELDS);
    // `YTpi` is the login `a:b` in base64.
    network.expect_from_all_clients(
        &[("HTTP_PROXY", &proxy)],
        &["GET 0.0.0.0 YTpi", TOKEN_ACCEPTED],
    );
    network.expect_from_all_clients(&[("HTTPS_PROXY", &proxy)], &[TOKEN_ACCEPTED]);
}

#[test]
fn flags_override_kubeconfig() {
    let (network, port) = start_tls_server();
    network.write("other.crt", &Chain::self_signed().root_pem());
    let cluster = format!("server: 'https://127.0.0.1:{port}', certificate-authority: other.crt");
    network.write_config(&cluster, NO_EXTRA_USER_FIELDS);
    let flags_without_kubeconfig =
        format!("-s https://127.0.0.1:{port} --token invented-token --kubeconfig empty");
    network.write("empty", "");
    for (flags, is_served) in [
        ("", false),
        ("--certificate-authority ca.crt", true),
        (
            "--certificate-authority ca.crt --tls-server-name other.invalid",
            false,
        ),
        ("--insecure-skip-tls-verify", true),
        ("--insecure-skip-tls-verify=false", false),
        (
            &*format!("{flags_without_kubeconfig} --certificate-authority ca.crt"),
            true,
        ),
    ] {
        network.expect_from_kubectl_and_plugin(
            flags,
            NO_ENV,
            if is_served {
                &[TOKEN_ACCEPTED]
            } else {
                NO_REQUESTS
            },
        );
    }
}

#[test]
fn clusters_that_kubectl_refuses_are_refused() {
    let (network, port) = start_tls_server();
    let pem = fs::read_to_string(network.folder().join("ca.crt")).unwrap();
    network.write("indented.crt", &format!("\n{pem}").replace('\n', "\n  "));
    network.write("header.crt", &pem.replacen('\n', "\nComment: a\n\n", 1));
    for (fields, error) in [
        (
            "certificate-authority: ca.crt, insecure-skip-tls-verify: true",
            "both insecure-skip-tls-verify and certificate-authority",
        ),
        ("insecure-skip-tls-verify: 'true'", "without quotes"),
        ("insecure-skip-tls-verify: 'false'", "without quotes"),
        (
            "certificate-authority: ca.crt, certificate-authority-data: invented",
            "certificate-authority-data are set",
        ),
        ("certificate-authority: indented.crt", "not valid PEM"),
        ("certificate-authority: header.crt", "not valid PEM"),
    ] {
        let cluster = format!("server: 'https://127.0.0.1:{port}', {fields}");
        network.write_config(&cluster, NO_EXTRA_USER_FIELDS);
        network.expect_from_kubectl_and_plugin("", NO_ENV, NO_REQUESTS);
        network.expect_message(NO_ENV, NO_REQUESTS, error);
    }
}

#[test]
fn authority_may_have_a_byte_order_mark() {
    let (network, port) = start_tls_server();
    network.write_config(&cluster_fields("127.0.0.1", port), NO_EXTRA_USER_FIELDS);
    let pem = fs::read_to_string(network.folder().join("ca.crt")).unwrap();
    network.write("ca.crt", &format!("\u{feff}{}", pem.replace('\n', "\r\n")));
    network.expect_from_plugin_and_agent(NO_ENV, &[TOKEN_ACCEPTED]);
}

#[test]
fn proxy_error_suggests_no_proxy_and_hides_the_login() {
    let (mut network, port) = start_tls_server();
    let proxy = format!("http://a:invented@127.0.0.1:{}", network.refusing_proxy());
    network.write_config(&cluster_fields("0.0.0.0", port), NO_EXTRA_USER_FIELDS);
    // NO_PROXY is compared with the server's address, not with the proxy's.
    let variables = [("HTTPS_PROXY", &*proxy), ("NO_PROXY", "127.0.0.1")];
    for client in [plugin(), network.agent(&["--kubeconfig=config"])] {
        let output = network.run(client, &variables, NO_REQUESTS);
        assert!(output.contains(NO_PROXY_ADVICE), "{output}");
        assert!(!output.contains("invented"), "{output}");
    }
}
