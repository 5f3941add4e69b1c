//! The FDB and OVN's meters at their limits.

use super::*;

#[test]
fn a_full_forwarding_table_names_the_port_that_fills_it_while_it_is_listed() {
    let mut segment = Segment::new();
    let port = |host| if host < 12 { "vm0" } else { "eth1" };
    let ports = (0..16).map(|host| ((0, Mac([2, 0, 0, 0, 0, host])), port(host).into()));
    for (ports, end) in [
        (Some(ports.collect()), "; the port with most is vm0: 12"),
        (None, " entries"),
    ] {
        let snapshot = FdbSnapshot {
            entries: 16,
            most: 16,
            ports,
        };
        segment
            .forwarding
            .take(snapshot, &segment.neighbors, segment.now.at);
        segment.advance(1);
        let (_, _, what) = segment.open()[0];
        assert!(what.ends_with(end), "{what}");
    }
}

#[test]
fn the_meter_for_router_solicitations_is_no_incident() {
    let is_found = |meter: &str| {
        let mut history = MeterHistory::default();
        let drops = [MeterDrops {
            meter: meter.to_owned(),
            packets: 500,
        }];
        history.read(&drops, &BTreeMap::new(), Millis(1));
        !history.take_findings(AgentMode::Observing, None).is_empty()
    };
    let meters = ["arp-resolve-rate-limiter", "nd-ns-resolve", "nd-ra-opts"];
    assert_eq!(meters.map(is_found), [true, true, false]);
}

#[test]
fn only_a_scan_by_arp_gets_the_advice_of_a_scan_limit() {
    for (prefix, is_advised) in [("172.18.0.", true), ("fe80::", false)] {
        let mut segment = Segment::new();
        let port = Arc::clone(&segment.group.followers[0].external_port);
        for address in (20..40).map(|host| ip(&format!("{prefix}{host}"))) {
            segment.mirror.request(&port, address, false, segment.now);
            segment.request(address, 1);
        }
        segment.advance(2);
        assert_eq!(
            segment.only_incident().advice.contains("--scan-limit"),
            is_advised
        );
    }
}
