//! Tests the cases where the agent must not announce an address: when it is a VIP, and when the agent
//! is only observing. Also checks how incidents and `why` explain them.

use std::{net::IpAddr, time::Instant};

use neighsteer_tests::{
    apiserver,
    exit_code::EXIT_UNKNOWN,
    healing::{
        EGRESS_IPS, OTHER_MAC, REMOTE, add_egress_ips, agent_with_assignments, assert_recovered,
        misdirect_egress_ips, routed_streams, status,
    },
    lab::{
        BRIDGE, BRIDGE_MAC, EXTERNAL_INTERFACE, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab,
        Network, egress_ip_name,
    },
    rig::{Rig, eventually, is_request, now_ms},
    stale_macs::{Kind, Stream},
};

use crate::{
    assert_no_incident,
    ownership::{wait_for_cause, wait_for_silence},
};

/// Reruns `why` from the default network until its output contains `text`, and returns the exit
/// code.
pub(crate) fn wait_for_why(rig: &Rig, text: &str) -> Option<i32> {
    eventually(text, || {
        let output = rig.run(&["why", "default", &REMOTE[1].to_string()]);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        if printed.contains(text) {
            Ok(output.status.code())
        } else {
            Err(printed)
        }
    })
}

/// A VIP has failed over, and a dead keepalived has left it on the node, which still sends from it.
#[test]
fn leftover_vip_gets_an_incident_and_stays_with_a_holder_that_is_away() {
    let vips = EGRESS_IPS;
    let for_vips = |command: &dyn Fn(IpAddr) -> String| vips.map(command).concat();
    let add = |ip: IpAddr, interface| {
        let suffix = if ip.is_ipv4() {
            "32"
        } else {
            "128 nodad preferred_lft 0"
        };
        format!("addr add {ip}/{suffix} dev {interface}\n")
    };
    for mode in ["--heal", "--steer"] {
        let rig = Rig::from_lab(
            Lab::builder()
                .udns(1)
                .pods_on_networks([0])
                .start()
                .unwrap(),
        );
        let (host, outside) = (rig.lab.node_netns(), rig.lab.external_netns());
        let [mut holder, client] = [1, 2].map(|number| rig.lab.add_peer_node(number).unwrap());
        holder.set_mac(OTHER_MAC).unwrap();
        let (holder, client) = (holder.namespace(), client.namespace());
        holder.ip(&for_vips(&|ip| add(ip, "eth0"))).unwrap();
        for family in ["ipv4", "ipv6"] {
            let key = format!("net/{family}/neigh/eth0/base_reachable_time_ms");
            client.sysctl(&key, "14400000").unwrap();
        }
        let clients = vips.map(|ip| Stream::start(client, holder, ip, Kind::Queries).unwrap());
        for stream in &clients {
            stream.wait_for_exchanges(2).unwrap();
        }
        let _answered = routed_streams(&rig, Network::DEFAULT);
        misdirect_egress_ips(&rig);

        // With a permanent entry, the host sends no request from the VIP.
        let gateways = [IpAddr::from(GATEWAY_IPV4), GATEWAY_IPV6.into()];
        for ((vip, gateway), remote) in vips.into_iter().zip(gateways).zip(REMOTE) {
            host.ip(&format!(
                "{}neigh replace {gateway} lladdr {GATEWAY_MAC} dev {BRIDGE}\n\
                 route add {remote} via {gateway} src {vip}\n",
                add(vip, BRIDGE)
            ))
            .unwrap();
        }
        let (_agent, server, _shutdown) = agent_with_assignments(&rig, mode);
        for ip in vips {
            server.remove(apiserver::EGRESS_IPS, &egress_ip_name(ip));
        }
        let capture = rig.lab.capture(outside, EXTERNAL_INTERFACE).unwrap();

        let host_length = |ip: IpAddr| if ip.is_ipv4() { 32 } else { 128 };
        holder
            .ip(&for_vips(&|ip| {
                format!("addr del {ip}/{} dev eth0\n", host_length(ip))
            }))
            .unwrap();
        let connect =
            || REMOTE.map(|ip| Stream::start(host, outside, ip, Kind::NewConnections).unwrap());
        // A single peer may be dead.
        let _first_peer = connect();
        wait_for_silence(&rig, &vips, |silent| {
            silent["silent_ms"].as_u64() > Some(15_000)
        });
        assert_no_incident(&rig);
        let _second_peer = connect();
        wait_for_cause(&rig, &vips, "silent-host", "nothing comes back");

        holder.ip(&for_vips(&|ip| add(ip, "eth0"))).unwrap();
        assert_recovered(&rig, &clients, Instant::now());
        assert_eq!(status(&rig)["announcements"], 0);
        let asks_for_vip = |frame: &Vec<u8>| {
            frame[6..12] == BRIDGE_MAC.0 && vips.iter().any(|ip| is_request(frame, *ip))
        };
        assert!(!capture.frames().iter().any(asks_for_vip));
    }
}

#[test]
fn node_does_not_probe_its_own_mac_after_announcing_an_egress_ip() {
    let rig = Rig::from_lab(Lab::builder().pods_on_networks([0, 1, 2]).start().unwrap());
    let _agent = agent_with_assignments(&rig, "--steer");
    add_egress_ips(&rig);
    let streams = routed_streams(&rig, Network::DEFAULT);
    // The routers still have rows from the time when another node had the addresses.
    for network in [Network::DEFAULT, Network(1)] {
        for ip in EGRESS_IPS {
            rig.lab
                .insert_mac_binding(network, &ip.to_string(), &OTHER_MAC.to_string(), now_ms())
                .unwrap();
        }
    }
    // A frame to the node's own MAC reaches the host, and not the wire.
    let capture = rig.lab.capture(rig.lab.node_netns(), BRIDGE).unwrap();

    assert_recovered(&rig, &streams, misdirect_egress_ips(&rig));
    // The agent compares the rows with the last announcement every 2 s.
    streams[0].wait_for_exchanges(20).unwrap();

    let frames = capture.frames();
    let probes = frames.iter().filter(|frame| {
        frame.starts_with(&BRIDGE_MAC.0) && EGRESS_IPS.iter().any(|ip| is_request(frame, *ip))
    });
    assert_eq!(probes.count(), 0, "{}", status(&rig));
}

#[test]
fn observer_sends_nothing_and_why_reports_missing_replies() {
    let rig = Rig::from_lab(Lab::builder().pods_on_networks([0]).start().unwrap());
    add_egress_ips(&rig);
    let _streams = routed_streams(&rig, Network::DEFAULT);
    misdirect_egress_ips(&rig);
    // Start the agent last so that it never sees a reply, as if the EgressIP had just moved to this
    // node.
    let _agent = rig.agent(&[]);
    assert_eq!(wait_for_why(&rig, "--heal"), Some(EXIT_UNKNOWN));
    let status = status(&rig);
    for counter in ["probes", "requests", "announcements"] {
        assert_eq!(status[counter], 0, "{counter}");
    }
}

/// The switch port or the cloud drops all that comes from the EgressIPs, so no announcement helps.
#[test]
fn egress_ip_that_stays_silent_after_its_announcement_gets_the_incident() {
    let rig = Rig::from_lab(Lab::builder().pods_on_networks([0]).start().unwrap());
    let outside = rig.lab.external_netns();
    drop(routed_streams(&rig, Network::DEFAULT));
    add_egress_ips(&rig);
    for ip in EGRESS_IPS {
        outside.ip(&format!("route add blackhole {ip}\n")).unwrap();
    }
    let _agent = agent_with_assignments(&rig, "--heal");
    let pod = rig.lab.pod_netns(Network::DEFAULT);
    let _streams = REMOTE.map(|ip| Stream::start(&pod, outside, ip, Kind::NewConnections).unwrap());

    wait_for_cause(&rig, &EGRESS_IPS, "silent-host", "nothing comes back");
    assert_eq!(
        wait_for_why(&rig, "although the agent has announced it"),
        Some(EXIT_UNKNOWN)
    );
}
