//! Replays traffic captured on healthy OVN-Kubernetes nodes and checks that it does not raise any
//! incidents.

use neighsteer_common::{classify::ParsedHeaders, frame::Bytes, neighbour::MessageRole};
use neighsteer_ovn::fixtures::Recorded;

use super::*;

/// Parses a little-endian pcap file into `(timestamp in ms, frame)` pairs.
fn parse_pcap(capture: &[u8]) -> Vec<(u64, &[u8])> {
    // Skip the 24-byte file header. Each record has a 16-byte header with seconds at offset 0,
    // microseconds at 4 and the captured length at 8.
    let mut rest = &capture[24..];
    let mut frames = Vec::new();
    while let Some((header, body)) = rest.split_at_checked(16) {
        let word = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().unwrap());
        let (frame, next) = body.split_at(word(8) as usize);
        let seconds = u64::from(word(0));
        let micros = u64::from(word(4));
        frames.push((seconds * 1_000 + micros / 1_000, frame));
        rest = next;
    }
    frames
}

#[test]
fn recorded_stale_row_probes_raise_no_incidents() {
    let frames = parse_pcap(Recorded::STALE_PROBES);
    for node in [
        Recorded::WITHOUT_AGENT,
        Recorded::STEERED,
        Recorded::EGRESS_IP,
        Recorded::LOCAL_GATEWAY,
        Recorded::VLAN,
        Recorded::SCAN_LIMIT,
    ] {
        let mut segment = Segment::from_group(node.topology().group("br-ex").unwrap().clone());
        let bridge_mac = segment.group.bridge_mac;
        let (mut read_at, _) = frames[0];
        let mut requests = 0;
        for (at, frame) in &frames {
            // Take the readings that fell due before this frame.
            while *at >= read_at + PERIOD_MS {
                assert_eq!(segment.advance_periods(1), []);
                read_at += PERIOD_MS;
            }

            let bytes = Bytes::from(*frame);
            let headers = ParsedHeaders::parse(&bytes);
            let Some(sender) = headers.sender(&bytes) else {
                continue;
            };
            let address = std::net::Ipv6Addr::from(sender.address).to_canonical();
            let counts = match sender.role {
                MessageRole::Request => REQUEST,
                MessageRole::Reply => REPLY,
                MessageRole::Announcement => ANNOUNCEMENT,
            };
            let is_outgoing = Mac(sender.mac) == bridge_mac;
            let port = if is_outgoing { None } else { Some("eth1") };
            segment.send(address, Mac(sender.mac), port, counts);
            if is_outgoing && let Some(target) = headers.target(&bytes) {
                segment.request(target);
                requests += 1;
            }

            // Add the permanent neighbour entry that ovnkube creates for a masquerade address.
            if let IpAddr::V4(masquerade) = address
                && segment.group.on_link.is_masquerade(address)
            {
                let [a, b, c, d] = masquerade.octets();
                segment
                    .kernel_neighbours
                    .insert(address, Mac([0x0a, 0x58, a, b, c, d]));
            }
        }
        assert_eq!(segment.advance_periods(10), []);
        assert!(
            requests > 10 && !segment.kernel_neighbours.is_empty(),
            "{requests}"
        );
    }
}
