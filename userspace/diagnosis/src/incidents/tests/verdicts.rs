//! Tests that incidents close at the right time, and that their messages are supported by the
//! evidence.

use super::{bindings::row, replies::for_each_family_and_mode, *};

const GATEWAY: &str = "172.18.0.1";

impl Segment {
    fn with_gateway(network: &str) -> Self {
        let mut group = Self::new().group;
        group.on_link = Arc::new(OnLink::new([network.parse().unwrap()], [ip(GATEWAY)]));
        Self::from_group(group)
    }

    /// Advances time by `seconds`, rounded down to whole periods.
    fn run_for_secs(&mut self, seconds: u64) {
        self.advance_periods(seconds * 1_000 / PERIOD_MS);
    }

    /// Records a meter reading without any drops.
    fn record_meter_baseline(&mut self) {
        self.meters.record_drops(&[], &BTreeMap::new(), self.now.at);
    }

    /// Simulates `meter` dropping 200 packets, then advances one period.
    fn simulate_drops(&mut self, meter: &str) {
        let drops = [MeterDrops {
            meter: meter.to_owned(),
            packets: 200,
        }];
        self.meters
            .record_drops(&drops, &BTreeMap::new(), self.now.at);
        self.advance_periods(1);
    }
}

#[test]
fn dispute_survives_unicast_probes_until_evidence_expires() {
    for_each_family_and_mode(|mut segment, address| {
        segment.request_answered_by(address, &[MAC_A, MAC_B]);
        segment.add_bindings(address, MAC_B, ALL_ROUTERS);
        // About once a minute, OVN probes the row's MAC by unicast, so only that host replies.
        for _ in 0..5 {
            segment.run_for_secs(58);
            let what = &segment.only_incident().what;
            assert!(what.contains(&format!("{MAC_A}, {MAC_B}")), "{what}");
            segment.request_answered_by(address, &[MAC_B]);
        }
        segment.run_for_secs(24);
        assert_eq!(segment.open_incidents(), []);
    });
}

#[test]
fn dispute_closes_when_at_most_one_host_answers_broadcast() {
    for (repliers, open_count) in [(&[MAC_B][..], 0), (&[], 0), (&[MAC_A, MAC_B], 1)] {
        for_each_family_and_mode(|mut segment, address| {
            segment.request_answered_by(address, &[MAC_A, MAC_B]);
            // Nobody has a MAC for the address, so the next request is a broadcast.
            segment.run_for_secs(60);
            segment.request_answered_by(address, repliers);
            segment.run_for_secs(40);
            assert_eq!(segment.open_incidents().len(), open_count);
        });
    }
}

#[test]
fn flapping_failover_is_reported_until_address_settles() {
    for_each_family_and_mode(|mut segment, address| {
        for (old, new) in [(MAC_A, MAC_B), (MAC_B, MAC_A)].into_iter().cycle().take(8) {
            segment.host_sends(address, old, REQUEST);
            segment.host_sends(address, new, ANNOUNCEMENT);
            for incident in segment.advance_periods(2) {
                assert!(
                    incident.issue.advice.contains("flapping failover"),
                    "{incident:?}"
                );
            }
        }
        assert!(segment.only_incident().advice.contains("flapping failover"));
        segment.run_for_secs(24);
        assert_eq!(segment.open_incidents(), []);
    });
}

#[test]
fn node_address_taken_stays_open_until_node_announces() {
    let mut segment = Segment::new();
    let node_address = segment.group.node_addresses[0];
    segment.host_sends(&node_address.to_string(), MAC_B, ANNOUNCEMENT);
    segment.run_for_secs(120);
    assert_eq!(segment.only_incident().cause, Cause::NodeAddressTaken);
    segment.send_from_node(node_address, segment.group.bridge_mac, ANNOUNCEMENT);
    segment.run_for_secs(12);
    assert_eq!(segment.open_incidents(), []);
}

#[test]
fn dead_gateway_incident_stays_open_until_gateway_is_seen() {
    let mut segment = Segment::with_gateway("172.18.0.3/16");
    for _ in 0..3 {
        segment.request_answered_by(GATEWAY, &[]);
        segment.advance_periods(1);
    }
    segment.run_for_secs(90);
    assert_eq!(segment.only_incident().cause, Cause::NoAnswer);
    segment.host_sends(GATEWAY, MAC_A, REQUEST);
    segment.add_bindings(GATEWAY, MAC_A, ALL_ROUTERS);
    segment.run_for_secs(12);
    assert_eq!(segment.open_incidents(), []);
}

#[test]
fn off_subnet_gateway_is_advised_to_announce_with_reply() {
    for (network, command) in [
        ("172.18.0.3/32", "arping -A"),
        ("172.18.0.3/16", "arping -U"),
    ] {
        let mut segment = Segment::with_gateway(network);
        segment.add_bindings(GATEWAY, MAC_A, ALL_ROUTERS);
        segment.host_sends(GATEWAY, MAC_B, ANNOUNCEMENT);
        segment.run_for_secs(10);
        let advice = &segment.only_incident().advice;
        assert!(advice.contains(command), "{advice}");
        // OVN only learns from requests within the subnet, so only then can the mirror help.
        let is_in_subnet = network.ends_with("/16");
        assert_eq!(advice.contains("mirror"), is_in_subnet, "{advice}");
    }
}

#[test]
fn meter_advice_only_refers_to_existing_incidents() {
    let ninety_requests = REQUEST.map(|frame_count| frame_count * 90);
    for meter in ["arp-resolve-rate-limiter", "arp-rate-limiter"] {
        let mut segment = Segment::new();
        segment.add_bindings("172.18.0.9", MAC_A, ALL_ROUTERS);
        for _ in 0..3 {
            segment.send_from_node(
                segment.group.node_addresses[0],
                segment.group.bridge_mac,
                ninety_requests,
            );
            segment.reply_times("172.18.0.9", MAC_A, 90);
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

    // With a scan in progress, the advice does refer to its incident.
    let mut segment = Segment::new();
    for host in 20..60 {
        segment.request([172, 18, 0, host].into());
    }
    segment.advance_periods(1);
    segment.simulate_drops("arp-resolve-rate-limiter");
    let advice = &segment.incidents.open().last().unwrap().issue.advice;
    assert!(advice.contains("the `scan` incident"), "{advice}");
}

#[test]
fn row_written_after_counter_reading_is_not_blamed_on_the_meter() {
    let mut segment = Segment::new();
    segment.record_meter_baseline();
    segment.send(ip("172.18.0.9"), MAC_A, Some("eth1"), ANNOUNCEMENT);
    segment.advance_periods(1);
    segment.simulate_drops("arp-rate-limiter");

    // The source learns a new MAC between the next reading and its diagnosis.
    segment.diagnosis_delay_ms = 100;
    let next_reading_ms = segment.now.wall_ms + i64::try_from(PERIOD_MS).unwrap();
    let late_row = BindingRow {
        timestamp: next_reading_ms + 50,
        ..row(1, &segment.group.source, "172.18.0.9", MAC_B)
    };
    segment.mirror.upsert(&late_row, segment.now);
    segment.advance_periods(1);
    assert_eq!(segment.open_incidents(), []);
}

#[test]
fn drops_during_mass_move_are_reported_only_for_stale_rows() {
    // 256 addresses move to `MAC_B`. In the second case, the rows for the last one stay stale.
    for last_row_mac in [MAC_B, MAC_A] {
        let mut segment = Segment::new();
        segment.group.on_link = Segment::with_gateway("172.18.0.3/16").group.on_link;
        segment.record_meter_baseline();
        for host in 0..=255 {
            let address = format!("172.18.7.{host}");
            segment.send(ip(&address), MAC_B, Some("eth1"), ANNOUNCEMENT);
            segment.add_bindings(
                &address,
                if host == 255 { last_row_mac } else { MAC_B },
                ALL_ROUTERS,
            );
        }
        segment.advance_periods(1);
        segment.simulate_drops("arp-rate-limiter");
        segment.advance_periods(1);
        if last_row_mac == MAC_B {
            assert_eq!(segment.open_incidents(), []);
        } else {
            let effect = &segment.incidents.open().last().unwrap().issue.effect;
            assert!(effect.contains("MAC of 172.18.7.255:"), "{effect}");
        }
    }
}
