//! Tests that duplicate addresses are detected, and that failovers and multi-port hosts are not
//! mistaken for them.

use super::*;

#[test]
fn dispute_opens_within_10s_and_closes_within_30s() {
    let mut segment = Segment::new();
    for _ in 0..3 {
        segment.answer("172.18.0.9", A, 1);
        segment.answer("172.18.0.9", B, 1);
        segment.advance(1);
    }
    let [(Cause::AddressDisputed, "172.18.0.9", what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.contains("52:00:00:00:00:0a") && what.contains("52:00:00:00:00:0b"),
        "{what}"
    );
    segment.resolve("172.18.0.9", &[B]);
    let changes = segment.advance(13);
    assert!(
        matches!(&*changes, [incident] if incident.is_over),
        "{changes:?}"
    );
    assert_eq!(segment.open_incidents(), []);
    assert_eq!(segment.incidents.over().count(), 1);
}

#[test]
fn failover_and_failback_is_not_a_dispute() {
    let mut segment = Segment::new();
    segment.answer("172.18.0.9", A, 5);
    segment.advance(2);
    // Simulate keepalived: the other node takes over immediately and later fails back.
    segment.answer("172.18.0.9", A, 1);
    segment.answer("172.18.0.9", B, 3);
    segment.advance(4);
    segment.answer("172.18.0.9", A, 3);
    assert_eq!(segment.advance(4), []);
}

#[test]
fn back_to_back_failovers_are_not_a_dispute() {
    let mut segment = Segment::new();
    for hosts in [&[1, 2][..], &[2, 3], &[3]] {
        for host in hosts {
            let mac = Mac([0x52, 0, 0, 0, 5, *host]);
            segment.send(ip("172.18.0.9"), mac, Some("eth1"), [0, 1, 1]);
            segment.now.at = segment.now.at.after(500);
        }
        assert_eq!(segment.advance(1), []);
    }
}

#[test]
fn rolling_restart_is_not_a_dispute() {
    let mut segment = Segment::new();
    // A load balancer address moves like this during a rolling restart.
    for host in 0..7 {
        segment.answer("172.18.0.9", Mac([0x52, 0, 0, 0, 5, host]), 3);
        segment.advance(40);
    }
    for _ in 0..10 {
        segment.answer("172.18.0.9", Mac([0x52, 0, 0, 0, 5, 6]), 1);
        assert_eq!(segment.advance(1), []);
    }
}

#[test]
fn next_hop_dispute_is_never_merged() {
    let mut segment = Segment::new();
    let hop = "172.18.0.99".to_owned();
    segment.group.on_link = Arc::new(OnLink::new(["172.18.0.3/16".parse().unwrap()], [ip(&hop)]));
    for _ in 0..3 {
        for host in 10..60 {
            segment.answer(&format!("172.18.0.{host}"), A, 1);
            segment.answer(&format!("172.18.0.{host}"), B, 1);
        }
        segment.answer(&hop, A, 1);
        segment.answer(&hop, B, 1);
        segment.advance(1);
    }
    let subjects: Vec<_> = segment
        .open_incidents()
        .iter()
        .map(|(_, subject, _)| (*subject).to_owned())
        .collect();
    assert_eq!(subjects, [hop, "many".to_owned()]);
}

#[test]
fn many_disputes_merge_into_one_incident() {
    let mut segment = Segment::new();
    for _ in 0..3 {
        for host in 10..60 {
            segment.answer(&format!("172.18.0.{host}"), A, 1);
            segment.answer(&format!("172.18.0.{host}"), B, 1);
        }
        segment.advance(1);
    }
    let [(Cause::AddressDisputed, "many", what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.starts_with("50 at the same time: 172.18.0.10, "),
        "{what}"
    );
}

#[test]
fn interleaved_replies_indicate_duplicate_address() {
    let mut segment = Segment::new();
    let mut answer = |mac, after| {
        segment.now.at = segment.now.at.after(after);
        segment.answer("172.18.0.9", mac, 1);
    };
    // The request is sent twice, and both hosts answer each time.
    answer(A, 1);
    answer(B, 1);
    answer(A, 20);
    answer(B, 1);
    segment.advance(1);
    assert_eq!(segment.first_open().cause, Cause::AddressDisputed);

    // An address that moves between hosts is on only one of them at a time.
    let mut segment = Segment::new();
    for mac in [A, A, B, B] {
        segment.now.at = segment.now.at.after(10);
        segment.answer("172.18.0.9", mac, 1);
    }
    assert_eq!(segment.advance(1), []);
}

#[test]
fn duplicate_is_detected_across_readings() {
    let mut segment = Segment::new();
    for _request in 0..2 {
        for mac in [A, B] {
            segment.now.at = segment.now.at.after(10);
            segment.answer("172.18.0.9", mac, 1);
        }
        let sent = segment.senders.iter().cloned();
        segment.neighbors.read(sent, 2, segment.now.at.after(1));
    }
    segment.advance(1);
    assert_eq!(segment.first_open().cause, Cause::AddressDisputed);
}

#[test]
fn separate_request_and_reply_macs_are_not_a_dispute() {
    let mut segment = Segment::new();
    segment.answer("172.18.0.9", A, 1);
    segment.answer("172.18.0.9", B, 0);
    for _ in 0..10 {
        segment.senders[1].frames[0] += 1;
        segment.answer("172.18.0.9", A, 1);
        segment.senders[1].last = segment.now.at;
        assert_eq!(segment.advance(1), []);
    }
}

#[test]
fn competing_requests_and_announcements_raise_dispute() {
    let mut segment = Segment::new();
    let address = ip("172.18.0.9");
    segment.send(address, A, Some("eth1"), REQUEST);
    segment.advance(1);
    for _ in 0..3 {
        for (mac, frames) in [(A, REQUEST), (B, ANNOUNCEMENT)] {
            segment.now.at = segment.now.at.after(500);
            segment.send(address, mac, Some("eth1"), frames);
        }
    }
    let changes = segment.advance(1);
    assert_eq!(changes[0].issue.cause, Cause::AddressDisputed);
    let figures = changes[0].figures.as_ref().unwrap();
    assert_eq!((figures.count, &figures.macs), (3, &vec![A, B]));
}

#[test]
fn vip_conflict_is_reported_only_after_failover_window() {
    for (claims, expected) in [(2, None), (6, Some(Cause::NodeAddressTaken))] {
        let mut segment = Segment::new();
        segment.host_addresses = vec![segment.group.node_addresses[0], ip("172.18.0.60")];
        let mut changes = Vec::new();
        for _ in 0..claims {
            segment.answer("172.18.0.60", B, 1);
            changes.extend(segment.advance(1));
        }
        changes.extend(segment.advance(10));
        assert_eq!(changes.first().map(|change| change.issue.cause), expected);
    }
}
