//! Tests the main detectors against a simulated segment, along with size limits and the incident
//! lifecycle.

use super::*;

#[test]
fn busy_healthy_segment_raises_no_incidents() {
    let mut segment = Segment::new();
    let vrrp = Mac([0, 0, 0x5e, 0, 1, 7]);
    let mut frames = 0;
    for period in 0..120_u8 {
        // Eighty responsive hosts, plus a DHCP client that does not have an address yet.
        for host in 20..100 {
            segment.reply(&format!("172.18.0.{host}"), Mac([0x52, 0, 0, 0, 1, host]));
        }
        segment.reply("0.0.0.0", Mac([0x52, 0, 0, 0, 2, period]));
        // Two routers share a virtual address and its MAC (VRRP, RFC 5798).
        segment.reply_times("172.18.0.2", vrrp, 2);
        // keepalived without a virtual MAC fails over and later fails back.
        let holder = if (40..80).contains(&period) {
            MAC_B
        } else {
            MAC_A
        };
        segment.reply("172.18.0.5", holder);
        // A migrating virtual machine or a bond failover announces the same MAC from a new
        // location.
        segment.reply_times("172.18.0.4", Mac([0x52, 0, 0, 0, 3, 1]), 3);
        // A host periodically rotates its temporary address (RFC 8981).
        segment.reply(
            &format!("fd00::10{}", period / 13),
            Mac([0x52, 0, 0, 0, 4, 1]),
        );
        frames += 89; // The 80 hosts' replies, plus 9 other frames.
        assert_eq!(segment.advance_periods(1), [], "{period}");
    }
    assert!(frames > 10_000);
}

#[test]
fn claim_on_node_address_is_reported_immediately() {
    let mut segment = Segment::new();
    let node_address = segment.group.node_addresses[0].to_string();
    let bridge_mac = segment.group.bridge_mac;
    segment.reply_times(&node_address, bridge_mac, 9);
    assert_eq!(segment.advance_periods(1), []);
    segment.reply(&node_address, MAC_B);
    segment.advance_periods(1);
    let [(Cause::NodeAddressTaken, _, what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(what.starts_with("52:00:00:00:00:0b claims"), "{what}");
}

#[test]
fn old_mac_lists_affected_networks() {
    let mut segment = Segment::new();
    segment.add_bindings("172.18.0.9", MAC_A, SOURCE_AND_BLUE);
    segment.reply("172.18.0.9", MAC_A);
    assert_eq!(segment.advance_periods(4), []);
    segment.reply("172.18.0.9", MAC_B);
    segment.advance_periods(4);
    let [(Cause::OldMac, "172.18.0.9", what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.ends_with(
            "is at 52:00:00:00:00:0b. Still using 52:00:00:00:00:0a: the default network, \
             network blue"
        ),
        "{what}"
    );
}

#[test]
fn unresponsive_neighbour_is_reported_once_across_routers() {
    let mut segment = Segment::new();
    let ports: Vec<_> = segment
        .group
        .followers
        .iter()
        .map(|follower| Arc::clone(&follower.external_port))
        .collect();
    let request_from_all = |segment: &mut Segment, address| {
        for port in &ports {
            segment.request_packet_in(port, ip(address));
            segment.request(ip(address));
        }
    };
    for _ in 0..3 {
        request_from_all(&mut segment, "172.18.0.9");
        segment.advance_periods(1);
    }
    let [(Cause::NoAnswer, "172.18.0.9", what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.contains("no host answers") && what.contains("network blue, network green"),
        "{what}"
    );
    // The neighbour starts replying, but the routers still do not create a row.
    for _ in 0..6 {
        request_from_all(&mut segment, "172.18.0.9");
        segment.reply("172.18.0.9", MAC_A);
        segment.advance_periods(1);
    }
    assert_eq!(
        segment.first_open().cause,
        Cause::AnswerLost,
        "{:?}",
        segment.open_incidents()
    );
}

#[test]
fn scan_raises_single_incident() {
    let mut segment = Segment::new();
    let port = Arc::clone(&segment.group.followers[0].external_port);
    for host in 20..200_u8 {
        segment.request_packet_in(&port, [172, 18, 0, host].into());
        segment.request([172, 18, 0, host].into());
    }
    segment.advance_periods(2);
    let [(Cause::Scan, _, what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.contains("network blue sends requests for 180 addresses")
            && what.ends_with("and 175 more"),
        "{what}"
    );
}

#[test]
fn spoofed_neighbours_do_not_evict_existing_ones() {
    let mut segment = Segment::new();
    for host in 1..=200_u8 {
        segment.reply(&format!("172.18.0.{host}"), MAC_A);
    }
    segment.advance_periods(1);
    segment.now.at = segment.now.at.after(60_000);
    for host in 1..=200_u8 {
        segment.reply(&format!("172.18.0.{host}"), MAC_A);
    }
    let now = segment.now.at;
    // Each forged neighbour has sent one request.
    let forged = (0..50_000_u32).map(|number| SenderCounts {
        port: None,
        frames: REQUEST,
        first: now,
        last: now,
        ..SenderCounts::new(
            VlanAddress {
                vlan: 0,
                address: std::net::Ipv4Addr::from_bits(0x0a00_0000 + number).into(),
            },
            Mac([
                2,
                0,
                0,
                (number >> 16) as u8,
                (number >> 8) as u8,
                number as u8,
            ]),
        )
    });
    let sent = segment.senders.iter().cloned().chain(forged);
    let new_frames = 50_000 + 200;
    segment
        .neighbours
        .update(sent, new_frames, now.after(PERIOD_MS));
    assert!(segment.neighbours.neighbours().count() <= 10_000);
    for host in 1..=200_u8 {
        let key = VlanAddress {
            vlan: 0,
            address: [172, 18, 0, host].into(),
        };
        assert!(segment.neighbours.get(key).is_some(), "{host}");
    }
}

#[test]
fn totals_survive_ebpf_counter_reset() {
    let mut table = NeighborTable::default();
    let mut counts = SenderCounts {
        port: Some("eth1".into()),
        // Requests, replies and announcements.
        frames: [1, 10, 2],
        first: Millis(1),
        last: Millis(2),
        last_answer: Some(Millis(2)),
        ..SenderCounts::new(
            VlanAddress {
                vlan: 5,
                address: ip("fd00::9"),
            },
            MAC_A,
        )
    };
    // The second argument is the number of frames since the previous reading.
    table.update([counts.clone()], 13, Millis(10));
    // The counters reset, and then count 3 replies on top of the earlier 10.
    counts.frames = [0, 3, 0];
    counts.last = Millis(1_000);
    table.update([counts.clone()], 3, Millis(1_010));
    let key = counts.claimed_address;
    // Returns the total `(requests, replies, announcements)`.
    let totals = |table: &NeighborTable| {
        let claim = &table.get(key).unwrap().claims[0];
        <(u64, u64, u64)>::from(claim.frames)
    };
    assert_eq!(totals(&table), (1, 13, 2));
    assert_eq!(table.frame_rate().frames, 3);
    assert_eq!(table.frame_rate().busiest_sender, Some((MAC_A, 3)));
    let later = SenderCounts {
        frames: [0, 4, 0],
        last: Millis(2_000),
        ..counts
    };
    table.update([later], 1, Millis(2_010));
    assert_eq!(totals(&table), (1, 14, 2));
}

#[test]
fn incident_update_is_timestamped_but_not_logged_again() {
    let mut incidents = Incidents::default();
    let updates = [(1, "blue"), (2, "blue"), (3, "red"), (4, "red")];
    let outcomes = updates.map(|(wall_ms, what)| {
        let issue = Diagnosis {
            cause: Cause::NoAnswer,
            bridge: None,
            subject: "".into(),
            what: what.to_owned(),
            effect: String::new(),
            advice: String::new(),
        };
        let at = Millis(1);
        let changes = incidents.update([issue.into()], Now { at, wall_ms });
        let logged_count = changes.len();
        (logged_count, incidents.open().next().unwrap().changed_ms)
    });
    // Only the first update is logged, and only the one at 3 ms changes the description.
    assert_eq!(outcomes, [(1, None), (0, None), (0, Some(3)), (0, Some(3))]);
}

#[test]
fn incidents_are_bounded() {
    let mut incidents = Incidents::default();
    let now = Now {
        at: Millis(1),
        wall_ms: 1,
    };
    let issues = (0..1_000).map(|number| Diagnosis {
        cause: Cause::NoAnswer,
        bridge: None,
        subject: number.to_string().into(),
        what: String::new(),
        effect: String::new(),
        advice: String::new(),
    });
    let max_open = 200;
    let max_closed = 20;
    assert_eq!(
        incidents.update(issues.map(Finding::from), now).len(),
        max_open
    );
    assert_eq!(incidents.open().count(), max_open);
    assert_eq!(incidents.dropped_findings(), 1_000 - max_open as u64);
    let later = Now {
        at: Millis(20_000),
        ..now
    };
    assert_eq!(incidents.update([], later).len(), max_open);
    assert_eq!(
        (incidents.open().count(), incidents.closed().count()),
        (0, max_closed)
    );
}

#[test]
fn forwarded_frame_is_counted_once() {
    let mut table = NeighborTable::default();
    let key = VlanAddress {
        vlan: 0,
        address: ip("172.18.0.9"),
    };
    // Builds counters for replies received on `port`, or sent on the uplink if it is `None`.
    let counts = |port: Option<&str>, replies, at| SenderCounts {
        port: port.map(Into::into),
        frames: [0, replies, 0],
        first: Millis(0),
        last: Millis(at),
        ..SenderCounts::new(key, MAC_A)
    };
    // Applies a reading, and returns the newest claim's port and reply count.
    let mut read = |counts: Vec<SenderCounts>, at| {
        table.update(counts, 0, Millis(at));
        let claim = &table.get(key).unwrap().claims[0];
        let [_, replies, _] = claim.frames;
        (claim.port.as_deref().map(ToOwned::to_owned), replies)
    };
    let received_and_forwarded = vec![counts(Some("veth1"), 5, 100), counts(None, 5, 100)];
    assert_eq!(
        read(received_and_forwarded, 1_000),
        (Some("veth1".to_owned()), 5)
    );
    // The sender has moved into a pod on this node, so its frames are only seen leaving the uplink.
    let outgoing_only = vec![counts(None, 7, 9_000)];
    assert_eq!(read(outgoing_only, 10_000), (None, 7));
}

#[test]
fn stale_kernel_entry_is_reported() {
    let mut segment = Segment::new();
    segment.reply("172.18.0.9", MAC_A);
    segment.kernel_neighbours.insert(ip("172.18.0.9"), MAC_B);
    segment.advance_periods(4);
    let [(Cause::OldMac, "172.18.0.9", what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(
        what.ends_with("Still using 52:00:00:00:00:0b: the host"),
        "{what}"
    );
}

#[test]
fn multicast_source_mac_is_ignored() {
    let mut segment = Segment::new();
    segment.kernel_neighbours.insert(ip("172.18.0.9"), MAC_A);
    segment.reply("172.18.0.9", MAC_A);
    segment.advance_periods(4);
    segment.reply("172.18.0.9", Mac([0x53, 0, 0, 0, 0, 0xa]));
    assert_eq!(segment.advance_periods(4), []);
}

#[test]
fn meter_advice_suggests_steering_only_when_observing() {
    for (mode, advice) in [
        (AgentMode::Observing, "steer this node (--steer): "),
        (AgentMode::Paused, "run `neighsteer resume`: "),
        (AgentMode::StandingDown, "`neighsteer top` "),
    ] {
        let mut history = MeterHistory::default();
        let drops = MeterDrops {
            meter: "arp-rate-limiter".to_owned(),
            packets: 100,
        };
        history.record_drops(&[drops], &[].into(), Millis(1_000));
        let finding = history.take_findings(mode, None).remove(0);
        assert!(finding.diagnosis.advice.starts_with(advice), "{finding:?}");
    }
}

#[test]
fn arp_and_ndp_meter_drops_are_summed_and_reported_once() {
    let mut history = MeterHistory::default();
    let drops = ["arp-rate-limiter", "nd-ns", "acl-logging", "standard"].map(|meter| MeterDrops {
        meter: meter.to_owned(),
        packets: 100,
    });
    let rates = [("arp-rate-limiter".to_owned(), 25)].into();
    history.record_drops(&[], &rates, Millis(1_000));
    history.record_drops(&drops, &rates, Millis(3_000));
    history.record_drops(&drops[..1], &rates, Millis(5_000));
    history.record_drops(&[], &rates, Millis(60_000));
    let findings = history
        .take_findings(AgentMode::Observing, None)
        .into_iter()
        .map(|finding| finding.diagnosis.what)
        .collect::<Vec<_>>();
    assert_eq!(
        findings,
        [
            "OVN's meter arp-rate-limiter, which allows 25 packets a second, dropped 200 packets \
             in 4 s",
            "OVN's meter nd-ns dropped 100 packets in 2 s"
        ]
    );
    assert_eq!(history.take_findings(AgentMode::Observing, None), []);
}

#[test]
fn small_drop_counts_are_reported_only_when_harmful() {
    struct Load {
        drops_per_read: u64,
        reads: u32,
        new_neighbours: u8,
    }

    let is_reported = |meter: &str, load: Load| {
        let mut segment = Segment::new();
        let mut history = MeterHistory::default();
        let meter = meter.to_owned();
        let drops = [MeterDrops {
            meter,
            packets: load.drops_per_read,
        }];
        history.record_drops(&[], &BTreeMap::new(), segment.now.at);
        for host in 0..load.new_neighbours {
            segment.reply(&format!("172.18.3.{host}"), MAC_A);
        }
        for _ in 0..load.reads {
            segment.advance_periods(1);
            history.record_drops(&drops, &BTreeMap::new(), segment.now.at);
        }
        let findings = history.take_findings(AgentMode::Observing, Some(&segment.neighbours));
        !findings.is_empty()
    };
    let short_burst = Load {
        drops_per_read: 30,
        reads: 2,
        new_neighbours: 3,
    };
    assert!(!is_reported("arp-rate-limiter", short_burst));
    let too_few_drops = Load {
        drops_per_read: 1,
        reads: 3,
        new_neighbours: 40,
    };
    assert!(!is_reported("arp-rate-limiter", too_few_drops));
    let sustained_drops = Load {
        drops_per_read: 2,
        reads: 3,
        new_neighbours: 0,
    };
    assert!(is_reported("arp-rate-limiter", sustained_drops));
    let many_new_neighbours = Load {
        drops_per_read: 15,
        reads: 1,
        new_neighbours: 40,
    };
    assert!(is_reported("arp-rate-limiter", many_new_neighbours));
    let dropped_requests = Load {
        drops_per_read: 5,
        reads: 1,
        new_neighbours: 0,
    };
    assert!(is_reported("arp-resolve-rate-limiter", dropped_requests));
}

#[test]
fn stale_rows_are_ignored_while_agent_or_switch_is_stalled() {
    let mut segment = Segment::new();
    segment.add_bindings("172.18.0.9", MAC_A, SOURCE_AND_BLUE);
    segment.reply("172.18.0.9", MAC_B);
    for _ in 0..10 {
        segment.stalled_at = segment.now.at;
        assert_eq!(segment.advance_periods(1), []);
    }
    assert_eq!(segment.advance_periods(3)[0].issue.cause, Cause::OldMac);
}

#[test]
fn troubleshooting_page_covers_every_cause() {
    let page = include_str!("../../../../../docs/troubleshooting.md");
    for cause in Cause::all() {
        assert!(page.contains(&format!("\n### {cause}\n")), "{cause}");
        assert!(cause.runbook().starts_with("https://"));
    }
}

#[test]
fn flood_advice_covers_single_and_multiple_senders() {
    for (hosts, expected_prefix) in [(1, "52:00:00:00:01:00 sends"), (4, "many hosts")] {
        let mut segment = Segment::new();
        for host in 0..hosts {
            let mac = Mac([0x52, 0, 0, 0, 1, host]);
            segment.reply_times(&format!("172.18.0.{}", 100 + host), mac, 5_000);
        }
        segment.advance_periods(1);
        let flood = segment
            .incidents
            .open()
            .map(|incident| &incident.issue)
            .find(|issue| issue.cause == Cause::Flood)
            .unwrap();
        assert!(flood.what.starts_with(expected_prefix), "{}", flood.what);
        assert_eq!(
            flood.advice,
            "find each sender's switch port, and limit the rate of ARP and NDP frames there"
        );
    }
}
