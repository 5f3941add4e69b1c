//! Tests that the node feed recovers from API server outages, malformed responses, timeouts and
//! authentication failures.
//!
//! In the status, `synced` means that the feed has loaded an inventory at least once, and `current`
//! means that its objects are up to date.

use std::time::Duration;

use neighsteer_sources::kubernetes::ApiTimeouts;
use neighsteer_tests::apiserver::{ApiServer, Fault, NODES, Verb};

use crate::common::{
    MAC, addresses, assert_only_lists_and_watches, count_requests, node, server_with_nodes,
    start_feed, start_feed_with, timeouts, wait_for_inventory, wait_for_node_watch, wait_for_nodes,
    wait_for_status, wait_until,
};

async fn wait_for_faults_consumed(server: &ApiServer) {
    wait_until(
        "all faults to be consumed",
        || server.faults_left() == 0,
        || format!("{:#?}", server.recorded_requests()),
    )
    .await;
}

#[tokio::test]
async fn server_down_at_startup_is_retried() {
    let mut server = server_with_nodes(&["a"]).await;
    server.stop();
    let mut feed = start_feed(&server);
    wait_for_status(&feed, "failures", |status| status.nodes.failures > 2).await;
    let status = feed.status();
    assert!(!status.synced && !status.nodes.current);
    assert!(status.last_error.unwrap().contains("does not answer"));
    assert_eq!(feed.inventory(), None);
    server.resume().await.unwrap();
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_status(&feed, "recovery", |status| {
        status.synced && status.nodes.current
    })
    .await;
}

#[tokio::test]
async fn inventory_is_kept_while_server_is_down() {
    let mut server = server_with_nodes(&["a", "b"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    wait_for_node_watch(&server).await;
    server.stop();
    wait_for_status(&feed, "a failure", |status| !status.nodes.current).await;
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    server.put(NODES, node("c", "10.0.0.3", MAC));
    server.remove(NODES, "a");
    server.resume().await.unwrap();
    wait_for_nodes(&mut feed, &["b", "c"]).await;
    assert!(feed.status().synced);
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn updates_survive_dropped_connections() {
    let server = server_with_nodes(&["a"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    for round in 1..=4 {
        wait_for_node_watch(&server).await;
        server.drop_connections();
        let address = format!("10.0.1.{round}");
        server.put(NODES, node("a", &address, MAC));
        wait_for_inventory(&mut feed, &address, |inventory| {
            addresses(inventory)["a"] == address
        })
        .await;
    }
    assert!(feed.status().nodes.failures >= 4);
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn truncated_responses_are_retried() {
    let server = server_with_nodes(&["a", "b"]).await;
    server.inject_fault(NODES, Verb::List, Fault::Truncate);
    server.inject_fault(NODES, Verb::List, Fault::Close);
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    assert!(feed.status().nodes.lists >= 3);

    // A truncated watch is retried too.
    wait_for_node_watch(&server).await;
    server.inject_fault(NODES, Verb::Watch, Fault::Truncate);
    server.drop_connections();
    wait_for_faults_consumed(&server).await;
    let failures = feed.status().nodes.failures;
    server.put(NODES, node("c", "10.0.0.3", MAC));
    wait_for_nodes(&mut feed, &["a", "b", "c"]).await;
    assert!(feed.status().nodes.failures > failures);
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn fragmented_responses_are_reassembled() {
    let server = server_with_nodes(&["a", "b", "c"]).await;
    server.inject_fault(NODES, Verb::List, Fault::Trickle(7));
    server.inject_fault(NODES, Verb::Watch, Fault::Trickle(5));
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a", "b", "c"]).await;
    server.put(NODES, node("d", "10.0.0.4", MAC));
    // The small chunks split these two-byte UTF-8 characters.
    let mut non_ascii_node = node("e", "10.0.0.5", MAC);
    non_ascii_node["metadata"]["labels"] =
        serde_json::json!({"letter": "é", "letters": "éééééééé"});
    server.put(NODES, non_ascii_node);
    wait_for_nodes(&mut feed, &["a", "b", "c", "d", "e"]).await;
    let status = feed.status();
    assert_eq!(status.nodes.lists, 1, "{status:?}");
    assert_eq!(status.nodes.failures, 0, "{status:?}");
}

#[tokio::test]
async fn unresponsive_server_times_out() {
    let server = server_with_nodes(&["a"]).await;
    server.inject_fault(NODES, Verb::List, Fault::Silence);
    server.inject_fault(NODES, Verb::Watch, Fault::Silence);
    let response_timeout = Duration::from_millis(300);
    let mut feed = start_feed_with(
        &server,
        ApiTimeouts {
            response_start: response_timeout,
            ..timeouts()
        },
    );
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_status(&feed, "two failures", |status| status.nodes.failures >= 2).await;
    let error = feed.status().last_error.unwrap();
    assert!(error.contains("has sent nothing for 0.3 s"), "{error}");
    wait_for_node_watch(&server).await;
    server.put(NODES, node("b", "10.0.0.2", MAC));
    wait_for_nodes(&mut feed, &["a", "b"]).await;
}

#[tokio::test]
async fn unfinished_list_times_out() {
    let server = server_with_nodes(&["a"]).await;
    server.inject_fault(NODES, Verb::List, Fault::Silence);
    let timeouts = ApiTimeouts {
        list_or_credential_plugin: Duration::from_secs(1),
        ..timeouts()
    };
    let mut feed = start_feed_with(&server, timeouts);
    wait_for_nodes(&mut feed, &["a"]).await;
    let error = feed.status().last_error.unwrap();
    assert!(error.contains("did not finish within 1 s"), "{error}");
}

#[tokio::test]
async fn hanging_credential_plugin_times_out() {
    let server = server_with_nodes(&["a"]).await;
    let path = server.kubeconfig();
    let backup = server.kubeconfig().with_extension("kept");
    std::fs::copy(&path, &backup).unwrap();

    // The script exits when the server's temporary directory is removed.
    let script = format!("while [ -e {} ]; do sleep 0.1; done", backup.display());
    let exec = serde_json::json!({"command": "/bin/sh", "args": ["-c", script], "apiVersion": "client.authentication.k8s.io/v1"});
    let config = serde_json::json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
        "clusters": [{"name": "a", "cluster": {"server": "https://127.0.0.1:1", "insecure-skip-tls-verify": true}}],
        "users": [{"name": "a", "user": {"exec": exec}}],
    });
    std::fs::write(&path, config.to_string()).unwrap();
    let timeouts = ApiTimeouts {
        list_or_credential_plugin: Duration::from_secs(1),
        ..timeouts()
    };
    let mut feed = start_feed_with(&server, timeouts);
    wait_for_status(&feed, "the plugin's timeout error", |status| {
        let error = status.last_error.as_deref();
        error.is_some_and(|error| error.contains("credential plugin did not finish"))
    })
    .await;
    std::fs::copy(&backup, &path).unwrap();
    wait_for_nodes(&mut feed, &["a"]).await;
}

#[tokio::test]
async fn dead_watch_times_out() {
    let server = server_with_nodes(&["a"]).await;
    server.inject_fault(NODES, Verb::Watch, Fault::SilentWatch);
    let timeouts = ApiTimeouts {
        watch: Duration::from_secs(1),
        // A silent watch is closed after `watch` plus `body_stall`.
        body_stall: Duration::from_millis(200),
        ..timeouts()
    };
    let mut feed = start_feed_with(&server, timeouts);
    wait_for_nodes(&mut feed, &["a"]).await;
    server.put(NODES, node("b", "10.0.0.2", MAC));
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    let error = feed.status().last_error.unwrap();
    assert!(error.contains("has sent nothing for 1.2 s"), "{error}");
}

#[tokio::test]
async fn token_is_reloaded_after_401() {
    let server = server_with_nodes(&["a"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_node_watch(&server).await;
    // The server now requires a new token, but the token file still has the old one.
    server.rotate_token("second");
    server.drop_connections();
    wait_for_status(&feed, "a 401 error", |status| {
        let error = status.last_error.as_deref();
        error.is_some_and(|error| error.contains("returned 401: Unauthorized"))
    })
    .await;
    wait_for_nodes(&mut feed, &["a"]).await;
    server.put(NODES, node("b", "10.0.0.2", MAC));
    server.write_token("second").unwrap();
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn errors_and_malformed_responses_are_retried() {
    let server = server_with_nodes(&["a"]).await;
    for status in [500, 503, 429, 403, 404, 410] {
        server.inject_fault(NODES, Verb::List, Fault::Status(status));
    }
    for body in ["", "<html>", "{}", "{\"metadata\":{},\"items\":[]}"] {
        server.inject_fault(NODES, Verb::List, Fault::Body(body.to_owned()));
    }
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    assert_eq!(server.faults_left(), 0);

    wait_for_node_watch(&server).await;
    for status in [500, 504] {
        server.inject_fault(NODES, Verb::Watch, Fault::Status(status));
    }
    for line in [
        "no JSON",
        "{\"type\":\"ADDED\",\"object\":{\"metadata\":{\"name\":\"x\"}}}",
        "{\"type\":\"NONE\",\"object\":{\"metadata\":{\"resourceVersion\":\"9\"}}}",
        "{\"type\":\"ERROR\",\"object\":{\"code\":500,\"message\":\"etcd is unavailable\"}}",
        "{\"type\":\"ERROR\",\"object\":{\"code\":410}}",
    ] {
        server.inject_fault(NODES, Verb::Watch, Fault::Body(line.to_owned()));
    }

    server.drop_connections();
    wait_for_faults_consumed(&server).await;

    server.put(NODES, node("b", "10.0.0.2", MAC));
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    wait_for_status(&feed, "recovery", |status| status.nodes.current).await;
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn empty_node_list_is_always_rejected() {
    let server = server_with_nodes(&["a", "b"]).await;
    server.inject_fault(NODES, Verb::List, Fault::Empty);
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    assert!(
        feed.status()
            .last_error
            .unwrap()
            .contains("no Node was found")
    );

    // Empty lists are also rejected after startup. The 410 forces the feed to list again.
    wait_for_node_watch(&server).await;
    for _ in 0..5 {
        server.inject_fault(NODES, Verb::List, Fault::Empty);
    }
    server.put(NODES, node("c", "10.0.0.3", MAC));
    server.inject_fault(NODES, Verb::Watch, Fault::Status(410));
    server.drop_connections();
    wait_for_nodes(&mut feed, &["a", "b", "c"]).await;
    wait_for_faults_consumed(&server).await;
    assert_eq!(feed.inventory().unwrap().nodes.len(), 3);
}

#[tokio::test]
async fn last_node_is_never_removed() {
    let server = server_with_nodes(&["a", "b"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    server.remove(NODES, "a");
    server.remove(NODES, "b");
    wait_for_nodes(&mut feed, &["b"]).await;
    wait_for_status(&feed, "empty lists to be rejected", |status| {
        status.nodes.lists > 2 && !status.nodes.current
    })
    .await;
    wait_for_nodes(&mut feed, &["b"]).await;
    server.put(NODES, node("c", "10.0.0.3", MAC));
    wait_for_nodes(&mut feed, &["c"]).await;
    wait_for_status(&feed, "recovery", |status| status.nodes.current).await;
}

#[tokio::test]
async fn untrusted_server_certificate_is_rejected() {
    let server = server_with_nodes(&["a"]).await;
    let other = server_with_nodes(&["b"]).await;
    let kubeconfig = std::fs::read_to_string(server.kubeconfig()).unwrap();
    let ca_path = |server: &ApiServer| {
        let path = server.kubeconfig();
        path.with_file_name("ca.pem").display().to_string()
    };
    let kubeconfig = kubeconfig.replace(&ca_path(&server), &ca_path(&other));
    std::fs::write(server.kubeconfig(), kubeconfig).unwrap();
    let feed = start_feed(&server);
    wait_for_status(&feed, "failures", |status| status.nodes.failures > 2).await;
    let error = feed.status().last_error.unwrap();
    assert!(error.contains("certificate"), "{error}");
    assert_eq!(feed.inventory(), None);
    let any_query = "";
    let successful_requests = count_requests(&server, NODES, any_query, 200);
    assert_eq!(successful_requests, 0);
}

#[tokio::test]
async fn relative_token_file_is_trimmed_and_reloaded() {
    let server = server_with_nodes(&["a"]).await;
    let path = server.kubeconfig();
    let directory = format!("{}/", path.parent().unwrap().display());
    let text = std::fs::read_to_string(&path).unwrap();
    assert!(text.contains(&directory), "{text}");
    // Make the paths in the kubeconfig relative.
    std::fs::write(&path, text.replace(&directory, "")).unwrap();
    server.write_token("first\n").unwrap();
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;

    // A byte order mark and CRLF are trimmed as well.
    server.write_token("\u{feff}second\r\n").unwrap();
    server.rotate_token("second");
    server.drop_connections();
    wait_for_node_watch(&server).await;
    server.put(NODES, node("b", "10.0.0.2", MAC));
    wait_for_nodes(&mut feed, &["a", "b"]).await;
}
