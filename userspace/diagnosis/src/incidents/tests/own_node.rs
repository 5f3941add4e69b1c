//! Tests that local problems, such as a second NIC or a wrong gateway VLAN, are not blamed on
//! neighbours.

use super::*;

const GATEWAY: &str = "172.18.0.1";

impl Segment {
    /// Simulates lost pings to a previously responsive host. Returns one line per open incident.
    fn incidents_after_lost_pings(&mut self, address: &str) -> Vec<String> {
        self.attempts = vec![Attempts {
            address: ip(address),
            mac: MAC_A,
            count: 5,
            first: self.now.at,
            last: self.now.at.after(2 * PERIOD_MS),
            has_answered: true,
            silent_since: Some(self.now.at),
        }];
        self.advance_periods(2);
        self.incidents
            .open()
            .map(|incident| &incident.issue)
            .map(|issue| format!("{}: {}; {}", issue.cause, issue.what, issue.advice))
            .collect()
    }

    /// Builds a segment where the host has a second interface, eth2, with MAC `MAC_B`.
    /// `arp_peers` are the neighbours that eth2 has exchanged ARP with.
    fn with_second_nic(arp_peers: &[&str]) -> Self {
        let mut segment = Self::new();
        segment.own_addresses.interfaces = HostInterfaces {
            macs: [(MAC_B, "eth2".into())].into(),
            addresses: [ip("172.18.0.4")].into(),
            responders: vec![ArpResponder {
                name: "eth2".into(),
                mac: MAC_B,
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
        let open = Segment::with_second_nic(arp_peers).incidents_after_lost_pings(GATEWAY);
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
    let node_address = segment.group.node_addresses[0];
    for _ in 0..8 {
        segment.send_from_node(ip("172.18.0.4"), mac, REPLY);
        segment.reply("172.18.0.4", MAC_B);
        assert_eq!(segment.advance_periods(1), []);
    }
    segment.send(node_address, MAC_B, Some("eth1"), REQUEST);
    let issue = segment.advance_periods(1).remove(0).issue;
    assert!(
        issue.what.starts_with("this node's interface eth2")
            && issue.advice.contains("arp_announce"),
        "{issue:?}"
    );
}

#[test]
fn missing_fdb_entry_is_reported_only_if_vlan_has_other_entries() {
    // A host on VLAN 300 is missing from the FDB. That is only a fault if the bridge has learnt
    // other MACs on that VLAN.
    for (learnt_vlan, expected_count) in [(0, 0), (300, 1)] {
        let mut segment = Segment::new();
        for _ in 0..5 {
            segment.senders.clear();
            segment.reply("10.3.0.9", MAC_A);
            segment.senders[0].set_vlan(300);
            let entries = 1;
            let capacity = 8_192;
            let snapshot = FdbSnapshot::new(
                entries,
                capacity,
                Some([((learnt_vlan, MAC_B), "eth1".into())].into()),
            );
            let just_before_reply = Millis(segment.now.at.0 - 1);
            segment
                .fdb_history
                .update(snapshot, &segment.neighbours, just_before_reply);
            segment.advance_periods(1);
        }
        assert_eq!(
            segment.open_incidents().len(),
            expected_count,
            "{learnt_vlan}"
        );
    }
}

#[test]
fn local_pod_is_not_blamed_for_packets_sent_to_uplink() {
    let group = neighsteer_ovn::fixtures::Recorded::EGRESS_IP
        .topology()
        .groups[0]
        .clone();
    let port = Arc::clone(&group.secondary[0].name);
    let mut segment = Segment::from_group(group);
    let snapshot = FdbSnapshot {
        ports: Some([((0, MAC_A), Arc::clone(&port))].into()),
        ..FdbSnapshot::default()
    };
    segment
        .fdb_history
        .update(snapshot, &segment.neighbours, segment.now.at);
    let [message] = segment
        .incidents_after_lost_pings("172.18.0.9")
        .try_into()
        .unwrap();
    assert!(
        message.contains(&format!("is behind {port}")) && message.ends_with("to another node"),
        "{message}"
    );
}

/// Simulates unanswered requests for the gateway, 3 known hosts and 12 unknown hosts, and returns
/// the resulting incidents.
fn incidents_after_unanswered_requests(on_each_period: impl Fn(&mut Segment)) -> Vec<Incident> {
    let mut segment = Segment::new();
    segment.group.on_link = Arc::new(OnLink::new(
        ["172.18.0.3/16".parse().unwrap()],
        [ip(GATEWAY)],
    ));
    for host in 10..13 {
        segment.reply(&format!("172.18.0.{host}"), MAC_A);
    }
    let mut changes = segment.advance_periods(1);
    for _ in 0..8 {
        let gateway_host = 1;
        for host in (10..25).chain([gateway_host]) {
            segment.send_requests([172, 18, 0, host].into(), 2);
        }
        on_each_period(&mut segment);
        changes.extend(segment.advance_periods(1));
    }
    changes
}

#[test]
fn wrong_gateway_vlan_raises_single_incident() {
    let receive_nothing = |_: &mut Segment| {};
    let [incident] = incidents_after_unanswered_requests(receive_nothing)
        .try_into()
        .unwrap();
    assert_eq!(
        (incident.cause(), &*incident.issue.subject),
        (Cause::NoAnswer, GATEWAY)
    );
    assert!(
        incident.issue.advice.contains("gateway VLAN") && incident.figures.unwrap().is_next_hop
    );

    // If the gateway is seen on another VLAN, the advice names that VLAN.
    let incidents = incidents_after_unanswered_requests(|segment| {
        segment.reply(GATEWAY, MAC_B);
        segment.senders.last_mut().unwrap().set_vlan(100);
    });
    let vlan_hint = "172.18.0.1 sends on VLAN 100";
    assert!(
        matches!(&*incidents, [only] if only.issue.advice.ends_with(vlan_hint)),
        "{incidents:?}"
    );
}

#[test]
fn incidents_are_not_merged_while_any_neighbour_is_active() {
    let incidents = incidents_after_unanswered_requests(|segment| {
        let uplink = Arc::clone(segment.group.uplink_name());
        segment.send(ip("172.18.0.99"), MAC_B, Some(&uplink), REQUEST);
    });
    assert!(
        incidents
            .iter()
            .any(|incident| incident.cause() == Cause::Scan),
        "{incidents:?}"
    );
}
