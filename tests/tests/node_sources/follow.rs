//! Tests how the node feed lists and watches Nodes in normal operation, including pagination,
//! bookmarks and expired watches.

use std::time::Duration;

use neighsteer_sources::{feed::SourceEnded, kubernetes::ApiTimeouts};
use neighsteer_tests::apiserver::{ApiServer, Fault, NODES, UPLINK_STATES, Verb};
use serde_json::json;

use crate::common::{
    MAC, addresses, assert_only_lists_and_watches, count_requests, node, server_with_nodes,
    start_feed, start_feed_with, timeouts, uplink_state, wait_for_inventory, wait_for_node_watch,
    wait_for_nodes, wait_for_status, wait_until,
};

#[tokio::test]
async fn added_changed_and_removed_nodes_are_tracked() {
    let server = server_with_nodes(&["a", "b"]).await;
    server.enable_resource(UPLINK_STATES);
    let mut feed = start_feed(&server);
    assert_eq!(feed.inventory(), None);

    wait_for_nodes(&mut feed, &["a", "b"]).await;
    server.put(NODES, node("c", "fd00::3", MAC));
    wait_for_nodes(&mut feed, &["a", "b", "c"]).await;
    server.put(NODES, node("a", "10.0.0.1", "02:00:00:00:00:99"));
    wait_for_inventory(&mut feed, "the new MAC", |inventory| {
        let gateway = inventory.nodes["a"].gateway.as_ref().unwrap();
        gateway.mac.to_string() == "02:00:00:00:00:99"
    })
    .await;

    server.remove(NODES, "b");
    wait_for_nodes(&mut feed, &["a", "c"]).await;
    server.put(UPLINK_STATES, uplink_state("u", "br1"));
    wait_for_inventory(&mut feed, "an uplink", |inventory| {
        inventory.uplinks.len() == 1
    })
    .await;

    server.put(UPLINK_STATES, uplink_state("u", "br2"));
    wait_for_inventory(&mut feed, "the new bridge", |inventory| {
        inventory.uplinks["u"].bridge.as_deref() == Some("br2")
    })
    .await;

    server.remove(UPLINK_STATES, "u");
    wait_for_inventory(&mut feed, "no uplink", |inventory| {
        inventory.uplinks.is_empty()
    })
    .await;

    let status = feed.status();
    assert!(status.synced && status.nodes.current && status.uplink_states.current);
    let node_count = status.nodes.known;
    assert_eq!(node_count, 2);
    assert_eq!(status.nodes.lists, 1);
    assert_eq!(status.nodes.watches, 1);
    assert_eq!(status.last_error, None);
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn irrelevant_change_is_ignored() {
    let server = server_with_nodes(&["a"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    let before = feed.inventory().unwrap();
    let mut heartbeat = node("a", "10.0.0.0", MAC);
    heartbeat["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    server.put(NODES, heartbeat);
    server.put(NODES, node("b", "10.0.0.1", MAC));
    // The heartbeat causes no update, so the next inventory already has the second node.
    let next = feed.changed().await.unwrap();
    assert_eq!(next.nodes.len(), 2);
    assert_eq!(next.nodes["a"], before.nodes["a"]);
}

#[tokio::test]
async fn watch_resumes_after_timeout_without_relist() {
    let server = server_with_nodes(&["a"]).await;
    let timeouts = ApiTimeouts {
        watch: Duration::from_secs(1),
        ..timeouts()
    };
    let mut feed = start_feed_with(&server, timeouts);
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_status(&feed, "three watches", |status| status.nodes.watches >= 3).await;
    server.put(NODES, node("b", "10.0.0.2", MAC));
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    let status = feed.status();
    assert_eq!(status.nodes.lists, 1, "{status:?}");
    assert_eq!(status.nodes.failures, 0, "{status:?}");
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn bookmark_avoids_relist() {
    let server = server_with_nodes(&["a"]).await;
    let timeouts = ApiTimeouts {
        watch: Duration::from_secs(1),
        ..timeouts()
    };
    let mut feed = start_feed_with(&server, timeouts);
    wait_for_nodes(&mut feed, &["a"]).await;

    // Advance the resource version without changing a node.
    for bridge in ["br1", "br2", "br3"] {
        server.put(UPLINK_STATES, uplink_state("u", bridge));
    }
    wait_for_node_watch(&server).await;
    server.send_bookmark();

    // The next watch resumes from the bookmark at version 4 (one node plus three updates).
    wait_until(
        "a watch from the bookmark's version",
        || count_requests(&server, NODES, "resourceVersion=4", 200) > 0,
        || format!("{:#?}", server.recorded_requests()),
    )
    .await;

    // Discard the event history, so that a watch from before the bookmark would expire.
    server.compact();
    server.drop_connections();
    server.put(NODES, node("b", "10.0.0.2", MAC));
    wait_for_nodes(&mut feed, &["a", "b"]).await;
    let status = feed.status();
    assert_eq!(status.nodes.expired, 0, "{status:?}");
    assert_eq!(status.nodes.lists, 1, "{status:?}");
}

#[tokio::test]
async fn expired_watch_triggers_relist() {
    let server = server_with_nodes(&["a", "b", "c"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a", "b", "c"]).await;
    wait_for_node_watch(&server).await;
    // 410 Gone arrives as an event in the middle of a watch.
    server.remove_without_event(NODES, "b");
    server.compact();
    wait_for_nodes(&mut feed, &["a", "c"]).await;
    assert!(feed.status().nodes.expired >= 1);
    // 410 Gone arrives as the HTTP status of a watch request.
    wait_for_node_watch(&server).await;
    server.inject_fault(NODES, Verb::Watch, Fault::Status(410));
    server.remove_without_event(NODES, "c");
    server.drop_connections();
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_status(&feed, "two expired watches", |status| {
        status.nodes.expired == 2
    })
    .await;
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn long_list_is_paginated() {
    let server = ApiServer::start().await.unwrap();
    for number in 0..250 {
        let address = format!("10.0.{}.{}", number / 200, number % 200 + 1);
        server.put(NODES, node(&format!("n{number:03}"), &address, MAC));
    }
    let mut feed = start_feed(&server);
    wait_for_inventory(&mut feed, "all nodes", |inventory| {
        inventory.nodes.len() == 250
    })
    .await;

    assert_eq!(count_requests(&server, NODES, "limit=100", 200), 3);
    wait_for_node_watch(&server).await;
    server.remove_without_event(NODES, "n249");
    server.compact();
    wait_for_inventory(&mut feed, "one node to be removed", |inventory| {
        inventory.nodes.len() == 249
    })
    .await;
    assert_eq!(count_requests(&server, NODES, "limit=100", 200), 6);
    assert_eq!(count_requests(&server, NODES, "continue=", 200), 4);
    let inventory = feed.inventory().unwrap();
    assert_eq!(addresses(&inventory)["n248"], "10.0.1.49");
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn unnamed_object_is_skipped() {
    let server = server_with_nodes(&["a"]).await;
    server.put(NODES, node("", "10.0.0.7", MAC));
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    assert_eq!(feed.status().nodes.bad_objects, 1);
    let mut malformed = node("b", "10.0.0.2", MAC);
    malformed["metadata"]["annotations"]["k8s.ovn.org/l3-gateway-config"] = json!("{");
    server.put(NODES, malformed);
    server.put(NODES, node("c", "10.0.0.3", MAC));
    wait_for_nodes(&mut feed, &["a", "b", "c"]).await;
    let inventory = feed.inventory().unwrap();
    assert!(inventory.nodes["b"].gateway.is_err());
    assert!(inventory.nodes["c"].gateway.is_ok());
    // A watch event without a name is also skipped without affecting other nodes.
    server.put(NODES, node("", "10.0.0.8", MAC));
    wait_for_status(&feed, "two invalid objects", |status| {
        status.nodes.bad_objects == 2
    })
    .await;
    server.put(NODES, node("d", "10.0.0.4", MAC));
    wait_for_nodes(&mut feed, &["a", "b", "c", "d"]).await;
    assert_eq!(feed.status().nodes.failures, 0);
}

#[tokio::test]
async fn dropping_the_feed_closes_all_connections() {
    let server = server_with_nodes(&["a"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_node_watch(&server).await;
    drop(feed);
    let describe_state = || format!("{} connections", server.connections());
    wait_until(
        "no connection",
        || server.connections() == 0,
        describe_state,
    )
    .await;
    assert_eq!(
        SourceEnded.to_string(),
        "the task that watches Node objects has ended"
    );
}
