//! A service address that no host announces raises no incident.

use std::net::IpAddr;

use neighsteer_tests::lab::{Lab, Network};

use crate::faults::{
    Mode, incident_addresses, provoke, send_from_pod, start_node, wait_for_reading,
};

fn unannounced_service(mode: Mode) {
    let (rig, _agent) = start_node(Lab::builder(), mode);
    let parse = |text: &str| text.parse::<IpAddr>().unwrap();
    let service = ["172.18.0.50", "fd00:18::50"].map(parse);
    let vacant = ["172.18.0.77", "fd00:18::77"].map(parse);
    rig.lab.set_flows_with_service(&service).unwrap();
    let expected = vacant.map(|address| (format!("no-answer {address}"), "no host answers"));
    provoke(&rig, expected, || {
        send_from_pod(&rig, Network(1), &[service, vacant].concat());
    });
    wait_for_reading(&rig, 3);
    assert_eq!(incident_addresses(&rig), vacant.into());

    // The service is deleted, and pods still send to its addresses.
    rig.lab.set_flows_with_service(&[]).unwrap();
    let expected = service.map(|address| (format!("no-answer {address}"), "no host answers"));
    provoke(&rig, expected, || send_from_pod(&rig, Network(1), &service));
}

#[test]
fn an_observer_names_a_vacant_address_but_not_that_of_a_service() {
    unannounced_service(Mode::Observing);
}

#[test]
fn an_agent_that_steers_names_a_vacant_address_but_not_that_of_a_service() {
    unannounced_service(Mode::Steering);
}
