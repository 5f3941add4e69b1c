//! Helpers that start a mock API server and a node feed, and wait for their state.
//!
//! The feed watches Node and `UplinkState` objects. Its inventory is the latest snapshot of them.

use std::{collections::BTreeMap, time::Duration};

use neighsteer_common::backoff::Backoff;
use neighsteer_ovn::model::nodes::Inventory;
use neighsteer_sources::{
    SourceConfig,
    feed::{NodeFeed, SourceStatus},
    kubernetes::ApiTimeouts,
};
use neighsteer_tests::apiserver::{ApiServer, NODES, UPLINK_STATES};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

pub const DEADLINE: Duration = Duration::from_secs(30);

/// Returns timeouts with short retry delays, so that tests are quick.
pub fn timeouts() -> ApiTimeouts {
    ApiTimeouts {
        backoff: Backoff {
            first: Duration::from_millis(10),
            longest: Duration::from_millis(200),
        },
        response_start: Duration::from_secs(10),
        body_stall: Duration::from_secs(10),
        list_or_credential_plugin: Duration::from_secs(300),
        watch: Duration::from_secs(290),
        unavailable_kind_retry: Duration::from_millis(50),
        overload_grace_period: Duration::from_secs(60),
        page_size: 100,
    }
}

pub fn start_feed(server: &ApiServer) -> NodeFeed {
    start_feed_with(server, timeouts())
}

pub fn start_feed_with(server: &ApiServer, timeouts: ApiTimeouts) -> NodeFeed {
    let config = SourceConfig::Kubernetes {
        kubeconfig: Some(server.kubeconfig()),
        context: None,
    };
    neighsteer_sources::start_with_timeouts(config, timeouts).unwrap()
}

/// Builds a realistic Node object, including fields that the agent ignores.
pub fn node(name: &str, address: &str, mac: &str) -> Value {
    let config = json!({"default": {
        "mode": "shared", "bridge-id": "breth0", "mac-address": mac,
        "ip-addresses": [format!("{address}/24")], "next-hops": ["10.0.0.254"],
        "node-port-enable": "true", "vlan-id": "0",
    }});
    json!({
        "metadata": {
            "name": name, "uid": "6f1d", "labels": {"kubernetes.io/os": "linux"},
            "annotations": {
                "k8s.ovn.org/node-chassis-id": format!("chassis-{name}"),
                "k8s.ovn.org/l3-gateway-config": config.to_string(),
            },
        },
        "spec": {"podCIDR": "10.244.0.0/24"},
        "status": {
            "addresses": [
                {"type": "InternalIP", "address": address},
                {"type": "Hostname", "address": name},
            ],
            "images": [{"names": ["registry/image:1"], "sizeBytes": 1}],
        },
    })
}

pub const MAC: &str = "02:00:00:00:00:01";

pub fn uplink_state(name: &str, bridge: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {"uplinkName": "blue", "nodeName": "a"},
        "status": {"ovsBridge": {"name": bridge}, "macAddress": MAC},
    })
}

/// Starts a mock API server containing the named nodes.
pub async fn server_with_nodes(nodes: &[&str]) -> ApiServer {
    let server = ApiServer::start().await.unwrap();
    for (number, name) in nodes.iter().enumerate() {
        server.put(NODES, node(name, &format!("10.0.0.{number}"), MAC));
    }
    server
}

/// Maps each node's name to its first internal IP.
pub fn addresses(inventory: &Inventory) -> BTreeMap<String, String> {
    inventory
        .nodes
        .iter()
        .map(|(name, node)| {
            let address = node.internal_ips.first().unwrap();
            (name.to_string(), address.to_string())
        })
        .collect()
}

/// Waits until the inventory satisfies `wanted`.
pub async fn wait_for_inventory(
    feed: &mut NodeFeed,
    what: &str,
    wanted: impl Fn(&Inventory) -> bool,
) {
    let wait = async {
        loop {
            if feed.inventory().is_some_and(|inventory| wanted(&inventory)) {
                return;
            }
            feed.changed().await.unwrap();
        }
    };
    if timeout(DEADLINE, wait).await.is_err() {
        let inventory = feed.inventory();
        let status = feed.status();
        panic!("timed out waiting for {what}; the state is {inventory:#?} {status:#?}");
    }
}

pub async fn wait_for_nodes(feed: &mut NodeFeed, names: &[&str]) {
    let what = format!("nodes {names:?}");
    wait_for_inventory(feed, &what, |inventory| {
        inventory
            .nodes
            .keys()
            .map(|name| &**name)
            .eq(names.iter().copied())
    })
    .await;
}

/// Waits until the feed's status satisfies `wanted`.
pub async fn wait_for_status(feed: &NodeFeed, what: &str, wanted: impl Fn(&SourceStatus) -> bool) {
    wait_until(
        what,
        || wanted(&feed.status()),
        || format!("{:#?}", feed.status()),
    )
    .await;
}

/// Polls until `condition` holds. Panics with `describe_state` after the deadline.
pub async fn wait_until(
    what: &str,
    condition: impl Fn() -> bool,
    describe_state: impl Fn() -> String,
) {
    let poll = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    if timeout(DEADLINE, poll).await.is_err() {
        panic!(
            "timed out waiting for {what}; the state is {}",
            describe_state()
        );
    }
}

/// Waits until the Node watch is the only open watch on the server.
pub async fn wait_for_node_watch(server: &ApiServer) {
    wait_for_watches(server, 1).await;
}

/// Waits until `watches` watches are open on the server: 1 for Nodes only, or 2 with UplinkStates.
pub async fn wait_for_watches(server: &ApiServer, watches: usize) {
    let condition = || server.watches() == watches;
    let describe_state = || {
        format!(
            "{} watches: {:#?}",
            server.watches(),
            server.recorded_requests()
        )
    };
    wait_until(&format!("{watches} watches"), condition, describe_state).await;
}

/// Asserts that the client only listed and watched Nodes and UplinkStates.
pub fn assert_only_lists_and_watches(server: &ApiServer) {
    let recorded = server.recorded_requests();
    assert!(!recorded.is_empty());
    for request in recorded {
        assert_eq!(request.method, "GET", "{request:?}");
        assert!(
            [NODES, UPLINK_STATES].contains(&&*request.path),
            "{request:?}"
        );
    }
}

/// Counts requests to `path` whose query contains `query_part` and whose response code was `status`.
pub fn count_requests(server: &ApiServer, path: &str, query_part: &str, status: u16) -> usize {
    let recorded = server.recorded_requests();
    recorded
        .iter()
        .filter(|request| {
            request.path == path && request.query.contains(query_part) && request.status == status
        })
        .count()
}
