//! Tests that `why` changes no working path. Routers and the host store the MAC of any reply, so a
//! request that reaches a second host, such as a firewall with proxy ARP, can take the traffic.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::neighbor_socket::NeighborSocket;
use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    failovers::{Client, Machine, PACE},
    lab::{AgentProcess, BRIDGE_MAC, NODE_IPV4, NODE_IPV6, Network, PeerNode},
    responder::with_responders,
    tools::run_checked,
};
use nix::net::if_::if_nametoindex;

use super::{MAC_A, MAC_B, expect_reachable, run_why, run_with_args, start_node};
use crate::rig::{Rig, TIMEOUT, is_request, now_ms};

/// No agent, an observer, a healing agent and a steering agent.
const MODES: [Option<&[&str]>; 4] = [None, Some(&[]), Some(&["--heal"]), Some(&["--steer"])];
/// Longer than `why` waits for any reply.
const LATE: Duration = Duration::from_millis(1_200);

fn start(mode: Option<&[&str]>) -> (Rig, Option<AgentProcess>) {
    let rig = start_node();
    let agent = mode.map(|flags| match flags {
        ["--steer"] => rig.steering_agent(),
        _ => rig.agent(flags),
    });
    (rig, agent)
}

/// Adds a server that a pod has reached. It sends no requests, which would correct the node.
fn add_server(rig: &Rig) -> PeerNode {
    let server = rig.lab.add_peer_node(1).unwrap();
    for node in [IpAddr::from(NODE_IPV4), NODE_IPV6.into()] {
        let entry = format!("neigh replace {node} lladdr {BRIDGE_MAC} dev eth0 nud permanent");
        run_with_args(server.namespace().command("ip"), &entry);
    }
    for address in server.addresses() {
        expect_reachable(rig, Network(1), &address.to_string());
    }
    server
}

fn set_host_entry(rig: &Rig, address: IpAddr, mac: Mac) {
    let entry = format!("neigh replace {address} lladdr {mac} dev br-ex nud stale");
    run_with_args(rig.lab.node_netns().command("ip"), &entry);
}

#[track_caller]
fn assert_host_entry(rig: &Rig, address: IpAddr, mac: Mac) {
    let mut ip = rig.lab.node_netns().command("ip");
    let entry = run_checked(ip.args(["neigh", "show", &address.to_string()]));
    assert!(entry.contains(&mac.to_string()), "{entry}");
}

#[track_caller]
fn assert_rows(rig: &Rig, address: IpAddr, mac: Mac) {
    rig.lab.sync().unwrap();
    for row in rig.lab.mac_bindings(address).unwrap() {
        assert_eq!(row.mac, mac.to_string(), "{}", row.logical_port);
    }
}

/// Runs `why` once, and checks its exit code and parts of its output. Returns the destinations of
/// the requests that the host has sent meanwhile, without repetitions.
#[track_caller]
fn asked_by_why(rig: &Rig, address: IpAddr, code: i32, expected: &[&str]) -> Vec<Mac> {
    let open = || (NeighborSocket::open(), if_nametoindex("br-ex").unwrap());
    let (socket, bridge) = rig.lab.node_netns().enter(open).unwrap();
    let socket = socket.unwrap();
    let output = run_why(rig, &format!("tenant-1 {address}"));
    let text = String::from_utf8(output.stdout).unwrap();
    println!("{text}");
    assert_eq!(output.status.code(), Some(code), "{text}");
    assert!(expected.iter().all(|part| text.contains(part)), "{text}");

    // All frames are queued by now.
    let mut asked = Vec::new();
    let deadline = || Instant::now() + Duration::from_millis(10);
    while let Some(frame) = socket.next_frame(deadline()).unwrap() {
        let is_from_host = frame.is_outgoing && frame.interface_index == bridge as usize;
        if is_from_host && is_request(&frame.bytes, address) {
            asked.push(Mac(*frame.bytes.first_chunk().unwrap()));
        }
    }
    asked.dedup();
    asked
}

fn command_that_asks_all(address: IpAddr) -> &'static str {
    if address.is_ipv4() {
        "`arping -c"
    } else {
        "`ndisc6 -m"
    }
}

#[test]
fn late_proxy_is_not_asked_and_the_output_says_so() {
    for mode in MODES {
        let (rig, _agent) = start(mode);
        let server = add_server(&rig);
        for address in server.addresses() {
            let expected = [
                "it is not checked whether another host answers",
                command_that_asks_all(address),
                "; whether a second host has the address",
            ];
            let run = || asked_by_why(&rig, address, EXIT_OK, &expected);
            let asked = with_responders(&rig.lab, &[(MAC_B, address)], LATE, run).unwrap();
            assert_eq!(asked, [server.mac()], "{mode:?}");
            assert_rows(&rig, address, server.mac());
            rig.ping(Network(1), address);
        }
    }
}

#[test]
fn nothing_is_sent_if_the_host_has_the_proxy_and_the_routers_the_server() {
    for mode in MODES {
        let (rig, _agent) = start(mode);
        let server = add_server(&rig);
        for address in server.addresses() {
            set_host_entry(&rig, address, MAC_B);
            let expected = [
                &format!("{MAC_B} (the host)"),
                &format!("{} (GR_", server.mac()),
                command_that_asks_all(address),
            ];
            let run = || asked_by_why(&rig, address, EXIT_FAULT, &expected);
            let proxy = [(MAC_B, address)];
            let asked = with_responders(&rig.lab, &proxy, Duration::ZERO, run).unwrap();
            assert_eq!(asked, [], "{mode:?}");
            assert_rows(&rig, address, server.mac());
            assert_host_entry(&rig, address, MAC_B);
            rig.ping(Network(1), address);
        }
    }
}

#[test]
fn nothing_is_sent_if_the_routers_disagree() {
    let rig = start_node();
    for address in ["172.18.0.9", "fd00:18::9"] {
        for (network, mac) in [(Network(1), MAC_A), (Network(2), MAC_B)] {
            rig.lab
                .insert_mac_binding(network, address, &mac.to_string(), now_ms())
                .unwrap();
        }
        let address = address.parse().unwrap();
        let asked = asked_by_why(&rig, address, EXIT_FAULT, &["uses 2 MACs"]);
        assert_eq!(asked, []);
    }
}

#[test]
fn host_keeps_its_mac_if_no_router_has_a_row() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    for address in server.addresses() {
        set_host_entry(&rig, address, server.mac());
        let run = || asked_by_why(&rig, address, EXIT_OK, &[]);
        let asked = with_responders(&rig.lab, &[(MAC_B, address)], LATE, run).unwrap();
        assert_eq!(asked, [server.mac()]);
        assert_host_entry(&rig, address, server.mac());
    }
}

#[test]
fn one_broadcast_finds_a_slow_proxy_if_no_mac_is_in_use() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    for address in server.addresses() {
        let run = || asked_by_why(&rig, address, EXIT_FAULT, &["2 hosts answer"]);
        let delay = Duration::from_millis(300);
        let asked = with_responders(&rig.lab, &[(MAC_B, address)], delay, run).unwrap();
        assert!(
            matches!(asked[..], [mac] if mac.is_multicast()),
            "{asked:?}"
        );
    }
}

#[test]
fn server_that_ignores_requests_keeps_its_traffic_beside_a_proxy() {
    for (mode, reason) in [
        (None, "no agent runs"),
        (Some(&[][..]), "has answered this node's latest traffic"),
    ] {
        let (rig, _agent) = start(mode);
        let addresses = ["172.18.7.1", "fd00:18::7:1"].map(|ip| ip.parse().unwrap());
        let server = Machine::start(&rig.lab, 1, &addresses);
        server.claim(&addresses);
        for address in addresses {
            let client = Client::queries(&rig.lab.pod_netns(Network(1)), &[address], PACE);
            let wait_for_answer = || {
                client
                    .time_to_answer(server.signature(), Instant::now(), TIMEOUT)
                    .unwrap();
            };
            wait_for_answer();
            server.release(&[address]);
            let run = || asked_by_why(&rig, address, EXIT_FAULT, &["does not answer at", reason]);
            let proxy = [(MAC_B, address)];
            let asked = with_responders(&rig.lab, &proxy, Duration::ZERO, run).unwrap();
            assert_eq!(asked, [server.mac()]);
            assert_rows(&rig, address, server.mac());
            wait_for_answer();
        }
    }
}

#[test]
fn all_hosts_are_asked_if_the_mac_is_dead_and_the_agent_knows_no_other() {
    let (rig, _agent) = start(Some(&[]));
    let mut server = add_server(&rig);
    let old_mac = server.mac();
    server.set_mac(MAC_A).unwrap();
    for address in server.addresses() {
        let _client = Client::queries(&rig.lab.pod_netns(Network(1)), &[address], PACE);
        let expected = [
            "WRONG    binding",
            "the probe has corrected the row",
            "probe has changed the binding of",
        ];
        let asked = asked_by_why(&rig, address, EXIT_FAULT, &expected);
        let is_broadcast_last =
            matches!(asked[..], [first, last] if first == old_mac && last.is_multicast());
        assert!(is_broadcast_last, "{asked:?}");
        expect_reachable(&rig, Network(1), &address.to_string());
    }
}

#[test]
fn host_that_ignores_multicast_answers_a_plain_unicast_solicitation() {
    let rig = start_node();
    let server = add_server(&rig);
    let disable_multicast = "-6 route flush table local type multicast";
    run_with_args(server.namespace().command("ip"), disable_multicast);
    let [_, address] = server.addresses();
    let expected = ["or whether a broadcast is answered"];
    let asked = asked_by_why(&rig, address, EXIT_OK, &expected);
    assert_eq!(asked, [server.mac()]);
    assert_rows(&rig, address, server.mac());
    rig.ping(Network(1), address);
}
