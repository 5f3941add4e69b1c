//! Tests that packets from another host's address are not blamed on their healthy receiver.

use neighsteer_ovn::healing::{Assignment, ForeignSource};

use super::*;

/// Returns the incident after unanswered packets through the gateway, which is at `MAC_A`.
fn incident(assignment: Assignment, other_mac: Option<Mac>, peer: Mac) -> Diagnosis {
    incident_with(source(assignment, other_mac, peer))
}

fn source(assignment: Assignment, other_mac: Option<Mac>, peer: Mac) -> ForeignSource {
    ForeignSource {
        address: ip("172.18.0.60"),
        assignment,
        other_mac,
        is_fault: false,
        lacks_answers: false,
        peers: [peer].into(),
    }
}

fn incident_with(source: ForeignSource) -> Diagnosis {
    let mut segment = Segment::with_resolved(IPV4.gateway);
    segment.own_addresses.foreign_sources = vec![source];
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
fn next_hop_that_forwards_nothing_keeps_its_incident_which_names_an_unconfirmed_address() {
    for assignment in [Assignment::NoAnswer, Assignment::Unknown] {
        for lacks_answers in [false, true] {
            let incident = incident_with(ForeignSource {
                lacks_answers,
                ..source(assignment.clone(), None, MAC_A)
            });
            assert_eq!(incident.cause, Cause::SilentHost);
            assert_eq!(incident.subject.address(), Some(ip(IPV4.gateway)));
            assert!(incident.advice.contains("this node sends from 172.18.0.60"));
        }
    }
}

#[test]
fn unconfirmed_address_has_its_own_incident_only_if_it_lacks_answers() {
    for (assignment, reason) in [
        (Assignment::NoAnswer, "the API server does not answer"),
        (Assignment::Unknown, "it is no EgressIP"),
    ] {
        let mut segment = Segment::with_resolved(IPV4.gateway);
        segment.own_addresses.foreign_sources = vec![source(assignment, None, MAC_A)];
        assert_eq!(segment.advance_periods(3), []);

        segment.own_addresses.foreign_sources[0].lacks_answers = true;
        let [incident] = segment.advance_periods(1).try_into().unwrap();
        let incident = incident.issue;
        assert_eq!(incident.cause, Cause::SilentHost);
        assert_eq!(incident.subject.address(), Some(ip("172.18.0.60")));
        assert!(incident.advice.contains(reason), "{incident:?}");
    }
}
