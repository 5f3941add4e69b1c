//! Tests the case where OVN-Kubernetes' built-in steering is enabled but its mirror is not running.
//! The agent must report the lost replies until the follower's rows appear.

use std::net::IpAddr;

use neighsteer_tests::{
    exit_code::EXIT_FAULT,
    lab::{FlowSet, GATEWAY_MAC, Lab, Network},
};

use crate::{
    faults::{Mode, provoke_incidents, send_from_pod, start_node},
    rig::{eventually, now_ms},
    wait_for_incidents,
};

fn check_missing_mirror(mode: Mode) {
    let (rig, _agent) = start_node(Lab::builder(), mode);
    rig.lab.set_flows(FlowSet::Steering).unwrap();
    rig.wait_for_bridge("standing down", |bridge| {
        bridge["standing_down"] == true && bridge["converged"] == true
    });

    let hosts = ["172.18.0.50", "fd00:18::50"].map(|ip| ip.parse::<IpAddr>().unwrap());
    for host in hosts {
        rig.lab.add_external_host(host).unwrap();
    }

    let send = || send_from_pod(&rig, Network(1), &hosts);
    provoke_incidents(
        &rig,
        hosts.map(|host| (format!("answer-lost {host}"), "does not mirror")),
        send,
    );
    eventually("`why` to blame the mirror", || {
        let output = rig.run(&["why", "tenant-1", "172.18.0.50"]);
        let is_reported = String::from_utf8_lossy(&output.stdout).contains("has not mirrored");
        if is_reported {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });

    for host in hosts {
        let host = host.to_string();
        let mac = GATEWAY_MAC.to_string();
        for network in rig.lab.udns() {
            rig.lab
                .insert_mac_binding(network, &host, &mac, now_ms())
                .unwrap();
        }
    }
    wait_for_incidents(&rig, &[], send);
}

#[test]
fn observer_reports_unmirrored_rows() {
    check_missing_mirror(Mode::Observing);
}

#[test]
fn steering_agent_reports_unmirrored_rows_while_standing_down() {
    check_missing_mirror(Mode::Steering);
}

#[test]
fn why_and_status_say_that_a_follower_that_lost_its_row_gets_no_replies() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    rig.lab.set_flows(FlowSet::Steering).unwrap();
    let mac = GATEWAY_MAC.to_string();
    for gateway in ["172.18.0.1", "fd00:18::1"] {
        rig.ping(Network::DEFAULT, gateway.parse().unwrap());
        rig.lab
            .insert_mac_binding(Network(2), gateway, &mac, now_ms())
            .unwrap();
        for flags in [&[][..], &["--passive"]] {
            let output = rig.run(&[&["why", "tenant-1", gateway], flags].concat());
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(text.contains("and gets no replies"), "{text}");
            assert_eq!(output.status.code(), Some(EXIT_FAULT), "{text}");
        }
        assert!(rig.run(&["why", "tenant-2", gateway]).status.success());
    }
    let expected = [(
        "not-mirrored followers".to_owned(),
        "to the routers of tenant-1",
    )];
    provoke_incidents(&rig, expected, || ());
}
