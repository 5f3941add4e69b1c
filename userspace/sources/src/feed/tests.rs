//! Tests for publishing inventories and status updates to a `NodeFeed`.

use std::collections::BTreeSet;

use neighsteer_ovn::model::nodes::Problem;

use super::*;

fn node(address: &str) -> Node {
    Node {
        chassis: None,
        internal_ips: BTreeSet::from([address.parse().unwrap()]),
        gateway: Err(Problem::GatewayDisabled),
        next_hops: BTreeSet::new(),
        dpu_host: None,
        masquerade: Vec::new(),
        problems: vec![],
    }
}

fn nodes(names: &[&str]) -> BTreeMap<Arc<str>, Node> {
    names
        .iter()
        .map(|name| (Arc::from(*name), node("10.0.0.1")))
        .collect()
}

fn uplinks() -> BTreeMap<Arc<str>, UplinkState> {
    let state = UplinkState {
        uplink: "blue".into(),
        node: "a".into(),
        bridge: None,
        mac: Err(Problem::Missing("status.macAddress")),
        addresses: vec![],
        next_hops: BTreeSet::new(),
        problems: vec![],
    };
    [("u".into(), state)].into()
}

/// Creates a feed, and returns it with its publisher.
fn test_feed() -> (NodeFeed, Arc<Publisher>) {
    let mut publisher = None;
    let feed = spawn_feed("a test".to_owned(), |handle| {
        publisher = Some(Arc::new(handle));
        tokio::spawn(std::future::pending())
    });
    (feed, publisher.unwrap())
}

#[tokio::test]
async fn nothing_is_published_until_both_kinds_are_listed() {
    let (mut feed, publisher) = test_feed();
    publisher
        .set_object(&"early".into(), Some(node("10.0.0.9")))
        .unwrap();
    publisher.replace(nodes(&["a"])).unwrap();
    assert_eq!(feed.inventory(), None);
    assert!(!feed.status().synced);
    publisher.replace::<UplinkState>(BTreeMap::new()).unwrap();
    let inventory = feed.changed().await.unwrap();
    assert_eq!(inventory.nodes, nodes(&["a"]));
    assert!(feed.status().synced);
    assert_eq!(feed.status().nodes.known, 1);
}

#[tokio::test]
async fn inventory_without_nodes_is_never_published() {
    let (feed, publisher) = test_feed();
    publisher.replace(uplinks()).unwrap();
    assert_eq!(publisher.replace::<Node>(BTreeMap::new()), Err(NoNodes));
    assert_eq!(
        publisher.replace_inventory(Inventory::default()),
        Err(NoNodes)
    );
    assert_eq!(feed.inventory(), None);
    publisher.replace(nodes(&["a", "b"])).unwrap();
    assert_eq!(publisher.replace::<Node>(BTreeMap::new()), Err(NoNodes));
    // `None` deletes a node. That works for `a` and the unknown `c`, but not for the last one.
    assert_eq!(publisher.set_object::<Node>(&"a".into(), None), Ok(()));
    assert_eq!(publisher.set_object::<Node>(&"c".into(), None), Ok(()));
    assert_eq!(
        publisher.set_object::<Node>(&"b".into(), None),
        Err(NoNodes)
    );
    let inventory = feed.inventory().unwrap();
    assert_eq!(inventory.nodes, nodes(&["b"]));
    assert_eq!(inventory.uplinks, uplinks());
}

#[tokio::test]
async fn no_op_update_does_not_wake_reader() {
    let (mut feed, publisher) = test_feed();
    let inventory = Inventory {
        nodes: nodes(&["a", "b"]),
        uplinks: uplinks(),
    };
    publisher.replace_inventory(inventory.clone()).unwrap();
    assert_eq!(*feed.changed().await.unwrap(), inventory);
    publisher.replace_inventory(inventory.clone()).unwrap();
    publisher.replace(inventory.nodes.clone()).unwrap();
    publisher
        .set_object(&"a".into(), Some(node("10.0.0.1")))
        .unwrap();
    publisher
        .set_object::<UplinkState>(&"nonexistent".into(), None)
        .unwrap();
    assert!(!feed.inventory.has_changed().unwrap());
    publisher
        .set_object::<UplinkState>(&"u".into(), None)
        .unwrap();
    assert_eq!(feed.changed().await.unwrap().uplinks, BTreeMap::new());
}

#[tokio::test]
async fn changed_fails_when_task_exits_or_panics() {
    for panics in [false, true] {
        let mut feed = spawn_feed("a test".to_owned(), |publisher| {
            tokio::spawn(async move {
                publisher
                    .replace_inventory(Inventory::default())
                    .unwrap_err();
                assert!(!panics, "the test makes this task panic on purpose");
            })
        });
        assert_eq!(feed.changed().await, Err(SourceEnded));
    }
}

#[tokio::test]
async fn last_error_is_kept_after_recovery() {
    let (feed, publisher) = test_feed();
    let unavailable_reason = None;
    publisher.mark_current(Kind::Node, unavailable_reason.clone());
    publisher.report_failure(&[Kind::Node], "unreachable".to_owned());
    assert!(!feed.status().nodes.current);
    publisher.mark_current(Kind::Node, unavailable_reason);
    let status = feed.status();
    assert!(status.nodes.current);
    assert!(!status.uplink_states.current);
    assert_eq!(status.last_error.as_deref(), Some("unreachable"));
    assert_eq!(status.nodes.failures, 1);
    assert_eq!(status.uplink_states.failures, 0);
}
