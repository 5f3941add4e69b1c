//! Tests that incidents close at the right time, and that their messages are supported by the
//! evidence.

use super::{replies::in_each_case, *};

const GATEWAY: &str = "172.18.0.1";

impl Segment {
    fn with_gateway(network: &str) -> Self {
        let mut group = Self::new().group;
        group.on_link = Arc::new(OnLink::new([network.parse().unwrap()], [ip(GATEWAY)]));
        Self::from_group(group)
    }

    /// Simulates `meter` dropping 200 packets, then advances one period.
    fn simulate_drops(&mut self, meter: &str) {
        let drops = [MeterDrops {
            meter: meter.to_owned(),
            packets: 200,
        }];
        self.meters.read(&drops, &BTreeMap::new(), self.now.at);
        self.advance(1);
    }
}

#[test]
fn dispute_survives_unicast_probes_until_evidence_expires() {
    in_each_case(|mut segment, address| {
        segment.resolve(address, &[A, B]);
        segment.learn(address, B, ALL_ROUTERS);
        for _ in 0..5 {
            segment.advance(29);
            let what = &segment.only_incident().what;
            assert!(what.contains(&format!("{A}, {B}")), "{what}");
            segment.resolve(address, &[B]);
        }
        segment.advance(12);
        assert_eq!(segment.open_incidents(), []);
    });
}

#[test]
fn dispute_closes_when_at_most_one_host_answers_broadcast() {
    for (repliers, open_count) in [(&[B][..], 0), (&[], 0), (&[A, B], 1)] {
        in_each_case(|mut segment, address| {
            segment.resolve(address, &[A, B]);
            segment.learn(address, B, ALL_ROUTERS);
            segment.advance(30);
            let (&place, _) = segment.neighbors.neighbours().next().unwrap();
            let started_at = segment.now.at;
            segment.resolve(address, repliers);
            segment
                .neighbors
                .note_broadcast(place, started_at, segment.now.at);
            segment.advance(20);
            assert_eq!(segment.open_incidents().len(), open_count);
        });
    }
}

#[test]
fn flapping_failover_is_reported_until_address_settles() {
    in_each_case(|mut segment, address| {
        for (old, new) in [(A, B), (B, A)].into_iter().cycle().take(8) {
            segment.host_sends(address, old, REQUEST);
            segment.host_sends(address, new, ANNOUNCEMENT);
            for incident in segment.advance(2) {
                assert!(
                    incident.issue.advice.contains("flapping failover"),
                    "{incident:?}"
                );
            }
        }
        assert!(segment.only_incident().advice.contains("flapping failover"));
        segment.advance(12);
        assert_eq!(segment.open_incidents(), []);
    });
}

#[test]
fn node_address_taken_stays_open_until_node_announces() {
    let mut segment = Segment::new();
    let own = segment.group.node_addresses[0];
    segment.host_sends(&own.to_string(), B, ANNOUNCEMENT);
    segment.advance(60);
    assert_eq!(segment.only_incident().cause, Cause::NodeAddressTaken);
    segment.send(own, segment.group.bridge_mac, None, ANNOUNCEMENT);
    segment.advance(6);
    assert_eq!(segment.open_incidents(), []);
}

#[test]
fn dead_gateway_incident_stays_open_until_gateway_is_seen() {
    let mut segment = Segment::with_gateway("172.18.0.3/16");
    for _ in 0..3 {
        segment.resolve(GATEWAY, &[]);
        segment.advance(1);
    }
    segment.advance(45);
    assert_eq!(segment.only_incident().cause, Cause::NoAnswer);
    segment.host_sends(GATEWAY, A, REQUEST);
    segment.learn(GATEWAY, A, ALL_ROUTERS);
    segment.advance(6);
    assert_eq!(segment.open_incidents(), []);
}

#[test]
fn off_subnet_gateway_is_advised_to_announce_with_reply() {
    for (network, command) in [
        ("172.18.0.3/32", "arping -A"),
        ("172.18.0.3/16", "arping -U"),
    ] {
        let mut segment = Segment::with_gateway(network);
        segment.learn(GATEWAY, A, ALL_ROUTERS);
        segment.host_sends(GATEWAY, B, ANNOUNCEMENT);
        segment.advance(5);
        let advice = &segment.only_incident().advice;
        assert!(
            advice.contains(command) && advice.contains("mirror") == network.ends_with("/16"),
            "{advice}"
        );
    }
}

#[test]
fn meter_advice_only_refers_to_existing_incidents() {
    for meter in ["arp-resolve-rate-limiter", "arp-rate-limiter"] {
        let mut segment = Segment::new();
        segment.learn("172.18.0.9", A, ALL_ROUTERS);
        for _ in 0..3 {
            segment.send(
                segment.group.node_addresses[0],
                segment.group.bridge_mac,
                None,
                [90, 0, 0],
            );
            segment.answer("172.18.0.9", A, 90);
            segment.simulate_drops(meter);
        }
        let advice = &segment.only_incident().advice;
        assert!(
            ["scan", "probe", "incident"]
                .iter()
                .all(|word| !advice.contains(word)),
            "{advice}"
        );
    }
    let mut segment = Segment::new();
    for host in 20..60 {
        segment.request([172, 18, 0, host].into(), 1);
    }
    segment.advance(1);
    segment.simulate_drops("arp-resolve-rate-limiter");
    let advice = &segment.incidents.open().last().unwrap().issue.advice;
    assert!(advice.contains("the `scan` incident"), "{advice}");
}

#[test]
fn drops_during_mass_move_are_reported_only_for_stale_rows() {
    for last in [B, A] {
        let mut segment = Segment::new();
        segment.group.on_link = Segment::with_gateway("172.18.0.3/16").group.on_link;
        segment.meters.read(&[], &BTreeMap::new(), segment.now.at);
        for host in 0..=255 {
            let address = format!("172.18.7.{host}");
            segment.send(ip(&address), B, Some("eth1"), ANNOUNCEMENT);
            segment.learn(&address, if host == 255 { last } else { B }, ALL_ROUTERS);
        }
        segment.advance(1);
        segment.simulate_drops("arp-rate-limiter");
        segment.advance(1);
        if last == B {
            assert_eq!(segment.open_incidents(), []);
        } else {
            let effect = &segment.incidents.open().last().unwrap().issue.effect;
            assert!(effect.contains("MAC of 172.18.7.255:"), "{effect}");
        }
    }
}
