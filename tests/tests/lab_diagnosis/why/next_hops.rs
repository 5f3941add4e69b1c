//! Tests how `why` and `incidents` handle unusual next hops: ECMP routes with and without BFD, next
//! hops that northd ignores, and routes through other nodes.

use std::{
    net::{IpAddr, UdpSocket},
    process::Output,
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    lab::{Network, POD_IPV4, POD_IPV6, PeerNode},
};

use super::{
    MAC_A, add_flow, expect_output, expect_reachable, expect_unreachable, expect_why, nbctl,
    run_with_args, start_node,
};
use crate::rig::{Rig, now_ms};

const REMOTE_IPS: [&str; 2] = ["192.0.2.1", "2001:db8::1"];
const BFD_PORT: u16 = 3784;

/// A minimal BFD responder (RFC 5880) that runs until dropped.
struct BfdPeer {
    /// The responder thread exits once this is dropped.
    _running: Arc<()>,
}

impl BfdPeer {
    fn start(peer: &PeerNode) -> Self {
        let bind = || UdpSocket::bind(("::", BFD_PORT)).unwrap();
        let socket = peer.namespace().enter(bind).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_millis(100)))
            .unwrap();
        let running = Arc::new(());
        let weak = Arc::downgrade(&running);
        thread::spawn(move || Self::answer(&socket, &weak));
        Self { _running: running }
    }

    fn answer(socket: &UdpSocket, running: &Weak<()>) {
        const DOWN: u8 = 1;
        const INIT: u8 = 2;
        const UP: u8 = 3;
        const CONTROL_PACKET_LEN: usize = 24;
        let mut packet = [0; CONTROL_PACKET_LEN];
        while running.strong_count() > 0 {
            let Ok((_, mut sender)) = socket.recv_from(&mut packet) else {
                continue;
            };
            // The top two bits of byte 1 are the session state.
            let peer_state = packet[1] >> 6;
            let our_state = if peer_state == DOWN { INIT } else { UP };
            packet[1] = our_state << 6;
            // Reuse the sender's discriminator as our own.
            packet.copy_within(4..8, 8);
            sender.set_port(BFD_PORT);
            // Ignore send errors, since the link may be down.
            drop(socket.send_to(&packet, sender));
        }
    }
}

/// Adds two hosts that both own the `REMOTE_IPS` addresses, and makes them external gateways for
/// the pod on the default network.
fn add_external_gateways(rig: &Rig, route_options: &str) -> [PeerNode; 2] {
    let router = Network::DEFAULT.gateway_router();
    let port = Network::DEFAULT.external_port();
    [1, 2].map(|number| {
        let peer = rig.lab.add_peer_node(number).unwrap();
        let ip_command = || peer.namespace().command("ip");
        run_with_args(ip_command(), "link set lo up");
        let pod_ips = [IpAddr::from(POD_IPV4), POD_IPV6.into()];
        for ((hop, pod), remote) in peer.addresses().into_iter().zip(pod_ips).zip(REMOTE_IPS) {
            run_with_args(ip_command(), &format!("addr add {remote} dev lo"));
            nbctl(
                rig,
                &format!(
                    "{route_options} --policy=src-ip lr-route-add {router} {pod} {hop} {port}"
                ),
            );
        }
        peer
    })
}

fn query_agent(rig: &Rig, arguments: &[&str]) -> Output {
    rig.query(arguments).output().unwrap()
}

#[test]
fn why_and_incidents_use_bfd_state_of_external_gateways() {
    let rig = start_node();
    let default_port = rig.lab.ofport(&Network::DEFAULT.patch_port()).unwrap();
    let uplink = rig.lab.ofport(&rig.lab.uplink()).unwrap();
    // Deliver incoming BFD packets to the default network's router.
    for udp in ["udp", "udp6"] {
        add_flow(
            &rig,
            &format!(
                "priority=650,in_port={uplink},{udp},tp_dst={BFD_PORT},actions=output:{default_port}"
            ),
        );
    }

    let _agent = rig.agent(&[]);
    let peers = add_external_gateways(&rig, "--ecmp --bfd");
    let first_bfd = BfdPeer::start(&peers[0]);
    let second_bfd = BfdPeer::start(&peers[1]);
    let first_ips = peers[0].addresses();
    let second_ips = peers[1].addresses();
    // Yields the remote IP and the addresses of both gateways, for IPv4 and then IPv6.
    let families =
        || (0..2).map(|family| (REMOTE_IPS[family], first_ips[family], second_ips[family]));
    for (remote, first, second) in families() {
        expect_why(
            &rig,
            &format!("lab/pod {remote}"),
            EXIT_OK,
            &[&format!("through {first}, {second} on")],
        );
    }

    // The first gateway dies.
    drop(first_bfd);
    run_with_args(
        peers[0].namespace().command("ip"),
        "addr flush scope global",
    );
    for (remote, first, second) in families() {
        let route = format!("through {second} on");
        let bfd_down = format!("BFD to {first} is down");
        expect_why(
            &rig,
            &format!("lab/pod {remote}"),
            EXIT_OK,
            &[&route, &bfd_down],
        );
        expect_reachable(&rig, Network::DEFAULT, remote);
    }
    expect_why(
        &rig,
        "default 192.0.2.1",
        EXIT_OK,
        &["checked only if you pass its name"],
    );

    // Stop BFD on the second gateway, which still answers ARP and NDP.
    drop(second_bfd);
    for (remote, first, second) in families() {
        let bfd_down = format!("BFD to {first}, {second} is down");
        let route_removed = "OVN has withdrawn the route from";
        expect_why(
            &rig,
            &format!("lab/pod {remote}"),
            EXIT_FAULT,
            &[route_removed, "Instead, GR_"],
        );
        expect_unreachable(&rig, Network::DEFAULT, remote);
        expect_output(EXIT_FAULT, &["bfd-down", &bfd_down, route_removed], || {
            query_agent(&rig, &["incidents"])
        });
    }
}

#[test]
fn stale_ecmp_route_and_ignored_policy_are_reported() {
    let rig = start_node();
    let [dead_gateway, live_gateway] = add_external_gateways(&rig, "--ecmp");
    let dead_ips = dead_gateway.addresses();
    let live_ips = live_gateway.addresses();
    dead_gateway.remove().unwrap();
    for ((dead, live), remote) in dead_ips.into_iter().zip(live_ips).zip(REMOTE_IPS) {
        let ecmp_message =
            format!("ECMP sends some connections to {dead}, and the others to {live}; without BFD");
        expect_why(
            &rig,
            &format!("lab/pod {remote}"),
            EXIT_FAULT,
            &["no host answers", &ecmp_message],
        );
    }

    // northd ignores a reroute policy whose next hop is outside the router's subnets.
    let router = Network(1).gateway_router();
    for (remote, field, hop) in [
        ("192.0.2.9", "ip4", "203.0.113.1"),
        ("2001:db8::9", "ip6", "2001:db8:f::1"),
    ] {
        run_with_args(
            rig.lab.external_netns().command("ip"),
            &format!("addr add {remote} dev ext0"),
        );
        nbctl(
            &rig,
            &format!("lr-policy-add {router} 10 {field}.dst=={remote} reroute {hop}"),
        );
        let policy_message = format!("northd ignores the next hop {hop} of the reroute policy");
        expect_why(
            &rig,
            &format!("tenant-1 {remote}"),
            EXIT_OK,
            &[&policy_message],
        );
        expect_reachable(&rig, Network(1), remote);
    }
}

/// Adds routes through a dead node and a dead router, and asserts that only the router causes an
/// incident.
fn assert_only_dead_router_raises_incident(rig: &Rig, node_ips: [&str; 2], flags: &[&str]) {
    let router = Network::DEFAULT.gateway_router();
    let port = Network::DEFAULT.external_port();
    let routes = [
        ("10.244.1.1", format!("{} {port}", node_ips[0])),
        ("fd00:244:1::1", format!("{} {port}", node_ips[1])),
        // These routes omit the output port, so the agent can only monitor them by MAC binding.
        ("192.0.2.1", "172.18.0.78".to_owned()),
        ("2001:db8::1", "fd00:18::78".to_owned()),
    ];

    for (address, via) in &routes {
        nbctl(rig, &format!("lr-route-add {router} {address} {via}"));
    }
    let _agent = rig.agent(flags);
    expect_output(
        EXIT_FAULT,
        &["the next hop 172.18.0.78", "the next hop fd00:18::78"],
        || {
            thread::scope(|scope| {
                for (address, _) in &routes {
                    scope.spawn(|| expect_unreachable(rig, Network::DEFAULT, address));
                }
            });
            let output = query_agent(rig, &["incidents"]);
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(
                !node_ips.iter().any(|address| text.contains(address)),
                "{text}"
            );
            output
        },
    );

    // `neighbors` must label both addresses as belonging to a node.
    for address in node_ips {
        rig.lab
            .insert_mac_binding(Network::DEFAULT, address, &MAC_A.to_string(), now_ms())
            .unwrap();
        expect_output(EXIT_OK, &["  node\n"], || {
            query_agent(rig, &["neighbors", address])
        });
    }
}

#[test]
fn dead_node_known_from_databases_raises_no_incident() {
    let rig = start_node();
    nbctl(
        &rig,
        "create address_set name=nodes addresses=\"fd00:18::77\" external_ids:\"k8s.ovn.org/name\"=node-ips \
         external_ids:\"k8s.ovn.org/owner-type\"=ClusterNodeIPs",
    );
    run_with_args(
        rig.lab.tool("ovn-sbctl"),
        "chassis-add other geneve 172.18.0.77",
    );
    assert_only_dead_router_raises_incident(&rig, ["172.18.0.77", "fd00:18::77"], &[]);
}

#[test]
fn dead_node_known_from_node_object_raises_no_incident() {
    let rig = start_node();
    let manifests = rig.lab.manifests().unwrap();
    let peer = rig.lab.add_peer_node(7).unwrap();
    manifests.write_peer(&peer).unwrap();
    let [ipv4, ipv6] = peer.addresses().map(|address| address.to_string());
    peer.remove().unwrap();
    let flags = ["--nodes", manifests.directory().to_str().unwrap()];
    assert_only_dead_router_raises_incident(&rig, [&ipv4, &ipv6], &flags);
}
