//! Tests that an EgressIP is announced by the node that it is assigned to, and by no other. Each test
//! covers the default network and a UDN, in both families.

use std::{net::IpAddr, time::Instant};

use neighsteer_tests::{
    apiserver::{EGRESS_IPS, Fault, NODES, Verb},
    egress_nodes::{EgressNode, GatewayMac, Segment},
    exit_code::{EXIT_FAULT, EXIT_OK},
    healing::{OTHER_MAC, assert_recovered, status},
    lab::{BRIDGE, DropFlowWriter, EGRESS_NETWORKS, EgressIps, Network, node_manifest},
    rig::{Rig, TIMEOUT, eventually},
    stale_macs::Kind,
};
use serde_json::Value;

use crate::{assert_no_incident, egress_ips::wait_for_why};

fn incidents(rig: &Rig) -> Vec<Value> {
    let (incidents, _) = rig.query_json(&["incidents", "--all"]);
    ["open", "over"]
        .map(|list| incidents[list].as_array().unwrap().clone())
        .concat()
}

/// Waits until each address of `set` has a `node-address-taken` whose description contains `text`.
pub(crate) fn wait_for_incidents(node: &EgressNode, set: EgressIps, text: &str) {
    wait_for_cause(
        &node.rig,
        &set.all().collect::<Vec<_>>(),
        "node-address-taken",
        text,
    );
}

/// Waits until each address has an incident with `cause` whose description contains `text`.
pub(crate) fn wait_for_cause(rig: &Rig, addresses: &[IpAddr], cause: &str, text: &str) {
    eventually(text, || {
        let incidents = incidents(rig);
        let is_reported = |ip: String| {
            incidents.iter().any(|incident| {
                incident["cause"] == cause
                    && incident["subject"] == ip
                    && incident["what"].as_str().unwrap().contains(text)
            })
        };
        let are_reported = addresses.iter().all(|ip| is_reported(ip.to_string()));
        are_reported.then_some(()).ok_or(Value::from(incidents))
    });
}

/// Waits until the status lists each address of `set` as silent, and `condition` holds for it.
pub(crate) fn wait_for_silent(
    node: &EgressNode,
    set: EgressIps,
    condition: impl Fn(&Value) -> bool,
) {
    wait_for_silence(&node.rig, &set.all().collect::<Vec<_>>(), condition);
}

/// Like [`wait_for_silent`], for any addresses.
pub(crate) fn wait_for_silence(
    rig: &Rig,
    addresses: &[IpAddr],
    condition: impl Fn(&Value) -> bool,
) {
    rig.wait_until_status("the silent EgressIPs", |status| {
        addresses.iter().all(|ip| {
            let mut silent = status["healing"][BRIDGE]["silent_egress_ips"]
                .as_array()
                .into_iter()
                .flatten();
            silent.any(|silent| silent["address"] == ip.to_string() && condition(silent))
        })
    });
}

#[derive(Clone, Copy, PartialEq)]
enum Move {
    ByLabel,
    UplinkDown,
    ApiServerCutOff,
}

#[test]
fn former_node_never_announces_and_no_node_blames_the_gateway() {
    let [mut former, mut holder] = [1, 2].map(EgressNode::start);
    let segment = Segment::connect(&[&former, &holder], GatewayMac::Own);
    former.add_node_object(&holder);
    holder.add_node_object(&former);
    let _agents = [former.agent("--steer"), holder.agent("--heal")];
    let holder_streams = holder.streams(&segment, Kind::Queries);
    // Once both nodes have resolved the gateway, it misses the announcements of ovn-controller.
    drop(former.streams(&segment, Kind::Queries));
    segment.suppress_announcements();

    for (number, way) in (1..).zip([Move::ByLabel, Move::UplinkDown, Move::ApiServerCutOff]) {
        let set = EgressIps(number);
        former.assign(set, &former.name);
        former.configure(Some(set));
        let _former_streams = former.streams(&segment, Kind::NewConnections);
        let announcements_before = status(&former.rig)["announcements"].clone();

        if way == Move::ApiServerCutOff {
            former.server.stop();
        } else if way == Move::UplinkDown {
            segment.set_port(&former, "down");
            // The cluster takes some seconds to find the node unreachable.
            wait_for_silent(&former, set, |silent| {
                silent["silent_ms"].as_u64() > Some(2_000)
            });
        }
        former.assign(set, &holder.name);
        holder.assign(set, &holder.name);
        if way == Move::ByLabel {
            former.configure(None);
        }
        holder.configure(Some(set));
        assert_recovered(&holder.rig, &holder_streams, Instant::now());

        segment.set_port(&former, "up");
        match way {
            Move::ByLabel => assert_no_incident(&former.rig),
            Move::UplinkDown => {
                wait_for_incidents(&former, set, "assigned to node node2");
                assert_ne!(
                    wait_for_why(&former.rig, "is not this node's own"),
                    Some(EXIT_OK)
                );
            }
            Move::ApiServerCutOff => {
                wait_for_incidents(&former, set, "another host has");
                // By now, the agent has tried again, and `silent-host` would be due.
                wait_for_silent(&former, set, |silent| {
                    silent["silent_ms"].as_u64() > Some(10_000)
                });
            }
        }
        assert_eq!(status(&former.rig)["announcements"], announcements_before);
    }

    for incident in [incidents(&former.rig), incidents(&holder.rig)].concat() {
        let cause = &incident["cause"];
        assert!(
            cause == "node-address-taken" || cause == "no-carrier",
            "{incident}"
        );
    }
}

#[test]
fn cluster_decides_behind_a_switch_that_suppresses_announcements() {
    let mut node = EgressNode::start(1);
    let segment = Segment::connect(&[&node], GatewayMac::Own);
    let (ipv4, ipv6) = (
        "172.18.0.12".parse().unwrap(),
        "fd00:18::12".parse().unwrap(),
    );
    let former = node_manifest("away", "chassis-away", OTHER_MAC, ipv4, ipv6);
    node.server.put(NODES, former);
    let _agent = node.agent("--steer");
    let streams = node.streams(&segment, Kind::Queries);
    segment.suppress_announcements();

    // The node has kept addresses whose holder is away, so that nobody replies for them.
    let moved = EgressIps(1);
    node.assign(moved, "away");
    segment.misdirect(moved.all());
    node.configure(Some(moved));
    wait_for_incidents(&node, moved, "assigned to node away");
    assert_eq!(status(&node.rig)["announcements"], 0);

    // Like an EVPN leaf, the switch still answers on behalf of the former node.
    let arrived = EgressIps(2);
    node.assign(arrived, &node.name);
    segment.answer_for(arrived);
    segment.misdirect(arrived.all());
    node.configure(Some(arrived));
    assert_recovered(&node.rig, &streams, Instant::now());
}

#[test]
fn server_keeps_an_address_that_is_assigned_to_the_node_and_a_proxy_does_not() {
    for mode in ["--heal", "--steer"] {
        let mut node = EgressNode::start(1);
        let segment = Segment::connect(&[&node], GatewayMac::Own);
        let _agent = node.agent(mode);
        let streams = node.streams(&segment, Kind::Queries);
        segment.suppress_announcements();

        // The server sends nothing but replies.
        let taken = EgressIps(1);
        node.assign(taken, &node.name);
        segment.answer_for(taken);
        segment.misdirect(taken.all());
        node.configure(Some(taken));
        wait_for_incidents(&node, taken, &format!("is assigned to it, but {OTHER_MAC}"));
        wait_for_silent(&node, taken, |silent| {
            silent["other_mac"] == OTHER_MAC.to_string()
        });
        let text = format!("{OTHER_MAC} has answered for it");
        assert_ne!(wait_for_why(&node.rig, &text), Some(EXIT_OK));
        for ip in taken.all() {
            let output = node.rig.run(&["why", "default", &ip.to_string()]);
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(
                text.contains(&format!("{OTHER_MAC} answers for it too")),
                "{text}"
            );
            assert_eq!(output.status.code(), Some(EXIT_FAULT));
        }
        assert_eq!(status(&node.rig)["announcements"], 0);

        let proxied = EgressIps(2);
        node.assign(proxied, &node.name);
        segment.proxy_for(proxied);
        segment.misdirect(proxied.all());
        node.configure(Some(proxied));
        assert_recovered(&node.rig, &streams, Instant::now());
    }
}

#[test]
fn address_heals_behind_a_virtual_mac() {
    let mut node = EgressNode::start(1);
    let segment = Segment::connect(&[&node], GatewayMac::Virtual);
    let set = EgressIps(1);
    node.assign(set, &node.name);
    node.configure(Some(set));
    let streams = node.streams(&segment, Kind::Queries);
    let mut agent = node.agent("--heal");
    for stream in &streams {
        stream.wait_for_exchanges(4).unwrap();
    }
    for network in EGRESS_NETWORKS {
        assert_recovered(&node.rig, &streams, segment.misdirect(set.of(network)));
    }
    // ovn-controller may still be announcing the default network's new addresses.
    for ip in set.of(Network(1)) {
        agent
            .wait_for_log(&format!("return traffic to {ip} resumed"), TIMEOUT)
            .unwrap();
    }
    assert_no_incident(&node.rig);

    let set = EgressIps(2);
    node.assign(set, &node.name);
    node.configure(Some(set));
    node.with_drop_flow(DropFlowWriter::Ovnkube, || {
        let announcements_before = status(&node.rig)["announcements"].clone();
        segment.misdirect(set.all());
        wait_for_silent(&node, set, |silent| silent["waits_for_ovnkube"] == true);
        assert_eq!(status(&node.rig)["announcements"], announcements_before);
    });
    for stream in &streams {
        stream.wait_for_exchanges(1).unwrap();
    }
}

#[test]
fn agent_without_the_right_announces_nothing_and_raises_an_incident() {
    let mut node = EgressNode::start(1);
    // No answer comes from a virtual MAC, so only probes show that the gateway works.
    let segment = Segment::connect(&[&node], GatewayMac::Virtual);
    for _ in 0..100 {
        node.server
            .inject_fault(EGRESS_IPS, Verb::List, Fault::Status(403));
    }
    let set = EgressIps(1);
    node.assign(set, &node.name);
    node.configure(Some(set));
    let agent = node.agent("--heal");
    // UDP counts as one-way unless the agent has seen an answer.
    let _first_peer = node.streams(&segment, Kind::Queries);

    // ovn-controller would announce the default network's addresses.
    let addresses = set.of(Network(1));
    segment.misdirect(addresses);
    wait_for_silence(&node.rig, &addresses, |_| true);
    let _second_peer = node.start_streams(&segment, Kind::Queries);
    wait_for_cause(&node.rig, &addresses, "silent-host", "nothing comes back");
    assert_eq!(incidents(&node.rig).len(), addresses.len());
    assert_eq!(status(&node.rig)["announcements"], 0);
    assert_eq!(agent.log().matches("may not list EgressIPs").count(), 1);
}
