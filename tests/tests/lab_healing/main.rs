//! End-to-end tests for healing. They check that the agent repairs stale MAC bindings, with or
//! without steering, and does not disrupt working traffic.

mod budgets;
mod egress_ips;
mod failovers;
mod faults;
mod gate;
mod healthy;
mod linux_model;
mod lookups;
mod no_harm;
mod other_programs;
mod ownership;
mod pitfalls;
mod rare_senders;
mod settings;
mod shared_lookup;
mod two_macs;
mod wire;

use neighsteer_tests::{
    healing::healing_agent,
    lab::{AgentProcess, Builder},
    rig::Rig,
};
use serde_json::json;

/// Starts a node with pods in three networks, and an agent with `--steer` or `--heal`.
fn start_node(builder: Builder, flag: &str) -> (Rig, AgentProcess) {
    let rig = Rig::from_lab(builder.pods_on_networks([0, 1, 2]).start().unwrap());
    let agent = healing_agent(&rig, &[flag]);
    (rig, agent)
}

#[track_caller]
fn assert_no_incident(rig: &Rig) {
    let (incidents, _) = rig.query_json(&["incidents", "--all"]);
    assert_eq!(incidents["open"], json!([]));
    assert_eq!(incidents["over"], json!([]));
}
