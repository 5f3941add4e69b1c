//! Tests that reply patterns are correctly classified as address moves, load sharing or duplicate
//! addresses.

use super::*;

const ADDRESSES: [&str; 2] = ["172.18.0.9", "fd00:18::9"];
const NO_INCIDENT_CHANGES: [Incident; 0] = [];

/// Runs `test` for both address families, in both steering and observing mode.
pub(super) fn for_each_family_and_mode(test: impl Fn(Segment, &str)) {
    for address in ADDRESSES {
        let steering = AgentMode::Steering {
            limits_scans: false,
        };
        for mode in [steering, AgentMode::Observing] {
            let mut segment = Segment::new();
            segment.mode = mode;
            let subnets = ["172.18.0.0/16", "fd00:18::/64"].map(|text| text.parse().unwrap());
            segment.group.on_link = Arc::new(OnLink::new(subnets, []));
            test(segment, address);
        }
    }
}

impl Segment {
    pub(super) fn wait_ms(&mut self, ms: u64) {
        self.now.at = self.now.at.after(ms);
        self.now.wall_ms += i64::try_from(ms).unwrap();
    }

    /// Simulates one outgoing request, and a reply from each of `macs`.
    pub(super) fn request_answered_by(&mut self, address: &str, macs: &[Mac]) {
        self.wait_ms(10);
        self.request(ip(address));
        for mac in macs {
            self.reply(address, *mac);
        }
    }

    /// Simulates receiving `[requests, replies, announcements]` from a host, 10 ms from now.
    pub(super) fn host_sends(&mut self, address: &str, mac: Mac, frames: [u64; 3]) {
        self.wait_ms(10);
        self.send(ip(address), mac, Some("eth1"), frames);
    }

    pub(super) fn neighbour_record(&self, address: &str) -> &Record {
        let listed = self
            .records
            .iter()
            .find(|listed| listed.address == ip(address))
            .unwrap();
        &listed.record
    }

    pub(super) fn only_incident(&self) -> &Diagnosis {
        let open: Vec<_> = self.incidents.open().collect();
        assert_eq!(open.len(), 1, "{open:?}");
        &open[0].issue
    }
}

#[test]
fn move_seen_in_announcement_and_reply_is_counted_once() {
    for_each_family_and_mode(|mut segment, address| {
        // The eBPF program does not see the matching requests, as is the case with XDP.
        for (moves, mac) in [MAC_A, MAC_B, MAC_A, MAC_B, MAC_A].into_iter().enumerate() {
            segment.host_sends(address, mac, ANNOUNCEMENT);
            assert_eq!(segment.advance_periods(1), NO_INCIDENT_CHANGES);
            segment.host_sends(address, mac, REPLY);
            assert_eq!(segment.advance_periods(1), NO_INCIDENT_CHANGES);
            let (_, neighbour) = segment.neighbours.neighbours().next().unwrap();
            let mac_changes = neighbour.recent_mac_changes(segment.now.at).count;
            assert_eq!(mac_changes, moves);
        }
    });
}

#[test]
fn move_within_one_clock_tick_is_counted_once() {
    for_each_family_and_mode(|mut segment, address| {
        segment.host_sends(address, MAC_A, ANNOUNCEMENT);
        segment.advance_periods(1);
        segment.host_sends(address, MAC_A, REQUEST);
        segment.send(ip(address), MAC_B, Some("eth1"), ANNOUNCEMENT);
        segment.advance_periods(1);
        segment.host_sends(address, MAC_B, ANNOUNCEMENT);
        assert_eq!(segment.advance_periods(1), NO_INCIDENT_CHANGES);
        let (_, neighbour) = segment.neighbours.neighbours().next().unwrap();
        let mac_changes = neighbour.recent_mac_changes(segment.now.at).count;
        assert_eq!(mac_changes, 1);
    });
}

#[test]
fn load_sharing_routers_are_not_reported() {
    for (routers, requests_per_reading) in [(2, 1), (2, 5), (4, 1), (8, 3)] {
        for_each_family_and_mode(|mut segment, address| {
            let macs: Vec<_> = (0..routers)
                .map(|last| Mac([0x52, 0, 0, 0, 6, last]))
                .collect();
            let mut round_robin = macs.iter().cycle();
            segment.add_bindings(address, macs[0], ALL_ROUTERS);
            segment.kernel_neighbours.insert(ip(address), macs[0]);
            for _ in 0..18 {
                for mac in round_robin.by_ref().take(requests_per_reading) {
                    segment.request_answered_by(address, &[*mac]);
                }
                assert_eq!(segment.advance_periods(1), NO_INCIDENT_CHANGES);
            }
            assert_eq!(segment.advance_periods(10), NO_INCIDENT_CHANGES);
            let record = segment.neighbour_record(address);
            assert_eq!(record.shared_by.iter().copied().collect::<Vec<_>>(), macs);
            let macs_in_bindings = &record.sent_to;
            assert_eq!(*macs_in_bindings, [macs[0]].into());
            assert_eq!(record.announced_ms, None);
        });
    }
}

#[test]
fn request_and_reply_are_matched_across_readings() {
    for_each_family_and_mode(|mut segment, address| {
        // Takes a reading with the given request counters, without running the detectors.
        let read = |segment: &mut Segment, requested: Vec<RequestCounts>| {
            segment.neighbours.update_requests(Some(&requested));
            let new_frames = 0;
            segment
                .neighbours
                .update(segment.senders.iter().cloned(), new_frames, segment.now.at);
            segment.wait_ms(1);
        };
        let requested = |segment: &Segment| {
            segment
                .request_counters
                .values()
                .copied()
                .collect::<Vec<_>>()
        };
        segment.add_bindings(address, MAC_A, ALL_ROUTERS);
        for _ in 0..5 {
            // The reading includes a burst of requests but not their replies.
            segment.send_requests(ip(address), 10);
            let request_counts = requested(&segment);
            read(&mut segment, request_counts);
            segment.reply_times(address, MAC_A, 5);
            segment.reply_times(address, MAC_B, 5);
            assert_eq!(segment.advance_periods(1), NO_INCIDENT_CHANGES);
            // The reading includes the replies but not their requests.
            let request_counts = requested(&segment);
            segment.send_requests(ip(address), 10);
            segment.reply_times(address, MAC_A, 5);
            segment.reply_times(address, MAC_B, 5);
            read(&mut segment, request_counts);
            assert_eq!(segment.advance_periods(1), NO_INCIDENT_CHANGES);
        }
    });
}

#[test]
fn virtual_macs_identify_load_sharing_without_request_counts() {
    // Virtual MACs of Cisco GLBP and of HPE's load-balancing VRRP.
    let glbp = [1, 2].map(|last| Mac([0, 7, 0xb4, 0, 1, last]));
    let hpe = [0x11, 0x12].map(|last| Mac([0, 0x0f, 0xe2, 0xff, 0, last]));
    for (macs, is_disputed) in [(glbp, false), (hpe, false), ([MAC_A, MAC_B], true)] {
        let mut segment = Segment::new();
        for mac in macs.into_iter().cycle().take(8) {
            segment.host_sends(ADDRESSES[0], mac, REPLY);
            segment.wait_ms(PERIOD_MS);
            segment.neighbours.update_requests(None);
            let new_frames = 1;
            segment
                .neighbours
                .update(segment.senders.iter().cloned(), new_frames, segment.now.at);
        }
        let (_, neighbour) = segment.neighbours.neighbours().next().unwrap();
        assert_eq!(neighbour.is_disputed(segment.now.at), is_disputed);
    }
}

#[test]
fn switch_pair_with_separate_request_macs_is_not_reported() {
    for_each_family_and_mode(|mut segment, address| {
        let anycast = Mac([0, 0, 0x5e, 0, 1, 1]);
        segment.add_bindings(address, anycast, ALL_ROUTERS);
        // Both switches reply.
        segment.request_answered_by(address, &[anycast, anycast]);
        for mac in [MAC_A, MAC_B].into_iter().cycle().take(12) {
            segment.host_sends(address, mac, REQUEST);
            assert_eq!(segment.advance_periods(1), NO_INCIDENT_CHANGES);
        }
        assert_eq!(segment.advance_periods(5), NO_INCIDENT_CHANGES);
        assert_eq!(
            segment.neighbour_record(address).shared_by,
            [anycast, MAC_A, MAC_B].into()
        );
    });
}

/// A `balance-alb` bond sends requests from one member's MAC and replies with another's.
#[test]
fn alb_bond_does_not_trigger_old_mac() {
    for_each_family_and_mode(|mut segment, address| {
        segment.host_sends(address, MAC_A, REQUEST);
        segment.request_answered_by(address, &[MAC_B]);
        segment.add_bindings(address, MAC_B, ALL_ROUTERS);
        segment.advance_periods(1);
        segment.host_sends(address, MAC_A, REQUEST);
        assert_eq!(segment.advance_periods(5), NO_INCIDENT_CHANGES);
    });
}

#[test]
fn request_only_mac_is_stale_after_another_mac_replies() {
    for_each_family_and_mode(|mut segment, address| {
        segment.add_bindings(address, MAC_A, ALL_ROUTERS);
        segment.host_sends(address, MAC_A, REQUEST);
        segment.advance_periods(2);
        segment.request_answered_by(address, &[MAC_B]);
        segment.advance_periods(5);
        assert_eq!(segment.only_incident().cause, Cause::OldMac);
    });
}

#[test]
fn mac_change_raises_old_mac_with_family_specific_advice() {
    for frames in [REQUEST, REPLY, ANNOUNCEMENT] {
        for_each_family_and_mode(|mut segment, address| {
            segment.add_bindings(address, MAC_A, ALL_ROUTERS);
            segment.request_answered_by(address, &[MAC_A]);
            segment.advance_periods(1);
            // If the frame is a reply, send the request that it answers first.
            let [_, replies, _] = frames;
            segment.send_requests(ip(address), replies);
            segment.host_sends(address, MAC_B, frames);
            segment.advance_periods(4);
            let incident = segment.only_incident();
            assert_eq!(incident.cause, Cause::OldMac);
            let advice = &incident.advice;
            assert_eq!(advice.contains("arping"), ip(address).is_ipv4());
            assert_eq!(advice.contains("ndptool"), ip(address).is_ipv6());
        });
    }
}

#[test]
fn announcement_resets_load_sharing() {
    for_each_family_and_mode(|mut segment, address| {
        segment.add_bindings(address, MAC_A, ALL_ROUTERS);
        for mac in [MAC_A, MAC_B, MAC_A, MAC_B, MAC_A] {
            segment.request_answered_by(address, &[mac]);
            segment.advance_periods(1);
        }
        segment.host_sends(address, MAC_B, ANNOUNCEMENT);
        segment.advance_periods(4);
        assert_eq!(segment.only_incident().cause, Cause::OldMac);
    });
}

#[test]
fn double_reply_is_reported_at_next_reading() {
    for_each_family_and_mode(|mut segment, address| {
        // Both hosts have been known for a long time, and requests are too infrequent to reach the
        // MAC change threshold.
        for _ in 0..2 {
            segment.request_answered_by(address, &[MAC_A, MAC_B]);
            segment.advance_periods(1);
            let incident = segment.only_incident();
            assert_eq!(incident.cause, Cause::AddressDisputed);
            let both = format!("{MAC_A}, {MAC_B}: each replies to the same request");
            assert!(incident.what.ends_with(&both), "{incident:?}");
            let has_sysctl = incident.advice.contains("arp_ignore");
            assert_eq!(has_sysctl, ip(address).is_ipv4());
            assert_eq!(
                segment.neighbour_record(address).duplicates,
                [MAC_A, MAC_B].into()
            );
            // Wait 320 s for the dispute to expire.
            segment.advance_periods(160);
            assert_eq!(segment.open_incidents(), []);
        }
    });
}

#[test]
fn late_second_reply_is_tolerated_once_as_failover() {
    for_each_family_and_mode(|mut segment, address| {
        segment.add_bindings(address, MAC_B, ALL_ROUTERS);
        for expected_incidents in [0, 1] {
            segment.request_answered_by(address, &[MAC_A]);
            segment.wait_ms(600);
            segment.reply(address, MAC_B);
            assert_eq!(segment.advance_periods(1).len(), expected_incidents);
            segment.advance_periods(60);
        }
    });
}

#[test]
fn vrrp_and_same_nic_duplicates_have_specific_advice() {
    let vrrp = [[0, 0, 0x5e, 0, 1, 19], [0, 0, 0x5e, 0, 2, 20]];
    // Ports on one network card have consecutive MACs.
    let same_nic = [
        [0, 0x23, 0x8b, 0xbd, 0x87, 0xff],
        [0, 0x23, 0x8b, 0xbd, 0x88, 0],
    ];
    for (macs, advice) in [(vrrp, "VRRP router 19"), (same_nic, "one network card")] {
        for_each_family_and_mode(|mut segment, address| {
            segment.request_answered_by(address, &macs.map(Mac));
            segment.advance_periods(1);
            let incident = segment.only_incident();
            assert!(incident.advice.contains(advice), "{incident:?}");
        });
    }
}

#[test]
fn later_unicast_probe_does_not_hide_two_replies() {
    for_each_family_and_mode(|mut segment, address| {
        segment.request_answered_by(address, &[MAC_A]);
        segment.host_sends(address, MAC_B, REPLY);
        segment.wait_ms(1_000);
        segment.request_answered_by(address, &[MAC_B]);
        segment.advance_periods(1);
        assert_eq!(segment.only_incident().cause, Cause::AddressDisputed);
    });
}

#[test]
fn replies_to_repeated_probes_are_not_called_mac_changes() {
    for_each_family_and_mode(|mut segment, address| {
        for mac in [MAC_A, MAC_B] {
            segment.host_sends(address, mac, ANNOUNCEMENT);
            segment.add_bindings(address, mac, ALL_ROUTERS);
            segment.advance_periods(2);
        }
        for _ in 0..3 {
            segment.request_answered_by(address, &[MAC_A, MAC_B]);
            segment.wait_ms(1_000);
            segment.request_answered_by(address, &[MAC_B]);
            segment.advance_periods(1);
        }
        let what = &segment.only_incident().what;
        assert!(what.contains("each replies to the same request"), "{what}");
    });
}
