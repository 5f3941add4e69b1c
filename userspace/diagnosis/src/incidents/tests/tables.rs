//! Tests what is reported when the FDB fills up or traffic exceeds OVN's meters.

use super::*;

#[test]
fn full_fdb_reports_busiest_port_when_listing_is_available() {
    let mut segment = Segment::new();
    let port = |host| if host < 12 { "vm0" } else { "eth1" };
    let ports = (0..16).map(|host| ((0, Mac([2, 0, 0, 0, 0, host])), port(host).into()));
    for (ports, expected_suffix) in [
        (
            Some(ports.collect()),
            "; the port with the most entries is vm0, which has 12",
        ),
        (None, " entries"),
    ] {
        let snapshot = FdbSnapshot::new(16, 16, ports);
        segment
            .fdb_history
            .update(snapshot, &segment.neighbours, segment.now.at);
        segment.advance_periods(1);
        let (_, _, what) = segment.open_incidents()[0];
        assert!(what.ends_with(expected_suffix), "{what}");
    }
}

#[test]
fn router_solicitation_meter_is_ignored() {
    let is_reported = |meter: &str| {
        let mut history = MeterHistory::default();
        let drops = [MeterDrops {
            meter: meter.to_owned(),
            packets: 500,
        }];
        history.record_drops(&drops, &BTreeMap::new(), Millis(1));
        !history.take_findings(AgentMode::Observing, None).is_empty()
    };
    let meters = ["arp-resolve-rate-limiter", "nd-ns-resolve", "nd-ra-opts"];
    assert_eq!(meters.map(is_reported), [true, true, false]);
}

#[test]
fn scan_limit_is_advised_only_for_arp_scans() {
    for (prefix, is_advised) in [("172.18.0.", true), ("fe80::", false)] {
        let mut segment = Segment::new();
        let port = Arc::clone(&segment.group.followers[0].external_port);
        for address in (20..40).map(|host| ip(&format!("{prefix}{host}"))) {
            segment.request_packet_in(&port, address);
            segment.request(address);
        }
        segment.advance_periods(2);
        assert_eq!(
            segment.only_incident().advice.contains("--scan-limit"),
            is_advised
        );
    }
}
