//! Tests `--flows complete`, in which the agent installs every flow on an unmanaged bridge. It must
//! withdraw them if a manager (ovnkube-node) takes over.

use std::time::Duration;

use neighsteer_tests::{
    frames::broadcast_arp_request,
    lab::{AgentProcess, GATEWAY_IPV4, GATEWAY_MAC, NODE_IPV4},
};

use crate::{
    rig::{Rig, STEER, eventually, gateway_reply},
    support::{COOKIE_PREFIX, unmanaged_rig_with_udns},
};

/// Deletes all flows, and starts an agent that installs the complete set.
fn start_with_complete_flows(rig: &Rig, feature_gates: &[&str]) -> AgentProcess {
    rig.lab.ofctl_on("br-ex", &["del-flows"], &[]).unwrap();
    let flags = ["--flows", "complete", "--check-interval", "600"];
    let agent = rig.agent(&[feature_gates, &flags].concat());
    wait_for_complete_flows(rig);
    agent
}

fn wait_for_complete_flows(rig: &Rig) {
    rig.wait_for_bridge("the complete flow set to be installed", |bridge| {
        bridge["converged"] == true && bridge["watched"] == true && bridge["flows"] != 0
    });
}

/// Counts the gateway routers that receive a frame from the uplink.
fn receiver_count(rig: &Rig, frame: &[u8]) -> usize {
    let trace = rig.lab.trace(&rig.lab.uplink(), frame).unwrap();
    assert!(
        trace.outputs_to("br-ex"),
        "the host must receive the frame: {}",
        trace.raw
    );
    trace.br_int_copies
}

#[test]
fn complete_set_steers_with_gate_and_fans_out_without() {
    let rig = unmanaged_rig_with_udns(3);
    let mut agent = start_with_complete_flows(&rig, &STEER);
    let all_flows = rig.lab.flows("br-ex").unwrap();
    // Ignore learnt flows: the leases, and a flow that appears whenever a router announces itself.
    let is_learnt = |flow: &String| {
        let learnt_tables = [" table=52,", " table=54,", " table=56,"];
        flow.starts_with(COOKIE_PREFIX) && learnt_tables.iter().any(|table| flow.contains(table))
    };
    let static_flows: Vec<_> = all_flows
        .into_iter()
        .filter(|flow| !is_learnt(flow))
        .collect();
    assert_eq!(
        static_flows.len(),
        rig.our_flows().len(),
        "unexpected foreign flows: {static_flows:?}"
    );
    assert_eq!(receiver_count(&rig, &gateway_reply()), 1);
    let request = broadcast_arp_request(GATEWAY_MAC, GATEWAY_IPV4, NODE_IPV4);
    assert_eq!(receiver_count(&rig, &request), 1);
    agent.terminate(Duration::from_secs(10)).unwrap();

    let steering_gate_off = &["--enable-network-segmentation"];
    let _agent = start_with_complete_flows(&rig, steering_gate_off);
    // Three UDNs plus the default network.
    assert_eq!(receiver_count(&rig, &gateway_reply()), 4);
}

#[test]
fn complete_set_is_withdrawn_when_manager_takes_over() {
    let rig = unmanaged_rig_with_udns(2);
    let agent = start_with_complete_flows(&rig, &STEER);
    let min_flow_count = 0;
    let flows = rig.lab.manager_flows_padded_to(min_flow_count).unwrap();
    let manager = rig
        .lab
        .spawn_manager(flows, Duration::from_millis(500))
        .unwrap();
    rig.wait_for_bridge("the agent to detect the manager", |bridge| {
        let Some(error) = bridge["last_error"].as_str() else {
            return false;
        };
        error.contains("managed by OVN-Kubernetes")
    });
    eventually("our flows to be removed", || {
        let ours = rig.our_flows();
        if ours.is_empty() {
            Ok(())
        } else {
            Err(format!("{ours:?}"))
        }
    });
    let has_entry = rig.lab.has_static_fdb_entry().unwrap();
    assert!(
        has_entry,
        "the FDB entry must remain, because the manager also writes it"
    );

    let log = agent.log();
    assert!(log.contains("managed by OVN-Kubernetes"), "{log}");
    manager.stop().unwrap();
    assert_eq!(rig.our_flows(), Vec::<String>::new());

    // The manager has stopped. Delete its flows too.
    rig.lab.ofctl_on("br-ex", &["del-flows"], &[]).unwrap();
    wait_for_complete_flows(&rig);
    assert_eq!(receiver_count(&rig, &gateway_reply()), 1);
}
