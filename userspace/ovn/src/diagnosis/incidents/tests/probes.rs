//! OVN's own probes must not cause an incident.

use super::*;
use crate::fixtures::Recorded;

/// The masquerade address of a UDN's router.
const MASQUERADE: &str = "169.254.0.11";

impl Segment {
    /// Builds a segment with the routes of a real node, and the host's permanent entry.
    fn with_masquerade() -> Self {
        let mut segment = Self::new();
        let recorded = Recorded::WITHOUT_AGENT.topology();
        segment.group.on_link = Arc::clone(&recorded.groups[0].on_link);
        let made_up = Mac([0x0a, 0x58, 169, 254, 0, 11]);
        segment.host.insert(ip(MASQUERADE), made_up);
        segment
    }

    /// Simulates `times` outgoing requests from the address `sender`.
    fn probe(&mut self, sender: &str, times: u64) {
        let mac = self.group.bridge_mac;
        let now = self.now.at;
        let before = self
            .sent
            .extract_if(.., |counts| counts.port.is_none())
            .last();
        self.sent.push(SenderCounts {
            place: VlanAddress {
                vlan: 0,
                address: ip(sender),
            },
            mac,
            is_proxied: false,
            port: None,
            frames: [
                times + before.as_ref().map_or(0, |counts| counts.frames[0]),
                0,
                0,
            ],
            first: before.map_or(now, |counts| counts.first),
            last: now,
            last_answer: None,
        });
        // Only frames that come in are counted.
        self.counted += times;
    }
}

#[test]
fn a_probe_from_a_masquerade_address_does_not_make_the_hosts_entry_old() {
    let mut segment = Segment::with_masquerade();
    for _ in 0..10 {
        segment.probe(MASQUERADE, 1);
        assert_eq!(segment.advance(1), []);
    }
}

#[test]
fn other_nodes_with_the_same_masquerade_address_are_in_no_dispute() {
    let mut segment = Segment::with_masquerade();
    for mac in [A, B].repeat(5) {
        segment.answer(MASQUERADE, mac, 1);
        assert_eq!(segment.advance(1), []);
    }
}

#[test]
fn a_flood_of_replies_to_the_nodes_own_requests_names_the_node_and_one_round_is_none() {
    for (requests, rounds, expected) in [
        (5_000, 2, None),
        (5_000, 5, Some("this node")),
        (2_000, 1, Some("uplink")),
    ] {
        let mut segment = Segment::with_masquerade();
        for _ in 0..rounds {
            segment.probe(MASQUERADE, requests);
            segment.answer("172.18.0.9", A, 5_000);
            segment.advance(1);
        }
        let found = segment
            .open()
            .first()
            .map(|incident| (incident.0, incident.1));
        assert_eq!(found, expected.map(|subject| (Cause::Flood, subject)));
    }
}
