//! Tests two hosts answering for the same address. Routers that take turns replying to share load
//! are healthy, whereas two replies to a single request indicate a duplicate address.

use std::{
    net::{IpAddr, Ipv6Addr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use neighsteer_common::{classify::ParsedHeaders, frame::Bytes, ids::Mac};
use neighsteer_datapath::{neighbor_socket::NeighborSocket, packet::PacketSocket};
use neighsteer_tests::{
    frames::{arp_reply, neighbor_advertisement},
    lab::{BRIDGE_MAC, EXTERNAL_INTERFACE, FlowSet, Lab, NODE_IPV4, NODE_IPV6, Network, PeerNode},
    rig::now_ms,
    southbound::now,
    stream::with_background_task,
    tools::run_checked,
};
use serde_json::{Value, json};

use crate::{
    HOST_IP, failing_why_step,
    faults::{
        Mode, all_incidents, no_traffic, provoke_incidents, send, send_from_pod, start_node,
        wait_for_counter_reading,
    },
    ordinary::run_on_host,
    rig::{PING_TIMEOUT, Rig, eventually},
};

/// Each wait for a counter reading sends a marker frame with a unique ID. Startup uses 1 and 2.
const FIRST_FREE_MARKER_ID: u8 = 3;
const ONE_REPLY: usize = 1;
const TWO_REPLIES: usize = 2;
const HOST_IPV6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 9);
const ADDRESSES: [IpAddr; 2] = [IpAddr::V4(HOST_IP), IpAddr::V6(HOST_IPV6)];

/// Adds two hosts and assigns both shared addresses to `interface` on each. With `lo`, the hosts
/// accept packets for those addresses but ignore ARP and NDP requests.
fn add_sharing_hosts(rig: &Rig, interface: &str) -> [PeerNode; 2] {
    [1, 2].map(|number| {
        let host = rig.lab.add_peer_node(number).unwrap();
        let namespace = host.namespace();
        namespace
            .sysctl("net/ipv4/conf/all/arp_ignore", "1")
            .unwrap();
        run_on_host(&host, &["ip", "link", "set", "lo", "up"]);
        for address in ADDRESSES.map(|address| address.to_string()) {
            run_on_host(
                &host,
                &["ip", "addr", "add", &address, "dev", interface, "nodad"],
            );
        }
        // Even with `nodad`, Linux ignores solicitations until a worker has activated the address.
        eventually("an active IPv6 address", || {
            let mut ip = namespace.command("ip");
            let tentative = run_checked(ip.args(["-6", "addr", "show", "tentative"]));
            if tentative.is_empty() {
                Ok(())
            } else {
                Err(tentative)
            }
        });
        host
    })
}

/// Runs `test` while answering each request for a shared address `replies` times, alternating
/// between `macs`.
fn with_alternating_replies(rig: &Rig, replies: usize, macs: [Mac; 2], test: impl FnOnce()) {
    let open = || {
        let ifindex = nix::net::if_::if_nametoindex(EXTERNAL_INTERFACE).unwrap();
        let socket = PacketSocket::open(EXTERNAL_INTERFACE).unwrap();
        (ifindex as usize, socket, NeighborSocket::open().unwrap())
    };
    let (ifindex, socket, listener) = rig.lab.external_netns().enter(open).unwrap();
    let respond = |is_done: &AtomicBool| {
        let mut ipv4_macs = macs.into_iter().cycle();
        let mut ipv6_macs = macs.into_iter().cycle();
        while !is_done.load(Ordering::Relaxed) {
            let Some((_, frame)) = listener
                .next_until(Instant::now() + Duration::from_millis(100))
                .unwrap()
                .filter(|(received_on, _)| *received_on == ifindex)
            else {
                continue;
            };
            let bytes = Bytes::from(&*frame);
            let target = ParsedHeaders::parse(&bytes).target(&bytes);
            for _ in 0..replies {
                let reply = match target {
                    Some(IpAddr::V4(HOST_IP)) => {
                        arp_reply(ipv4_macs.next().unwrap(), HOST_IP, BRIDGE_MAC, NODE_IPV4)
                    }
                    Some(IpAddr::V6(HOST_IPV6)) => {
                        let mac = ipv6_macs.next().unwrap();
                        neighbor_advertisement(mac, HOST_IPV6, BRIDGE_MAC, NODE_IPV6)
                    }
                    _ => continue,
                };
                socket.send(&reply).unwrap();
            }
        }
    };
    with_background_task(respond, test);
}

fn neighbour_record(rig: &Rig, address: IpAddr) -> Value {
    let (neighbours, _) = rig.query_json(&["neighbors", &address.to_string()]);
    neighbours[0]["record"].clone()
}

fn ping_all(rig: &Rig) {
    for address in ADDRESSES {
        let reply = rig.lab.ping(Network(1), address, PING_TIMEOUT).unwrap();
        assert!(reply.is_some(), "no reply from {address}");
    }
}

/// Asserts that `why` finds no fault. Its result is unknown if another MAC replies than the one that
/// it has asked.
#[track_caller]
fn assert_why_finds_no_fault(rig: &Rig, address: IpAddr) {
    let (report, _) = rig.json_and_code(&["why", "tenant-1", &address.to_string()]);
    let is_explained =
        report["verdict"] == "unknown" && report.to_string().contains("share the load");
    assert!(report["verdict"] == "ok" || is_explained, "{report}");
}

fn check_load_sharing(mode: Mode) {
    let (rig, _agent) = start_node(Lab::builder(), mode);
    let macs = add_sharing_hosts(&rig, "lo").map(|host| host.mac());
    with_alternating_replies(&rig, ONE_REPLY, macs, || {
        for _ in 0..4 {
            ping_all(&rig);
            for address in ADDRESSES {
                assert_why_finds_no_fault(&rig, address);
            }
        }
        for address in ADDRESSES {
            eventually("both MACs to be listed in shared_by", || {
                // `why` sends nothing once the host and the routers disagree, so the host asks.
                rig.lab
                    .node_netns()
                    .ip(&format!("neigh flush to {address}"))
                    .unwrap();
                let socket = || UdpSocket::bind("[::]:0")?.send_to(&[0], (address, 9));
                rig.lab.node_netns().enter(socket).unwrap().unwrap();
                let record = neighbour_record(&rig, address);
                let is_shared = record["shared_by"] == json!(macs);
                if is_shared { Ok(()) } else { Err(record) }
            });
            assert_why_finds_no_fault(&rig, address);
            let passive = ["tenant-1", &address.to_string(), "--passive"];
            assert_eq!(failing_why_step(&rig, &passive), None);
        }
        if mode == Mode::Observing {
            // Routers can legitimately disagree, since each keeps whichever MAC it learned last.
            for (network, mac) in [Network::DEFAULT, Network(2)].into_iter().zip(macs) {
                let ip = HOST_IP.to_string();
                rig.lab.delete_mac_binding(network, &ip).unwrap();
                rig.lab
                    .insert_mac_binding(network, &ip, &mac.to_string(), now().unsigned_abs())
                    .unwrap();
            }
            let mut bindings = rig.command(&["bindings", "--output", "json"]);
            let output = bindings
                .arg("--state-dir")
                .arg(rig.lab.state_directory())
                .output()
                .unwrap();
            let report: Value = serde_json::from_slice(&output.stdout).unwrap();
            assert!(
                report[0]["total"]["wrong"].as_u64().unwrap() > 0,
                "{report}"
            );
            assert!(output.status.success(), "{report}");
        }
        // Wait long enough for a spurious `old-mac` incident to open.
        for marker_id in (FIRST_FREE_MARKER_ID..).take(5) {
            wait_for_counter_reading(&rig, marker_id);
        }
        ping_all(&rig);
    });
    assert_eq!(all_incidents(&rig), Vec::<Value>::new());
}

#[test]
fn load_sharing_is_no_fault_for_why_when_only_host_has_entry() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    let macs = add_sharing_hosts(&rig, "lo").map(|host| host.mac());
    // Seed the host with the second MAC, so that the first reply contradicts its entry.
    let entry = format!(
        "neigh replace {HOST_IP} lladdr {} dev br-ex nud stale",
        macs[1]
    );
    let mut ip = rig.lab.node_netns().command("ip");
    assert!(ip.args(entry.split(' ')).status().unwrap().success());
    with_alternating_replies(&rig, ONE_REPLY, macs, || {
        assert_why_finds_no_fault(&rig, HOST_IP.into());
    });
}

#[test]
fn load_sharing_is_no_fault_for_why_when_most_rows_disagree() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    // The virtual MACs of two GLBP forwarders.
    let macs = [1, 2].map(|last| Mac([0, 7, 0xb4, 0, 1, last]));
    let address = HOST_IP.to_string();
    // Seed the rows so that only tenant-1 matches the first reply.
    for network in rig.lab.networks() {
        let [first, second] = macs;
        let mac = if network == Network(1) { first } else { second };
        rig.lab
            .insert_mac_binding(network, &address, &mac.to_string(), now_ms())
            .unwrap();
    }
    with_alternating_replies(&rig, ONE_REPLY, macs, || {
        assert_why_finds_no_fault(&rig, HOST_IP.into());
    });
}

#[test]
fn load_sharing_is_healthy_while_observing() {
    check_load_sharing(Mode::Observing);
}

#[test]
fn load_sharing_is_healthy_while_steering() {
    check_load_sharing(Mode::Steering);
}

#[test]
fn duplicate_replies_report_both_hosts() {
    for mode in [Mode::Observing, Mode::Steering] {
        let (rig, _agent) = start_node(Lab::builder(), mode);
        let [one, other] = add_sharing_hosts(&rig, "eth0").map(|host| host.mac());
        ping_all(&rig);
        let message = format!("{one}, {other}: each replies to the same request");
        let expected = ADDRESSES.map(|address| (format!("address-disputed {address}"), &*message));
        provoke_incidents(&rig, expected, no_traffic);
        for address in ADDRESSES.map(|address| address.to_string()) {
            // `why` does not ask the second host, so it relies on the incident.
            let output = rig.run(&["why", "tenant-1", &address]);
            let text = String::from_utf8(output.stdout).unwrap();
            assert!(!output.status.success(), "{text}");
            assert!(text.contains(&message), "{text}");
        }
    }
}

/// Checks the advice for a host that replies to each request from two interfaces.
fn check_dual_interface_advice(macs: [[u8; 6]; 2], advice: &str) {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    with_alternating_replies(&rig, TWO_REPLIES, macs.map(Mac), || {
        send_from_pod(&rig, Network(1), &ADDRESSES);
        let expected = ADDRESSES.map(|address| (format!("address-disputed {address}"), advice));
        provoke_incidents(&rig, expected, no_traffic);
    });
}

#[test]
fn vrrp_master_replying_from_two_interfaces_is_identified() {
    // The virtual MACs of VRRP routers 19 (IPv4) and 20 (IPv6).
    let macs = [[0, 0, 0x5e, 0, 1, 19], [0, 0, 0x5e, 0, 2, 20]];
    check_dual_interface_advice(macs, "VRRP router 19");
}

#[test]
fn node_replying_from_both_nic_ports_is_identified() {
    // The ports of one network card have consecutive MACs.
    let macs = [0xeb, 0xec].map(|last| [0, 0x23, 0x8b, 0, 0, last]);
    check_dual_interface_advice(macs, "one network card");
}

#[test]
fn vrrp_load_balancing_is_healthy_even_if_requests_are_unseen() {
    let rig = Rig::new(Lab::builder().udns(1));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    // XDP sees only incoming frames, so the agent cannot see the node's requests.
    let _agent = rig.agent(&["--datapath", "xdp"]);
    // Wait for two counter readings.
    for marker_id in [1, 2] {
        wait_for_counter_reading(&rig, marker_id);
    }
    // The virtual MACs of two routers in VRRP load-balancing mode.
    let replies = [0x11, 0x12]
        .map(|last| Mac([0, 0x0f, 0xe2, 0xff, 0, last]))
        .map(|mac| arp_reply(mac, HOST_IP, BRIDGE_MAC, NODE_IPV4));
    for marker_id in (FIRST_FREE_MARKER_ID..).take(4) {
        send(&rig, &replies);
        wait_for_counter_reading(&rig, marker_id);
    }
    assert_eq!(all_incidents(&rig), Vec::<Value>::new());
}
