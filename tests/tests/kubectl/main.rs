//! Tests `kubectl neighsteer` against a mock API server.
//!
//! The mock agents replay output recorded from release 0.8.0 in a lab with ten UDNs, modified as
//! needed by each test. See `lab_diagnosis` for tests against a real agent.

mod access;
mod bundle;
mod certificate_fields;
mod certificates;
mod commands;
mod credentials;
mod files;
mod fleet;
mod network;
mod recorded;
mod rollout;
mod routes;
mod viewer;
mod wait;

use std::time::SystemTime;

use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use neighsteer_tests::{
    apiserver::{Cluster, Exec},
    plugin,
};
use serde_json::{Value, json};

const FIRST_MAC: &str = "52:54:00:00:00:0a";
const SECOND_MAC: &str = "52:54:00:00:00:0b";

/// Loads the JSON output recorded under this name.
fn recorded(name: &str) -> Value {
    let file = format!(
        "{}/tests/kubectl/answers/{name}.json",
        env!("CARGO_MANIFEST_DIR")
    );
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

/// Loads a status without the agent's own judgement, so that the plugin judges the fields that a
/// test changes. Agents up to 0.6.0 answer like this.
fn unjudged(name: &str) -> Value {
    let mut status = recorded(name);
    status.as_object_mut().unwrap().remove("health");
    status
}

fn json_reply(answer: &Value, code: i32) -> Exec {
    Exec::Exits(format!("{answer:#}\n").into(), String::new(), code)
}

fn error_reply(error: &str) -> Exec {
    Exec::Exits(
        Vec::new(),
        format!("error: {error}\n\nUsage: neighsteer\n"),
        EXIT_ERROR,
    )
}

/// Responds to a command like a healthy agent in observe mode.
fn healthy_agent_reply(args: &[&str]) -> Exec {
    match args[0] {
        "status" | "doctor" | "neighbors" | "why" | "audit" => {
            json_reply(&recorded(args[0]), EXIT_OK)
        }
        "agent" => json_reply(&recorded("dry-run"), EXIT_OK),
        "bundle" => {
            let archive = include_bytes!("../bundles/0.7.0-healthy.tar.gz");
            Exec::Exits(archive.to_vec(), String::new(), EXIT_OK)
        }
        "incidents" => incidents_reply([]),
        other => error_reply(&format!("unrecognized subcommand '{other}'")),
    }
}

fn now_ms() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

fn incident(cause: &str, subject: &str, description: &str) -> Value {
    json!({
        "cause": cause, "bridge": "br-ex", "subject": subject, "what": description,
        "effect": "pods lose packets", "advice": "find the host", "since_ms": now_ms() - 300_000,
        "changed_ms": null, "last_ms": now_ms(), "is_over": false,
    })
}

fn incidents_reply(open: impl IntoIterator<Item = Value>) -> Exec {
    let open: Vec<_> = open.into_iter().collect();
    let exit_code = if open.is_empty() { EXIT_OK } else { EXIT_FAULT };
    json_reply(&json!({"left_out": 0, "open": open}), exit_code)
}

fn node(number: usize) -> String {
    format!("node-{number:03}")
}

/// Builds a mock cluster. `agent` handles exec requests and is called with the node number and the
/// arguments after `neighsteer`.
fn cluster(
    nodes: usize,
    agent: impl Fn(usize, &[&str]) -> Exec + Send + Sync + 'static,
) -> Cluster {
    let mut cluster = Cluster::new(move |pod, args| {
        assert_eq!(args[0], "neighsteer");
        let number = pod.rsplit('-').next().unwrap().parse().unwrap();
        agent(number, &args[1..])
    });
    for number in 0..nodes {
        cluster.add_agent(&node(number), |_| {});
    }
    cluster
}
