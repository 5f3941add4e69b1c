//! Tests the planned flows on real bridges in every configuration. The classifier must agree with
//! `ofproto/trace`, and each frame must reach exactly the expected ports.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

mod bridges;
mod generated;
mod manager;

use std::{
    net::Ipv6Addr,
    time::{Duration, Instant},
};

use bridges::{Bridge, Flows, GATEWAY_VLAN, Lab, all_configurations, steered_bridges};
use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_openflow::ids::Port;
use neighsteer_tests::frames::{
    BRIDGE_MAC, BROADCAST, HOST_IP, HOST_IP6, HOST_MAC, NODE_IP, NODE_IP6,
    arp::Arp,
    ethernet::{EthernetFrame, Tag, multicast_mac},
    ndp::{self, Ndp},
};

/// How long to wait for the switch to process a frame.
const TIMEOUT: Duration = Duration::from_secs(10);

// The tests identify the flow that a frame hit by its priority.
const STEERING_PRIORITY: u16 = 52;
const UPLINK_BROADCAST_PRIORITY: u16 = 16;
const FOLLOWER_REQUEST_PRIORITY: u16 = 14;
/// Our flows that override ovnkube-node's fan-out of broadcast ARP and multicast NA.
const SHADOW_PRIORITY: u16 = 13;
/// ovnkube-node's flows for requests that target the node's addresses.
const NODE_ADDRESS_PRIORITY: u16 = 12;
/// The flows that drop a router's frames unless they come from the shared MAC.
const EGRESS_DROP_PRIORITY: u16 = 9;
const DEFAULT_FLOW_PRIORITY: u16 = 0;

/// Encodes a frame, tagging it with the bridge's gateway VLAN if there is one.
fn wire_bytes(bridge: &Bridge, frame: &EthernetFrame) -> Vec<u8> {
    let mut frame = frame.clone();
    frame
        .tags
        .extend(bridge.group.gateway_vlan.map(Tag::customer));
    frame.to_bytes()
}

fn multicast_ndp(
    sender_mac: Mac,
    sender_ip: Ipv6Addr,
    group: Ipv6Addr,
    message: &Ndp,
) -> EthernetFrame {
    message
        .packet(sender_ip, group)
        .frame(sender_mac, multicast_mac(group))
}

/// Returns the broadcast and multicast frames that hosts send, each with a label.
fn flooded_frames() -> Vec<(&'static str, EthernetFrame)> {
    let node_group = ndp::solicited_node(NODE_IP6);
    let host_group = ndp::solicited_node(HOST_IP6);
    let arp = |arp: Arp| arp.frame(BROADCAST);
    vec![
        ("announcement", arp(Arp::announcement(HOST_MAC, HOST_IP))),
        ("probe", arp(Arp::probe(HOST_MAC, HOST_IP))),
        (
            "ARP for the node",
            arp(Arp::request(HOST_MAC, HOST_IP, NODE_IP)),
        ),
        (
            "unsolicited NA",
            multicast_ndp(
                HOST_MAC,
                HOST_IP6,
                ndp::ALL_NODES,
                &Ndp::unsolicited_advertisement(HOST_IP6, HOST_MAC),
            ),
        ),
        (
            "RA",
            multicast_ndp(
                HOST_MAC,
                HOST_IP6,
                ndp::ALL_NODES,
                &Ndp::router_advertisement(HOST_MAC),
            ),
        ),
        (
            "NS for another host",
            multicast_ndp(
                HOST_MAC,
                HOST_IP6,
                host_group,
                &Ndp::solicitation(HOST_IP6, HOST_MAC),
            ),
        ),
        (
            "NS for the node",
            multicast_ndp(
                HOST_MAC,
                HOST_IP6,
                node_group,
                &Ndp::solicitation(NODE_IP6, HOST_MAC),
            ),
        ),
    ]
}

/// Returns the unicast frames that hosts send to the shared MAC.
fn unicast_frames(from: Mac) -> Vec<EthernetFrame> {
    let to = BRIDGE_MAC;
    let ndp = |message: Ndp| message.packet(HOST_IP6, NODE_IP6).frame(from, to);
    vec![
        Arp::reply(from, HOST_IP, to, NODE_IP).frame(to),
        Arp::request(from, HOST_IP, NODE_IP).frame(to),
        ndp(Ndp::solicitation(NODE_IP6, from)),
        ndp(Ndp::solicited_advertisement(HOST_IP6, from)),
        ndp(Ndp::router_advertisement(from)),
    ]
}

fn ingress_ports(bridge: &Bridge) -> Vec<(String, OfPort)> {
    bridge
        .group
        .ingress_ports()
        .map(|port| (port.name.to_string(), port.ofport))
        .collect()
}

#[tokio::test]
async fn inbound_unicast_reaches_only_source_and_host() {
    let Some(mut lab) = Lab::start(steered_bridges()).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        for (_, port) in ingress_ports(&bridge) {
            for frame in unicast_frames(HOST_MAC) {
                let (trace, receivers) =
                    lab.trace(&bridge, port, &wire_bytes(&bridge, &frame)).await;
                assert_eq!(trace.priority(), Some(STEERING_PRIORITY), "{}", trace.raw);
                assert_eq!(receivers, bridge.source_and_host(), "{}", trace.raw);
            }
        }
    }
}

#[tokio::test]
async fn inbound_broadcast_and_multicast_skip_followers() {
    let Some(mut lab) = Lab::start(steered_bridges()).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        let is_default_bridge = bridge.group.source.network.is_none();
        for (_, port) in ingress_ports(&bridge) {
            for (label, frame) in flooded_frames() {
                let (trace, receivers) =
                    lab.trace(&bridge, port, &wire_bytes(&bridge, &frame)).await;
                let mut expected = bridge.flood_receivers(port);
                let is_uplink = port == bridge.group.uplink.ofport;
                let mut priority = match label {
                    "announcement" | "probe" | "ARP for the node" if is_uplink => {
                        UPLINK_BROADCAST_PRIORITY
                    }
                    "announcement" | "probe" | "ARP for the node" | "unsolicited NA" => {
                        SHADOW_PRIORITY
                    }
                    _ => DEFAULT_FLOW_PRIORITY,
                };
                let hits_ovnkube_flow = bridge.flows == Flows::Overlay
                    && is_default_bridge
                    && label == "NS for the node";
                if hits_ovnkube_flow {
                    // None of our flows overrides ovnkube-node's flow for this frame, which
                    // delivers two copies to the source.
                    priority = NODE_ADDRESS_PRIORITY;
                    expected.insert(bridge.group.source.patch_port.clone(), 2);
                }
                assert_eq!(trace.priority(), Some(priority), "{label}: {}", trace.raw);
                assert_eq!(receivers, expected, "{label}: {}", trace.raw);
            }
        }
    }
}

#[tokio::test]
async fn upstream_flows_copy_frames_to_every_follower() {
    let Some(mut lab) = Lab::start(all_configurations(Flows::Upstream)).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        let port = bridge.group.uplink.ofport;
        let follower_count = bridge.group.followers.len();
        let frames = [
            Arp::reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP).frame(BRIDGE_MAC),
            Arp::announcement(HOST_MAC, HOST_IP).frame(BROADCAST),
        ];
        for frame in frames {
            let (trace, receivers) = lab.trace(&bridge, port, &wire_bytes(&bridge, &frame)).await;
            assert!(
                bridge.copies_to_followers(&receivers) >= follower_count,
                "{}",
                trace.raw
            );
        }
    }
}

/// With the feature gate `disable-udn-arp-ndp-flood` off, our flows for an empty bridge must
/// deliver frames to the same ports as OVN-Kubernetes' flows.
#[tokio::test]
async fn complete_flows_match_upstream_when_gate_is_off() {
    let Some(mut lab) = Lab::start(all_configurations(Flows::GateOff)).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        let port = bridge.group.uplink.ofport;
        let source = bridge.group.source.patch_port.clone();
        let followers: Vec<_> = bridge
            .group
            .followers
            .iter()
            .map(|router| (router.patch_port.clone(), 1))
            .collect();
        // First, let the switch see the shared MAC arrive on a router's port.
        let request = Arp::request(BRIDGE_MAC, NODE_IP, HOST_IP).frame(BROADCAST);
        let follower_port = bridge.group.followers[0].ofport;
        lab.trace(&bridge, follower_port, &wire_bytes(&bridge, &request))
            .await;

        let reply = Arp::reply(HOST_MAC, HOST_IP, BRIDGE_MAC, NODE_IP).frame(BRIDGE_MAC);
        let (trace, receivers) = lab.trace(&bridge, port, &wire_bytes(&bridge, &reply)).await;
        let mut expected = bridge.source_and_host();
        expected.extend(followers.clone());
        assert_eq!(receivers, expected, "{}", trace.raw);

        let announcement = Arp::announcement(HOST_MAC, HOST_IP).frame(BROADCAST);
        let (trace, receivers) = lab
            .trace(&bridge, port, &wire_bytes(&bridge, &announcement))
            .await;
        let mut expected = bridge.flood_receivers(port);
        expected.extend(followers.clone());
        assert_eq!(receivers, expected, "{}", trace.raw);

        let request = Arp::request(HOST_MAC, HOST_IP, NODE_IP).frame(BROADCAST);
        let (trace, receivers) = lab
            .trace(&bridge, port, &wire_bytes(&bridge, &request))
            .await;
        let is_default_bridge = bridge.group.source.network.is_none();
        if is_default_bridge {
            // The flow matching the node's addresses sends two copies to the default network's
            // router and none to the other routers.
            expected = bridge.flood_receivers(port);
            expected.insert(source, 2);
        }
        assert_eq!(receivers, expected, "{}", trace.raw);
    }
}

#[tokio::test]
async fn follower_broadcast_does_not_reach_other_followers() {
    let Some(mut lab) = Lab::start(steered_bridges()).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        let host_group = ndp::solicited_node(HOST_IP6);
        let requests = [
            Arp::request(BRIDGE_MAC, NODE_IP, HOST_IP).frame(BROADCAST),
            multicast_ndp(
                BRIDGE_MAC,
                NODE_IP6,
                host_group,
                &Ndp::solicitation(HOST_IP6, BRIDGE_MAC),
            ),
        ];
        for follower in bridge.group.followers.clone() {
            for frame in &requests {
                let (trace, receivers) = lab
                    .trace(&bridge, follower.ofport, &wire_bytes(&bridge, frame))
                    .await;
                assert_eq!(
                    trace.priority(),
                    Some(FOLLOWER_REQUEST_PRIORITY),
                    "{}",
                    trace.raw
                );
                let expected = bridge.flood_receivers(follower.ofport);
                assert_eq!(receivers, expected, "{}", trace.raw);

                // The same request is dropped unless it comes from the shared MAC.
                let forged = EthernetFrame {
                    source: HOST_MAC,
                    ..frame.clone()
                };
                let (trace, receivers) = lab
                    .trace(&bridge, follower.ofport, &wire_bytes(&bridge, &forged))
                    .await;
                assert_eq!(
                    trace.priority(),
                    Some(EGRESS_DROP_PRIORITY),
                    "{}",
                    trace.raw
                );
                assert!(receivers.is_empty(), "{}", trace.raw);
            }
        }
    }
}

/// The static FDB entry is in VLAN 0, so `NORMAL` floods the frame within its own VLAN. As a
/// result, the frame reaches the secondary localnet ports, and the source receives a second copy,
/// which the integration bridge drops.
#[tokio::test]
async fn tagged_unicast_is_steered_and_flooded_without_gateway_vlan() {
    let Some(mut lab) = Lab::start(steered_bridges()).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        for (_, port) in ingress_ports(&bridge) {
            for mut frame in unicast_frames(HOST_MAC) {
                frame.tags = vec![Tag::customer(GATEWAY_VLAN + 2)];
                let (trace, receivers) = lab.trace(&bridge, port, &frame.to_bytes()).await;
                if bridge.group.gateway_vlan.is_some() {
                    assert_ne!(trace.priority(), Some(STEERING_PRIORITY), "{}", trace.raw);
                    continue;
                }
                assert_eq!(trace.priority(), Some(STEERING_PRIORITY), "{}", trace.raw);
                let mut expected = bridge.flood_receivers(port);
                expected.insert(bridge.group.source.patch_port.clone(), 2);
                assert_eq!(receivers, expected, "{}", trace.raw);
            }
        }
    }
}

#[tokio::test]
async fn steered_frame_sender_is_learned_on_ingress_port() {
    let Some(mut lab) = Lab::start(steered_bridges()).await else {
        return;
    };
    for bridge in lab.bridges.clone() {
        let vlan = bridge.group.gateway_vlan.unwrap_or(0);
        let mut sender = HOST_MAC;
        for (name, port) in ingress_ports(&bridge) {
            for index in 0..unicast_frames(sender).len() {
                // Use a MAC that the switch has not learned yet.
                sender.0[4] += 1;
                let frame = wire_bytes(&bridge, &unicast_frames(sender)[index]);
                lab.receive(&name, &frame).await;
                let deadline = Instant::now() + TIMEOUT;
                loop {
                    let entries = lab.fdb(&bridge).await;
                    let learned = entries.iter().find(|entry| entry.mac == sender);
                    if let Some(entry) = learned {
                        assert_eq!(entry.port, Some(Port::Number(port)));
                        assert_eq!(entry.vlan, vlan);
                        assert!(!entry.is_static);
                        break;
                    }
                    assert!(
                        Instant::now() < deadline,
                        "{sender} not found in {entries:?}"
                    );
                    tokio::task::yield_now().await;
                }
            }
        }
        let entries = lab.fdb(&bridge).await;
        let shared = entries
            .iter()
            .find(|entry| entry.mac == BRIDGE_MAC)
            .unwrap();
        assert_eq!(shared.port, Some(Port::Local));
        assert_eq!(shared.vlan, vlan);
        assert!(shared.is_static);
    }
}
