//! Tests that every command judges the MAC that a router uses, also if a static binding gives it.

use std::{net::IpAddr, process::Command, time::Duration};

use neighsteer_tests::{
    exit_code::{EXIT_FAULT, EXIT_OK},
    lab::{GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network},
    plugin::{self, PluginOutput},
    tools::run_checked,
};
use serde_json::{Value, json};

use crate::{
    HOST_IP, MAC_A, NO_INCIDENTS,
    faults::{Mode, provoke_incidents, start_node, wait_for_counter_reading},
    host::assert_says,
    open_incidents,
    rig::Rig,
    wait_for_incidents_to_close,
};

fn add_row(rig: &Rig, network: Network, ip: IpAddr, mac: &str, overrides: bool) {
    rig.nbctl(&[
        "--wait=hv",
        "create",
        "Static_MAC_Binding",
        &format!("logical_port={}", network.external_port()),
        &format!("ip=\"{ip}\""),
        &format!("mac=\"{mac}\""),
        &format!("override_dynamic_mac={overrides}"),
    ]);
}

/// Runs the command in the incident's advice, as a shell would.
fn follow_advice(rig: &Rig, incident: &Value) {
    let command = incident["advice"]
        .as_str()
        .unwrap()
        .split('`')
        .nth(1)
        .unwrap();
    let nbctl = |arguments: &str| {
        let arguments = arguments.split_whitespace().skip(1);
        run_checked(
            rig.lab
                .tool("ovn-nbctl")
                .args(arguments.map(|word| word.trim_end_matches('\'').replace("='", "="))),
        )
    };
    match command.split_once(" | xargs -r ") {
        Some((find, destroy)) => nbctl(&format!("{destroy} {}", nbctl(find))),
        None => nbctl(command),
    };
}

#[test]
fn every_command_names_a_static_binding_with_a_wrong_mac_for_the_gateway() {
    for (mode, gateway, network) in [
        (Mode::Observing, IpAddr::from(GATEWAY_IPV4), Network(1)),
        (Mode::Steering, GATEWAY_IPV6.into(), Network::DEFAULT),
    ] {
        let (rig, _agent) = start_node(Lab::builder(), mode);
        let (address, wrong) = (gateway.to_string(), MAC_A.to_string());
        for network in [Network::DEFAULT, Network(1)] {
            rig.ping(network, gateway);
        }

        // Neither of these rows changes a router's MAC.
        add_row(&rig, network, gateway, &wrong, false);
        add_row(&rig, Network(2), gateway, &GATEWAY_MAC.to_string(), true);
        for reading in [3, 4] {
            wait_for_counter_reading(&rig, reading);
        }
        assert_eq!(open_incidents(&rig), NO_INCIDENTS);
        assert_says(&rig, &["bindings"], EXIT_OK, "right");
        rig.nbctl(&["static-mac-binding-del", &network.external_port(), &address]);

        add_row(&rig, network, gateway, &wrong, true);
        let expected = [(format!("static-binding {gateway}"), &*wrong)];
        let [incident] = provoke_incidents(&rig, expected, || ());
        assert_says(&rig, &["status"], EXIT_FAULT, "Static_MAC_Binding");
        assert_says(
            &rig,
            &["bindings"],
            EXIT_FAULT,
            &format!("Static_MAC_Binding with {wrong}"),
        );
        assert_says(
            &rig,
            &["why", &network.gateway_router(), &address],
            EXIT_FAULT,
            "ovn-nbctl destroy",
        );
        let other_network = Network(2).gateway_router();
        assert_says(
            &rig,
            &["why", &other_network, &address],
            EXIT_OK,
            "nothing is wrong",
        );
        assert_eq!(rig.query_json(&["neighbors", &address]).0[0]["others"], 1);
        let bundle = rig.lab.directory().join("bundle.tar.gz");
        let bundle = bundle.to_str().unwrap();
        assert!(rig.run(&["bundle", bundle]).status.success());
        let check = Command::new(plugin::binary())
            .args(["check", "--from", bundle])
            .output();
        PluginOutput::from(check.unwrap()).expect(EXIT_FAULT, &[&wrong, "ROOM: how many"]);

        follow_advice(&rig, &incident);
        rig.lab.sync().unwrap();
        rig.ping(network, gateway);
        wait_for_incidents_to_close(&rig);
    }
}

/// OVN-Kubernetes v1.5 leaves such rows for each node when its own steering is turned off.
#[test]
fn leftover_rows_for_a_host_with_a_new_mac_are_named_and_not_deleted() {
    let rig = Rig::new(Lab::builder().udns(4).pods_on_networks([0, 1]));
    rig.lab.add_external_host(HOST_IP.into()).unwrap();
    for network in rig.lab.udns() {
        add_row(&rig, network, HOST_IP.into(), &MAC_A.to_string(), true);
    }
    let _agent = rig.steering_agent();
    rig.ping(Network::DEFAULT, HOST_IP.into());

    let expected = [(
        format!("static-binding {HOST_IP}"),
        "xargs -r ovn-nbctl destroy",
    )];
    let [incident] = provoke_incidents(&rig, expected, || {
        let reply = rig
            .lab
            .ping(Network(1), HOST_IP.into(), Duration::from_secs(1));
        assert!(reply.unwrap().is_none());
    });
    assert_eq!(incident["figures"]["count"], json!(4));
    follow_advice(&rig, &incident);
    rig.lab.sync().unwrap();
    rig.ping(Network(1), HOST_IP.into());
}
