//! Tests that reply patterns are correctly classified as address moves, load sharing or duplicate
//! addresses.

use super::*;

const ADDRESSES: [&str; 2] = ["172.18.0.9", "fe80::9"];

/// Runs `test` for both address families, in both steering and observing mode.
pub(super) fn in_each_case(test: impl Fn(Segment, &str)) {
    for address in ADDRESSES {
        for mode in [Segment::new().mode, AgentMode::Observing] {
            let mut segment = Segment::new();
            segment.mode = mode;
            test(segment, address);
        }
    }
}

impl Segment {
    fn wait(&mut self, ms: u64) {
        self.now.at = self.now.at.after(ms);
        self.now.wall_ms += i64::try_from(ms).unwrap();
    }

    /// Simulates one outgoing request, and a reply from each of `macs`.
    pub(super) fn resolve(&mut self, address: &str, macs: &[Mac]) {
        self.wait(10);
        self.request(ip(address), 1);
        for mac in macs {
            self.answer(address, *mac, 1);
        }
    }

    pub(super) fn host_sends(&mut self, address: &str, mac: Mac, frames: [u64; 3]) {
        self.wait(10);
        self.send(ip(address), mac, Some("eth1"), frames);
    }

    fn record(&self, address: &str) -> &Record {
        let (_, record) = self
            .records
            .iter()
            .find(|(listed, _)| listed.address == ip(address))
            .unwrap();
        record
    }

    pub(super) fn only_incident(&self) -> &Diagnosis {
        let open: Vec<_> = self.incidents.open().collect();
        assert_eq!(open.len(), 1, "{open:?}");
        &open[0].issue
    }
}

#[test]
fn move_seen_in_announcement_and_reply_is_counted_once() {
    in_each_case(|mut segment, address| {
        // The eBPF program does not see the matching requests, as is the case with XDP.
        for (moves, mac) in [A, B, A, B, A].into_iter().enumerate() {
            segment.host_sends(address, mac, ANNOUNCEMENT);
            assert_eq!(segment.advance(1), []);
            segment.host_sends(address, mac, REPLY);
            assert_eq!(segment.advance(1), []);
            let (_, neighbour) = segment.neighbors.neighbours().next().unwrap();
            let (mac_changes, _) = neighbour.changes(segment.now.at);
            assert_eq!(mac_changes, moves);
        }
    });
}

#[test]
fn move_within_one_clock_tick_is_counted_once() {
    in_each_case(|mut segment, address| {
        segment.host_sends(address, A, ANNOUNCEMENT);
        segment.advance(1);
        segment.host_sends(address, A, REQUEST);
        segment.send(ip(address), B, Some("eth1"), ANNOUNCEMENT);
        segment.advance(1);
        segment.host_sends(address, B, ANNOUNCEMENT);
        assert_eq!(segment.advance(1), []);
        let (_, neighbour) = segment.neighbors.neighbours().next().unwrap();
        let (mac_changes, _) = neighbour.changes(segment.now.at);
        assert_eq!(mac_changes, 1);
    });
}

#[test]
fn load_sharing_routers_are_not_reported() {
    for (routers, burst) in [(2, 1), (2, 5), (4, 1), (8, 3)] {
        in_each_case(|mut segment, address| {
            let macs: Vec<_> = (0..routers)
                .map(|last| Mac([0x52, 0, 0, 0, 6, last]))
                .collect();
            let mut turns = macs.iter().cycle();
            segment.learn(address, macs[0], ALL_ROUTERS);
            segment.host.insert(ip(address), macs[0]);
            for _ in 0..18 {
                for mac in turns.by_ref().take(burst) {
                    segment.resolve(address, &[*mac]);
                }
                assert_eq!(segment.advance(1), []);
            }
            assert_eq!(segment.advance(10), []);
            let record = segment.record(address);
            assert_eq!(record.shared_by.iter().copied().collect::<Vec<_>>(), macs);
            assert_eq!(record.sent_to, [macs[0]].into());
            assert_eq!(record.announced_ms, None);
        });
    }
}

#[test]
fn request_and_reply_are_matched_across_readings() {
    in_each_case(|mut segment, address| {
        let read = |segment: &mut Segment, requested: Vec<RequestCounts>| {
            segment.neighbors.read_requests(Some(&requested));
            segment
                .neighbors
                .read(segment.senders.iter().cloned(), 0, segment.now.at);
            segment.wait(1);
        };
        let requested = |segment: &Segment| segment.requested.values().copied().collect::<Vec<_>>();
        segment.learn(address, A, ALL_ROUTERS);
        for _ in 0..5 {
            // The reading includes a burst of requests but not their replies.
            segment.request(ip(address), 10);
            let request_counts = requested(&segment);
            read(&mut segment, request_counts);
            segment.answer(address, A, 5);
            segment.answer(address, B, 5);
            assert_eq!(segment.advance(1), []);
            // The reading includes the replies but not their requests.
            let request_counts = requested(&segment);
            segment.request(ip(address), 10);
            segment.answer(address, A, 5);
            segment.answer(address, B, 5);
            read(&mut segment, request_counts);
            assert_eq!(segment.advance(1), []);
        }
    });
}

#[test]
fn virtual_macs_identify_load_sharing_without_request_counts() {
    let glbp = [1, 2].map(|last| Mac([0, 7, 0xb4, 0, 1, last]));
    let hpe = [0x11, 0x12].map(|last| Mac([0, 0x0f, 0xe2, 0xff, 0, last]));
    for (macs, is_disputed) in [(glbp, false), (hpe, false), ([A, B], true)] {
        let mut segment = Segment::new();
        for mac in macs.into_iter().cycle().take(8) {
            segment.host_sends(ADDRESSES[0], mac, REPLY);
            segment.wait(PERIOD);
            segment.neighbors.read_requests(None);
            segment
                .neighbors
                .read(segment.senders.iter().cloned(), 1, segment.now.at);
        }
        let (_, neighbour) = segment.neighbors.neighbours().next().unwrap();
        assert_eq!(neighbour.is_disputed(segment.now.at), is_disputed);
    }
}

#[test]
fn switch_pair_with_separate_request_macs_is_not_reported() {
    in_each_case(|mut segment, address| {
        let anycast = Mac([0, 0, 0x5e, 0, 1, 1]);
        segment.learn(address, anycast, ALL_ROUTERS);
        // Both switches reply.
        segment.resolve(address, &[anycast, anycast]);
        for mac in [A, B].into_iter().cycle().take(12) {
            segment.host_sends(address, mac, REQUEST);
            assert_eq!(segment.advance(1), []);
        }
        assert_eq!(segment.advance(5), []);
        assert_eq!(segment.record(address).shared_by, [anycast, A, B].into());
    });
}

#[test]
fn alb_bond_does_not_trigger_old_mac() {
    in_each_case(|mut segment, address| {
        segment.host_sends(address, A, REQUEST);
        segment.resolve(address, &[B]);
        segment.learn(address, B, ALL_ROUTERS);
        segment.advance(1);
        segment.host_sends(address, A, REQUEST);
        assert_eq!(segment.advance(5), []);
    });
}

#[test]
fn request_only_mac_is_stale_after_another_mac_replies() {
    in_each_case(|mut segment, address| {
        segment.learn(address, A, ALL_ROUTERS);
        segment.host_sends(address, A, REQUEST);
        segment.advance(2);
        segment.resolve(address, &[B]);
        segment.advance(5);
        assert_eq!(segment.only_incident().cause, Cause::OldMac);
    });
}

#[test]
fn mac_change_raises_old_mac_with_family_specific_advice() {
    for frames in [REQUEST, REPLY, ANNOUNCEMENT] {
        in_each_case(|mut segment, address| {
            segment.learn(address, A, ALL_ROUTERS);
            segment.resolve(address, &[A]);
            segment.advance(1);
            let [_, replies, _] = frames;
            segment.request(ip(address), replies);
            segment.host_sends(address, B, frames);
            segment.advance(4);
            let incident = segment.only_incident();
            assert_eq!(incident.cause, Cause::OldMac);
            let commands = ["arping", "ndptool"].map(|name| incident.advice.contains(name));
            assert_eq!(commands, [ip(address).is_ipv4(), ip(address).is_ipv6()]);
        });
    }
}

#[test]
fn announcement_resets_load_sharing() {
    in_each_case(|mut segment, address| {
        segment.learn(address, A, ALL_ROUTERS);
        for mac in [A, B, A, B, A] {
            segment.resolve(address, &[mac]);
            segment.advance(1);
        }
        segment.host_sends(address, B, ANNOUNCEMENT);
        segment.advance(4);
        assert_eq!(segment.only_incident().cause, Cause::OldMac);
    });
}

#[test]
fn double_reply_is_reported_at_next_reading() {
    in_each_case(|mut segment, address| {
        // Both hosts have been known for a long time, and requests are too infrequent to reach the
        // MAC change threshold.
        for _ in 0..2 {
            segment.resolve(address, &[A, B]);
            segment.advance(1);
            let incident = segment.only_incident();
            assert_eq!(incident.cause, Cause::AddressDisputed);
            let both = format!("{A}, {B}: each replies to the same request");
            assert!(incident.what.ends_with(&both), "{incident:?}");
            let has_sysctl = incident.advice.contains("arp_ignore");
            assert_eq!(has_sysctl, ip(address).is_ipv4());
            assert_eq!(segment.record(address).duplicates, [A, B].into());
            segment.advance(160);
            assert_eq!(segment.open_incidents(), []);
        }
    });
}

#[test]
fn late_second_reply_is_tolerated_once_as_failover() {
    in_each_case(|mut segment, address| {
        segment.learn(address, B, ALL_ROUTERS);
        for expected in [0, 1] {
            segment.resolve(address, &[A]);
            segment.wait(600);
            segment.answer(address, B, 1);
            assert_eq!(segment.advance(1).len(), expected);
            segment.advance(60);
        }
    });
}

#[test]
fn vrrp_and_same_nic_duplicates_have_specific_advice() {
    let vrrp = [[0, 0, 0x5e, 0, 1, 19], [0, 0, 0x5e, 0, 2, 20]];
    let card = [
        [0, 0x23, 0x8b, 0xbd, 0x87, 0xff],
        [0, 0x23, 0x8b, 0xbd, 0x88, 0],
    ];
    for (macs, advice) in [(vrrp, "VRRP router 19"), (card, "one network card")] {
        in_each_case(|mut segment, address| {
            segment.resolve(address, &macs.map(Mac));
            segment.advance(1);
            let incident = segment.only_incident();
            assert!(incident.advice.contains(advice), "{incident:?}");
        });
    }
}
