//! Measures how much CPU time the agent spends per new pod, first on a plain lab and then with
//! enough transit switches to simulate a large cluster.

use std::{thread, time::Duration};

use anyhow::ensure;
use neighsteer_tests::{
    demo::report_activity,
    lab::{Daemon, Lab, Network, cpu_time, wait_until},
    performance::{Figure, variant},
};
use serde_json::{Value, json};

use crate::{node, plan::Plan};

/// Pods created per measurement. This must be large because CPU time has a resolution of 10 ms.
const PODS: u16 = 100;
/// Delay between pods, so that the agent handles them one at a time.
const POD_INTERVAL: Duration = Duration::from_millis(100);
/// The agent is considered idle if it uses at most 5% CPU over this window.
const IDLE_WINDOW: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) fn measure(mut lab: Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let agent = node::start_agent(&lab, &[])?;
    // Stop ovn-northd so that it doesn't compete with the agent for CPU.
    lab.stop_daemon(Daemon::Northd)?;
    let large_label = format!("{0} networks on {0} nodes", plan.zone_size);
    for (variant, size) in [(variant::PLAIN_LAB, 0), (&large_label, plan.zone_size)] {
        report_activity(variant);
        for network in 1..=size {
            transact(&lab, transit_switch(Network(network), size))?;
        }
        let samples = vec![cpu_ms_per_pod(&lab, agent.pid(), /* batch_id */ size)?];
        figures.push(Figure::new("pod-cpu", variant, "new pod", "ms", samples));
    }
    Ok(())
}

/// Builds the operations that create a network's transit switch with one remote port per node.
fn transit_switch(network: Network, nodes: u16) -> Vec<Value> {
    let prefix = network.prefix();
    let mut operations: Vec<_> = (0..nodes).map(|node| {
        json!({"op": "insert", "table": "Logical_Switch_Port", "uuid-name": format!("port{node}"),
            "row": {"name": format!("{prefix}tstor-node{node}"), "type": "remote"}})
    }).collect();
    let ports: Vec<_> = (0..nodes)
        .map(|node| json!(["named-uuid", format!("port{node}")]))
        .collect();
    let name = format!("{prefix}transit_switch");
    operations.push(json!({"op": "insert", "table": "Logical_Switch", "row": {
        "name": name, "ports": ["set", ports], "other_config": ["map", [["interconn-ts", name]]],
    }}));
    operations
}

/// Adds [`PODS`] pods and returns the agent's mean CPU time per pod. `batch_id` keeps the port
/// names unique between calls.
fn cpu_ms_per_pod(lab: &Lab, agent_pid: u32, batch_id: u16) -> anyhow::Result<f64> {
    let network = Network(1);
    let before = cpu_when_idle(agent_pid)?;
    for pod in 0..PODS {
        let insert_port = json!({"op": "insert", "table": "Logical_Switch_Port", "uuid-name": "pod",
            "row": {"name": format!("{}lab_pod-{batch_id}-{pod}", network.prefix())}});
        let add_to_switch = json!({"op": "mutate", "table": "Logical_Switch", "where": [["name", "==", network.pod_switch()]],
            "mutations": [["ports", "insert", ["named-uuid", "pod"]]]});
        transact(lab, vec![insert_port, add_to_switch])?;
        // Pace the new pods.
        thread::sleep(POD_INTERVAL);
    }
    let cpu_delta = cpu_when_idle(agent_pid)?.saturating_sub(before);
    Ok(cpu_delta.as_secs_f64() * 1e3 / f64::from(PODS))
}

/// Waits until the agent is idle, then returns its total CPU time.
fn cpu_when_idle(agent_pid: u32) -> anyhow::Result<Duration> {
    Ok(wait_until(TIMEOUT, "the agent to be idle", || {
        let before = cpu_time(agent_pid)?;
        thread::sleep(IDLE_WINDOW);
        let cpu_delta = cpu_time(agent_pid)?.saturating_sub(before);
        ensure!(
            cpu_delta <= IDLE_WINDOW / 20,
            "the agent used {cpu_delta:?} of CPU time in {IDLE_WINDOW:?}"
        );
        Ok(before + cpu_delta)
    })?)
}

fn transact(lab: &Lab, operations: Vec<Value>) -> anyhow::Result<()> {
    lab.with_database(Daemon::Northbound, |database| database.transact(operations))?;
    Ok(())
}
