//! Tests the rules on written logs. Times are in milliseconds.

use super::*;
use crate::frames::BROADCAST;
use crate::twins::history::{History, Host};
use crate::twins::packets::AddressPlan;

const OLD: Host = Host(1);
const NEW: Host = Host(2);

/// Feeds the rules with the frames for one address.
struct Wire {
    rules: ProbeRules,
    hosts: Hosts,
    address: Address,
}

impl Wire {
    fn new(address: Address) -> Self {
        let mut wire = Self {
            rules: ProbeRules::default(),
            hosts: Hosts::default(),
            address,
        };
        wire.play("agent start");
        wire
    }

    fn play(&mut self, steps: &str) {
        for step in steps.parse::<History>().unwrap().steps {
            self.hosts.apply(&step);
            self.rules.excuse(&step, &self.hosts, &[]);
        }
    }

    /// Returns whether the frame is an allowed probe.
    fn send(&mut self, at: u64, to: Mac, content: Content) -> bool {
        let sent = Sent {
            at: Duration::from_millis(at),
            address: self.address,
            ip: AddressPlan::default().ip(self.address),
            to,
            content,
            is_from_host: false,
        };
        !self
            .rules
            .excuse(&Step::Wait(0), &self.hosts, &[sent])
            .is_empty()
    }

    fn packet(&mut self, at: u64, to: Host, answered_by: Option<Host>) {
        let answered_by = answered_by.map(Host::mac);
        self.send(at, to.mac(), Content::Packet { answered_by });
    }

    fn request(&mut self, at: u64, to: Mac, replier: Option<Host>) -> bool {
        let replied: Vec<_> = replier.into_iter().map(Host::mac).collect();
        let proven = replied.clone();
        self.send(at, to, Content::Request { replied, proven })
    }

    /// Tries a probe of the old MAC each second, after `traffic`. Returns the seconds of those that
    /// are allowed. Only they get the reply of `replier`.
    fn allowed_seconds(
        &mut self,
        seconds: std::ops::Range<u64>,
        replier: Option<Host>,
        traffic: impl Fn(&mut Self, u64),
    ) -> Vec<u64> {
        let is_allowed = |second: &u64| {
            let at = second * 1000;
            traffic(self, at - 100);
            let is_allowed = self.request(at, OLD.mac(), None);
            if is_allowed && replier.is_some() {
                self.request(at, OLD.mac(), replier);
            }
            is_allowed
        };
        seconds.filter(is_allowed).collect()
    }

    /// Lets the old MAC die, and a check find the new one at 2 s.
    fn replace_mac(&mut self) {
        self.packet(100, OLD, None);
        for at in [1700, 1800, 1900] {
            assert!(self.request(at, OLD.mac(), None));
        }
        assert!(self.request(2000, BROADCAST, Some(NEW)));
    }
}

fn healthy(wire: &mut Wire, at: u64) {
    wire.packet(at, OLD, Some(OLD));
}

fn unanswered(wire: &mut Wire, at: u64) {
    wire.packet(at, OLD, None);
}

#[test]
fn neighbour_that_answers_gets_no_probe() {
    let mut wire = Wire::new(Address::A4);
    assert_eq!(wire.allowed_seconds(1..40, Some(OLD), healthy), [0; 0]);
    assert!(!wire.request(40_000, BROADCAST, Some(OLD)));
}

#[test]
fn next_hop_gets_one_probe_nine_seconds_after_any_reply() {
    let mut wire = Wire::new(Address::Gateway6);
    assert!(!wire.request(0, BROADCAST, Some(OLD)));
    assert_eq!(wire.allowed_seconds(1..30, Some(OLD), healthy), [9, 18, 27]);
    assert!(!wire.request(27_100, BROADCAST, Some(OLD)));
}

#[test]
fn dead_next_hop_gets_three_probes_and_two_broadcasts_in_a_period() {
    let mut wire = Wire::new(Address::Gateway4);
    for start in [10_000, 20_000] {
        let probes = [0, 100, 200, 300].map(|at| wire.request(start + at, OLD.mac(), None));
        assert_eq!(probes, [true, true, true, false]);
        let broadcasts = [400, 1400, 2400].map(|at| wire.request(start + at, BROADCAST, None));
        assert_eq!(broadcasts, [true, true, false]);
    }
}

#[test]
fn paused_agent_may_not_probe() {
    let mut wire = Wire::new(Address::Gateway4);
    wire.play("agent pause");
    assert!(!wire.request(10_000, OLD.mac(), Some(OLD)));
}

#[test]
fn pauses_double_while_a_mac_replies_but_answers_no_packet() {
    let mut wire = Wire::new(Address::A4);
    healthy(&mut wire, 0);
    assert_eq!(
        wire.allowed_seconds(1..70, Some(OLD), unanswered),
        [1, 2, 3, 7, 15, 31, 61]
    );
}

#[test]
fn path_that_never_had_an_answer_is_checked_twice_a_minute() {
    let mut wire = Wire::new(Address::A4);
    assert_eq!(
        wire.allowed_seconds(1..70, Some(OLD), unanswered),
        [1, 30, 60]
    );
}

#[test]
fn dead_mac_is_retried_only_while_pods_send() {
    let mut wire = Wire::new(Address::A4);
    unanswered(&mut wire, 0);
    for start in [1000, 3500, 6000] {
        unanswered(&mut wire, start - 100);
        let probes = [0, 100, 200].map(|at| wire.request(start + at, OLD.mac(), None));
        let is_first = start == 1000;
        assert_eq!(probes, [true, is_first, is_first]);
        let broadcasts = [300, 1300, 1400].map(|at| wire.request(start + at, BROADCAST, None));
        assert_eq!(broadcasts, [true, true, false]);
    }
    assert_eq!(wire.allowed_seconds(9..60, None, |_, _| {}), [0; 0]);
}

#[test]
fn replaced_mac_gets_no_probe_while_its_successor_answers() {
    let mut wire = Wire::new(Address::A4);
    healthy(&mut wire, 0);
    wire.replace_mac();
    let seconds = wire.allowed_seconds(3..30, None, |wire, at| wire.packet(at, NEW, Some(NEW)));
    assert_eq!(seconds, [0; 0]);
}

#[test]
fn announced_mac_is_probed_only_while_another_is_silent() {
    let mut wire = Wire::new(Address::A4);
    unanswered(&mut wire, 0);
    assert!(!wire.request(500, NEW.mac(), None));
    wire.play("share a4 h2; miss a4 h2 1");
    assert!(wire.request(1000, NEW.mac(), Some(NEW)));
    assert!(!wire.request(5000, NEW.mac(), Some(NEW)));
}

#[test]
fn replaced_mac_that_never_answered_is_probed_ever_more_rarely() {
    let mut wire = Wire::new(Address::A4);
    wire.replace_mac();
    let seconds = wire.allowed_seconds(3..700, None, |_, _| {});
    assert_eq!(seconds[..3], [3, 4, 5]);
    assert!((30..45).contains(&seconds.len()), "{seconds:?}");
    assert!(seconds.iter().all(|second| *second < 602), "{seconds:?}");
}

#[test]
fn replaced_mac_is_probed_each_second_while_its_successor_is_silent() {
    let mut wire = Wire::new(Address::A4);
    healthy(&mut wire, 0);
    wire.replace_mac();
    let seconds = wire.allowed_seconds(3..30, None, |wire, at| wire.packet(at, NEW, None));
    assert_eq!(seconds, (3..30).collect::<Vec<_>>());
    let broadcasts = [30_000, 30_500, 32_000].map(|at| wire.request(at, BROADCAST, Some(NEW)));
    assert_eq!(broadcasts, [true, false, true]);
}

#[test]
fn reply_or_announcement_ends_the_probes_of_a_replaced_mac() {
    let mut wire = Wire::new(Address::A4);
    wire.replace_mac();
    assert_eq!(wire.allowed_seconds(3..30, Some(OLD), |_, _| {}), [3]);

    let mut wire = Wire::new(Address::A4);
    wire.replace_mac();
    wire.play("move a4 h2; send a4 h2 announcement");
    assert_eq!(wire.allowed_seconds(3..30, None, |_, _| {}), [0; 0]);
}

#[test]
fn mac_that_a_router_has_kept_after_another_reply_gets_one_whole_check() {
    let mut wire = Wire::new(Address::A4);
    wire.request(0, BROADCAST, Some(NEW));
    unanswered(&mut wire, 2000);
    let probes = [2700, 3100, 4400].map(|at| wire.request(at, OLD.mac(), None));
    assert_eq!(probes, [true; 3]);
    let broadcasts = [4800, 4900, 5000].map(|at| wire.request(at, BROADCAST, None));
    assert_eq!(broadcasts, [true, true, false]);
}

#[test]
fn check_begins_with_a_broadcast_only_just_after_the_mac_has_lost_another_address() {
    for (at, is_allowed) in [(5000, true), (15_000, false)] {
        let mut wire = Wire::new(Address::A4);
        wire.replace_mac();
        wire.address = Address::B4;
        healthy(&mut wire, 2100);
        assert!(!wire.request(2200, BROADCAST, Some(OLD)));
        unanswered(&mut wire, at - 100);
        assert_eq!(wire.request(at, BROADCAST, Some(OLD)), is_allowed);
    }
}
