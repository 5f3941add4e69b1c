//! Tests for reading router bindings from a mirror or a read-only table, and for reporting stale
//! ones as `old-mac`.

use super::*;
use crate::{fixtures::uuid, model::topology::GatewayRouter, steering::redirect::Redirect};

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
        row(1, blue, "fd00::9", A),
        row(2, source, "fd00::9", A),
        // The same address, spelt differently.
        row(3, source, "FD00::9", B),
        BindingRow {
            datapath: uuid(777),
            ..row(4, green, "fd00::9", A)
        },
        BindingRow {
            port: "rtoe-elsewhere".into(),
            ..row(5, green, "10.0.0.9", A)
        },
    ];
    for row in &rows {
        segment.mirror.upsert(row, segment.now);
    }
    let mut table = BindingTable::of_rows(rows);
    table.ports.insert(Arc::clone(&source.external_port));
    let address = ip("fd00::9");
    for bindings in [
        Bindings::from(&segment.mirror),
        table.of_group(&group).unwrap(),
    ] {
        let index = bindings.index();
        assert_eq!(index.addresses(9), [address]);
        assert_eq!(
            index.macs(address),
            [(&source.external_port, B), (&blue.external_port, A)]
        );
        assert_eq!(index.source_timestamp(address), Some(3));
    }
    let macs = [source, blue, green].map(|router| table.mac(router, address));
    assert_eq!(macs, [Some(B), Some(A), None]);
}

#[test]
fn table_drops_ports_without_rows() {
    let segment = Segment::new();
    let mut table = BindingTable::default();
    for number in 0..1_000 {
        let port = format!("rtoe-{number}").into();
        table.upsert(BindingRow {
            port,
            ..row(1, &segment.group.source, "172.18.0.9", A)
        });
    }
    assert_eq!((table.rows(), table.addresses()), (1, 1));
    assert!(
        format!("{table:?}").matches("rtoe-").count() <= 3,
        "{table:?}"
    );
}

#[test]
fn fully_redirected_stale_rows_are_not_reported() {
    let incidents = |address: &str, from: Mac, routed: &[Mac]| {
        let mut segment = Segment::new();
        let networks = ["172.18.0.0/16".parse().unwrap()];
        segment.group.on_link = Arc::new(OnLink::new(networks, [ip("172.18.0.1")]));
        segment.learn(address, A, ALL_ROUTERS);
        segment.answer(address, B, 1);
        segment.redirects.push(Redirect {
            ip: ip(address),
            from: [from].into(),
            to: B,
            routed: routed.iter().copied().collect(),
        });
        let during_redirect = segment.advance(5).len();
        segment.redirects.clear();
        segment.advance(1);
        assert_eq!(segment.first_open().cause, Cause::OldMac);
        during_redirect
    };
    assert_eq!(incidents("172.18.0.9", A, &[]), 0);
    assert_eq!(
        incidents("172.18.0.9", Mac([0x52, 0, 0, 0, 0, 0xc]), &[]),
        1
    );
    assert_eq!(incidents("172.18.0.1", A, &[A]), 0);
    assert_eq!(incidents("172.18.0.1", A, &[]), 1);
}

#[test]
fn redirect_started_after_counter_reading_is_not_reported() {
    let mut segment = Segment::new();
    segment.learn("172.18.0.9", A, ALL_ROUTERS);
    segment.answer("172.18.0.9", A, 1);
    segment.advance(5);

    // B's announcement has started a redirect, but only the next reading will count the frame.
    segment.redirects.push(Redirect {
        ip: ip("172.18.0.9"),
        from: [A].into(),
        to: B,
        routed: [].into(),
    });
    assert_eq!(segment.advance(1), []);
}

#[test]
fn row_written_after_counter_reading_is_judged_at_next_reading() {
    // The address has failed over from A to B, and no router has a row yet.
    let mut segment = Segment::new();
    for mac in [A, B] {
        segment.answer("172.18.0.9", mac, 1);
        segment.advance(5);
    }

    // The source learns A between the next reading and its diagnosis, as in a failback.
    segment.diagnosis_delay_ms = 100;
    let next_reading_ms = segment.now.wall_ms + i64::try_from(PERIOD).unwrap();
    let late_row = BindingRow {
        timestamp: next_reading_ms + 50,
        ..row(1, &segment.group.source, "172.18.0.9", A)
    };
    segment.mirror.upsert(&late_row, segment.now);
    assert_eq!(segment.advance(1), []);

    // The following reading still has no frame from A, so the row is wrong.
    segment.advance(1);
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
        segment.learn("172.18.0.9", A, SOURCE_AND_BLUE);
        segment.answer("172.18.0.9", B, 1);
        let [incident] = segment.advance(5).try_into().unwrap();
        let advice = incident.issue.advice;
        assert_eq!(advice.contains("--steer"), is_advised, "{advice}");
    }
}

#[test]
fn newer_source_row_clears_old_mac_only_for_unseen_mac() {
    for (source_mac, open_count) in [(A, 1), (B, 1), (Mac([0x52, 0, 0, 0, 0, 0xc]), 0)] {
        let mut segment = Segment::new();
        segment.learn("172.18.0.9", A, ALL_ROUTERS);
        segment.answer("172.18.0.9", A, 1);
        segment.advance(4);
        segment.answer("172.18.0.9", B, 1);
        segment.advance(5);
        assert_eq!(segment.first_open().cause, Cause::OldMac);
        segment.learn("172.18.0.9", source_mac, SOURCE_ONLY);
        segment.advance(10);
        assert_eq!(segment.open_incidents().len(), open_count, "{source_mac}");
    }
}
