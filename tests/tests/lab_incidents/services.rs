//! Tests that unanswered requests raise an incident for an unused address, but not for a Service
//! address that no host announces.

use std::net::IpAddr;

use neighsteer_tests::lab::{Lab, Network};

use crate::faults::{
    Mode, incident_addresses, provoke_incidents, send_from_pod, start_node,
    wait_for_counter_reading,
};

fn check_unannounced_service(mode: Mode) {
    let (rig, _agent) = start_node(Lab::builder(), mode);
    let parse = |ip: &str| ip.parse::<IpAddr>().unwrap();
    let service = ["172.18.0.50", "fd00:18::50"].map(parse);
    let unused = ["172.18.0.77", "fd00:18::77"].map(parse);
    rig.lab.set_flows_with_service(&service).unwrap();
    let expected = unused.map(|address| (format!("no-answer {address}"), "no host answers"));
    provoke_incidents(&rig, expected, || {
        send_from_pod(&rig, Network(1), &[service, unused].concat());
    });
    wait_for_counter_reading(&rig, 3);
    assert_eq!(incident_addresses(&rig), unused.into());

    // Once the Service is deleted, traffic to its former addresses does raise incidents.
    rig.lab.set_flows_with_service(&[]).unwrap();
    let expected = service.map(|address| (format!("no-answer {address}"), "no host answers"));
    provoke_incidents(&rig, expected, || send_from_pod(&rig, Network(1), &service));
}

#[test]
fn observer_ignores_unanswered_service_addresses() {
    check_unannounced_service(Mode::Observing);
}

#[test]
fn steering_agent_ignores_unanswered_service_addresses() {
    check_unannounced_service(Mode::Steering);
}
