//! Tests that a node with healing is no worse off than one without, and that the agent reports only
//! the repairs that have happened.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    failovers::{Client, Failover, INTERFACE, Kind, Machine, PACE, Tap},
    frames::{
        ethernet::multicast_mac,
        ndp::{ALL_NODES, Ndp},
    },
    healing::{MAX_OUTAGE, status},
    lab::{AgentProcess, BRIDGE, Daemon, EXTERNAL_INTERFACE, Lab, Network},
    rig::{Rig, TIMEOUT, eventually},
    tools::run_checked,
};

use crate::{start_node, wire::is_udp_for};

const REPAIR: &str = "repaired a stale MAC";
/// Enough time for a repair to show, which takes about 2 s.
const TIME_TO_REPORT: Duration = Duration::from_secs(4);

fn has_reported_repair(rig: &Rig, agent: &AgentProcess) -> bool {
    status(rig)["neighbor_repairs"] != 0 || agent.log().contains(REPAIR)
}

fn assert_host_returns_from_behind_proxy(mode_flag: &str) {
    let (rig, agent) = start_node(Lab::builder(), mode_flag);
    let mut server = Failover::start(&rig, Network(1), 1, Kind::DeadServer);
    // The standby plays a firewall, which answers ARP and NDP from now on and refuses the traffic.
    server.standby.close_ports();
    server.warm_up();
    server.fail_over();
    server.keep_sending_for(Duration::from_secs(4));

    server.first.set_hung(false);
    server.first.claim(&server.addresses);
    let return_time = Instant::now();
    // The pod notices that the path works only with its next query.
    let limit = Duration::from_secs(2) + PACE;
    let outages = server
        .clients
        .each_ref()
        .map(|client| client.time_to_answer(server.first.signature(), return_time, limit));
    println!("outages of IPv4 and IPv6: {outages:.1?}");
    assert!(!outages.contains(&None), "{outages:?}: {}", status(&rig));

    server.keep_sending_for(TIME_TO_REPORT);
    for client in &server.clients {
        let answer = client.time_to_answer(server.first.signature(), Instant::now(), limit);
        assert!(answer.is_some(), "the proxy has the traffic again");
    }
    assert!(!has_reported_repair(&rig, &agent), "{}", agent.log());
}

#[test]
fn host_returns_from_behind_refusing_proxy_with_steering() {
    assert_host_returns_from_behind_proxy("--steer");
}

#[test]
fn host_returns_from_behind_refusing_proxy_without_steering() {
    assert_host_returns_from_behind_proxy("--heal");
}

fn assert_host_keeps_advertised_route(mode_flag: &str) {
    let (rig, _agent) = start_node(Lab::builder(), mode_flag);
    let node = rig.lab.node_netns();
    let routes = || run_checked(node.command("ip").args(["-6", "route", "show", "default"]));
    // This kind of gateway has a link-local address, as the sender of an RA must.
    let gateway = Failover::start(&rig, Network(1), 1, Kind::GatewayErrors);
    let IpAddr::V6(address) = gateway.addresses[1] else {
        panic!("the second address is not IPv6");
    };
    let twin = Machine::start(&rig.lab, 1, &gateway.destinations);
    twin.enable_forwarding();

    node.sysctl(&format!("net/ipv6/conf/{BRIDGE}/accept_ra"), "2")
        .unwrap();
    let advertisement = Ndp::router_advertisement(gateway.first.mac())
        .packet(address, ALL_NODES)
        .frame(gateway.first.mac(), multicast_mac(ALL_NODES))
        .to_bytes();
    let sender = gateway.first.namespace();
    rig.lab
        .send(sender, INTERFACE, &[advertisement], Duration::ZERO)
        .unwrap();
    let route = format!("via {address} dev {BRIDGE} proto ra");
    eventually("the host to have the route", || match routes() {
        routes if routes.contains(&route) => Ok(()),
        routes => Err(routes),
    });

    gateway.warm_up();

    // The gateway dies, and two routers take its place.
    twin.claim(&[address.into()]);
    gateway.standby.claim(&[address.into()]);
    gateway.first.set_hung(true);
    gateway.first.release(&[address.into()]);
    let move_time = Instant::now();
    let former = gateway.first.signature();
    let outage = eventually("one of the two routers to answer", || {
        let mut answers = gateway.clients[1].answers().into_iter();
        let answer = answers.find(|answer| answer.signature != former);
        answer.map(|answer| answer.time - move_time).ok_or("none")
    });
    assert!(outage <= MAX_OUTAGE, "{outage:?}");
    gateway.keep_sending_for(TIME_TO_REPORT);
    assert!(routes().contains(&route), "the route is gone: {}", routes());
}

#[test]
fn host_keeps_default_route_when_two_routers_answer_with_steering() {
    assert_host_keeps_advertised_route("--steer");
}

#[test]
fn host_keeps_default_route_when_two_routers_answer_without_steering() {
    assert_host_keeps_advertised_route("--heal");
}

/// Asserts that the pod's packets go to the standby as soon as the host's do, and that the agent
/// does not first probe the MAC that it knows to be silent.
fn assert_router_follows_host(tap: &Tap, gateway: &Failover) {
    let new_mac = gateway.standby.mac();
    let first_sent_to_new_mac = |ip: IpAddr| {
        eventually(format_args!("a packet for {ip} to the new MAC"), || {
            let times = tap.times(|frame| frame.starts_with(&new_mac.0) && is_udp_for(frame, ip));
            times.first().copied().ok_or("none")
        })
    };
    for (address, destination) in gateway.addresses.into_iter().zip(&gateway.destinations) {
        let between = first_sent_to_new_mac(address)..first_sent_to_new_mac(*destination);
        let mut probes = tap.probes(address);
        probes.retain(|time| between.contains(time));
        let delay = between.end.saturating_sub(between.start);
        let summary = format!(
            "{address}: the router followed the host after {delay:.1?} and {} probes",
            probes.len()
        );
        println!("{summary}");
        // The agent keeps retrying the silent gateway, so one probe may cross the reply.
        assert!(probes.len() <= 1, "{summary}");
        assert!(delay < Duration::from_secs(1), "{summary}");
    }
}

#[test]
fn routers_follow_at_once_when_host_resolves_gateway_after_uplink_returns() {
    let (rig, _agent) = start_node(Lab::builder(), "--steer");
    let set_uplink = |state: &str| {
        let command = format!("link set {EXTERNAL_INTERFACE} {state}\n");
        rig.lab.external_netns().ip(&command).unwrap();
    };
    let gateways =
        [1, 2, 3, 4].map(|number| Failover::start(&rig, Network(1), number, Kind::DeadGateway));
    // The gateways die in turn, so that the uplink returns in different phases of the agent's
    // retries.
    for gateway in &gateways {
        gateway.keep_sending_for(Duration::from_millis(1_500));
        gateway.first.set_hung(true);
        gateway.first.release(&gateway.addresses);
    }
    set_uplink("down");
    for gateway in &gateways {
        gateway.standby.claim(&gateway.addresses);
    }
    gateways[0].keep_sending_for(Duration::from_secs(11));

    // Dense traffic shows exactly when the router changes to the new MAC.
    let dense = Duration::from_millis(40);
    let pod = rig.lab.pod_netns(Network(1));
    let _pod_traffic = gateways
        .each_ref()
        .map(|gateway| Client::queries(&pod, &gateway.destinations, dense));
    set_uplink("up");
    let return_time = Instant::now();
    let tap = Tap::start(&rig.lab);
    let _host_traffic = gateways
        .each_ref()
        .map(|gateway| Client::queries(rig.lab.node_netns(), &gateway.addresses, dense));
    for gateway in &gateways {
        gateway.assert_heals(&rig, return_time, MAX_OUTAGE);
        assert_router_follows_host(&tap, gateway);
    }
}

fn assert_repair_waits_for_southbound_database(mode_flag: &str) {
    let (mut rig, mut agent) = start_node(Lab::builder(), mode_flag);
    let mut server = Failover::start(&rig, Network(1), 1, Kind::DeadServer);
    server.warm_up();
    rig.lab.stop_daemon(Daemon::Southbound).unwrap();
    let move_time = server.fail_over();
    server.keep_sending_for(MAX_OUTAGE + Duration::from_secs(1));
    // A steering agent's flows may get the pod through, but the rows are stale in both modes.
    if mode_flag == "--heal" {
        let outages = server.outages(move_time, move_time.elapsed());
        assert_eq!(outages, [None, None], "the pod should be cut off");
    }
    assert!(!has_reported_repair(&rig, &agent), "{}", agent.log());

    rig.lab.start_daemon(Daemon::Southbound).unwrap();
    server.assert_heals(&rig, Instant::now(), TIMEOUT);
    for address in server.addresses {
        let repair = format!("{REPAIR}: {address} answers at {}", server.standby.mac());
        agent.wait_for_log(&repair, TIMEOUT).unwrap();
    }
    assert_eq!(agent.log().matches(REPAIR).count(), 2, "{}", agent.log());
}

#[test]
fn repair_is_reported_only_after_southbound_database_returns_with_steering() {
    assert_repair_waits_for_southbound_database("--steer");
}

#[test]
fn repair_is_reported_only_after_southbound_database_returns_without_steering() {
    assert_repair_waits_for_southbound_database("--heal");
}
