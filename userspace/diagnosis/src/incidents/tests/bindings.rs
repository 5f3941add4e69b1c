//! Tests for reading router bindings from a mirror or a read-only table, and for reporting stale
//! ones as `old-mac`.

use neighsteer_ovn::{
    fixtures::uuid, model::topology::GatewayRouter, steering::redirect::Redirect,
};

use super::*;

const UNSEEN_MAC: Mac = Mac([0x52, 0, 0, 0, 0, 0xc]);

/// Builds a row with `number` as both its UUID and its timestamp.
pub(super) fn row(number: u128, router: &GatewayRouter, address: &str, mac: Mac) -> BindingRow {
    BindingRow {
        uuid: uuid(number),
        port: Arc::clone(&router.external_port),
        datapath: router.datapath.unwrap(),
        ip: ip(address),
        ip_text: address.into(),
        mac: Some(mac),
        timestamp: i64::try_from(number).unwrap(),
    }
}

#[test]
fn bindings_expose_only_newest_row_per_current_router() {
    let mut segment = Segment::new();
    let group = segment.group.clone();
    let [source, blue, green] = *group.routers().collect::<Vec<_>>() else {
        panic!("{group:?}");
    };
    let rows = [
        row(1, blue, "fd00::9", MAC_A),
        row(2, source, "fd00::9", MAC_A),
        // The same address, spelt differently.
        row(3, source, "FD00::9", MAC_B),
        BindingRow {
            // Left over from an earlier router with the same port name.
            datapath: uuid(777),
            ..row(4, green, "fd00::9", MAC_A)
        },
        BindingRow {
            // Belongs to a router on another bridge.
            port: "rtoe-elsewhere".into(),
            ..row(5, green, "10.0.0.9", MAC_A)
        },
    ];
    for row in &rows {
        segment.mirror.upsert(row, segment.now);
    }
    let mut table = BindingTable::from_rows(rows);
    let fully_loaded_ports = &mut table.ports;
    fully_loaded_ports.insert(Arc::clone(&source.external_port));
    let address = ip("fd00::9");
    for bindings in [
        Bindings::from(&segment.mirror),
        table.for_group(&group).unwrap(),
    ] {
        let index = bindings.index();
        let max_addresses = 9;
        assert_eq!(index.addresses(max_addresses), [address]);
        assert_eq!(
            index.macs(address),
            [(&source.external_port, MAC_B), (&blue.external_port, MAC_A)]
        );
        assert_eq!(index.source_timestamp(address), Some(3));
    }
    let macs = [source, blue, green].map(|router| table.mac(router, address));
    assert_eq!(macs, [Some(MAC_B), Some(MAC_A), None]);
}

#[test]
fn table_drops_ports_without_rows() {
    let segment = Segment::new();
    let mut table = BindingTable::default();
    // Move one row through a thousand ports.
    for number in 0..1_000 {
        let port = format!("rtoe-{number}").into();
        table.upsert(BindingRow {
            port,
            ..row(1, &segment.group.source, "172.18.0.9", MAC_A)
        });
    }
    assert_eq!((table.rows(), table.addresses()), (1, 1));
    // The debug output reveals whether the table still holds the earlier port names.
    assert!(
        format!("{table:?}").matches("rtoe-").count() <= 3,
        "{table:?}"
    );
}

#[test]
fn fully_redirected_stale_rows_are_not_reported() {
    // Counts the incidents that open while the bridge redirects packets sent to `from`. `routed`
    // lists the MACs whose routed traffic is redirected too.
    let count_incidents = |address: &str, from: Mac, routed: &[Mac]| {
        let mut segment = Segment::new();
        let networks = ["172.18.0.0/16".parse().unwrap()];
        segment.group.on_link = Arc::new(OnLink::new(networks, [ip("172.18.0.1")]));
        segment.add_bindings(address, MAC_A, ALL_ROUTERS);
        segment.reply(address, MAC_B);
        segment.redirects.push(Redirect {
            ip: ip(address),
            from: [from].into(),
            to: MAC_B,
            routed: routed.iter().copied().collect(),
        });
        let during_redirect = segment.advance_periods(5).len();
        segment.redirects.clear();
        segment.advance_periods(1);
        assert_eq!(segment.first_open().cause, Cause::OldMac);
        during_redirect
    };
    assert_eq!(count_incidents("172.18.0.9", MAC_A, &[]), 0);
    assert_eq!(count_incidents("172.18.0.9", UNSEEN_MAC, &[]), 1);
    // For a next hop, the redirect must also cover routed traffic.
    assert_eq!(count_incidents("172.18.0.1", MAC_A, &[MAC_A]), 0);
    assert_eq!(count_incidents("172.18.0.1", MAC_A, &[]), 1);
}

#[test]
fn redirect_started_after_counter_reading_is_not_reported() {
    let mut segment = Segment::new();
    segment.add_bindings("172.18.0.9", MAC_A, ALL_ROUTERS);
    segment.reply("172.18.0.9", MAC_A);
    segment.advance_periods(5);

    // B's announcement has started a redirect, but only the next reading will count the frame.
    segment.redirects.push(Redirect {
        ip: ip("172.18.0.9"),
        from: [MAC_A].into(),
        to: MAC_B,
        routed: [].into(),
    });
    assert_eq!(segment.advance_periods(1), []);
}

#[test]
fn row_written_after_counter_reading_is_judged_at_next_reading() {
    // The address has failed over from A to B, and no router has a row yet.
    let mut segment = Segment::new();
    for mac in [MAC_A, MAC_B] {
        segment.reply("172.18.0.9", mac);
        segment.advance_periods(5);
    }

    // The source learns A between the next reading and its diagnosis, as in a failback.
    segment.diagnosis_delay_ms = 100;
    let next_reading_ms = segment.now.wall_ms + i64::try_from(PERIOD_MS).unwrap();
    let late_row = BindingRow {
        timestamp: next_reading_ms + 50,
        ..row(1, &segment.group.source, "172.18.0.9", MAC_A)
    };
    segment.mirror.upsert(&late_row, segment.now);
    assert_eq!(segment.advance_periods(1), []);

    // The following reading still has no frame from A, so the row is wrong.
    segment.advance_periods(1);
    assert_eq!(segment.first_open().cause, Cause::OldMac);
}

#[test]
fn steering_is_advised_only_when_routers_exceed_meter_rate() {
    // OVN's meter allows 25 packets a second, and each router's copy counts as one.
    for (routers, is_advised) in [(25, false), (26, true)] {
        let mut segment = Segment::new();
        let follower = segment.group.followers[0].clone();
        segment.group.followers.resize(routers - 1, follower);
        segment.mode = AgentMode::Observing;
        segment.add_bindings("172.18.0.9", MAC_A, SOURCE_AND_BLUE);
        segment.reply("172.18.0.9", MAC_B);
        let [incident] = segment.advance_periods(5).try_into().unwrap();
        let advice = incident.issue.advice;
        assert_eq!(advice.contains("--steer"), is_advised, "{advice}");
    }
}

#[test]
fn newer_source_row_closes_incident_only_for_unseen_mac() {
    for (source_mac, open_count) in [(MAC_A, 1), (MAC_B, 1), (UNSEEN_MAC, 0)] {
        let mut segment = Segment::new();
        segment.add_bindings("172.18.0.9", MAC_A, ALL_ROUTERS);
        segment.reply("172.18.0.9", MAC_A);
        segment.advance_periods(4);
        segment.reply("172.18.0.9", MAC_B);
        segment.advance_periods(5);
        assert_eq!(segment.first_open().cause, Cause::OldMac);
        segment.add_bindings("172.18.0.9", source_mac, SOURCE_ONLY);
        segment.advance_periods(10);
        assert_eq!(segment.open_incidents().len(), open_count, "{source_mac}");
    }
}
