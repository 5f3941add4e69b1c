//! Tests the agent alongside a manager that periodically replaces every flow on the bridge, as
//! ovnkube-node does. The agent must restore its own flows without disturbing the manager's.

use std::time::Duration;

use neighsteer_tests::{
    gaps::GapMonitor,
    lab::{Daemon, FlowSet, Lab},
};

use crate::support::{
    COOKIE_PREFIX, NO_LASTING_FLOWS_FLAG, bridge_counter, start_event_driven_agent,
    start_event_driven_agent_with, unmanaged_rig_with_udns, wait_for_steered_udns,
};

const ROUNDS: u32 = 12;
const MIN_MANAGER_FLOWS: usize = 130;
/// An interval longer than any test, so that the manager replaces the flows only once.
const NEVER: Duration = Duration::from_secs(3600);

fn foreign_flows(lab: &Lab) -> Vec<String> {
    let mut flows = lab.flows("br-ex").unwrap();
    flows.retain(|flow| !flow.contains(COOKIE_PREFIX));
    flows.sort();
    flows
}

/// Runs a manager that installs at least `min_flows` flows every second, which deletes our ordinary
/// flows. Asserts that the agent restores them each time.
fn assert_flows_are_restored(min_flows: usize) {
    let rig = unmanaged_rig_with_udns(5);
    let flows = rig.lab.manager_flows_padded_to(min_flows).unwrap();
    rig.lab
        .spawn_manager(flows.clone(), NEVER)
        .unwrap()
        .stop()
        .unwrap();
    let manager_flows_before = foreign_flows(&rig.lab);
    assert!(
        manager_flows_before.len() >= min_flows,
        "the manager installed only {} flows",
        manager_flows_before.len()
    );

    let _agent = start_event_driven_agent_with(&rig, &[NO_LASTING_FLOWS_FLAG]);
    let flows_per_round = bridge_counter(&rig, "flows_added");
    // A gap is the time between the deletion of one of our flows and its restoration.
    let gaps = GapMonitor::start(&rig.lab, "br-ex").unwrap();
    let manager = rig
        .lab
        .spawn_manager(flows, Duration::from_secs(1))
        .unwrap();
    // Wait for each round separately. Replacing thousands of flows can take seconds on a busy
    // machine.
    for round in 1..=ROUNDS {
        rig.wait_for_bridge("the manager to delete our flows again", |bridge| {
            let Some(lost) = bridge["flows_lost"].as_u64() else {
                return false;
            };
            lost >= u64::from(round) * flows_per_round
        });
    }

    let rounds = manager.stop().unwrap();
    let total_lost = u64::from(rounds) * flows_per_round;
    rig.wait_for_bridge("all lost flows to be restored", |bridge| {
        bridge["flows_lost"] == total_lost && bridge["flows_added"] == total_lost + flows_per_round
    });
    wait_for_steered_udns(&rig, &[1, 2, 3, 4, 5]);
    let report = gaps.finish().unwrap();
    assert_eq!(report.missing, 0);
    assert_eq!(report.gaps as u64, total_lost);
    assert_eq!(
        foreign_flows(&rig.lab),
        manager_flows_before,
        "the manager's flows should be unchanged"
    );
}

#[test]
fn flows_are_restored_after_every_replacement() {
    assert_flows_are_restored(MIN_MANAGER_FLOWS);
}

#[test]
fn flows_are_restored_alongside_5000_manager_flows() {
    assert_flows_are_restored(5_000);
}

#[test]
fn repair_does_not_trigger_reconcile_loop() {
    const ROUNDS: u64 = 5;
    let rig = unmanaged_rig_with_udns(2);
    let _agent = start_event_driven_agent_with(&rig, &[NO_LASTING_FLOWS_FLAG]);
    let flow_count = bridge_counter(&rig, "flows");
    // `checks` counts the passes that compare the bridge's flows with the plan.
    let initial_checks = bridge_counter(&rig, "checks");

    for round in 1..=ROUNDS {
        let before = bridge_counter(&rig, "checks");
        rig.lab.set_flows(FlowSet::Base).unwrap();
        rig.wait_for_bridge("the agent to repair and recheck its flows", |bridge| {
            let repaired = bridge["flows_lost"] == round * flow_count
                && bridge["flows_added"] == (round + 1) * flow_count;
            repaired
                && bridge["checks"]
                    .as_u64()
                    .is_some_and(|count| count > before)
        });
    }
    let checks = bridge_counter(&rig, "checks") - initial_checks;
    assert!(checks <= 2 * ROUNDS, "{checks} passes for {ROUNDS} repairs");
    wait_for_steered_udns(&rig, &[1, 2]);
}

/// `(ingress port, packet)` pairs covering services, conntrack, egress IPs and encapsulation.
const TRAFFIC: [(&str, &str); 8] = [
    (
        "uplink",
        "tcp,dl_dst=02:42:ac:12:00:03,nw_src=172.18.0.9,nw_dst=172.18.0.3,tcp_dst=30001",
    ),
    (
        "uplink",
        "tcp,dl_dst=02:42:ac:12:00:03,nw_src=172.18.0.9,nw_dst=172.18.0.3,tcp_dst=22",
    ),
    (
        "uplink",
        "tcp6,dl_dst=02:42:ac:12:00:03,ipv6_src=fd00:18::9,ipv6_dst=fd00:18::3,tcp_dst=22",
    ),
    (
        "uplink",
        "icmp6,dl_dst=02:42:ac:12:00:03,ipv6_src=fd00:18::9,ipv6_dst=fd00:18::3,icmpv6_type=128",
    ),
    (
        "uplink",
        "udp,dl_dst=02:42:ac:12:00:03,nw_src=172.18.0.9,nw_dst=172.18.0.3,udp_dst=6081",
    ),
    (
        "patch",
        "tcp,dl_src=02:42:ac:12:00:03,pkt_mark=0xc351,nw_src=172.18.0.3,nw_dst=172.18.0.9,tcp_dst=80",
    ),
    (
        "patch",
        "tcp,dl_src=02:42:ac:12:00:03,nw_src=172.18.0.3,nw_dst=172.18.0.9,tcp_src=30001,tcp_dst=80",
    ),
    (
        "LOCAL",
        "tcp,dl_src=02:42:ac:12:00:03,nw_src=172.18.0.3,nw_dst=10.96.0.10,tcp_dst=443",
    ),
];

/// Traces each packet in [`TRAFFIC`].
fn traces(lab: &Lab) -> Vec<String> {
    let ports = lab.openflow_ports().unwrap();
    let patch = lab.networks().next().unwrap().patch_port();
    let traces = TRAFFIC.map(|(port, flow)| {
        let number = match port {
            "uplink" => ports[&lab.uplink()].to_string(),
            "patch" => ports[&patch].to_string(),
            other => other.to_owned(),
        };
        let flow = format!("in_port={number},{flow}");
        let trace = lab
            .appctl(Daemon::Vswitchd, &["ofproto/trace", "br-ex", &flow])
            .unwrap();
        summarize_trace(&trace)
    });
    traces.to_vec()
}

/// Returns a trace's matched flows and datapath actions, without recirculation IDs, which differ
/// each time.
fn summarize_trace(trace: &str) -> String {
    let mut lines = Vec::new();
    for line in trace.lines() {
        if let Some(actions) = line.strip_prefix("Datapath actions: ") {
            let end = actions.find("recirc").unwrap_or(actions.len());
            lines.push(&actions[..end]);
        } else if line.contains(", priority ") {
            lines.push(line);
        }
    }
    lines.join("\n")
}

#[test]
fn steering_does_not_affect_other_traffic() {
    let rig = unmanaged_rig_with_udns(2);
    let flows = rig.lab.manager_flows_padded_to(MIN_MANAGER_FLOWS).unwrap();
    rig.lab.spawn_manager(flows, NEVER).unwrap().stop().unwrap();
    let before = traces(&rig.lab);
    let service = &before[0];
    let egress_ip = &before[5];
    // Sanity check that the service packet and the egress IP packet hit their flows.
    assert!(service.contains("priority 110"), "{service}");
    assert!(egress_ip.contains("priority 105"), "{egress_ip}");
    let _agent = start_event_driven_agent(&rig);
    assert_eq!(traces(&rig.lab), before);
}
