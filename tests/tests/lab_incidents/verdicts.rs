//! Tests that an incident stays open until its fault is repaired, and that `why` reaches the same
//! conclusion as the agent.

use std::{
    cell::Cell,
    net::Ipv6Addr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    exit_code::EXIT_FAULT,
    frames::{arp_announcement, arp_reply, unsolicited_advertisement},
    lab::{GATEWAY_IPV4, Lab, Network},
    stream::with_background_task,
};

use crate::{
    MAC_A, NO_INCIDENTS, UNUSED_IP, failing_why_step,
    faults::{
        Mode, no_traffic, provoke_incidents, send, send_from_pod, start_node,
        wait_for_counter_reading,
    },
    get_from_agent, open_incidents,
    ordinary::run_on_host,
    rig::{PING_TIMEOUT, eventually},
    wait_for_incidents,
};

#[test]
fn gateway_dispute_stays_open_until_a_broadcast_confirms_repair() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let gateway = GATEWAY_IPV4.to_string();
    let host = rig.lab.add_peer_node(1).unwrap();
    let change_address = |verb| {
        run_on_host(
            &host,
            &["ip", "addr", verb, &format!("{gateway}/32"), "dev", "eth0"],
        )
    };
    let ping = || {
        rig.lab
            .ping(Network(1), GATEWAY_IPV4.into(), PING_TIMEOUT)
            .unwrap();
    };

    // A second host takes the gateway's IPv4 address.
    change_address("add");
    let expected = [format!("address-disputed {gateway}")];
    wait_for_incidents(&rig, &expected, || {
        rig.lab.clear_mac_bindings().unwrap();
        ping();
    });

    // The incident must outlast the alert's one-minute delay. Each iteration waits for the
    // agent's next counter reading, which takes about 2 s. `start_node` has used IDs 1 and 2.
    for marker_id in 3..36 {
        ping();
        wait_for_counter_reading(&rig, marker_id);
        assert!(
            get_from_agent(&rig, "/metrics")
                .contains("neighsteer_next_hop_incidents{cause=\"address-disputed\"} 1")
        );
    }

    // Traffic through the disputed gateway is affected, but IPv6 is not.
    assert!(failing_why_step(&rig, &["tenant-1", "8.8.8.8", "--passive"]).is_some());
    assert_eq!(
        failing_why_step(&rig, &["tenant-1", "fd00:18::1", "--passive"]),
        None
    );

    // The host gives the address up silently, so the incident stays open for now.
    change_address("del");
    assert_eq!(open_incidents(&rig), expected);
    let marker_id = Cell::new(36);
    wait_for_incidents(&rig, NO_INCIDENTS, || {
        // A router without a row asks all hosts, which shows the agent that only one still answers.
        rig.lab.clear_mac_bindings().unwrap();
        rig.lab.node_netns().ip("neigh flush dev br-ex\n").unwrap();
        wait_for_counter_reading(&rig, marker_id.replace(marker_id.get() + 1));
        ping();
    });
}

#[test]
fn no_answer_incident_appears_in_passive_why_and_status() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let address = UNUSED_IP.to_string();
    let bundle = rig
        .lab
        .directory()
        .join("case.tar.gz")
        .display()
        .to_string();
    let send_until_done = |is_done: &AtomicBool| {
        while !is_done.load(Ordering::Relaxed) {
            send_from_pod(&rig, Network(1), &[UNUSED_IP.into()]);
        }
    };
    with_background_task(send_until_done, || {
        wait_for_incidents(&rig, &[format!("no-answer {UNUSED_IP}")], no_traffic);
        assert!(rig.run(&["bundle", &bundle]).status.success());
        for flag in ["--passive", &format!("--from={bundle}")] {
            assert_eq!(
                failing_why_step(&rig, &["tenant-1", &address, flag]).as_deref(),
                Some("incident")
            );
            assert_eq!(
                failing_why_step(&rig, &["tenant-1", "172.18.0.1", flag]),
                None
            );
        }
        let status = String::from_utf8(rig.query(&["status"]).output().unwrap().stdout).unwrap();
        assert!(
            status.contains("\nincident: no host answers") && !status.contains("problem:"),
            "{status}"
        );
    });
}

#[test]
fn unsolicited_advertisements_are_not_treated_as_replies() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let address = Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, 9);
    let frames = vec![unsolicited_advertisement(MAC_A, address); 3];
    for pace in [100, 1_000].map(Duration::from_millis) {
        let advertise = |is_done: &AtomicBool| {
            while !is_done.load(Ordering::Relaxed) {
                rig.lab.send_from_outside(&frames, pace).unwrap();
            }
        };
        with_background_task(advertise, || {
            let (report, code) = rig.json_and_code(&["why", "tenant-1", &address.to_string()]);
            assert!(
                code == Some(EXIT_FAULT) && report.to_string().contains("only announces"),
                "{report}"
            );
        });
    }
}

#[test]
fn suggested_fix_for_off_subnet_gateway_corrects_rows() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let next_hop = "192.0.2.1".parse().unwrap();
    for network in [0, 1, 2].map(Network) {
        rig.nbctl(&[
            "lr-route-add",
            &network.gateway_router(),
            "198.51.100.0/24",
            "192.0.2.1",
            &network.external_port(),
        ]);
    }
    rig.lab.sync().unwrap();
    rig.insert_source_binding("192.0.2.1");
    rig.wait_for_bindings_on_networks(std::net::IpAddr::V4(next_hop), &[0, 1, 2]);
    // An announcement leaves the rows stale, so the incident advises sending a reply instead.
    provoke_incidents(&rig, [(format!("old-mac {next_hop}"), "arping -A")], || {
        send(&rig, &[arp_announcement(MAC_A, next_hop)])
    });
    eventually("the new MAC in all rows", || {
        // This is the frame that `arping -A` sends.
        send(
            &rig,
            &[arp_reply(MAC_A, next_hop, Mac::BROADCAST, next_hop)],
        );
        let (neighbours, _) = rig.query_json(&["neighbors", "192.0.2.1"]);
        if neighbours[0]["routers"] == 3 {
            Ok(())
        } else {
            Err(neighbours)
        }
    });
}
