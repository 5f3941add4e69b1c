//! Incidents that need more than a hostile host: other programs, ports and limits of the node.

use std::{net::Ipv4Addr, time::Duration};

use neighsteer_tests::{
    control_plane,
    frames::Mac,
    lab::{FlowSet, GATEWAY_IPV4, Network},
};

use crate::{
    Ended, ONE, OTHER, SHARED, add_port, arping, arping_at,
    ordinary::run,
    rig::{Holder, PING, Rig, STEER},
    wait_for, wrong,
};

#[test]
fn two_hosts_with_one_address_disturb_who_talks_to_them_alone() {
    let rig = Rig::start(1, &[1]);
    let _agent = rig.steering_agent();
    let shared = SHARED.to_string();
    for number in [1, 2] {
        let host = rig.lab.add_peer_node(number).unwrap();
        let address = format!("{shared}/16");
        run(&host, &["ip", "addr", "add", &address, "dev", "eth0"]);
    }
    wait_for(&rig, &[format!("address-disputed {SHARED}")], || {
        rig.lab.clear_mac_bindings().unwrap();
        rig.lab.sync().unwrap();
        rig.lab.ping(Network(1), SHARED.into(), PING).unwrap();
    });
    let part = |address: &str| wrong(&rig, &["tenant-1", address]);
    // It asks the wire, and both answer.
    assert_eq!(part(&shared).as_deref(), Some("wire"));
    assert_eq!(part(&GATEWAY_IPV4.to_string()), None);
}

#[test]
fn routers_that_keep_an_old_mac_are_named_and_why_says_so_of_them_alone() {
    let rig = Rig::start(2, &[0, 1]);
    // A redirect would deliver the followers' packets for a minute.
    let _agent =
        rig.steering_agent_with(&[STEER[0], STEER[1], "--no-redirect", crate::rig::LONG_GRACE]);
    arping(&rig, ONE, SHARED, 1).wait();
    crate::give_followers_rows(&rig);
    // Another agent has the lock, and does nothing.
    let holder = Holder::start(&rig, "steal");
    rig.wait_for_status("a lock that is lost", |status| {
        if status["mirror_lock"] != "held" {
            Some(())
        } else {
            None
        }
    });
    let expected = [format!("old-mac {SHARED}")];
    wait_for(&rig, &expected, || arping(&rig, OTHER, SHARED, 1).wait());
    let address = SHARED.to_string();
    let part = |network: &str| wrong(&rig, &[network, &address, "--passive"]);
    assert_eq!(part("tenant-1").as_deref(), Some("binding"));
    assert_eq!(part("default"), None);
    drop(holder);
    wait_for(&rig, &[], || {});
}

#[test]
fn an_answer_that_a_flow_takes_away_and_a_mac_that_it_hides_are_named() {
    let rig = Rig::start(2, &[0, 1]);
    let _agent = rig.steering_agent();
    rig.lab.add_external_host(SHARED.into()).unwrap();
    let flow = format!("priority=200,arp,arp_op=2,arp_spa={SHARED},actions=drop");
    let hidden = format!("priority=200,dl_src={ONE},actions=drop");
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[&flow]).unwrap();
    rig.lab
        .ofctl_on("br-ex", &["add-flow"], &[&hidden])
        .unwrap();
    let hidden = Ipv4Addr::new(172, 18, 0, 8);
    let expected = [format!("answer-lost {SHARED}"), format!("not-learnt {ONE}")];
    wait_for(&rig, &expected, || {
        arping(&rig, ONE, hidden, 1).wait();
        rig.lab
            .ping(Network(1), SHARED.into(), Duration::from_secs(1))
            .unwrap();
    });
    assert_eq!(
        wrong(&rig, &["tenant-1", &SHARED.to_string()]).as_deref(),
        Some("answer")
    );
    let to_hidden = ["tenant-1", "172.18.0.8", "--passive"];
    assert_eq!(wrong(&rig, &to_hidden).as_deref(), Some("answer"));
    assert_eq!(wrong(&rig, &["tenant-1", &GATEWAY_IPV4.to_string()]), None);
    rig.lab.set_flows(FlowSet::Base).unwrap();
    wait_for(&rig, &[], || arping(&rig, ONE, hidden, 1).wait());
}

#[test]
fn a_mac_that_goes_back_and_forth_between_ports_is_named_with_both() {
    let rig = Rig::start(1, &[]);
    add_port(&rig);
    let _agent = rig.steering_agent();
    let expected = [format!("mac-moves {ONE}")];
    wait_for(&rig, &expected, || {
        arping(&rig, ONE, SHARED, 1).wait();
        arping_at(rig.lab.node_netns(), "vm1", ONE, SHARED, 1).wait();
    });
    let to_it = ["tenant-1", &SHARED.to_string(), "--passive"];
    // While the MAC is on vm0, the router's packets miss it too.
    let part = wrong(&rig, &to_it);
    assert!(
        matches!(part.as_deref(), Some("incident" | "flows")),
        "{part:?}"
    );
    assert_eq!(wrong(&rig, &["tenant-1", &GATEWAY_IPV4.to_string()]), None);
    let (report, _) = rig.query_json(&["incidents"]);
    let what = report["open"][0]["what"].as_str().unwrap();
    assert!(
        what.contains("vm0") && what.contains(&rig.lab.uplink()),
        "{what}"
    );
    let (listed, _) = rig.query_json(&["neighbors", &SHARED.to_string()]);
    let claims = listed[0]["claims"].as_array().unwrap();
    let mut ports: Vec<_> = claims
        .iter()
        .filter_map(|claim| claim["port"].as_str())
        .collect();
    ports.sort_unstable();
    assert_eq!(ports, [&*rig.lab.uplink(), "vm0"], "{listed}");
    wait_for(&rig, &[], || arping(&rig, ONE, SHARED, 1).wait());
}

#[test]
fn tables_and_limits_that_cut_neighbours_off_are_named() {
    let rig = Rig::start(2, &[]);
    control_plane::set(&rig.lab, 2).unwrap();
    let size = "other_config:mac-table-size=16";
    rig.lab.vsctl(["set", "bridge", "br-ex", size]).unwrap();
    // `auto` would go over to `asked`, which has no such incident.
    let limit = ["--mirror", "all", "--mirror-neighbours", "2"];
    let _agent = rig.steering_agent_with(&[&STEER[..], &limit].concat());
    let many_hosts = || {
        let hosts = (100..140).map(|host| {
            let mac = Mac([2, 0, 0, 0, 1, host]);
            arping(&rig, mac, Ipv4Addr::new(172, 18, 0, host), 1)
        });
        let hosts: Vec<Ended> = hosts.collect();
        hosts.into_iter().for_each(Ended::wait);
    };
    let expected = [
        "forwarding-table-full forwarding table".to_owned(),
        "rate-limit arp".to_owned(),
        "mirror-full mirror".to_owned(),
    ];
    wait_for(&rig, &expected, many_hosts);
    let part = |address| wrong(&rig, &["tenant-1", address, "--passive"]);
    assert_eq!(part("172.18.0.99").as_deref(), Some("incident"));
    assert_eq!(part("fd00:18::1"), None);
    let size = "other_config:mac-table-size=8192";
    rig.lab.vsctl(["set", "bridge", "br-ex", size]).unwrap();
    rig.lab.clear_mac_bindings().unwrap();
    wait_for(&rig, &[], || {});
}
