//! Tests that incidents and `why` tell a host that only answers ARP or NDP from one that serves.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_UNKNOWN},
    failovers::{Client, Machine, PACE, Server},
    frames::{arp_announcement, unsolicited_advertisement},
    lab::{
        AgentProcess, EXTERNAL_INTERFACE, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab,
        NODE_IPV4, Network,
    },
    responder::{reply, with_responders},
    tools::run_checked,
};

use crate::{
    HTTP, MAC_B,
    alerts::assert_alert_fires,
    faults::{all_incidents, no_traffic, provoke_incidents, send, wait_for_counter_reading},
    get_from_agent,
    rig::{Rig, TIMEOUT},
};

fn start(flags: &[&str]) -> (Rig, AgentProcess) {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let flags = [flags, &["--http", HTTP]].concat();
    let agent = if flags.contains(&"--steer") {
        rig.steering_agent_with(&flags)
    } else {
        rig.agent(&flags)
    };
    for marker in [1, 2] {
        wait_for_counter_reading(&rig, marker);
    }
    (rig, agent)
}

fn vips() -> [IpAddr; 2] {
    ["172.18.7.1", "fd00:18::7:1"].map(|ip| ip.parse().unwrap())
}

fn announcement(mac: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(ip) => arp_announcement(mac, ip),
        IpAddr::V6(ip) => unsolicited_advertisement(mac, ip),
    }
}

/// Runs `why` once, and checks its exit code and a part of its output.
#[track_caller]
fn assert_why(rig: &Rig, address: IpAddr, code: i32, expected: &str) {
    let output = rig.run(&["why", "tenant-1", &address.to_string()]);
    let text = String::from_utf8(output.stdout).unwrap();
    println!("{text}");
    assert!(
        text.contains(expected) && output.status.code() == Some(code),
        "{text}"
    );
}

/// Returns the kind of the item with which `status` begins.
fn worst_kind(rig: &Rig) -> serde_json::Value {
    rig.query_json(&["status"]).0["health"]["items"][0]["kind"].clone()
}

fn wait_until_served(clients: &[Client], machine: &Machine) {
    let start = Instant::now();
    for client in clients {
        client
            .time_to_answer(machine.signature(), start, TIMEOUT)
            .unwrap();
    }
}

fn check_announced_host_that_serves_nothing(flags: &[&str]) {
    let (rig, _agent) = start(flags);
    let vips = vips();
    let [former, holder] = [1, 2].map(|number| Machine::start(&rig.lab, number, &vips));
    let (served, announced) = (former.mac(), holder.mac());
    former.claim(&vips);
    send(&rig, &vips.map(|vip| announcement(served, vip)));
    let mut clients = Vec::new();
    for vip in vips {
        clients.push(Client::queries(
            &rig.lab.pod_netns(Network(1)),
            &[vip],
            PACE,
        ));
        clients.push(Client::queries(rig.lab.node_netns(), &[vip], PACE));
    }
    wait_until_served(&clients, &former);
    wait_for_counter_reading(&rig, 3);

    holder.set_hung(true);
    holder.claim(&vips);
    send(&rig, &vips.map(|vip| announcement(announced, vip)));
    let text = format!("from {served}, which served this node's traffic, to {announced}");
    provoke_incidents(
        &rig,
        vips.map(|vip| (format!("silent-host {vip}"), &*text)),
        no_traffic,
    );
    for vip in vips {
        assert_why(
            &rig,
            vip,
            EXIT_FAULT,
            &format!("only {announced} was asked"),
        );
        for row in rig.lab.mac_bindings(vip).unwrap() {
            assert_eq!(row.mac, announced.to_string(), "{}", row.logical_port);
        }
        let mut ip = rig.lab.node_netns().command("ip");
        let entry = run_checked(ip.args(["neigh", "show", &vip.to_string()]));
        assert!(entry.contains(&announced.to_string()), "{entry}");
    }
    holder.set_hung(false);
    wait_until_served(&clients, &holder);

    // Both hosts keep replying, which makes it a dispute.
    let replies = vips.map(|vip| [reply(served, vip), reply(announced, vip)]);
    provoke_incidents(
        &rig,
        vips.map(|vip| (format!("address-disputed {vip}"), "traffic is served by")),
        || send(&rig, replies.as_flattened()),
    );
    for incident in all_incidents(&rig) {
        assert!(
            !incident
                .to_string()
                .contains(&format!("Still using {announced}")),
            "{incident}"
        );
    }
}

#[test]
fn observer_names_both_macs_and_why_keeps_the_announced_one() {
    check_announced_host_that_serves_nothing(&[]);
}

#[test]
fn healing_agent_names_both_macs_and_why_keeps_the_announced_one() {
    check_announced_host_that_serves_nothing(&["--heal"]);
}

#[test]
fn steering_agent_names_both_macs_and_why_keeps_the_announced_one() {
    check_announced_host_that_serves_nothing(&["--steer"]);
}

#[test]
fn machine_that_takes_the_gateways_address_is_critical_and_why_names_both_macs_once_it_is_gone() {
    let (rig, _agent) = start(&[]);
    let mut marker = 2;
    for (gateway, remote) in [
        (IpAddr::from(GATEWAY_IPV4), "192.0.2.1"),
        (GATEWAY_IPV6.into(), "2001:db8::1"),
    ] {
        let remote = remote.parse().unwrap();
        rig.lab.add_external_host(remote).unwrap();
        rig.ping(Network(1), remote);
        with_responders(&rig.lab, &[(MAC_B, gateway)], Duration::ZERO, || {
            // The gateway's own probe of the node would correct the routers, so let it pass first.
            for _ in 0..5 {
                marker += 1;
                wait_for_counter_reading(&rig, marker);
            }
            rig.ping(Network(1), remote);
            send(&rig, &[announcement(MAC_B, gateway)]);
            let text = format!("which served this node's traffic, to {MAC_B}");
            provoke_incidents(&rig, [(format!("silent-host {gateway}"), &*text)], || {
                rig.lab
                    .ping(Network(1), remote, Duration::from_secs(1))
                    .unwrap();
            });
            assert_alert_fires(&rig, "NeighsteerNextHopFails", "cause='silent-host'");
            assert_why(&rig, remote, EXIT_FAULT, &format!("only {MAC_B} was asked"));
        })
        .unwrap();
        let text = format!("the agent knows {GATEWAY_MAC} for the address too");
        assert_why(&rig, remote, EXIT_FAULT, &text);
    }
}

#[test]
fn gateway_that_forwards_but_ignores_arp_is_not_critical() {
    let (rig, _agent) = start(&["--heal"]);
    let remote = ["192.0.2.1".parse().unwrap()];
    rig.lab.add_external_host(remote[0]).unwrap();
    let gateway = rig.lab.external_netns();
    let _server = Server::start(gateway, &remote, 1);
    let client = Client::queries(&rig.lab.pod_netns(Network(1)), &remote, PACE);
    client.time_to_answer(1, Instant::now(), TIMEOUT).unwrap();
    gateway.sysctl("net/ipv4/conf/all/arp_ignore", "8").unwrap();
    let expected = (
        format!("no-answer {GATEWAY_IPV4}"),
        "has forwarded this node's latest traffic",
    );
    // Healing does not probe a MAC whose traffic is answered, so the host has to ask.
    let resolve = format!("neigh flush dev br-ex\nneigh replace {GATEWAY_IPV4} dev br-ex use\n");
    provoke_incidents(&rig, [expected], || {
        rig.lab.node_netns().ip(&resolve).unwrap();
    });
    assert_eq!(worst_kind(&rig), "incident");
    let metrics = get_from_agent(&rig, "/metrics");
    assert!(
        metrics.contains("next_hop_incidents{cause=\"no-answer\"} 0"),
        "{metrics}"
    );
}

#[test]
fn why_says_whether_a_host_or_a_load_balancer_answers() {
    let (rig, _agent) = start(&[]);
    let machine = Machine::start(&rig.lab, 1, &vips());
    machine.set_hung(true);
    machine.claim(&vips());
    let client = Client::queries(&rig.lab.pod_netns(Network(1)), &vips(), PACE);
    client.keep_sending_for(Duration::from_secs(4));
    for vip in vips() {
        assert_why(&rig, vip, EXIT_UNKNOWN, "has seen no packet come back");
    }

    let service = "172.18.7.9".parse().unwrap();
    rig.nbctl(&["lb-add", "web", "172.18.7.9:80", "10.100.0.2:80"]);
    rig.nbctl(&[
        "set",
        "load_balancer",
        "web",
        "external_ids:k8s.ovn.org/owner=shop/web",
    ]);
    assert_why(&rig, service, EXIT_UNKNOWN, "no other host answers");
    machine.claim(&[service]);
    assert_why(
        &rig,
        service,
        EXIT_UNKNOWN,
        &format!("answers from {}", machine.mac()),
    );
}

#[test]
fn node_address_on_the_uplink_is_named_by_status_doctor_and_why() {
    let (rig, _agent) = start(&[]);
    let uplink = rig.lab.uplink();
    let commands =
        format!("addr del {NODE_IPV4}/16 dev br-ex\naddr add {NODE_IPV4}/16 dev {uplink}\n");
    rig.lab.node_netns().ip(&commands).unwrap();
    let text = format!("{NODE_IPV4} is on the uplink {uplink} instead of br-ex");
    provoke_incidents(
        &rig,
        [("host-interface this node".to_owned(), &*text)],
        no_traffic,
    );
    assert_why(&rig, GATEWAY_IPV4.into(), EXIT_FAULT, &text);
    for output in [
        rig.run(&["doctor"]),
        rig.query(&["status"]).output().unwrap(),
    ] {
        assert_eq!(output.status.code(), Some(EXIT_FAULT), "{output:?}");
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(&text),
            "{output:?}"
        );
    }
}

/// A machine announces the gateway's address and drops the node's UDP queries. The former gateway
/// would still forward them.
fn check_silent_new_gateway(gateway: IpAddr, remote: &str) {
    let (rig, _agent) = start(&[]);
    let remote = [remote.parse().unwrap()];
    let length = if gateway.is_ipv4() { 16 } else { 64 };
    let command = format!("addr del {gateway}/{length} dev {EXTERNAL_INTERFACE}\n");
    rig.lab.external_netns().ip(&command).unwrap();
    let [former, new] = [1, 2].map(|number| Machine::start(&rig.lab, number, &remote));
    former.claim(&[gateway]);
    send(&rig, &[announcement(former.mac(), gateway)]);
    let clients = [Client::queries(
        &rig.lab.pod_netns(Network(1)),
        &remote,
        PACE,
    )];
    wait_until_served(&clients, &former);
    wait_for_counter_reading(&rig, 3);

    new.set_hung(true);
    new.claim(&[gateway]);
    send(&rig, &[announcement(new.mac(), gateway)]);
    let text = format!("which served this node's traffic, to {}", new.mac());
    provoke_incidents(
        &rig,
        [(format!("silent-host {gateway}"), &*text)],
        no_traffic,
    );
    assert_eq!(worst_kind(&rig), "critical-incident");

    assert_why(
        &rig,
        remote[0],
        EXIT_FAULT,
        &format!("only {} was asked", new.mac()),
    );
    new.set_hung(false);
    wait_until_served(&clients, &new);
}

#[test]
fn new_gateway_that_does_not_forward_yet_is_critical_and_why_leaves_routers_with_it() {
    check_silent_new_gateway(GATEWAY_IPV4.into(), "192.0.2.1");
    check_silent_new_gateway(GATEWAY_IPV6.into(), "2001:db8::1");
}
