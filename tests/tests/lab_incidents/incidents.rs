//! Tests for incidents that involve the node's other programs, bridge ports and table limits. They
//! also check that `why` fails only for the affected addresses and networks.

use std::{net::Ipv4Addr, time::Duration};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    control_plane,
    lab::{FlowSet, GATEWAY_IPV4, Lab, Network},
};

use crate::{
    ChildGuard, HOST_IP, MAC_A, MAC_B, NO_INCIDENTS, add_vm_port, arping, arping_at,
    failing_why_step,
    ordinary::run_on_host,
    rig::{LockHolder, PING_TIMEOUT, Rig, STEER},
    wait_for_incidents, wait_for_incidents_to_close,
};

#[test]
fn duplicate_address_does_not_affect_other_destinations() {
    let rig = Rig::new(Lab::builder().udns(1).pods_on_networks([1]));
    let _agent = rig.steering_agent();
    let duplicate_ip = HOST_IP.to_string();
    for number in [1, 2] {
        let host = rig.lab.add_peer_node(number).unwrap();
        let address = format!("{duplicate_ip}/16");
        run_on_host(&host, &["ip", "addr", "add", &address, "dev", "eth0"]);
    }
    wait_for_incidents(&rig, &[format!("address-disputed {HOST_IP}")], || {
        rig.lab.clear_mac_bindings().unwrap();
        rig.lab.sync().unwrap();
        rig.lab
            .ping(Network(1), HOST_IP.into(), PING_TIMEOUT)
            .unwrap();
    });

    let failed_step = |address: &str| failing_why_step(&rig, &["tenant-1", address]);
    // `why` asks only the routers' MAC, so it can neither confirm nor dismiss the incident.
    let (report, _) = rig.json_and_code(&["why", "tenant-1", &duplicate_ip]);
    assert_ne!(report["verdict"], "ok", "{report}");
    assert!(
        report.to_string().contains("address-disputed is open"),
        "{report}"
    );
    assert_eq!(failed_step(&GATEWAY_IPV4.to_string()), None);
}

#[test]
fn stale_mac_fails_why_only_for_affected_networks() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    // Disable redirects. These flows rewrite the old MAC to the new one, and would hide the fault
    // for a minute.
    let _agent = rig.steering_agent_with(
        &[
            &STEER[..],
            &["--no-redirect", crate::rig::LONG_MIRROR_GRACE_FLAG],
        ]
        .concat(),
    );
    arping(&rig, MAC_A, HOST_IP).wait();
    crate::insert_follower_rows(&rig);
    // Simulate another agent that holds the lock but does not mirror.
    let holder = LockHolder::steal(&rig);
    rig.wait_until_status("the agent to lose the mirror lock", |status| {
        status["mirror_lock"] != "held"
    });

    let expected = [format!("old-mac {HOST_IP}")];
    wait_for_incidents(&rig, &expected, || {
        arping(&rig, MAC_B, HOST_IP).wait();
        crate::faults::send_from_pod(&rig, Network(1), &[HOST_IP.into()]);
    });
    let address = HOST_IP.to_string();
    let failed_step = |network: &str| failing_why_step(&rig, &[network, &address, "--passive"]);
    assert_eq!(failed_step("tenant-1").as_deref(), Some("binding"));
    assert_eq!(failed_step("default"), None);
    drop(holder);
    wait_for_incidents_to_close(&rig);
}

#[test]
fn drop_flows_raise_answer_lost_and_not_learnt() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    let _agent = rig.steering_agent();
    rig.lab.add_external_host(HOST_IP.into()).unwrap();
    let drop_replies = format!("priority=200,arp,arp_op=2,arp_spa={HOST_IP},actions=drop");
    let drop_mac = format!("priority=200,dl_src={MAC_A},actions=drop");
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &[&drop_replies])
        .unwrap();
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &[&drop_mac])
        .unwrap();
    // The routers never learn this address, because all frames from its MAC are dropped.
    let hidden_ip = Ipv4Addr::new(172, 18, 0, 8);
    let expected = [
        format!("answer-lost {HOST_IP}"),
        format!("not-learnt {MAC_A}"),
    ];
    wait_for_incidents(&rig, &expected, || {
        arping(&rig, MAC_A, hidden_ip).wait();
        rig.lab
            .ping(Network(1), HOST_IP.into(), Duration::from_secs(1))
            .unwrap();
    });
    assert_eq!(
        failing_why_step(&rig, &["tenant-1", &HOST_IP.to_string()]).as_deref(),
        Some("answer")
    );
    let to_hidden = ["tenant-1", "172.18.0.8", "--passive"];
    assert_eq!(
        failing_why_step(&rig, &to_hidden).as_deref(),
        Some("answer")
    );
    assert_eq!(
        failing_why_step(&rig, &["tenant-1", &GATEWAY_IPV4.to_string()]),
        None
    );
    rig.lab.set_flows(FlowSet::Base).unwrap();
    wait_for_incidents(&rig, NO_INCIDENTS, || arping(&rig, MAC_A, hidden_ip).wait());
}

#[test]
fn flapping_mac_is_reported_with_both_ports() {
    let rig = Rig::with_udns(1);
    add_vm_port(&rig);
    let _agent = rig.steering_agent();
    let expected = [format!("mac-moves {MAC_A}")];
    wait_for_incidents(&rig, &expected, || {
        arping(&rig, MAC_A, HOST_IP).wait();
        // A frame sent on vm1 enters the bridge through its veth peer, vm0.
        arping_at(rig.lab.node_netns(), "vm1", MAC_A, HOST_IP).wait();
    });

    let why_arguments = ["tenant-1", &HOST_IP.to_string(), "--passive"];
    // The `flows` step may fail first, because the router's packets do not reach the MAC while it
    // is on vm0.
    let failed_step = failing_why_step(&rig, &why_arguments);
    assert!(
        matches!(failed_step.as_deref(), Some("incident" | "flows")),
        "{failed_step:?}"
    );
    assert_eq!(
        failing_why_step(&rig, &["tenant-1", &GATEWAY_IPV4.to_string()]),
        None
    );
    let (report, _) = rig.query_json(&["incidents"]);
    let description = report["open"][0]["what"].as_str().unwrap();
    assert!(
        description.contains("vm0") && description.contains(&rig.lab.uplink()),
        "{description}"
    );
    let (neighbours, _) = rig.query_json(&["neighbors", &HOST_IP.to_string()]);
    let claims = neighbours[0]["claims"].as_array().unwrap();
    let mut ports: Vec<_> = claims
        .iter()
        .filter_map(|claim| claim["port"].as_str())
        .collect();
    ports.sort_unstable();
    assert_eq!(ports, [&*rig.lab.uplink(), "vm0"], "{neighbours}");
    wait_for_incidents(&rig, NO_INCIDENTS, || arping(&rig, MAC_A, HOST_IP).wait());
}

#[test]
fn full_tables_and_rate_limits_are_reported() {
    let rig = Rig::with_udns(2);
    let meter_rate = 2;
    control_plane::set_rate_limit(&rig.lab, meter_rate).unwrap();
    let size = "other_config:mac-table-size=16";
    rig.lab.vsctl(["set", "bridge", "br-ex", size]).unwrap();
    // `--mirror auto` would switch to mirroring on demand, which never raises `mirror-full`.
    let limit = ["--mirror", "all", "--mirror-neighbours", "2"];
    let _agent = rig.steering_agent_with(&[&STEER[..], &limit].concat());
    let reply_from_many_hosts = || {
        let hosts: Vec<ChildGuard> = (100..140)
            .map(|host| {
                let mac = Mac([2, 0, 0, 0, 1, host]);
                arping(&rig, mac, Ipv4Addr::new(172, 18, 0, host))
            })
            .collect();
        for host in hosts {
            host.wait();
        }
    };
    // Each key is the cause of an incident, followed by its subject.
    let expected = [
        "forwarding-table-full forwarding table".to_owned(),
        "rate-limit arp".to_owned(),
        "mirror-full mirror".to_owned(),
    ];
    wait_for_incidents(&rig, &expected, reply_from_many_hosts);
    let failed_step = |address| failing_why_step(&rig, &["tenant-1", address, "--passive"]);
    let unknown_host = "172.18.0.99";
    let ipv6_gateway = "fd00:18::1";
    assert_eq!(failed_step(unknown_host).as_deref(), Some("incident"));
    assert_eq!(failed_step(ipv6_gateway), None);

    let size = "other_config:mac-table-size=8192";
    rig.lab.vsctl(["set", "bridge", "br-ex", size]).unwrap();
    rig.lab.clear_mac_bindings().unwrap();
    wait_for_incidents_to_close(&rig);
}
