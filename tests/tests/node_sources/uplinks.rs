//! Tests watching `UplinkState` objects, including on clusters where the CRD is missing or access
//! to it is forbidden.

use neighsteer_tests::apiserver::{Fault, NODES, UPLINK_STATES, Verb};

use crate::common::{
    MAC, assert_only_lists_and_watches, count_requests, node, server_with_nodes, start_feed,
    uplink_state, wait_for_inventory, wait_for_nodes, wait_for_status, wait_for_watches,
    wait_until,
};

const ANY_QUERY: &str = "";

#[tokio::test]
async fn missing_crd_is_retried() {
    let server = server_with_nodes(&["a"]).await;
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_status(&feed, "the CRD to be reported missing", |status| {
        let absence_reason = status.uplink_states.absent.as_deref();
        status.uplink_states.current && absence_reason.is_some_and(|reason| reason.contains("404"))
    })
    .await;
    assert_eq!(feed.status().last_error, None);
    server.put(UPLINK_STATES, uplink_state("u", "br1"));
    server.enable_resource(UPLINK_STATES);
    wait_for_inventory(&mut feed, "an uplink", |inventory| {
        inventory.uplinks.len() == 1
    })
    .await;
    wait_for_status(&feed, "the CRD to be found", |status| {
        status.uplink_states.absent.is_none()
    })
    .await;
    wait_for_watches(&server, 2).await;
    assert_only_lists_and_watches(&server);
}

#[tokio::test]
async fn uplinks_are_dropped_after_the_third_404() {
    let server = server_with_nodes(&["a"]).await;
    server.put(UPLINK_STATES, uplink_state("u", "br1"));
    server.enable_resource(UPLINK_STATES);
    let mut feed = start_feed(&server);
    wait_for_inventory(&mut feed, "an uplink", |inventory| {
        inventory.uplinks.len() == 1
    })
    .await;
    wait_for_watches(&server, 2).await;
    let before = count_requests(&server, UPLINK_STATES, ANY_QUERY, 404);
    server.disable_resource(UPLINK_STATES);
    wait_for_inventory(&mut feed, "no uplink", |inventory| {
        inventory.uplinks.is_empty()
    })
    .await;
    // The watch fails with 404, followed by three list requests.
    assert!(count_requests(&server, UPLINK_STATES, ANY_QUERY, 404) >= before + 3);
    wait_for_nodes(&mut feed, &["a"]).await;
}

#[tokio::test]
async fn uplinks_are_dropped_after_the_third_empty_list() {
    let server = server_with_nodes(&["a"]).await;
    server.put(UPLINK_STATES, uplink_state("u", "br1"));
    server.enable_resource(UPLINK_STATES);
    let mut feed = start_feed(&server);
    wait_for_inventory(&mut feed, "an uplink", |inventory| {
        inventory.uplinks.len() == 1
    })
    .await;
    wait_for_watches(&server, 2).await;

    // Two empty lists are not enough to drop the uplink. The 410 forces the feed to list again.
    for _ in 0..2 {
        server.inject_fault(UPLINK_STATES, Verb::List, Fault::Empty);
    }
    server.inject_fault(UPLINK_STATES, Verb::Watch, Fault::Status(410));
    server.drop_connections();
    wait_until(
        "all faults to be consumed",
        || server.faults_left() == 0,
        || format!("{:#?}", server.recorded_requests()),
    )
    .await;
    wait_for_watches(&server, 2).await;
    assert_eq!(feed.inventory().unwrap().uplinks.len(), 1);

    // Now really remove it, and expire the watches. Every later list is empty.
    server.remove_without_event(UPLINK_STATES, "u");
    // Advance the resource version, so that the watch is out of date after the compaction.
    server.put(NODES, node("a", "10.0.0.9", MAC));
    server.compact();
    wait_for_inventory(&mut feed, "no uplink", |inventory| {
        inventory.uplinks.is_empty()
    })
    .await;
}

#[tokio::test]
async fn forbidden_list_is_treated_as_empty() {
    let server = server_with_nodes(&["a"]).await;
    server.enable_resource(UPLINK_STATES);
    server.inject_fault(UPLINK_STATES, Verb::List, Fault::Status(403));
    let mut feed = start_feed(&server);
    wait_for_nodes(&mut feed, &["a"]).await;
    wait_for_status(&feed, "a successful retry", |status| {
        status.uplink_states.lists >= 2 && status.uplink_states.absent.is_none()
    })
    .await;
    assert_eq!(count_requests(&server, UPLINK_STATES, ANY_QUERY, 403), 1);
}

#[tokio::test]
async fn first_inventory_waits_for_uplink_list() {
    let server = server_with_nodes(&["a"]).await;
    server.put(UPLINK_STATES, uplink_state("u", "br1"));
    server.enable_resource(UPLINK_STATES);
    for _ in 0..4 {
        server.inject_fault(UPLINK_STATES, Verb::List, Fault::Status(500));
    }
    let mut feed = start_feed(&server);
    let inventory = feed.changed().await.unwrap();
    assert_eq!(inventory.nodes.len(), 1);
    assert_eq!(inventory.uplinks.len(), 1);
    assert_eq!(server.faults_left(), 0);
}
