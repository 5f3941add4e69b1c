//! Tests the agent's route to the API server with a pod's service account. Mounting one needs root.

use std::{net::TcpListener, process::Command};

use tokio_rustls::rustls::{ServerConfig, pki_types::PrivatePkcs8KeyDer};

use crate::network::{MockNetwork, NO_REQUESTS, TOKEN_ACCEPTED};

/// This address connects to 127.0.0.1, but is not treated as loopback, which is never proxied.
const SERVER: &str = "0.0.0.0";
const MOUNT_SERVICE_ACCOUNT: &str = "mount -t tmpfs none /var/run && \
    mkdir -p /var/run/secrets/kubernetes.io && \
    ln -s \"$PWD\" /var/run/secrets/kubernetes.io/serviceaccount && exec \"$@\"";

#[test]
fn agent_in_a_pod_does_not_bypass_its_proxy() {
    let identity = rcgen::generate_simple_self_signed([SERVER.to_owned()]).unwrap();
    let key = PrivatePkcs8KeyDer::from(identity.signing_key.serialize_der());
    let tls = ServerConfig::builder()
        .with_no_client_auth()
        .with_single_cert(vec![identity.cert.der().clone()], key.into());
    let mut network = MockNetwork::new();
    let port = network.start_server(Some(tls.unwrap()));
    network.write("ca.crt", &identity.cert.pem());
    network.write("token", "invented-token");
    network.write("namespace", "default");

    let silent_proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let silent_port = silent_proxy.local_addr().unwrap().port();
    let proxied = &["CONNECT 0.0.0.0 -", TOKEN_ACCEPTED][..];
    for (scheme, proxy_port, no_proxy, expected) in [
        ("http", network.http_proxy(port), "", proxied),
        ("http", network.refusing_proxy(), "", NO_REQUESTS),
        ("http", silent_port, "", NO_REQUESTS),
        ("socks4", port, "", NO_REQUESTS),
        ("socks4", port, SERVER, &[TOKEN_ACCEPTED]),
    ] {
        let agent = network.agent(&[]);
        let mut pod = Command::new("unshare");
        pod.args(["--mount", "sh", "-c", MOUNT_SERVICE_ACCOUNT, "sh"]);
        pod.arg(agent.get_program()).args(agent.get_args());
        let variables = [
            ("KUBERNETES_SERVICE_HOST", SERVER),
            ("KUBERNETES_SERVICE_PORT", &port.to_string()),
            ("HTTPS_PROXY", &format!("{scheme}://127.0.0.1:{proxy_port}")),
            ("NO_PROXY", no_proxy),
        ];
        let output = network.run(pod, &variables, expected);
        let has_advice = output.contains("add the API server to NO_PROXY");
        assert_eq!(has_advice, expected.is_empty(), "{output}");
    }
}
