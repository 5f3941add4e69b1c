//! Tests for address resolution failures (`no-answer`, `answer-lost`, `scan` and `old-mac`) and the
//! advice reported with them.

use super::*;
use crate::model::topology::AgeThreshold;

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
        segment.request(ip(HOST), 2);
        changes.extend(segment.advance(1));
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
        segment.answer(hop, A, 1);
        segment.learn(hop, A, SOURCE_AND_BLUE);
        let mut changes = segment.advance(1);
        for _ in 0..4 {
            segment.request(ip(hop), 2);
            changes.extend(segment.advance(1));
        }
        let issue = &changes[0].issue;
        assert_eq!(issue.cause, Cause::NoAnswer);
        assert!(issue.advice.contains(command), "{issue:?}");
    }
}

#[test]
fn pod_requests_raise_no_answer_but_ovn_probes_do_not() {
    let mut segment = fast_aging_segment();
    segment.learn(HOST, A, ALL_ROUTERS);
    for _ in 0..8 {
        segment.request(ip(HOST), 3);
        assert_eq!(segment.advance(2), []);
    }
    for _ in 0..3 {
        segment.request(ip(HOST), 10);
        segment.advance(1);
    }
    assert_eq!(segment.first_open().cause, Cause::NoAnswer);
}

#[test]
fn late_probe_round_spanning_two_readings_is_ignored() {
    let mut segment = fast_aging_segment();
    segment.learn(HOST, A, ALL_ROUTERS);
    for requests in [1, 2, 3, 3, 3] {
        segment.request(ip(HOST), requests);
        assert_eq!(segment.advance(1), []);
    }
}

#[test]
fn probes_batched_by_stall_are_ignored() {
    let mut segment = fast_aging_segment();
    segment.learn(HOST, A, SOURCE_ONLY);
    segment.request(ip(HOST), 5);
    segment.advance(2);
    segment.request(ip(HOST), 1);
    assert_eq!(segment.advance(2), []);
}

#[test]
fn probe_packet_in_after_row_expiry_is_ignored() {
    let mut segment = fast_aging_segment();
    for router in segment.group.followers.clone() {
        segment.request_packet_in(&router.external_port, ip(HOST));
        segment.request(ip(HOST), 5);
    }
    assert_eq!(segment.advance(10), []);
}

#[test]
fn requests_for_non_neighbour_addresses_are_ignored() {
    let mut segment = Segment::new();
    segment.host_addresses = vec![segment.group.node_addresses[0], ip("172.18.0.60")];
    let port = Arc::clone(&segment.group.followers[0].external_port);
    let node = segment.group.node_addresses[0];
    for _ in 0..10 {
        for address in [node, ip("172.18.0.60"), ip("0.0.0.0"), ip("169.254.0.4")] {
            segment.request_packet_in(&port, address);
            segment.request(address, 2);
        }
        assert_eq!(segment.advance(1), []);
    }
}

#[test]
fn announce_only_host_raises_answer_lost() {
    let mut segment = Segment::new();
    for _ in 0..4 {
        segment.request(ip(HOST), 1);
        segment.send(ip(HOST), A, Some("eth1"), ANNOUNCEMENT);
        segment.advance(1);
    }
    let [(Cause::AnswerLost, HOST, what)] = *segment.open_incidents() else {
        panic!("{:?}", segment.open_incidents());
    };
    assert!(what.contains("only announces itself"), "{what}");
}

#[test]
fn short_lived_rows_prove_replies_are_learnt() {
    let mut segment = Segment::new();
    let mut resolve = |learnt: &str| {
        segment.request(ip(HOST), 1);
        segment.answer(HOST, A, 1);
        for row in segment.learn(learnt, A, ALL_ROUTERS) {
            segment.mirror.remove(row, segment.now);
        }
        segment.advance(1);
        segment
            .open_incidents()
            .iter()
            .map(|&(cause, ..)| cause)
            .collect::<Vec<_>>()
    };
    for _ in 0..10 {
        assert_eq!(resolve(HOST), []);
    }
    // Earlier deletions, and deletions for other addresses, must not mask a fault.
    assert_eq!(resolve("172.18.0.222"), []);
    assert_eq!(resolve("172.18.0.222"), [Cause::AnswerLost]);
}

#[test]
fn large_scan_stays_bounded_and_does_not_mask_next_hop() {
    let mut segment = Segment::new();
    let hop = ip("10.255.255.1");
    segment.group.on_link = Arc::new(OnLink::new(["10.0.0.3/8".parse().unwrap()], [hop]));
    for round in 0..4_u32 {
        segment.requested.retain(|address, _| *address == hop);
        for host in 0..4_000 {
            segment.request(
                std::net::Ipv4Addr::from_bits(0x0a01_0000 + round * 4_000 + host).into(),
                1,
            );
        }
        segment.request(hop, 1);
        // Keep one neighbour active so that the routers are not considered cut off.
        let uplink = Arc::clone(segment.group.uplink_name());
        segment.send(ip("10.0.0.9"), A, Some(&uplink), REQUEST);
        segment.advance(1);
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
    let steering = |limits_scans| AgentMode::Steering { limits_scans };
    let hints = [
        "neighsteer status",
        "neighsteer resume",
        "an agent that steers",
    ];
    let [status_hint, resume_hint, steer_hint] = hints;
    for (mode, old_mac, scan) in [
        (AgentMode::Observing, None, Some(steer_hint)),
        (AgentMode::Paused, Some(resume_hint), Some(resume_hint)),
        (AgentMode::StandingDown, None, None),
        (steering(false), Some(status_hint), None),
        (steering(true), Some(status_hint), None),
    ] {
        let mut segment = Segment::new();
        segment.mode = mode;
        segment.learn("172.18.0.9", A, SOURCE_AND_BLUE);
        segment.advance(2);
        segment.answer("172.18.0.9", B, 1);
        for _ in 0..5 {
            for host in 100..120 {
                segment.request([172, 18, 0, host].into(), 1);
            }
            segment.advance(1);
        }
        let hint = |advice: &str| hints.into_iter().find(|hint| advice.contains(hint));
        let open: Vec<_> = segment
            .incidents
            .open()
            .map(|incident| (incident.issue.cause, hint(&incident.issue.advice)))
            .collect();
        assert_eq!(
            open,
            [(Cause::OldMac, old_mac), (Cause::Scan, scan)],
            "{mode:?}"
        );
    }
}

#[test]
fn unmirrored_row_is_reported_only_on_retries_while_standing_down() {
    for (mode, rows, requests, is_incident) in [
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
        segment.learn(HOST, A, rows);
        for _ in 0..requests {
            segment.request(ip(HOST), 1);
            segment.answer(HOST, A, 1);
            segment.advance(1);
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
            "{mode:?}, {rows} rows, {requests} requests"
        );
    }
}

#[test]
fn next_hop_with_existing_rows_recovers_when_forwarding_resumes() {
    let mut segment = Segment::new();
    let gateway = "172.18.0.1";
    let networks = ["172.18.0.0/16".parse().unwrap()];
    segment.group.on_link = Arc::new(OnLink::new(networks, [ip(gateway)]));
    segment.learn(gateway, A, ALL_ROUTERS);
    segment.answer(gateway, A, 1);
    for _ in 0..4 {
        segment.advance(1);
        segment.request(ip(gateway), 2);
    }
    segment.advance(1);
    for (forwarder, open_count) in [(B, 1), (A, 0)] {
        segment.attempts = vec![Attempts {
            address: ip("198.51.100.1"),
            mac: forwarder,
            count: 0,
            first: segment.now.at,
            last: segment.now.at,
            has_answered: true,
            silent_since: None,
        }];
        segment.advance(12);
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
            for batch in reading.saturating_sub(2)..=reading.min(7) {
                for host in 1..=per_reading {
                    segment.request([172, 18, 1 + batch, host].into(), 2);
                }
            }
            let changes = segment.advance(1);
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
fn old_mac(mut segment: Segment, hop: &str, frames: [u64; 3]) -> Diagnosis {
    segment.group.on_link = Arc::new(OnLink::new(segment.group.on_link.networks(), [ip(hop)]));
    segment.learn(hop, A, ALL_ROUTERS);
    segment.advance(2);
    segment.send(ip(hop), B, Some("eth1"), frames);
    let issue = segment.advance(4).remove(0).issue;
    assert_eq!(issue.cause, Cause::OldMac);
    issue
}

#[test]
fn mirror_is_not_blamed_when_ovn_ignores_solicitation() {
    let advice = old_mac(Segment::new(), "fd00:18::9", REQUEST).advice;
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
    for (is_local, host_entry, is_cut_off) in [(false, B, true), (true, B, false), (true, A, true)]
    {
        let mut segment = Segment::new();
        segment.is_local_gateway = is_local;
        segment.host.insert(ip(HOST), host_entry);
        let effect = old_mac(segment, HOST, ANNOUNCEMENT).effect;
        assert_eq!(effect.contains("cut off"), is_cut_off, "{effect}");
    }
}

#[test]
fn local_gateway_reports_stale_udn_only_with_egress_ip() {
    for (without_egress_ip, incidents) in [(2, 0), (1, 1)] {
        let mut segment = Segment::new();
        segment.is_local_gateway = true;
        let followers = segment.group.followers.iter().take(without_egress_ip);
        segment.next_hops.without_egress_ip = followers
            .map(|router| Arc::clone(&router.external_port))
            .collect();
        segment.learn(HOST, A, ALL_ROUTERS);
        segment.advance(2);
        segment.answer(HOST, B, 1);
        segment.learn(HOST, B, SOURCE_ONLY);
        assert_eq!(segment.advance(4).len(), incidents);
    }
}
