//! Tests that duplicate addresses are detected, and that failovers and multi-port hosts are not
//! mistaken for them.

use super::*;

#[test]
fn dispute_opens_within_10s_and_closes_within_30s() {
    let mut segment = Segment::new();
    for _ in 0..3 {
        segment.reply("172.18.0.9", MAC_A);
        segment.reply("172.18.0.9", MAC_B);
        segment.advance_periods(1);
    }
    let [(Cause::AddressDisputed, "172.18.0.9", what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.contains("52:00:00:00:00:0a") && what.contains("52:00:00:00:00:0b"),
        "{what}"
    );
    segment.request_answered_by("172.18.0.9", &[MAC_B]);
    let changes = segment.advance_periods(13);
    assert!(
        matches!(&*changes, [incident] if incident.is_over),
        "{changes:?}"
    );
    assert_eq!(segment.open_incidents(), []);
    assert_eq!(segment.incidents.closed().count(), 1);
}

#[test]
fn failover_and_failback_is_not_a_dispute() {
    let mut segment = Segment::new();
    segment.reply_times("172.18.0.9", MAC_A, 5);
    segment.advance_periods(2);
    // Simulate keepalived: the other node takes over immediately and later fails back.
    segment.reply("172.18.0.9", MAC_A);
    segment.reply_times("172.18.0.9", MAC_B, 3);
    segment.advance_periods(4);
    segment.reply_times("172.18.0.9", MAC_A, 3);
    assert_eq!(segment.advance_periods(4), []);
}

#[test]
fn back_to_back_failovers_are_not_a_dispute() {
    let mut segment = Segment::new();
    // The hosts that hold the address during each reading. It moves from host 1 to 2 to 3.
    for hosts in [&[1, 2][..], &[2, 3], &[3]] {
        for host in hosts {
            let mac = Mac([0x52, 0, 0, 0, 5, *host]);
            let reply_and_announcement = [0, 1, 1];
            segment.send(ip("172.18.0.9"), mac, Some("eth1"), reply_and_announcement);
            segment.now.at = segment.now.at.after(500);
        }
        assert_eq!(segment.advance_periods(1), []);
    }
}

#[test]
fn rolling_restart_is_not_a_dispute() {
    let mut segment = Segment::new();
    // A load balancer address moves like this during a rolling restart.
    for host in 0..7 {
        segment.reply_times("172.18.0.9", Mac([0x52, 0, 0, 0, 5, host]), 3);
        segment.advance_periods(40);
    }
    for _ in 0..10 {
        segment.reply("172.18.0.9", Mac([0x52, 0, 0, 0, 5, 6]));
        assert_eq!(segment.advance_periods(1), []);
    }
}

#[test]
fn next_hop_dispute_is_never_merged() {
    let mut segment = Segment::new();
    let hop = "172.18.0.99".to_owned();
    segment.group.on_link = Arc::new(OnLink::new(["172.18.0.3/16".parse().unwrap()], [ip(&hop)]));
    for _ in 0..3 {
        for host in 10..60 {
            segment.reply(&format!("172.18.0.{host}"), MAC_A);
            segment.reply(&format!("172.18.0.{host}"), MAC_B);
        }
        segment.reply(&hop, MAC_A);
        segment.reply(&hop, MAC_B);
        segment.advance_periods(1);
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
            segment.reply(&format!("172.18.0.{host}"), MAC_A);
            segment.reply(&format!("172.18.0.{host}"), MAC_B);
        }
        segment.advance_periods(1);
    }
    let [(Cause::AddressDisputed, "many", what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.starts_with("50 cases at the same time: 172.18.0.10, "),
        "{what}"
    );
}

#[test]
fn interleaved_replies_indicate_duplicate_address() {
    let mut segment = Segment::new();
    let mut reply_after_ms = |mac, delay_ms| {
        segment.now.at = segment.now.at.after(delay_ms);
        segment.reply("172.18.0.9", mac);
    };
    // The request is sent twice, and both hosts answer each time.
    reply_after_ms(MAC_A, 1);
    reply_after_ms(MAC_B, 1);
    reply_after_ms(MAC_A, 20);
    reply_after_ms(MAC_B, 1);
    segment.advance_periods(1);
    assert_eq!(segment.first_open().cause, Cause::AddressDisputed);

    // An address that moves between hosts is on only one of them at a time.
    let mut segment = Segment::new();
    for mac in [MAC_A, MAC_A, MAC_B, MAC_B] {
        segment.now.at = segment.now.at.after(10);
        segment.reply("172.18.0.9", mac);
    }
    assert_eq!(segment.advance_periods(1), []);
}

#[test]
fn duplicate_is_detected_across_readings() {
    let mut segment = Segment::new();
    for _request in 0..2 {
        for mac in [MAC_A, MAC_B] {
            segment.now.at = segment.now.at.after(10);
            segment.reply("172.18.0.9", mac);
        }
        let sent = segment.senders.iter().cloned();
        let new_frames = 2;
        segment
            .neighbours
            .update(sent, new_frames, segment.now.at.after(1));
    }
    segment.advance_periods(1);
    assert_eq!(segment.first_open().cause, Cause::AddressDisputed);
}

#[test]
fn separate_request_and_reply_macs_are_not_a_dispute() {
    let mut segment = Segment::new();
    segment.reply("172.18.0.9", MAC_A);
    // Create empty counters for `MAC_B`, which become `senders[1]`.
    segment.reply_times("172.18.0.9", MAC_B, 0);
    for _ in 0..10 {
        // `MAC_B` sends a request, and `MAC_A` a reply.
        let [requests, ..] = &mut segment.senders[1].frames;
        *requests += 1;
        segment.reply("172.18.0.9", MAC_A);
        segment.senders[1].last = segment.now.at;
        assert_eq!(segment.advance_periods(1), []);
    }
}

#[test]
fn competing_requests_and_announcements_raise_dispute() {
    let mut segment = Segment::new();
    let address = ip("172.18.0.9");
    segment.send(address, MAC_A, Some("eth1"), REQUEST);
    segment.advance_periods(1);
    for _ in 0..3 {
        for (mac, frames) in [(MAC_A, REQUEST), (MAC_B, ANNOUNCEMENT)] {
            segment.now.at = segment.now.at.after(500);
            segment.send(address, mac, Some("eth1"), frames);
        }
    }
    let changes = segment.advance_periods(1);
    assert_eq!(changes[0].issue.cause, Cause::AddressDisputed);
    let figures = changes[0].figures.as_ref().unwrap();
    assert_eq!((figures.count, &figures.macs), (3, &vec![MAC_A, MAC_B]));
}

#[test]
fn vip_conflict_is_reported_only_after_failover_window() {
    for (claims, expected) in [(2, None), (6, Some(Cause::NodeAddressTaken))] {
        let mut segment = Segment::new();
        segment.host_addresses = vec![segment.group.node_addresses[0], ip("172.18.0.60")];
        let mut changes = Vec::new();
        for _ in 0..claims {
            segment.reply("172.18.0.60", MAC_B);
            changes.extend(segment.advance_periods(1));
        }
        changes.extend(segment.advance_periods(10));
        assert_eq!(changes.first().map(|change| change.issue.cause), expected);
    }
}

#[test]
fn conflict_that_this_node_ends_by_giving_up_its_address_opens_no_dispute() {
    let address = ip("172.18.0.60");
    let mut segment = Segment::new();
    segment.host_addresses = vec![address];
    for _ in 0..6 {
        segment.send_from_node(address, segment.group.bridge_mac, ANNOUNCEMENT);
        segment.advance_periods(1);
        segment.send(address, MAC_A, Some("eth1"), ANNOUNCEMENT);
        segment.advance_periods(1);
    }
    assert_eq!(segment.first_open().cause, Cause::NodeAddressTaken);
    segment.host_addresses.clear();
    assert!(
        segment
            .advance_periods(60)
            .iter()
            .all(|change| change.is_over)
    );
}

#[test]
fn conflict_too_short_for_an_incident_opens_no_dispute_once_this_node_gives_up_its_address() {
    for has_late_reply in [false, true] {
        let address = ip("172.18.0.60");
        let mut segment = Segment::new();
        let own_mac = segment.group.bridge_mac;
        segment.host_addresses = vec![address];
        for _ in 0..3 {
            segment.send_from_node(address, own_mac, ANNOUNCEMENT);
            segment.now.at = segment.now.at.after(100);
            segment.send(address, MAC_A, Some("eth1"), ANNOUNCEMENT);
            assert_eq!(segment.advance_periods(1), []);
        }
        segment.host_addresses.clear();
        assert_eq!(segment.advance_periods(1), []);
        if has_late_reply {
            segment.now.at = segment.now.at.after(100);
            segment.send_from_node(address, own_mac, ANNOUNCEMENT);
        }
        assert_eq!(segment.advance_periods(60), []);
    }
}

#[test]
fn failover_that_flaps_between_this_node_and_another_host_is_a_dispute() {
    let address = ip("172.18.0.60");
    let mut segment = Segment::new();
    let mut changes = Vec::new();
    for _ in 0..4 {
        segment.host_addresses = vec![address];
        segment.send_from_node(address, segment.group.bridge_mac, ANNOUNCEMENT);
        changes.extend(segment.advance_periods(2));
        segment.host_addresses.clear();
        segment.send(address, MAC_A, Some("eth1"), ANNOUNCEMENT);
        changes.extend(segment.advance_periods(2));
    }
    assert_eq!(changes[0].issue.cause, Cause::AddressDisputed);
}
