//! Measures how much memory it takes to watch a large cluster. The client and the API server run in
//! separate processes.

use std::{
    env,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    path::PathBuf,
    process::{Child, Stdio},
    time::Duration,
};

use neighsteer_sources::{SourceConfig, feed::NodeFeed, kubernetes::ApiTimeouts};
use neighsteer_tests::{
    apiserver::{ApiServer, NODES},
    lab::memory_bytes,
    own_process,
};
use nix::sys::resource::{UsageWho, getrusage};
use serde_json::{Value, json};
use tokio::time::timeout;

const NODE_COUNT: usize = 500;
/// If this variable is set, the test binary acts as the API server.
const SERVER_MODE_VARIABLE: &str = "NEIGHSTEER_TEST_API_SERVER";
const TEST: &str = "memory::five_hundred_nodes_cost_less_than_eight_megabytes";
const DEADLINE: Duration = Duration::from_secs(60);

/// Reads a memory field from `/proc/self/status`, in bytes.
fn own_memory(field: &str) -> u64 {
    memory_bytes(std::process::id(), field).unwrap()
}

/// Builds a Node of about 25 KiB, the usual size in a long-running cluster. `revision` is stored
/// in the fourth byte of its MAC, so that the client can detect an update.
fn node(number: usize, revision: u8) -> Value {
    let images: Vec<Value> = (0..50)
        .map(|image| {
            let name = format!("registry.example/project/component-{image}");
            let digest = format!("{name}@sha256:{image:064x}");
            json!({"names": [digest, format!("{name}:v1.2.3")], "sizeBytes": 123_456_789})
        })
        .collect();
    let managed_fields: Vec<Value> = (0..60)
        .map(|field| json!({"f:metadata": {format!("f:annotation-{field}"): {"f:key": {}, ".": {}}}}))
        .collect();
    let address = format!("10.{}.{}.1", number / 250, number % 250);
    let mac = format!(
        "02:00:00:{revision:02x}:{:02x}:{:02x}",
        number / 256,
        number % 256
    );
    let config = json!({"default": {
        "mode": "shared", "mac-address": mac,
        "ip-addresses": [format!("{address}/8"), format!("fd00::{number:x}/64")],
    }});
    json!({
        "metadata": {
            "name": format!("node-{number:03}.example"), "managedFields": managed_fields,
            "annotations": {
                "k8s.ovn.org/node-chassis-id": format!("{number:08}-0000-4000-8000-000000000000"),
                "k8s.ovn.org/l3-gateway-config": config.to_string(),
                "k8s.ovn.org/host-cidrs": "x".repeat(4000),
            },
        },
        "status": {
            "addresses": [
                {"type": "InternalIP", "address": address},
                {"type": "InternalIP", "address": format!("fd00::{number:x}")},
            ],
            "images": images,
        },
    })
}

/// Runs the API server until stdin is closed, updating every node each time it reads a newline.
async fn serve() {
    let server = ApiServer::start().await.unwrap();
    let mut revision = 0;
    let put_all = |revision| {
        for number in 0..NODE_COUNT {
            server.put(NODES, node(number, revision));
        }
    };
    put_all(revision);
    println!("\nkubeconfig {}", server.kubeconfig().display());
    std::io::stdout().flush().unwrap();
    loop {
        let read_task = tokio::task::spawn_blocking(|| {
            let mut byte = [0];
            std::io::stdin().read(&mut byte).unwrap()
        });
        if read_task.await.unwrap() == 0 {
            return;
        }
        revision += 1;
        put_all(revision);
    }
}

/// Starts the test binary as the API server. Returns the process and the path of its kubeconfig.
fn spawn_server() -> (Child, PathBuf) {
    let mut child = own_process::command(TEST)
        .env(SERVER_MODE_VARIABLE, "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let kubeconfig = lines
        .find_map(|line| {
            let line = line.unwrap();
            line.strip_prefix("kubeconfig ").map(PathBuf::from)
        })
        .unwrap();
    // Drain the remaining output, so that the server can keep writing.
    std::thread::spawn(move || lines.for_each(drop));
    (child, kubeconfig)
}

/// Waits until the feed has received the last node at `revision`.
async fn wait_for_revision(feed: &mut NodeFeed, revision: u8) {
    let reached = async {
        loop {
            let inventory = feed.changed().await.unwrap();
            let last_gateway = inventory
                .nodes
                .last_key_value()
                .map(|(_, node)| node.gateway.as_ref().unwrap());
            if last_gateway.is_some_and(|gateway| gateway.mac.0[3] == revision) {
                return;
            }
        }
    };
    timeout(DEADLINE, reached).await.unwrap();
}

#[tokio::test]
async fn five_hundred_nodes_cost_less_than_eight_megabytes() {
    if env::var_os(SERVER_MODE_VARIABLE).is_some() {
        return serve().await;
    }
    // Measure in a child process, so that other tests do not affect the result.
    if own_process::passed_in_child(TEST) {
        return;
    }
    println!(
        "{} bytes per node on the wire",
        node(1, 0).to_string().len()
    );
    let (mut child, kubeconfig) = spawn_server();
    let before = own_memory("RssAnon");
    let config = SourceConfig::Kubernetes {
        kubeconfig: Some(kubeconfig),
        context: None,
    };
    let mut feed = neighsteer_sources::start_with_timeouts(config, ApiTimeouts::default()).unwrap();
    wait_for_revision(&mut feed, 0).await;

    let after_list = own_memory("RssAnon").saturating_sub(before);
    let extra_at_peak = own_memory("VmHWM").saturating_sub(own_memory("VmRSS"));
    println!("{after_list} bytes after listing, {extra_at_peak} more at peak");

    // A newline makes the server update every node.
    child.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    wait_for_revision(&mut feed, 1).await;

    let after_update = own_memory("RssAnon").saturating_sub(before);
    let usage = getrusage(UsageWho::RUSAGE_SELF).unwrap();
    println!(
        "{} of processor time",
        usage.user_time() + usage.system_time()
    );
    println!("{after_update} bytes after updating every node");
    assert_eq!(feed.inventory().unwrap().nodes.len(), NODE_COUNT);

    let status = feed.status();
    // One list, in pages of 100.
    assert_eq!(status.nodes.lists, 5, "{status:?}");
    assert_eq!(status.nodes.failures, 0, "{status:?}");

    // Closing stdin stops the server.
    drop(child.stdin.take());
    child.wait().unwrap();
    assert!(
        after_list.max(after_update) < 8_000_000,
        "memory grew by {after_list} bytes after listing and by {after_update} after the update"
    );
}
