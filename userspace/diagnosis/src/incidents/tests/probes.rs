//! Tests that OVN's own neighbour probes do not cause false positives.

use neighsteer_ovn::fixtures::Recorded;

use super::*;

/// The masquerade address of a UDN's router.
const MASQUERADE: &str = "169.254.0.11";

impl Segment {
    /// Builds a segment with routes recorded on a real node, and a permanent host entry for the
    /// masquerade address.
    fn with_masquerade() -> Self {
        let mut segment = Self::new();
        let recorded = Recorded::WITHOUT_AGENT.topology();
        segment.group.on_link = Arc::clone(&recorded.groups[0].on_link);
        let synthetic_mac = Mac([0x0a, 0x58, 169, 254, 0, 11]);
        segment
            .kernel_neighbours
            .insert(ip(MASQUERADE), synthetic_mac);
        segment
    }

    /// Simulates `times` outgoing requests from the address `sender`.
    fn probe(&mut self, sender: &str, times: u64) {
        let mac = self.group.bridge_mac;
        let now = self.now.at;
        // Replace the counters for outgoing frames, which are the ones without a port.
        let previous_counts = self
            .senders
            .extract_if(.., |counts| counts.port.is_none())
            .last();
        let [earlier_requests, ..] = previous_counts
            .as_ref()
            .map_or([0; 3], |counts| counts.frames);
        let replies = 0;
        let announcements = 0;
        self.senders.push(SenderCounts {
            port: None,
            frames: [times + earlier_requests, replies, announcements],
            first: previous_counts.map_or(now, |counts| counts.first),
            last: now,
            ..SenderCounts::new(
                VlanAddress {
                    vlan: 0,
                    address: ip(sender),
                },
                mac,
            )
        });
        // Mark these as already read, because the frame rate only covers incoming frames.
        self.frames_read += times;
    }
}

#[test]
fn masquerade_probe_does_not_trigger_old_mac() {
    let mut segment = Segment::with_masquerade();
    for _ in 0..10 {
        segment.probe(MASQUERADE, 1);
        assert_eq!(segment.advance_periods(1), []);
    }
}

#[test]
fn shared_masquerade_address_is_not_a_dispute() {
    let mut segment = Segment::with_masquerade();
    for mac in [MAC_A, MAC_B].repeat(5) {
        segment.reply(MASQUERADE, mac);
        assert_eq!(segment.advance_periods(1), []);
    }
}

#[test]
fn only_sustained_solicited_floods_are_blamed_on_node() {
    // Each round brings 5,000 replies. Those beyond the number of requests are unsolicited.
    for (requests, rounds, expected_subject) in [
        (5_000, 2, None),
        (5_000, 5, Some("this node")),
        (2_000, 1, Some("uplink")),
    ] {
        let mut segment = Segment::with_masquerade();
        for _ in 0..rounds {
            segment.probe(MASQUERADE, requests);
            segment.reply_times("172.18.0.9", MAC_A, 5_000);
            segment.advance_periods(1);
        }
        let found = segment
            .open_incidents()
            .first()
            .map(|&(cause, subject, _)| (cause, subject));
        assert_eq!(
            found,
            expected_subject.map(|subject| (Cause::Flood, subject))
        );
    }
}
