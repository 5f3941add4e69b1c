//! Tests redirects: temporary flows that send traffic to a neighbour's new MAC after a failover,
//! before the routers have learnt it.
//!
//! The tests stop ovn-controller so that the routers keep the old MAC, and only a redirect can
//! change where a frame goes. They announce a new MAC, send datagrams from a pod, and check the
//! destination MAC of each.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::Range,
};

use neighsteer::agent::api::socket::Command;
use neighsteer_common::ids::Mac;
use neighsteer_ovn::steering::redirect::COOKIE;
use neighsteer_tests::{
    lab::{
        BOND_MEMBERS, BRIDGE, BRIDGE_MAC, BondOn, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6,
        GATEWAY_MAC, Lab, NODE_IPV4, NODE_IPV6, Network, OvnVersion,
    },
    redirects::{Failovers, REMOTE, flows as redirect_flows},
};
use serde_json::json;

use crate::{
    rig::{LONG_MIRROR_GRACE_FLAG, Rig, eventually},
    scenarios::HOSTS,
};

const FLAGS: [&str; 3] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
    LONG_MIRROR_GRACE_FLAG,
];
const POD_NETWORK: Network = Network(2);
const GATEWAYS: [IpAddr; 2] = [IpAddr::V4(GATEWAY_IPV4), IpAddr::V6(GATEWAY_IPV6)];
// Addresses behind the gateway.
const REMOTE_IPV4: IpAddr = REMOTE[0];
const REMOTE_IPV6: IpAddr = REMOTE[1];
// Addresses on the node's subnet.
const HOST_IPV4: IpAddr = HOSTS[0];
const HOST_IPV6: IpAddr = HOSTS[1];
const OTHER_HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 18, 7, 8));
const NO_MOVES: &[(IpAddr, Mac)] = &[];
const NO_VLAN: Option<u8> = None;
const MAC_A: Mac = Mac([2, 0xaa, 0, 0, 0, 1]);
const MAC_B: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);
const MAC_C: Mac = Mac([2, 0xaa, 0, 0, 0, 3]);

// Field offsets in an untagged Ethernet frame.
const DESTINATION_MAC: Range<usize> = 0..6;
const SOURCE_MAC: Range<usize> = 6..12;
const SOURCE_IPV4: Range<usize> = 26..30;

fn with_mac(ips: &[IpAddr], mac: Mac) -> Vec<(IpAddr, Mac)> {
    ips.iter().map(|ip| (*ip, mac)).collect()
}

/// Starts a lab and removes the external host's addresses, so that its ARP and NDP traffic cannot
/// re-announce the gateway's original MAC.
fn start_rig(version: OvnVersion) -> Rig {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(2)
            .pods_on_networks([0, POD_NETWORK.0]),
    );
    for gateway in GATEWAYS {
        rig.lab.remove_external_host(gateway).unwrap();
    }
    rig.lab.clear_mac_bindings().unwrap();
    rig
}

/// Runs a subcommand that queries the agent, and returns its stdout.
fn query(rig: &Rig, arguments: &[&str]) -> String {
    let mut command = rig.lab.neighsteer(arguments).unwrap();
    let output = command.envs(rig.lab.shell_environment()).output().unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Retries a subcommand until it succeeds. The agent disconnects stalled clients, so an attempt can
/// fail.
fn run_until_success(rig: &Rig, subcommand: &str) {
    let mut command = rig.lab.neighsteer(&[subcommand]).unwrap();
    command.envs(rig.lab.shell_environment());
    eventually(subcommand, || {
        let output = command.output().unwrap();
        if output.status.success() {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
}

/// Repeats a query until its output contains `text`, calling `before_attempt` each time.
fn wait_for_output(rig: &Rig, arguments: &[&str], text: &str, before_attempt: impl Fn()) {
    eventually(format_args!("{text:?} from {arguments:?}"), || {
        before_attempt();
        let printed = query(rig, arguments);
        if printed.contains(text) {
            Ok(())
        } else {
            Err(printed)
        }
    });
}

pub fn redirect_applies_only_to_gateway_traffic(version: OvnVersion) {
    let rig = start_rig(version);
    let before = with_mac(&[GATEWAYS, HOSTS].concat(), GATEWAY_MAC);
    let failovers = Failovers::start(&rig.lab, NO_VLAN, &before).unwrap();

    let _agent = rig.steering_agent_with(&FLAGS);
    for network in [Network::DEFAULT, POD_NETWORK] {
        failovers
            .announce_and_check(NO_MOVES, network, &with_mac(&REMOTE, GATEWAY_MAC))
            .unwrap();
    }

    failovers.stop_controller().unwrap();

    let moved = with_mac(&GATEWAYS, MAC_A);
    let expected = [
        with_mac(&[REMOTE, GATEWAYS].concat(), MAC_A),
        with_mac(&HOSTS, GATEWAY_MAC),
    ]
    .concat();

    for network in [Network::DEFAULT, POD_NETWORK] {
        failovers
            .announce_and_check(&moved, network, &expected)
            .unwrap();
    }

    // Pin the old MAC on the host, whose own traffic must not be redirected.
    let node = rig.lab.node_netns();
    let neighbour =
        format!("neigh replace {GATEWAY_IPV4} lladdr {GATEWAY_MAC} dev br-ex nud permanent");
    let status = node.command("ip").args(neighbour.split(' ')).status();
    assert!(status.unwrap().success());

    let (pod_frame, host_frame) = eventually("a redirected pod frame and a host frame", || {
        failovers.announce(&moved)?;
        let host_frame = failovers.frame(node, IpAddr::V4(GATEWAY_IPV4))?;
        let pod_frame = failovers.frame(&rig.lab.pod_netns(POD_NETWORK), REMOTE_IPV4)?;
        anyhow::ensure!(pod_frame[DESTINATION_MAC] == MAC_A.0);
        Ok((pod_frame, host_frame))
    });
    assert_eq!(
        host_frame[DESTINATION_MAC], GATEWAY_MAC.0,
        "the host should use its own neighbour table"
    );

    // Check the source MAC and IP: ovnkube-node's flow must still translate the network's
    // masquerade address.
    assert_eq!(pod_frame[SOURCE_MAC], BRIDGE_MAC.0);
    assert_eq!(pod_frame[SOURCE_IPV4], NODE_IPV4.octets());

    failovers.resume_controller().unwrap();
    let end_event =
        format!("the redirect of {GATEWAY_IPV4} to {MAC_A} has ended: no router uses an old MAC");
    wait_for_output(&rig, &["events", "--recent"], &end_event, || {
        failovers.announce(&moved).unwrap()
    });
    failovers
        .announce_and_check(&moved, POD_NETWORK, &expected)
        .unwrap();
    failovers.expect_no_flows().unwrap();
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &expected)
        .unwrap();
}

/// The two lines of a trace that describe the resulting datapath flow.
#[derive(Debug)]
struct DatapathFlow {
    megaflow: String,
    actions: String,
}

impl DatapathFlow {
    fn from_trace(trace: &str) -> Self {
        let mut lines = trace
            .lines()
            .filter(|line| line.starts_with("Megaflow:") || line.starts_with("Datapath "));
        Self {
            megaflow: lines.next().unwrap().to_owned(),
            actions: lines.next().unwrap().to_owned(),
        }
    }
}

pub fn redirect_does_not_split_host_or_uplink_megaflows(version: OvnVersion) {
    let rig = start_rig(version);
    let failovers = Failovers::start(&rig.lab, NO_VLAN, &with_mac(&GATEWAYS, GATEWAY_MAC)).unwrap();
    let _agent = rig.steering_agent_with(&FLAGS);
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &with_mac(&REMOTE, GATEWAY_MAC))
        .unwrap();
    failovers.stop_controller().unwrap();

    // Add ovnkube's flows for Geneve traffic from the host. They take priority over the flows that
    // match on the node's subnet.
    let uplink = rig.lab.ofport(&rig.lab.uplink()).unwrap();
    for udp in ["udp", "udp6"] {
        let flow = format!("priority=200,{udp},in_port=LOCAL,tp_dst=6081,actions={uplink}");
        rig.lab.ofctl_on(BRIDGE, &["add-flow"], &[&flow]).unwrap();
    }

    let ip_fields = [
        format!("udp,nw_src={NODE_IPV4},nw_dst={REMOTE_IPV4}"),
        format!("udp6,ipv6_src={NODE_IPV6},ipv6_dst={REMOTE_IPV6}"),
    ];
    let ports = ["LOCAL".to_owned(), rig.lab.uplink()];
    let geneve_packets = ports.iter().flat_map(|port| {
        let ethernet = format!("in_port={port},dl_src={BRIDGE_MAC},dl_dst={GATEWAY_MAC}");
        ip_fields
            .iter()
            .map(move |ip| format!("{ethernet},{ip},udp_dst=6081"))
    });
    let trace_packet = |packet: &str| {
        let arguments = ["ofproto/trace", BRIDGE, packet];
        rig.lab.appctl(Daemon::Vswitchd, &arguments).unwrap()
    };
    let baselines: Vec<_> = geneve_packets
        .map(|packet| (DatapathFlow::from_trace(&trace_packet(&packet)), packet))
        .collect();

    let moved = with_mac(&GATEWAYS, MAC_A);
    failovers
        .announce_and_check(&moved, POD_NETWORK, &with_mac(&REMOTE, MAC_A))
        .unwrap();
    for (before, packet) in baselines {
        let redirected_trace = eventually("a trace through a redirect's flow", || {
            failovers.announce(&moved)?;
            let trace = trace_packet(&packet);
            anyhow::ensure!(trace.contains(&COOKIE.to_string()), "{trace}");
            Ok(trace)
        });
        let matches_destination =
            |megaflow: &str| megaflow.contains("nw_dst") || megaflow.contains("ipv6_dst");
        let flow = DatapathFlow::from_trace(&redirected_trace);
        assert!(!matches_destination(&before.megaflow), "{before:?}");
        assert!(!matches_destination(&flow.megaflow), "{redirected_trace}");
        assert_eq!(flow.actions, before.actions, "{redirected_trace}");
    }
}

pub fn redirect_skips_routed_traffic_while_a_next_hop_uses_old_mac(version: OvnVersion) {
    let rig = start_rig(version);
    let before = with_mac(&[IpAddr::V4(GATEWAY_IPV4), OTHER_HOST], GATEWAY_MAC);
    let failovers = Failovers::start(&rig.lab, NO_VLAN, &before).unwrap();
    let router = POD_NETWORK.gateway_router();
    let nbctl = |arguments: String| rig.nbctl(&arguments.split(' ').collect::<Vec<_>>());
    nbctl(format!(
        "--wait=hv lr-route-add {router} {REMOTE_IPV4} {OTHER_HOST}"
    ));

    let _agent = rig.steering_agent_with(&FLAGS);
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &[(REMOTE_IPV4, GATEWAY_MAC)])
        .unwrap();
    failovers.stop_controller().unwrap();

    // ovn-controller is stopped and keeps the old route, so the changes below are only visible to
    // the agent.
    let moved_gateway = (IpAddr::V4(GATEWAY_IPV4), MAC_A);
    let expect_routed_via = |next_hop_mac| {
        // Send to the gateway before and after the routed datagram, to prove that the redirect was
        // active at the time.
        let expected = [moved_gateway, (REMOTE_IPV4, next_hop_mac), moved_gateway];
        failovers
            .announce_and_check(&[moved_gateway], POD_NETWORK, &expected)
            .unwrap();
    };
    expect_routed_via(GATEWAY_MAC);
    nbctl(format!("lr-route-del {router} {REMOTE_IPV4}"));
    expect_routed_via(MAC_A);
    nbctl(format!(
        "lr-policy-add {router} 10 ip4.dst=={REMOTE_IPV4} reroute {OTHER_HOST}"
    ));
    expect_routed_via(GATEWAY_MAC);
    nbctl(format!("lr-policy-del {router} 10"));
    expect_routed_via(MAC_A);
}

pub fn redirect_survives_bond_member_failure(version: OvnVersion) {
    let rig = start_rig(version);
    let access_vlan = Some(100);
    rig.lab
        .bond_uplink(BondOn::PhysicalBridge(access_vlan), FlowSet::Legacy)
        .unwrap();
    let failovers = Failovers::start(&rig.lab, NO_VLAN, &with_mac(&GATEWAYS, GATEWAY_MAC)).unwrap();
    let _agent = rig.steering_agent_with(&FLAGS);
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &with_mac(&REMOTE, GATEWAY_MAC))
        .unwrap();
    failovers.stop_controller().unwrap();
    failovers
        .announce_and_check(
            &with_mac(&GATEWAYS, MAC_A),
            POD_NETWORK,
            &with_mac(&REMOTE, MAC_A),
        )
        .unwrap();
    rig.lab.set_carrier(BOND_MEMBERS[0], false).unwrap();
    failovers
        .announce_and_check(
            &with_mac(&GATEWAYS, MAC_B),
            POD_NETWORK,
            &with_mac(&REMOTE, MAC_B),
        )
        .unwrap();
}

pub fn redirect_tracks_repeated_moves_on_gateway_vlan(version: OvnVersion) {
    const VLAN: u8 = 117;
    let rig = start_rig(version);
    rig.lab.set_gateway_vlan(Some(VLAN.into())).unwrap();

    // Redirects are limited to three per address per minute. If the machine stalls, one may expire
    // and have to start again, so move each address only twice.
    let first = HOST_IPV4;
    let second = OTHER_HOST;
    let third = HOST_IPV6;
    let before = [(first, MAC_A), (second, MAC_B), (third, MAC_A)];
    let failovers = Failovers::start(&rig.lab, Some(VLAN), &before).unwrap();

    let _agent = rig.steering_agent_with(&FLAGS);
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &before)
        .unwrap();
    failovers.stop_controller().unwrap();
    for moves in [
        [(first, MAC_B), (second, MAC_A), (third, MAC_C)],
        [(first, MAC_C), (second, MAC_B), (third, MAC_B)],
    ] {
        failovers
            .announce_and_check(&moves, POD_NETWORK, &moves)
            .unwrap();
    }
}

pub fn redirect_is_reported_repaired_and_removed_on_pause_or_exit(version: OvnVersion) {
    let rig = start_rig(version);
    let before = with_mac(&[HOST_IPV4, OTHER_HOST, IpAddr::V6(GATEWAY_IPV6)], MAC_A);
    let failovers = Failovers::start(&rig.lab, NO_VLAN, &before).unwrap();
    let mut agent = rig.steering_agent_with(&FLAGS);
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &before)
        .unwrap();
    failovers.stop_controller().unwrap();
    let moved = [(HOST_IPV4, MAC_B), (IpAddr::V6(GATEWAY_IPV6), MAC_B)];
    let announce = || failovers.announce(&moved).unwrap();
    failovers
        .announce_and_check(&moved, POD_NETWORK, &moved)
        .unwrap();

    // Every diagnostic command reports the redirect.
    let text = format!("packets to {HOST_IPV4} go to {MAC_B} instead of {MAC_A}");
    wait_for_output(
        &rig,
        &["status", "--details"],
        &format!("redirect br-ex: {text}"),
        announce,
    );
    let event = format!("on br-ex redirect-start: {text}");
    wait_for_output(&rig, &["events", "--recent"], &event, announce);
    let router = POD_NETWORK.gateway_router();
    let address = HOST_IPV4.to_string();
    let why = ["why", &router, &address, "--passive"];
    wait_for_output(&rig, &why, &text, announce);
    let stale = format!("still has {MAC_A} for {address} (MAC_Binding), and a redirect sends");
    wait_for_output(&rig, &why, &stale, announce);
    eventually("two redirects in the metrics", || {
        announce();
        let metrics = rig.lab.request(Command::Metrics)?;
        let metrics: String = serde_json::from_value(metrics)?;
        anyhow::ensure!(
            metrics.contains("neighsteer_redirects{bridge=\"br-ex\"} 2"),
            "{metrics}"
        );
        Ok(())
    });
    eventually(
        "an audit that finds only the stopped ovn-controller",
        || {
            announce();
            let audit = rig.run(&["audit"]);
            let finding = "\n\nbridge br-ex: 1 finding\n  ovn-controller does not answer";
            let is_only_finding = String::from_utf8_lossy(&audit.stdout).contains(finding)
                && !redirect_flows(&rig.lab).unwrap().is_empty();
            if is_only_finding {
                Ok(())
            } else {
                Err(format!("{audit:?}"))
            }
        },
    );

    // The redirect still works after ovnkube-node replaces the flows.
    rig.lab.set_flows(FlowSet::Base).unwrap();
    failovers
        .announce_and_check(&moved, POD_NETWORK, &moved)
        .unwrap();

    run_until_success(&rig, "pause");
    failovers.expect_no_flows().unwrap();
    let end_event = "has ended: the agent does not steer the bridge";
    let announce_nothing = || ();
    wait_for_output(&rig, &["events", "--recent"], end_event, announce_nothing);
    failovers
        .announce_and_check(&moved, POD_NETWORK, &before)
        .unwrap();
    run_until_success(&rig, "resume");

    // Pause the simulated ovnkube-node, so that it does not delete the dead agent's flows.
    rig.lab.pause_manager().unwrap();
    failovers
        .announce_and_check(&[(OTHER_HOST, MAC_C)], POD_NETWORK, &[(OTHER_HOST, MAC_C)])
        .unwrap();
    agent.kill().unwrap();
    failovers.expect_no_flows().unwrap();
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &before)
        .unwrap();
}

pub fn redirect_respects_static_bindings_and_opt_out_flag(version: OvnVersion) {
    let rig = start_rig(version);
    let before = with_mac(&[HOST_IPV4, OTHER_HOST], MAC_A);
    let failovers = Failovers::start(&rig.lab, NO_VLAN, &before).unwrap();
    let port = POD_NETWORK.external_port();
    let ip = OTHER_HOST.to_string();
    let mac = MAC_A.to_string();
    let masquerade_row_count = rig.lab.masquerade_bindings().unwrap().len();
    rig.lab.insert_static_binding(&port, &ip, &mac).unwrap();

    let mut agent = rig.steering_agent_with(&FLAGS);
    rig.wait_until_status("the static binding", |status| {
        let Some(rows) = status["nodes"]["static_rows"]["rows"].as_u64() else {
            return false;
        };
        rows > masquerade_row_count as u64
    });
    failovers
        .announce_and_check(NO_MOVES, POD_NETWORK, &before)
        .unwrap();
    failovers.stop_controller().unwrap();
    let moved = with_mac(&[OTHER_HOST, HOST_IPV4], MAC_B);
    failovers
        .announce_and_check(
            &moved,
            POD_NETWORK,
            &[(HOST_IPV4, MAC_B), (OTHER_HOST, MAC_A)],
        )
        .unwrap();

    agent.kill().unwrap();
    let cleanup = rig.run(&["cleanup"]);
    assert!(cleanup.status.success(), "{cleanup:?}");
    assert_eq!(redirect_flows(&rig.lab).unwrap(), Vec::<String>::new());

    let _agent = rig.steering_agent_with(&[&FLAGS[..], &["--no-redirect"]].concat());
    failovers
        .announce_and_check(&moved, POD_NETWORK, &before)
        .unwrap();
    failovers.resume_controller().unwrap();
    failovers
        .announce_and_check(&moved, POD_NETWORK, &[(HOST_IPV4, MAC_B)])
        .unwrap();
    let redirects = rig.wait_for_status("the status to include `redirects`", |status| {
        status.get("redirects").cloned()
    });
    assert_eq!(redirects, json!({}));
}
