//! Tests for network faults that the agent detects whether it is observing or steering, plus
//! helpers shared by the other incident tests. Cases within a test reuse the same lab.

use std::{
    cell::Cell,
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, UdpSocket},
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{arp_announcement, arp_reply, broadcast_arp_request},
    lab::{
        AgentProcess, BRIDGE_MAC, Builder, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4,
        Network, wait_until,
    },
};
use serde_json::{Value, json};

use crate::{
    HOST_IP, HTTP, MAC_A, MAC_B, UNUSED_IP, get_from_agent,
    ordinary::run_on_host,
    rig::{PING_TIMEOUT, Rig, STEER, TIMEOUT, eventually},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Observing,
    Steering,
}

/// Starts a node with two UDNs and OVN-Kubernetes' fan-out, and waits for the agent's first
/// readings.
pub(crate) fn start_node(builder: Builder, mode: Mode) -> (Rig, AgentProcess) {
    let rig = Rig::new(builder.udns(2).pods_on_networks([0, 1]));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let agent = match mode {
        Mode::Observing => rig.agent(&["--http", HTTP]),
        Mode::Steering => rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat()),
    };
    // Wait for two counter readings: rates need two samples, and the agent reads the meters in
    // between.
    for marker_id in [1, 2] {
        wait_for_counter_reading(&rig, marker_id);
    }
    (rig, agent)
}

/// Sends a marker frame and waits for the agent to report it, which shows that all earlier frames
/// have been processed. The agent reads its eBPF counters every 2 s, so tests also call this
/// to let a reading pass. Each call needs a unique `number`, which identifies the marker.
pub(crate) fn wait_for_counter_reading(rig: &Rig, number: u8) {
    let marker = Ipv4Addr::new(172, 18, 9, number);
    eventually("the agent to report the marker frame", || {
        send(
            rig,
            &[arp_announcement(Mac([2, 0, 0, 0, 9, number]), marker)],
        );
        let (neighbours, _) = rig.query_json(&["neighbors", &marker.to_string()]);
        if neighbours[0]["claims"][0].is_object() {
            Ok(())
        } else {
            Err(neighbours)
        }
    });
}

/// Sends frames from the external network, 100 ms apart.
pub(crate) fn send(rig: &Rig, frames: &[Vec<u8>]) {
    rig.lab
        .send_from_outside(frames, Duration::from_millis(100))
        .unwrap();
}

/// Sends one UDP packet from the network's pod to each address.
pub(crate) fn send_from_pod(rig: &Rig, network: Network, addresses: &[IpAddr]) {
    const DISCARD_PORT: u16 = 9;
    let send = || {
        for address in addresses {
            let bind_address = if address.is_ipv4() {
                "0.0.0.0:0"
            } else {
                "[::]:0"
            };
            UdpSocket::bind(bind_address)
                .unwrap()
                .send_to(b"", (*address, DISCARD_PORT))
                .unwrap();
        }
    };
    rig.lab.pod_netns(network).enter(send).unwrap();
    // Pause to keep the pod below the rate of OVN's meter.
    std::thread::sleep(Duration::from_millis(100) * u32::try_from(addresses.len() + 2).unwrap());
}

pub(crate) fn add_host_address(rig: &Rig, address: Ipv4Addr) {
    let mut ip = rig.lab.node_netns().command("ip");
    ip.args(["addr", "add", &format!("{address}/32"), "dev", "br-ex"]);
    assert!(ip.status().unwrap().success());
}

/// Returns both open and closed incidents.
pub(crate) fn all_incidents(rig: &Rig) -> Vec<Value> {
    let (report, _) = rig.query_json(&["incidents", "--all"]);
    // The JSON lists closed incidents under `over`.
    let lists = ["open", "over"].map(|key| report[key].as_array().cloned().unwrap_or_default());
    lists.concat()
}

fn incident_key(incident: &Value) -> String {
    let cause = incident["cause"].as_str().unwrap();
    let subject = incident["subject"].as_str().unwrap();
    format!("{cause} {subject}")
}

/// Finds the incident with `key` whose description, effect or advice contains `text`.
fn find_incident(incidents: &[Value], key: &str, text: &str) -> Option<Value> {
    let contains_text = |incident: &Value| {
        let parts = ["what", "effect", "advice"].map(|field| incident[field].as_str().unwrap());
        parts.join("; ").contains(text)
    };
    incidents
        .iter()
        .find(|incident| incident_key(incident) == key && contains_text(incident))
        .cloned()
}

/// Lists the incidents for a failure message, one per line.
fn summarise_incidents(incidents: &[Value]) -> String {
    let lines: Vec<_> = incidents
        .iter()
        .map(|incident| format!("{}: {}", incident_key(incident), incident["what"]))
        .collect();
    lines.join("\n")
}

/// Repeats `fault` until each `(key, text)` pair matches an incident, and returns those incidents
/// in order. `key` is `"cause subject"`, and `text` must appear in the description, effect or
/// advice.
pub(crate) fn provoke_incidents<const N: usize>(
    rig: &Rig,
    expected: [(String, &str); N],
    fault: impl Fn(),
) -> [Value; N] {
    wait_until(TIMEOUT * 2, format!("{expected:?}"), || {
        fault();
        let incidents = all_incidents(rig);
        let found: Vec<Value> = expected
            .iter()
            .filter_map(|(key, text)| find_incident(&incidents, key, text))
            .collect();
        // The conversion succeeds only if all `N` incidents were found.
        <[Value; N]>::try_from(found).map_err(|_| summarise_incidents(&incidents))
    })
    .unwrap()
    .map(|incident| {
        println!(
            "{}: {}; {}; {}",
            incident_key(&incident),
            incident["what"],
            incident["effect"],
            incident["advice"]
        );
        incident
    })
}

/// Stands in for the repeated action when the fault is already in place.
pub(crate) fn no_traffic() {}

/// Returns the addresses that are the subject of an open or closed incident.
pub(crate) fn incident_addresses(rig: &Rig) -> BTreeSet<IpAddr> {
    all_incidents(rig)
        .iter()
        .filter_map(|incident| incident["subject"].as_str()?.parse().ok())
        .collect()
}

fn check_unanswered_requests(mode: Mode) {
    let (rig, _agent) = start_node(Lab::builder(), mode);
    // No host owns `UNUSED_IP`. `dropped_ip` answers, but the bridge drops its replies.
    let dropped_ip = Ipv4Addr::new(172, 18, 0, 78);
    rig.lab.add_external_host(dropped_ip.into()).unwrap();
    rig.lab.pause_manager().unwrap();
    let flow = format!("priority=200,arp,arp_op=2,arp_spa={dropped_ip},actions=drop");
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[&flow]).unwrap();
    let sender_text = match mode {
        Mode::Observing => "this node has sent",
        Mode::Steering => "for network tenant-1",
    };
    let expected = [
        (format!("no-answer {UNUSED_IP}"), sender_text),
        (format!("answer-lost {dropped_ip}"), sender_text),
    ];
    provoke_incidents(&rig, expected, || {
        send_from_pod(&rig, Network(1), &[UNUSED_IP.into(), dropped_ip.into()])
    });

    // Take the gateway down and send traffic from the default network only.
    let next_hops = [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()];
    for hop in next_hops {
        rig.lab.remove_external_host(hop).unwrap();
    }
    rig.lab.clear_mac_bindings().unwrap();
    let remote_ips = ["192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());
    let expected = next_hops.map(|hop| (format!("no-answer {hop}"), "whole networks are cut off"));
    let incidents = provoke_incidents(&rig, expected, || {
        send_from_pod(&rig, Network::DEFAULT, &remote_ips)
    });
    for incident in incidents {
        let figures = &incident["figures"];
        assert!(
            incident["what"].as_str().unwrap().contains("the next hop"),
            "{incident}"
        );
        assert_eq!(figures["is_next_hop"], true, "{incident}");
        assert!(figures["count"].as_u64().unwrap() >= 3, "{incident}");
    }
    eventually("both next hops in the metrics", || {
        send_from_pod(&rig, Network::DEFAULT, &remote_ips);
        let metrics = get_from_agent(&rig, "/metrics");
        let line = "\nneighsteer_next_hop_incidents{cause=\"no-answer\"} 2";
        if metrics.contains(line) {
            Ok(())
        } else {
            Err(metrics)
        }
    });
    assert_eq!(
        incident_addresses(&rig),
        [
            UNUSED_IP.into(),
            dropped_ip.into(),
            next_hops[0],
            next_hops[1]
        ]
        .into()
    );

    // A pod that sends to many unused addresses is reported as a scan.
    let scan_targets: Vec<IpAddr> = (100..112).map(|host| [172, 18, 0, host].into()).collect();
    let expected = match mode {
        Mode::Observing => (
            "scan this node".to_owned(),
            "with steering on, the agent names the network",
        ),
        Mode::Steering => (
            format!("scan {}", Network(1).external_port()),
            "set --scan-limit",
        ),
    };
    provoke_incidents(&rig, [expected], || {
        send_from_pod(&rig, Network(1), &scan_targets)
    });
}

#[test]
fn observer_detects_unanswered_requests() {
    check_unanswered_requests(Mode::Observing);
}

#[test]
fn steering_agent_attributes_unanswered_requests_to_network() {
    check_unanswered_requests(Mode::Steering);
}

#[test]
fn observer_lists_bindings_and_detects_stale_macs() {
    let networks_with_row = [0, 1, 2];
    check_stale_mac_incident(Mode::Observing, &networks_with_row);
}

#[test]
fn follower_without_row_is_listed_with_shared_lookup_mac() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let peer = rig.lab.add_peer_node(1).unwrap();
    let networks_with_row = [0, 1];
    wait_for_mac_on_three_routers(&rig, peer.ipv4(), peer.mac(), &networks_with_row);
}

/// Pings `address`, then waits until `neighbors` shows `mac` on all three routers. Only
/// `networks_with_row` have their own row; the others use that of the default network.
fn wait_for_mac_on_three_routers(
    rig: &Rig,
    address: Ipv4Addr,
    mac: Mac,
    networks_with_row: &[u16],
) {
    assert!(
        rig.lab
            .ping(Network(1), address.into(), PING_TIMEOUT)
            .unwrap()
            .is_some()
    );
    rig.wait_for_bindings_on_networks(address.into(), networks_with_row);
    eventually("all three routers to have the MAC", || {
        let (neighbours, _) = rig.query_json(&["neighbors", &address.to_string()]);
        let neighbour = &neighbours[0];
        let all_routers_agree = neighbour["source"] == mac.to_string()
            && neighbour["routers"] == 3
            && neighbour["others"] == 0
            && neighbour["routers_not_read"] == 0;
        if all_routers_agree {
            Ok(())
        } else {
            Err(neighbours)
        }
    });
}

fn check_stale_mac_incident(mode: Mode, networks_with_row: &[u16]) {
    let (rig, _agent) = start_node(Lab::builder(), mode);
    let mut peer = rig.lab.add_peer_node(1).unwrap();
    let address = peer.ipv4();
    let old_mac = peer.mac();
    wait_for_mac_on_three_routers(&rig, address, old_mac, networks_with_row);

    // The host changes its MAC without announcing it. Its reply to the kernel's probe is delivered
    // to the node but not to the routers.
    rig.lab.pause_manager().unwrap();
    let flow = format!("priority=200,dl_src={MAC_B},actions=LOCAL");
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[&flow]).unwrap();
    rig.lab.sync_datapath().unwrap();
    peer.set_mac(MAC_B).unwrap();
    let expected = [(format!("old-mac {address}"), "--heal")];
    let [incident] = provoke_incidents(&rig, expected, || {
        send(&rig, &[arp_reply(MAC_B, address, BRIDGE_MAC, NODE_IPV4)]);
        send_from_pod(&rig, Network(1), &[address.into()]);
    });

    let networks = ["default", "tenant-1", "tenant-2"];
    assert_eq!(
        incident["figures"]["networks"],
        json!(networks),
        "{incident}"
    );
    assert_eq!(
        incident["figures"]["macs"],
        json!([MAC_B, old_mac].map(|mac| mac.to_string()))
    );
}

#[test]
fn rate_limited_burst_reports_meter_rate_and_drops() {
    for mode in [Mode::Observing, Mode::Steering] {
        let (rig, _agent) = start_node(Lab::builder(), mode);
        let burst: Vec<_> = (1..=200)
            .map(|host| (Mac([2, 0, 0, 0, 3, host]), Ipv4Addr::new(172, 18, 3, host)))
            .map(|(mac, ip)| arp_reply(mac, ip, BRIDGE_MAC, NODE_IPV4))
            .collect();
        let last_burst = Cell::new(None::<Instant>);
        let expected = [(
            "rate-limit arp-rate-limiter".to_owned(),
            "allows 25 packets a second",
        )];
        let [incident] = provoke_incidents(&rig, expected, || {
            // Resend only after a long wait, in case a stall caused the first burst to arrive
            // before the agent's baseline meter reading.
            if last_burst.get().is_none_or(|at| at.elapsed() > TIMEOUT / 2) {
                rig.lab
                    .send_from_outside(&burst, Duration::from_millis(1))
                    .unwrap();
                last_burst.set(Some(Instant::now()));
            }
        });
        let figures = &incident["figures"];
        assert_eq!(figures["limit"], 25, "{incident}");
        assert!(figures["count"].as_u64().unwrap() > 0, "{incident}");
    }
}

#[test]
fn conflicting_requests_and_announcements_raise_dispute() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    // For three seconds one host sends requests, and the other announcements.
    let conflicting_frames = || {
        [
            broadcast_arp_request(MAC_A, HOST_IP, GATEWAY_IPV4),
            arp_announcement(MAC_B, HOST_IP),
        ]
    };
    let expected = [(
        format!("address-disputed {HOST_IP}"),
        "its MAC changed at least",
    )];
    provoke_incidents(&rig, expected, || {
        let frames: Vec<_> = (0..15).flat_map(|_| conflicting_frames()).collect();
        send(&rig, &frames);
    });
}

#[test]
fn address_conflict_advice_matches_likely_cause() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    // Two nodes answer for the same load balancer address. One of them also still claims an
    // EgressIP that has moved to this node.
    let load_balancer_ip = Ipv4Addr::new(172, 18, 4, 1);
    let egress_ip = Ipv4Addr::new(172, 18, 4, 2);
    let nodes = [1, 2].map(|number| rig.lab.add_peer_node(number).unwrap());
    for node in &nodes {
        run_on_host(
            node,
            &[
                "ip",
                "addr",
                "add",
                &format!("{load_balancer_ip}/16"),
                "dev",
                "eth0",
            ],
        );
    }
    add_host_address(&rig, egress_ip);

    // A proxy ARP router replies for three hosts, each time just after the real owner.
    let proxy = Mac([2, 0, 0, 0, 4, 0xff]);
    let proxied_hosts =
        [11, 12, 13].map(|host| (Mac([2, 0, 0, 0, 4, host]), Ipv4Addr::new(172, 18, 4, host)));
    let mut frames: Vec<_> = proxied_hosts
        .iter()
        .flat_map(|(mac, ip)| [*mac, proxy].map(|mac| arp_reply(mac, *ip, BRIDGE_MAC, NODE_IPV4)))
        .collect();
    frames.push(arp_announcement(nodes[0].mac(), egress_ip));

    let (_, proxied_ip) = proxied_hosts[0];
    let expected = [
        (
            format!("address-disputed {load_balancer_ip}"),
            "load balancer nodes",
        ),
        (
            format!("node-address-taken {egress_ip}"),
            "a VIP or EgressIP of this node",
        ),
        (
            format!("address-disputed {proxied_ip}"),
            "turn off proxy ARP",
        ),
    ];
    provoke_incidents(&rig, expected, || {
        rig.lab.clear_mac_bindings().unwrap();
        send_from_pod(&rig, Network(1), &[load_balancer_ip.into()]);
        send(&rig, &frames);
    });
}

#[test]
fn self_induced_reply_flood_is_attributed_to_node() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    // Send requests out of the uplink, like OVN's probes. The eBPF program counts the replies even
    // if the bridge drops them.
    rig.lab.pause_manager().unwrap();
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &["priority=200,arp,actions=drop"])
        .unwrap();
    let probes = vec![broadcast_arp_request(BRIDGE_MAC, NODE_IPV4, GATEWAY_IPV4); 8_000];
    let expected = [(
        "flood this node".to_owned(),
        "this node's own requests cause",
    )];
    provoke_incidents(&rig, expected, || {
        let uplink = rig.lab.uplink();
        let pace = Duration::from_micros(250);
        rig.lab
            .send(rig.lab.node_netns(), &uplink, &probes, pace)
            .unwrap();
    });
}
