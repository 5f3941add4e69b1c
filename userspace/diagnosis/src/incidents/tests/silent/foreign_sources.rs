//! Tests that packets from another host's address are not blamed on their healthy receiver.

use neighsteer_ovn::healing::{Assignment, ForeignSource};

use super::*;

/// Returns the incident after unanswered packets through the gateway, which is at `MAC_A`.
fn incident(assignment: Assignment, other_mac: Option<Mac>, peer: Mac) -> Diagnosis {
    let mut segment = Segment::with_resolved(IPV4.gateway);
    segment.own_addresses.foreign_sources = vec![ForeignSource {
        address: ip("172.18.0.60"),
        assignment,
        other_mac,
        is_announced: false,
        is_fault: false,
        peers: [peer].into(),
    }];
    let first = segment.now.at;
    segment.advance_periods(2);
    segment.attempts = vec![unanswered(IPV4.remote, first, segment.now.at).all];
    let [incident] = segment.advance_periods(1).try_into().unwrap();
    incident.issue
}

#[test]
fn address_of_another_host_replaces_silent_host() {
    for (assignment, other_mac, text) in [
        (
            Assignment::OtherNode {
                node: "worker-2".into(),
            },
            None,
            "assigned to node worker-2",
        ),
        (Assignment::NoNode, None, "assigned to no node"),
        (Assignment::NoAnswer, Some(MAC_B), "another host has"),
        (Assignment::Unknown, Some(MAC_B), "another host has"),
    ] {
        let incident = incident(assignment, other_mac, MAC_A);
        assert_eq!(incident.cause, Cause::NodeAddressTaken);
        assert!(incident.what.contains(text), "{incident:?}");
    }
}

#[test]
fn silent_host_stays_if_the_address_sends_to_another_neighbour() {
    assert_eq!(
        incident(Assignment::NoNode, None, MAC_B).cause,
        Cause::SilentHost
    );
}

#[test]
fn silent_host_names_an_address_that_the_api_server_has_not_confirmed() {
    let incident = incident(Assignment::NoAnswer, None, MAC_A);
    assert_eq!(incident.cause, Cause::SilentHost);
    assert!(
        incident
            .advice
            .contains("172.18.0.60, which may not be its own")
    );
}
