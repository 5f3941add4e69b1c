//! Tests that local problems, such as a second NIC or a wrong gateway VLAN, are not blamed on
//! neighbours.

use super::*;

const GATEWAY: &str = "172.18.0.1";

impl Segment {
    /// Simulates lost pings to a previously responsive host. Returns one line per open incident.
    fn lose_pings(&mut self, address: &str) -> Vec<String> {
        self.attempts = vec![Attempts {
            address: ip(address),
            mac: A,
            count: 5,
            first: self.now.at,
            last: self.now.at.after(2 * PERIOD),
            has_answered: true,
            silent_since: Some(self.now.at),
        }];
        self.advance(2);
        self.incidents
            .open()
            .map(|incident| &incident.issue)
            .map(|issue| format!("{}: {}; {}", issue.cause, issue.what, issue.advice))
            .collect()
    }

    /// Builds a segment where the host has a second interface, eth2, with MAC `B`.
    fn with_second_nic(arp_peers: &[&str]) -> Self {
        let mut segment = Self::new();
        segment.own.interfaces = HostInterfaces {
            macs: [(B, "eth2".into())].into(),
            addresses: [ip("172.18.0.4")].into(),
            responders: vec![ArpResponder {
                name: "eth2".into(),
                mac: B,
                neighbours: arp_peers.iter().map(|address| ip(address)).collect(),
            }],
            ..HostInterfaces::default()
        };
        segment
    }
}

#[test]
fn second_nic_is_blamed_when_its_arp_peer_is_silent() {
    for (arp_peers, expected) in [
        (
            &[GATEWAY][..],
            "node-address-taken: this node's interface eth2",
        ),
        (&[], "silent-host: "),
    ] {
        let open = Segment::with_second_nic(arp_peers).lose_pings(GATEWAY);
        assert!(
            matches!(&*open, [only] if only.starts_with(expected)),
            "{open:?}"
        );
    }
}

#[test]
fn second_nic_is_reported_only_for_claiming_node_address() {
    let mut segment = Segment::with_second_nic(&[]);
    let mac = segment.group.bridge_mac;
    let own = segment.group.node_addresses[0];
    for _ in 0..8 {
        segment.send(ip("172.18.0.4"), mac, None, REPLY);
        segment.answer("172.18.0.4", B, 1);
        assert_eq!(segment.advance(1), []);
    }
    segment.send(own, B, Some("eth1"), REQUEST);
    let issue = segment.advance(1).remove(0).issue;
    assert!(
        issue.what.starts_with("this node's interface eth2")
            && issue.advice.contains("arp_announce"),
        "{issue:?}"
    );
}

#[test]
fn not_learnt_is_reported_only_on_switched_vlans() {
    for (learnt_vlan, incidents) in [(0, 0), (300, 1)] {
        let mut segment = Segment::new();
        for _ in 0..5 {
            segment.senders.clear();
            segment.answer("10.3.0.9", A, 1);
            segment.senders[0].place.vlan = 300;
            let snapshot = FdbSnapshot {
                entries: 1,
                most: 8_192,
                ports: Some([((learnt_vlan, B), "eth1".into())].into()),
            };
            segment
                .forwarding
                .take(snapshot, &segment.neighbors, Millis(segment.now.at.0 - 1));
            segment.advance(1);
        }
        assert_eq!(segment.open_incidents().len(), incidents, "{learnt_vlan}");
    }
}

#[test]
fn local_pod_is_not_blamed_for_packets_sent_to_uplink() {
    let group = crate::fixtures::Recorded::EGRESS_IP.topology().groups[0].clone();
    let port = Arc::clone(&group.secondary[0].name);
    let mut segment = Segment::from_group(group);
    let snapshot = FdbSnapshot {
        ports: Some([((0, A), Arc::clone(&port))].into()),
        ..FdbSnapshot::default()
    };
    segment
        .forwarding
        .take(snapshot, &segment.neighbors, segment.now.at);
    let [message] = segment.lose_pings("172.18.0.9").try_into().unwrap();
    assert!(
        message.contains(&format!("is behind {port}")) && message.ends_with("to another node"),
        "{message}"
    );
}

/// Simulates unanswered requests for the gateway, 3 known hosts and 12 unknown hosts, and returns
/// the resulting incidents.
fn incidents_without_answers(on_each_period: impl Fn(&mut Segment)) -> Vec<Incident> {
    let mut segment = Segment::new();
    segment.group.on_link = Arc::new(OnLink::new(
        ["172.18.0.3/16".parse().unwrap()],
        [ip(GATEWAY)],
    ));
    for host in 10..13 {
        segment.answer(&format!("172.18.0.{host}"), A, 1);
    }
    let mut changes = segment.advance(1);
    for _ in 0..8 {
        for host in (10..25).chain([1]) {
            segment.request([172, 18, 0, host].into(), 2);
        }
        on_each_period(&mut segment);
        changes.extend(segment.advance(1));
    }
    changes
}

#[test]
fn wrong_gateway_vlan_raises_single_incident() {
    let [silent] = incidents_without_answers(|_| {}).try_into().unwrap();
    assert_eq!(
        (silent.cause(), &*silent.issue.subject),
        (Cause::NoAnswer, GATEWAY)
    );
    assert!(silent.issue.advice.contains("gateway VLAN") && silent.figures.unwrap().is_next_hop);
    let seen = incidents_without_answers(|segment| {
        segment.answer(GATEWAY, B, 1);
        segment.senders.last_mut().unwrap().place.vlan = 100;
    });
    assert!(
        matches!(&*seen, [only] if only.issue.advice.ends_with("172.18.0.1 sends on VLAN 100")),
        "{seen:?}"
    );
}

#[test]
fn incidents_are_not_merged_while_any_neighbour_is_active() {
    let incidents = incidents_without_answers(|segment| {
        let uplink = Arc::clone(segment.group.uplink_name());
        segment.send(ip("172.18.0.99"), B, Some(&uplink), REQUEST);
    });
    assert!(
        incidents
            .iter()
            .any(|incident| incident.cause() == Cause::Scan),
        "{incidents:?}"
    );
}
