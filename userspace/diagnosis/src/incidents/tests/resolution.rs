//! Tests for address resolution failures (`no-answer`, `answer-lost`, `scan` and `old-mac`) and the
//! advice reported with them. The simulated monitor takes a reading of the frame counters every
//! 2 s.

use std::net::Ipv4Addr;

use neighsteer_ovn::model::topology::AgeThreshold;

use super::*;

const HOST: &str = "172.18.0.9";

/// Builds a segment with an age threshold of 16 s, so that OVN probes every 3 s.
fn fast_aging_segment() -> Segment {
    let mut segment = Segment::new();
    segment.group.source.mac_binding_age_threshold = AgeThreshold::from_option(Some(&"16".into()));
    segment
}

#[test]
fn dead_next_hop_is_reported_within_6s_without_packet_ins() {
    let mut segment = Segment::new();
    segment.group.on_link = Arc::new(OnLink::new([], [ip(HOST)]));
    let mut changes = Vec::new();
    for _ in 0..3 {
        segment.send_requests(ip(HOST), 2);
        changes.extend(segment.advance_periods(1));
    }
    let Incident { issue, figures, .. } = &changes[0];
    assert_eq!(
        issue.what,
        "no host answers for the next hop 172.18.0.9: this node has sent 6 ARP requests in 4 s"
    );
    assert!(issue.effect.starts_with("whole networks are cut off"));
    assert!(figures.as_ref().unwrap().is_next_hop);
}

#[test]
fn next_hop_advice_matches_address_family() {
    for (hop, command) in [(HOST, "`arping -U"), ("fd00:18::9", "`ndptool -t na")] {
        let mut segment = Segment::new();
        segment.group.on_link =
            Arc::new(OnLink::new(["172.18.0.3/16".parse().unwrap()], [ip(hop)]));
        segment.reply(hop, MAC_A);
        segment.add_bindings(hop, MAC_A, SOURCE_AND_BLUE);
        let mut changes = segment.advance_periods(1);
        for _ in 0..4 {
            segment.send_requests(ip(hop), 2);
            changes.extend(segment.advance_periods(1));
        }
        let issue = &changes[0].issue;
        assert_eq!(issue.cause, Cause::NoAnswer);
        assert!(issue.advice.contains(command), "{issue:?}");
    }
}

#[test]
fn no_answer_counts_only_the_routers_that_have_the_named_mac() {
    let mut segment = Segment::new();
    segment.group.on_link = Arc::new(OnLink::new([], [ip(HOST)]));
    segment.add_bindings(HOST, MAC_A, SOURCE_AND_BLUE);
    segment.add_bindings(HOST, MAC_B, SOURCE_ONLY);
    for _ in 0..4 {
        segment.send_requests(ip(HOST), 2);
        segment.advance_periods(1);
    }
    let what = &segment.first_open().what;
    assert!(what.contains("its MAC on 1 gateway router:"), "{what}");
}

#[test]
fn pod_requests_raise_no_answer_but_ovn_probes_do_not() {
    let mut segment = fast_aging_segment();
    segment.add_bindings(HOST, MAC_A, ALL_ROUTERS);
    // One request per router every 4 s can be explained by probes. Ten every 2 s cannot.
    for _ in 0..8 {
        segment.send_requests(ip(HOST), 3);
        assert_eq!(segment.advance_periods(2), []);
    }
    for _ in 0..3 {
        segment.send_requests(ip(HOST), 10);
        segment.advance_periods(1);
    }
    assert_eq!(segment.first_open().cause, Cause::NoAnswer);
}

#[test]
fn late_probe_round_spanning_two_readings_is_ignored() {
    let mut segment = fast_aging_segment();
    segment.add_bindings(HOST, MAC_A, ALL_ROUTERS);
    // A round has one probe from each of the three routers. The first round is split in two.
    for requests in [1, 2, 3, 3, 3] {
        segment.send_requests(ip(HOST), requests);
        assert_eq!(segment.advance_periods(1), []);
    }
}

#[test]
fn probes_batched_by_stall_are_ignored() {
    let mut segment = fast_aging_segment();
    segment.add_bindings(HOST, MAC_A, SOURCE_ONLY);
    // After a stall, a single reading contains several rounds of probes.
    segment.send_requests(ip(HOST), 5);
    segment.advance_periods(2);
    segment.request(ip(HOST));
    assert_eq!(segment.advance_periods(2), []);
}

#[test]
fn probe_packet_in_after_row_expiry_is_ignored() {
    // The routers have no rows for `HOST`, as if the rows had just expired.
    let mut segment = fast_aging_segment();
    for router in segment.group.followers.clone() {
        segment.request_packet_in(&router.external_port, ip(HOST));
        segment.send_requests(ip(HOST), 5);
    }
    assert_eq!(segment.advance_periods(10), []);
}

#[test]
fn requests_for_non_neighbour_addresses_are_ignored() {
    let mut segment = Segment::new();
    segment.host_addresses = vec![segment.group.node_addresses[0], ip("172.18.0.60")];
    let port = Arc::clone(&segment.group.followers[0].external_port);
    let node = segment.group.node_addresses[0];
    for _ in 0..10 {
        // The node address, another host address, the unspecified one, and a masquerade address.
        for address in [node, ip("172.18.0.60"), ip("0.0.0.0"), ip("169.254.0.4")] {
            segment.request_packet_in(&port, address);
            segment.send_requests(address, 2);
        }
        assert_eq!(segment.advance_periods(1), []);
    }
}

#[test]
fn announce_only_host_raises_answer_lost() {
    let mut segment = Segment::new();
    for _ in 0..4 {
        segment.request(ip(HOST));
        segment.send(ip(HOST), MAC_A, Some("eth1"), ANNOUNCEMENT);
        segment.advance_periods(1);
    }
    let [(Cause::AnswerLost, HOST, what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(what.contains("only announces itself"), "{what}");
}

#[test]
fn short_lived_rows_prove_replies_are_learnt() {
    let mut segment = Segment::new();
    // `HOST` replies to a request, and rows for `row_ip` are added and deleted again. Returns the
    // causes of the open incidents.
    let mut resolve = |row_ip: &str| {
        segment.request(ip(HOST));
        segment.reply(HOST, MAC_A);
        for row in segment.add_bindings(row_ip, MAC_A, ALL_ROUTERS) {
            segment.mirror.remove(row, segment.now);
        }
        segment.advance_periods(1);
        segment
            .open_incidents()
            .iter()
            .map(|&(cause, ..)| cause)
            .collect::<Vec<_>>()
    };
    for _ in 0..10 {
        assert_eq!(resolve(HOST), []);
    }
    // Earlier deletions, and deletions for other addresses, must not mask a fault. The incident
    // opens after the second reply that produces no row for `HOST`.
    assert_eq!(resolve("172.18.0.222"), []);
    assert_eq!(resolve("172.18.0.222"), [Cause::AnswerLost]);
}

#[test]
fn large_scan_stays_bounded_and_does_not_mask_next_hop() {
    let mut segment = Segment::new();
    let hop = ip("10.255.255.1");
    segment.group.on_link = Arc::new(OnLink::new(["10.0.0.3/8".parse().unwrap()], [hop]));
    let first_target = Ipv4Addr::new(10, 1, 0, 0).to_bits();
    for round in 0..4_u32 {
        segment
            .request_counters
            .retain(|address, _| *address == hop);
        for host in 0..4_000 {
            segment.request(Ipv4Addr::from_bits(first_target + round * 4_000 + host).into());
        }
        segment.request(hop);
        // Keep one neighbour active so that the routers are not considered cut off.
        let uplink = Arc::clone(segment.group.uplink_name());
        segment.send(ip("10.0.0.9"), MAC_A, Some(&uplink), REQUEST);
        segment.advance_periods(1);
        // The table holds 4,096 addresses, plus the next hop.
        assert!(segment.requests.targets().count() <= 4_097);
    }
    let open: Vec<_> = segment
        .open_incidents()
        .iter()
        .map(|&(cause, subject, _)| (cause, subject))
        .collect();
    assert_eq!(
        open,
        [
            (Cause::NoAnswer, "10.255.255.1"),
            (Cause::Scan, "this node")
        ]
    );
}

#[test]
fn advice_matches_agent_mode() {
    let hints = ["neighsteer status", "neighsteer resume", "with steering on"];
    let [status_hint, resume_hint, steer_hint] = hints;
    for (mode, old_mac_hint, scan_hint) in [
        (AgentMode::Observing, None, Some(steer_hint)),
        (AgentMode::Paused, Some(resume_hint), Some(resume_hint)),
        (AgentMode::StandingDown, None, None),
        (
            AgentMode::Steering {
                limits_scans: false,
            },
            Some(status_hint),
            None,
        ),
        (
            AgentMode::Steering { limits_scans: true },
            Some(status_hint),
            None,
        ),
    ] {
        let mut segment = Segment::new();
        segment.mode = mode;
        segment.add_bindings("172.18.0.9", MAC_A, SOURCE_AND_BLUE);
        segment.advance_periods(2);
        segment.reply("172.18.0.9", MAC_B);
        for _ in 0..5 {
            for host in 100..120 {
                segment.request([172, 18, 0, host].into());
            }
            segment.advance_periods(1);
        }
        let hint = |advice: &str| hints.into_iter().find(|hint| advice.contains(hint));
        let open: Vec<_> = segment
            .incidents
            .open()
            .map(|incident| (incident.issue.cause, hint(&incident.issue.advice)))
            .collect();
        assert_eq!(
            open,
            [(Cause::OldMac, old_mac_hint), (Cause::Scan, scan_hint)],
            "{mode:?}"
        );
    }
}

#[test]
fn missing_follower_rows_are_reported_if_another_program_steers() {
    // The incident opens on the third request.
    for (mode, routers_with_row, requests, is_incident) in [
        (AgentMode::StandingDown, SOURCE_ONLY, 3, true),
        (AgentMode::StandingDown, SOURCE_ONLY, 2, false),
        (AgentMode::StandingDown, ALL_ROUTERS, 9, false),
        (
            AgentMode::Steering {
                limits_scans: false,
            },
            SOURCE_ONLY,
            9,
            false,
        ),
        (AgentMode::Paused, SOURCE_ONLY, 9, false),
    ] {
        let mut segment = Segment::new();
        segment.mode = mode;
        segment.add_bindings(HOST, MAC_A, routers_with_row);
        for _ in 0..requests {
            segment.request(ip(HOST));
            segment.reply(HOST, MAC_A);
            segment.advance_periods(1);
        }
        let causes: Vec<_> = segment
            .open_incidents()
            .iter()
            .map(|&(cause, ..)| cause)
            .collect();
        let expected = if is_incident {
            vec![Cause::AnswerLost]
        } else {
            Vec::new()
        };
        assert_eq!(
            causes, expected,
            "{mode:?}, {routers_with_row} rows, {requests} requests"
        );
    }
}

#[test]
fn next_hop_with_existing_rows_recovers_when_forwarding_resumes() {
    let mut segment = Segment::new();
    let gateway = "172.18.0.1";
    let networks = ["172.18.0.0/16".parse().unwrap()];
    segment.group.on_link = Arc::new(OnLink::new(networks, [ip(gateway)]));
    segment.add_bindings(gateway, MAC_A, ALL_ROUTERS);
    segment.reply(gateway, MAC_A);
    for _ in 0..4 {
        segment.advance_periods(1);
        segment.send_requests(ip(gateway), 2);
    }
    segment.advance_periods(1);
    // A remote host has answered every connection attempt. This only closes the incident if the
    // attempts went through the gateway's MAC.
    let unanswered_attempts = 0;
    for (forwarder, open_count) in [(MAC_B, 1), (MAC_A, 0)] {
        segment.attempts = vec![Attempts {
            address: ip("198.51.100.1"),
            mac: forwarder,
            count: unanswered_attempts,
            first: segment.now.at,
            last: segment.now.at,
            has_answered: true,
            silent_since: None,
        }];
        segment.advance_periods(12);
        assert_eq!(
            segment.open_incidents().len(),
            open_count,
            "{:?}",
            segment.open_incidents()
        );
    }
}

#[test]
fn subnet_sweep_raises_single_incident() {
    for per_reading in [3, 5, 10, 40] {
        let mut segment = Segment::new();
        segment.mode = AgentMode::Observing;
        let mut opened = Vec::new();
        for reading in 0..40_u8 {
            // Eight batches start one reading apart, and each is requested in three readings.
            let is_active = |batch: &u8| (*batch..*batch + 3).contains(&reading);
            for batch in (0..8).filter(is_active) {
                for host in 1..=per_reading {
                    segment.send_requests([172, 18, 1 + batch, host].into(), 2);
                }
            }
            let changes = segment.advance_periods(1);
            opened.extend(
                changes
                    .iter()
                    .filter(|incident| !incident.is_over)
                    .map(Incident::cause),
            );
        }
        assert_eq!(opened, [Cause::Scan], "{per_reading}");
    }
}

/// Sends `[requests, replies, announcements]` from a next hop's new MAC, and returns the resulting
/// `old-mac` diagnosis.
fn diagnose_mac_change(mut segment: Segment, hop: &str, frames: [u64; 3]) -> Diagnosis {
    segment.group.on_link = Arc::new(OnLink::new(segment.group.on_link.networks(), [ip(hop)]));
    segment.add_bindings(hop, MAC_A, ALL_ROUTERS);
    segment.advance_periods(2);
    segment.send(ip(hop), MAC_B, Some("eth1"), frames);
    let issue = segment.advance_periods(4).remove(0).issue;
    assert_eq!(issue.cause, Cause::OldMac);
    issue
}

#[test]
fn mirror_is_not_blamed_when_ovn_ignores_solicitation() {
    let advice = diagnose_mac_change(Segment::new(), "fd00:18::9", REQUEST).advice;
    assert!(
        advice.contains("OVN ignores") && !advice.contains("mirror"),
        "{advice}"
    );
    assert!(
        advice.contains("--heal") && !advice.contains("delete"),
        "{advice}"
    );
}

#[test]
fn local_gateway_is_cut_off_only_if_host_entry_is_stale() {
    for (is_local, host_entry, is_cut_off) in [
        (false, MAC_B, true),
        (true, MAC_B, false),
        (true, MAC_A, true),
    ] {
        let mut segment = Segment::new();
        segment.is_local_gateway = is_local;
        segment.kernel_neighbours.insert(ip(HOST), host_entry);
        let effect = diagnose_mac_change(segment, HOST, ANNOUNCEMENT).effect;
        assert_eq!(effect.contains("cut off"), is_cut_off, "{effect}");
    }
}

#[test]
fn local_gateway_reports_stale_udn_only_with_egress_ip() {
    // Both followers keep the old MAC. Either both of them lack an EgressIP, or only one does.
    for (ports_without_egress_ip, incidents) in [(2, 0), (1, 1)] {
        let mut segment = Segment::new();
        segment.is_local_gateway = true;
        let followers = segment.group.followers.iter().take(ports_without_egress_ip);
        segment.next_hops.ports_without_egress_ip = followers
            .map(|router| Arc::clone(&router.external_port))
            .collect();
        segment.add_bindings(HOST, MAC_A, ALL_ROUTERS);
        segment.advance_periods(2);
        segment.reply(HOST, MAC_B);
        segment.add_bindings(HOST, MAC_B, SOURCE_ONLY);
        assert_eq!(segment.advance_periods(4).len(), incidents);
    }
}
