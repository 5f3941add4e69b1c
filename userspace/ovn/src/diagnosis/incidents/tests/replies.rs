//! Moves, routers that share load, and duplicates: what the replies to this node's requests show.

use super::*;

const ADDRESSES: [&str; 2] = ["172.18.0.9", "fe80::9"];
const REQUEST: [u64; 3] = [1, 0, 0];
pub(super) const ANNOUNCEMENT: [u64; 3] = [0, 0, 1];

/// Runs a test for each family, with an observer and with an agent that steers.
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
        let mut records = self.records.iter();
        let found = records.find(|(listed, _)| listed.address == ip(address));
        &found.unwrap().1
    }

    pub(super) fn only_incident(&self) -> &Diagnosis {
        let open: Vec<_> = self.incidents.open().collect();
        assert_eq!(open.len(), 1, "{open:?}");
        &open[0].issue
    }
}

#[test]
fn a_move_counts_once_although_announcements_and_replies_both_show_it() {
    in_each_case(|mut segment, address| {
        // The replies are to requests that no program has seen, as with XDP.
        for (moves, mac) in [A, B, A, B, A].into_iter().enumerate() {
            segment.host_sends(address, mac, ANNOUNCEMENT);
            assert_eq!(segment.advance(1), []);
            segment.host_sends(address, mac, [0, 1, 0]);
            assert_eq!(segment.advance(1), []);
            let (_, neighbour) = segment.neighbors.neighbours().next().unwrap();
            assert_eq!(neighbour.changes(segment.now.at).0, moves);
        }
    });
}

#[test]
fn a_move_within_one_tick_of_the_clock_counts_once() {
    in_each_case(|mut segment, address| {
        segment.host_sends(address, A, ANNOUNCEMENT);
        segment.advance(1);
        segment.host_sends(address, A, REQUEST);
        segment.send(ip(address), B, Some("eth1"), ANNOUNCEMENT);
        segment.advance(1);
        segment.host_sends(address, B, ANNOUNCEMENT);
        assert_eq!(segment.advance(1), []);
        let (_, neighbour) = segment.neighbors.neighbours().next().unwrap();
        assert_eq!(neighbour.changes(segment.now.at).0, 1);
    });
}

#[test]
fn routers_that_reply_in_turn_are_no_incident_whichever_of_them_a_row_has() {
    for (routers, burst) in [(2, 1), (2, 5), (4, 1), (8, 3)] {
        in_each_case(|mut segment, address| {
            let macs: Vec<_> = (0..routers)
                .map(|last| Mac([0x52, 0, 0, 0, 6, last]))
                .collect();
            let mut turns = macs.iter().cycle();
            segment.learn(address, macs[0], 3);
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
fn a_reading_between_a_request_and_its_reply_makes_no_duplicate() {
    in_each_case(|mut segment, address| {
        let read = |segment: &mut Segment, requested: Vec<RequestCounts>| {
            segment.neighbors.read_requests(Some(&requested));
            segment
                .neighbors
                .read(segment.sent.iter().cloned(), 0, segment.now.at);
            segment.wait(1);
        };
        let requested = |segment: &Segment| segment.requested.values().copied().collect::<Vec<_>>();
        segment.learn(address, A, 3);
        for _ in 0..5 {
            // The requests of a burst are read, and their replies are not.
            segment.request(ip(address), 10);
            let counted = requested(&segment);
            read(&mut segment, counted);
            segment.answer(address, A, 5);
            segment.answer(address, B, 5);
            assert_eq!(segment.advance(1), []);
            // The replies are read, and their requests are not.
            let counted = requested(&segment);
            segment.request(ip(address), 10);
            segment.answer(address, A, 5);
            segment.answer(address, B, 5);
            read(&mut segment, counted);
            assert_eq!(segment.advance(1), []);
        }
    });
}

#[test]
fn without_the_requests_load_sharing_is_known_by_its_virtual_macs() {
    let glbp = [1, 2].map(|last| Mac([0, 7, 0xb4, 0, 1, last]));
    let hpe = [0x11, 0x12].map(|last| Mac([0, 0x0f, 0xe2, 0xff, 0, last]));
    for (macs, is_disputed) in [(glbp, false), (hpe, false), ([A, B], true)] {
        let mut segment = Segment::new();
        for mac in macs.into_iter().cycle().take(8) {
            segment.host_sends(ADDRESSES[0], mac, [0, 1, 0]);
            segment.wait(PERIOD);
            segment.neighbors.read_requests(None);
            segment
                .neighbors
                .read(segment.sent.iter().cloned(), 1, segment.now.at);
        }
        let (_, neighbour) = segment.neighbors.neighbours().next().unwrap();
        assert_eq!(neighbour.is_disputed(segment.now.at), is_disputed);
    }
}

#[test]
fn a_pair_of_switches_that_send_requests_from_their_own_macs_is_no_incident() {
    in_each_case(|mut segment, address| {
        let anycast = Mac([0, 0, 0x5e, 0, 1, 1]);
        segment.learn(address, anycast, 3);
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
fn the_mac_that_an_alb_bond_replies_with_is_not_old_after_a_request_from_its_other_one() {
    in_each_case(|mut segment, address| {
        segment.host_sends(address, A, REQUEST);
        segment.resolve(address, &[B]);
        segment.learn(address, B, 3);
        segment.advance(1);
        segment.host_sends(address, A, REQUEST);
        assert_eq!(segment.advance(5), []);
    });
}

#[test]
fn a_mac_that_only_sent_a_request_before_another_one_replied_is_old() {
    in_each_case(|mut segment, address| {
        segment.learn(address, A, 3);
        segment.host_sends(address, A, REQUEST);
        segment.advance(2);
        segment.resolve(address, &[B]);
        segment.advance(5);
        assert_eq!(segment.only_incident().cause, Cause::OldMac);
    });
}

#[test]
fn a_mac_that_a_host_has_left_is_old_and_the_advice_fits_the_family() {
    for frames in [REQUEST, [0, 1, 0], ANNOUNCEMENT] {
        in_each_case(|mut segment, address| {
            segment.learn(address, A, 3);
            segment.resolve(address, &[A]);
            segment.advance(1);
            segment.request(ip(address), frames[1]);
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
fn an_announcement_ends_load_sharing() {
    in_each_case(|mut segment, address| {
        segment.learn(address, A, 3);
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
fn two_replies_to_one_request_are_a_duplicate_at_the_next_reading() {
    in_each_case(|mut segment, address| {
        // Both are long known, and requests are too seldom for a count of changes.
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
            assert_eq!(segment.open(), []);
        }
    });
}

#[test]
fn a_late_second_reply_may_be_a_failover_once() {
    in_each_case(|mut segment, address| {
        segment.learn(address, B, 3);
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
fn a_second_reply_from_a_vrrp_mac_or_from_the_same_card_gets_its_own_advice() {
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
