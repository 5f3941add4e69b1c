//! Tests what the agent asks the API server about EgressIPs, and what it reports as their repair.

use std::time::{Duration, Instant};

use neighsteer_tests::{
    apiserver::{EGRESS_IPS, Fault, Verb},
    egress_nodes::{EgressNode, GatewayMac, Segment},
    healing::{assert_recovered, status},
    lab::{AgentProcess, DropFlowWriter, EgressIps, Network, egress_ip_name},
    rig::{TIMEOUT, eventually},
    stale_macs::Kind,
};

use crate::ownership::{wait_for_incidents, wait_for_silent};

const SET: EgressIps = EgressIps(1);

/// Starts a node that has [`SET`], behind a gateway that misses ovn-controller's announcements.
fn start() -> (EgressNode, Segment, AgentProcess) {
    let mut node = EgressNode::start(1);
    let segment = Segment::connect(&[&node], GatewayMac::Own);
    node.assign(SET, &node.name);
    node.configure(Some(SET));
    drop(node.streams(&segment, Kind::Queries));
    segment.suppress_announcements();
    let agent = node.agent("--heal");
    wait_for_lookups(&node, 1);
    (node, segment, agent)
}

fn wait_for_lookups(node: &EgressNode, count: usize) {
    eventually("a request for an EgressIP", || {
        let made = node.lookups().len();
        (made >= count).then_some(()).ok_or(made)
    });
}

#[test]
fn silent_server_is_no_repair_and_a_real_fault_heals_without_a_whole_list() {
    let (node, segment, mut agent) = start();
    let unanswered = node.streams(&segment, Kind::OneWay);
    wait_for_silent(&node, SET, |silent| silent["is_announced"] == true);
    drop(unanswered);
    let streams = node.streams(&segment, Kind::Queries);
    streams[0].wait_for_exchanges(12).unwrap();
    assert_eq!(status(&node.rig)["egress_ip_repairs"], 0);

    assert_recovered(&node.rig, &streams, segment.misdirect(SET.all()));
    for ip in SET.all() {
        agent
            .wait_for_log(&format!("return traffic to {ip} resumed"), TIMEOUT)
            .unwrap();
    }
    for query in node.lookups() {
        assert!(query.contains("fieldSelector=metadata.name"), "{query}");
    }
}

#[test]
fn agent_waits_for_retry_after_and_for_the_drop_flow_of_a_start_script() {
    const RETRY_AFTER_SECS: u64 = 8;
    let (node, segment, _agent) = start();
    let streams = node.streams(&segment, Kind::Queries);
    node.with_drop_flow(DropFlowWriter::OpenShiftScript, || {
        let (lookups_before, start) = (node.lookups().len(), Instant::now());
        let announcements_before = status(&node.rig)["announcements"].clone();
        node.server
            .inject_fault(EGRESS_IPS, Verb::List, Fault::RetryAfter(RETRY_AFTER_SECS));
        segment.misdirect(SET.all());
        wait_for_lookups(&node, lookups_before + 2);
        assert!(start.elapsed() >= Duration::from_secs(RETRY_AFTER_SECS));

        wait_for_silent(&node, SET, |silent| silent["waits_for_ovnkube"] == true);
        assert_eq!(status(&node.rig)["announcements"], announcements_before);
    });
    for stream in &streams {
        stream.wait_for_exchanges(1).unwrap();
    }
}

#[test]
fn address_is_not_announced_if_its_object_is_gone_or_has_no_name_in_the_rows() {
    let (node, segment, _agent) = start();
    for ip in SET.all() {
        node.server.remove(EGRESS_IPS, &egress_ip_name(ip));
    }
    let _streams = node.streams(&segment, Kind::Queries);
    segment.misdirect(SET.all());
    wait_for_incidents(&node, SET, "assigned to no node");

    node.rig
        .nbctl(&["lr-policy-del", &Network(1).gateway_router(), "95"]);
    node.assign(SET, "away");
    wait_for_silent(&node, SET, |silent| silent["assignment"]["node"] == "away");
    assert_eq!(status(&node.rig)["announcements"], 0);
}
