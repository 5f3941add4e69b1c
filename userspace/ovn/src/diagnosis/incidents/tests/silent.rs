//! Tests that `silent-host` catches hosts that fail or move without announcing it, but not hosts
//! that merely filter packets.

use super::*;

/// The `[host, gateway, remote]` addresses for each family.
const FAMILIES: [[&str; 3]; 2] = [
    ["172.18.0.9", "172.18.0.1", "192.0.2.1"],
    ["fd00:18::9", "fd00:18::1", "2001:db8::1"],
];

/// Leaves the default scenario unchanged, where the port has answered before.
fn answered_before(_: &mut Destination) {}

/// Simulates a port that has never answered, on an otherwise responsive host.
fn filtered(destination: &mut Destination) {
    destination.expected = Default::default();
}

/// Simulates pinging a host that has never sent a packet.
fn first_pings(destination: &mut Destination) {
    filtered(destination);
    destination.has_echoes = true;
    destination.all.has_answered = false;
    destination.all.silent_since = None;
}

/// Builds a destination whose last attempt, sent to `mac` at time `at`, was answered.
fn answered(address: &str, mac: Mac, at: Millis) -> Destination {
    let mut destination = unanswered(address, at, at);
    destination.all.count = 0;
    destination.all.mac = mac;
    filtered(&mut destination);
    destination
}

fn unanswered(address: &str, first: Millis, last: Millis) -> Destination {
    Destination {
        all: Attempts {
            address: ip(address),
            mac: A,
            count: 5,
            first,
            last,
            has_answered: true,
            silent_since: Some(first),
        },
        expected: (5, first, last),
        has_echoes: false,
        answered_by: Some(A),
    }
}

impl Segment {
    /// Simulates five unanswered attempts in four seconds, and returns the hosts reported as
    /// silent.
    fn attempt(&mut self, address: &str, change: impl Fn(&mut Destination)) -> Vec<String> {
        let mut destination = unanswered(address, self.now.at, self.now.at.after(2 * PERIOD));
        change(&mut destination);
        self.advance(1);
        self.silent_after_reading(vec![destination])
    }

    /// Returns the hosts reported as silent after a reading of these destinations.
    fn silent_after_reading(&mut self, reading: Vec<Destination>) -> Vec<String> {
        let mut destinations = Destinations::default();
        destinations.read(reading);
        self.silent_hosts(&destinations)
    }

    fn silent_hosts(&mut self, destinations: &Destinations) -> Vec<String> {
        let gateway = Gateway::of(&self.group);
        let now = self.now.at.after(PERIOD);
        self.attempts = destinations.evidence(&gateway, Some(&self.requests), now);
        self.advance(1);
        self.open_incidents()
            .into_iter()
            .map(|(cause, subject, _)| {
                assert_eq!(cause, Cause::SilentHost);
                subject.to_owned()
            })
            .collect()
    }

    fn with_row(address: &str) -> Self {
        let mut segment = Self::new();
        let subnets = ["172.18.0.3/16", "fd00:18::3/64"].map(|subnet| subnet.parse().unwrap());
        let gateways = FAMILIES.map(|[_, gateway, _]| ip(gateway));
        segment.group.on_link = Arc::new(OnLink::new(subnets, gateways));
        segment.learn(address, A, SOURCE_AND_BLUE);
        segment
    }

    fn with_resolved(address: &str) -> Self {
        let mut segment = Self::with_row(address);
        segment.request(ip(address), 1);
        segment.answer(address, A, 1);
        segment.advance(1);
        segment
    }
}

const NONE: [&str; 0] = [];

#[test]
fn newly_silent_host_is_reported_with_router_count() {
    for [host, ..] in FAMILIES {
        let mut segment = Segment::with_resolved(host);
        assert_eq!(segment.attempt(host, answered_before), [host]);
        assert_eq!(
            segment.first_open().what,
            format!(
                "{host} answers no packets (MAC 52:00:00:00:00:0a, used by 2 gateway routers): \
                 this node has sent 5 TCP SYNs or echo requests to {host} in 4 s"
            )
        );
        segment.advance(8);
        assert_eq!(segment.open_incidents(), []);
    }
}

#[test]
fn filtered_port_is_not_reported() {
    for [host, gateway, remote] in FAMILIES {
        for (neighbor, address) in [(host, host), (gateway, gateway), (gateway, remote)] {
            for start in [Segment::with_resolved, Segment::with_row] {
                assert_eq!(
                    start(neighbor).attempt(address, filtered),
                    NONE,
                    "{address}"
                );
            }
        }
    }
}

#[test]
fn never_answered_pings_are_reported_only_if_resolution_fails() {
    for [host, ..] in FAMILIES {
        assert_eq!(
            Segment::with_resolved(host).attempt(host, first_pings),
            NONE
        );
        // A load balancer's address ignores pings, and its row may be older than the agent.
        assert_eq!(Segment::with_row(host).attempt(host, first_pings), NONE);
        let mut segment = Segment::with_row(host);
        segment.request(ip(host), 1);
        assert_eq!(segment.attempt(host, first_pings), [host]);
    }
}

#[test]
fn filtered_port_is_reported_if_probe_also_fails() {
    for [host, gateway, remote] in FAMILIES {
        for (neighbor, address) in [(host, host), (gateway, remote)] {
            let mut segment = Segment::with_resolved(neighbor);
            segment.request(ip(neighbor), 1);
            assert_eq!(segment.attempt(address, filtered), [neighbor]);
        }
    }
}

#[test]
fn single_reply_satisfies_entire_why_probe() {
    for [host, gateway, remote] in FAMILIES {
        for (neighbor, address) in [(host, host), (gateway, remote)] {
            for has_reply in [true, false] {
                let mut segment = Segment::with_resolved(neighbor);
                let started_at = segment.now.at;
                segment.request(ip(neighbor), 1);
                if has_reply {
                    segment.answer(neighbor, A, 1);
                }
                segment.now.at = started_at.after(1_000);
                segment.request(ip(neighbor), 2);
                segment.requests.note_probe(ip(neighbor), started_at);
                let silent = segment.attempt(address, filtered);
                let expected = if has_reply {
                    Vec::new()
                } else {
                    vec![neighbor]
                };
                assert_eq!(silent, expected);
            }
        }
    }
}

#[test]
fn incident_closes_on_ip_traffic_but_not_on_probe_reply() {
    for ([host, gateway, remote], protocol) in FAMILIES.into_iter().zip(["ARP", "NDP"]) {
        for (neighbor, address) in [(host, host), (gateway, remote)] {
            let mut segment = Segment::with_resolved(neighbor);
            let first = segment.now.at;
            assert_eq!(segment.attempt(address, answered_before), [neighbor]);
            for _ in 0..10 {
                segment.request(ip(neighbor), 1);
                segment.answer(neighbor, A, 1);
                let reading = vec![unanswered(address, first, segment.now.at)];
                assert_eq!(segment.silent_after_reading(reading), [neighbor]);
            }
            let what = &segment.first_open().what;
            assert!(what.starts_with(protocol), "{what}");
            assert!(what.contains("is answered, packets are not"), "{what}");
            segment.silent_after_reading(vec![answered(address, A, segment.now.at)]);
            segment.advance(1);
            assert_eq!(segment.open_incidents(), []);
        }
    }
}

#[test]
fn brief_packet_loss_is_ignored() {
    let [[host, ..], _] = FAMILIES;
    let few = |destination: &mut Destination| {
        let (count, ..) = &mut destination.expected;
        *count = 2;
    };
    assert_eq!(Segment::with_resolved(host).attempt(host, few), NONE);

    let burst = |destination: &mut Destination| {
        let (_, first, last) = &mut destination.expected;
        *first = *last;
    };
    assert_eq!(Segment::with_resolved(host).attempt(host, burst), NONE);
}

#[test]
fn next_hop_is_reported_only_when_it_stops_forwarding() {
    for [_, gateway, remote] in FAMILIES {
        for address in [gateway, remote] {
            let attempt = |change: fn(&mut Attempts)| {
                Segment::with_resolved(gateway).attempt(address, |reading| change(&mut reading.all))
            };
            assert_eq!(attempt(|_| {}), [gateway]);
            assert_eq!(attempt(|all| all.silent_since = Some(all.last)), NONE);
            assert_eq!(attempt(|all| all.silent_since = None), NONE);
        }
        let other_mac = |reading: &mut Destination| reading.all.mac = B;
        assert_eq!(
            Segment::with_resolved(gateway).attempt(remote, other_mac),
            NONE
        );
    }
}

#[test]
fn remote_attempts_are_aggregated_by_next_hop() {
    for [_, gateway, remote] in FAMILIES {
        let attempt = |change: fn(&mut Destination)| {
            let mut segment = Segment::with_resolved(gateway);
            let start = segment.now.at;
            let reading = (0..4).map(|number| {
                let at = start.after(number * 1_000);
                let mut reading = unanswered(&format!("{remote}{number}"), at, at);
                reading.all.count = 1;
                let (count, ..) = &mut reading.expected;
                *count = 1;
                reading.all.silent_since = Some(start);
                change(&mut reading);
                reading
            });
            segment.advance(1);
            segment.silent_after_reading(reading.collect());
            segment
                .open_incidents()
                .into_iter()
                .map(|(.., what)| what.to_owned())
                .collect::<Vec<_>>()
        };
        let [what] = &*attempt(answered_before) else {
            panic!("{gateway}")
        };
        assert!(
            what.starts_with(&format!("the next hop {gateway} answers no packets")),
            "{what}"
        );
        let sent =
            format!("4 TCP SYNs or echo requests to {remote}0 and 3 other remote addresses in 3 s");
        assert!(what.ends_with(&sent), "{what}");
        assert_eq!(attempt(filtered), NONE);
        assert_eq!(attempt(|reading| reading.all.silent_since = None), NONE);
        assert_eq!(
            attempt(|reading| reading.all.silent_since = Some(reading.all.last.after(2_000))),
            NONE
        );
    }
}

#[test]
fn stray_request_does_not_make_working_mac_stale() {
    for [host, gateway, remote] in FAMILIES {
        for (neighbor, address) in [(host, host), (gateway, remote)] {
            // An answer does not prove that the old MAC is alive if it came from the new MAC or
            // predates the request.
            for (answered_by, is_later, is_old) in
                [(A, true, false), (B, true, true), (A, false, true)]
            {
                let mut segment = Segment::with_resolved(neighbor);
                let before = segment.now.at;
                segment.send(ip(neighbor), B, Some("eth1"), REQUEST);
                segment.advance(2);
                let mut reading =
                    answered(address, A, if is_later { segment.now.at } else { before });
                reading.answered_by = Some(answered_by);
                segment.destinations.read(vec![reading]);
                let gateway = Gateway::of(&segment.group);
                segment.attempts = segment
                    .destinations
                    .evidence(&gateway, None, segment.now.at);
                segment.advance(3);
                let causes: Vec<_> = segment
                    .open_incidents()
                    .into_iter()
                    .map(|(cause, ..)| cause)
                    .collect();
                let expected = if is_old {
                    vec![Cause::OldMac]
                } else {
                    Vec::new()
                };
                assert_eq!(causes, expected, "{address}");
            }
        }
    }
}

#[test]
fn silent_request_only_mac_is_reported_with_last_replier() {
    for [_, gateway, remote] in FAMILIES {
        let mut segment = Segment::with_resolved(gateway);
        segment.send(ip(gateway), B, Some("eth1"), REQUEST);
        segment.learn(gateway, B, SOURCE_AND_BLUE);
        segment.advance(1);
        // Other routers still use the original MAC and keep receiving traffic from it.
        let to_new_mac = |reading: &mut Destination| {
            reading.all.mac = B;
            reading.all.silent_since = None;
        };
        assert_eq!(segment.attempt(remote, to_new_mac), [gateway]);
        let what = &segment.first_open().what;
        assert!(
            what.ends_with(&format!("the last reply came from {A}")),
            "{what}"
        );
    }
}

#[test]
fn switch_pair_is_not_blamed_for_dead_server() {
    for [_, gateway, remote] in FAMILIES {
        let mut segment = Segment::with_resolved(gateway);
        for (mac, frames) in [(B, REQUEST), (A, REPLY), (B, REQUEST)] {
            segment.send(ip(gateway), mac, Some("eth1"), frames);
            segment.advance(1);
        }
        segment.learn(gateway, B, SOURCE_AND_BLUE);
        let to_requester = |reading: &mut Destination| {
            reading.all.mac = B;
            reading.all.silent_since = None;
        };
        assert_eq!(segment.attempt(remote, to_requester), NONE);
    }
}

#[test]
fn single_family_gateway_outage_is_reported_when_probe_fails() {
    let still_sends = |reading: &mut Destination| reading.all.silent_since = None;
    for [_, gateway, remote] in FAMILIES {
        let mut segment = Segment::with_resolved(gateway);
        segment.request(ip(gateway), 1);
        assert_eq!(segment.attempt(remote, still_sends), [gateway]);
    }
}

#[test]
fn failed_probe_disambiguates_next_hops_sharing_a_mac() {
    for [second, first, remote] in FAMILIES {
        let mut segment = Segment::with_resolved(first);
        let on_link = OnLink::new(segment.group.on_link.networks(), [first, second].map(ip));
        segment.group.on_link = Arc::new(on_link);
        segment.learn(second, A, SOURCE_AND_BLUE);
        segment.request(ip(second), 1);
        assert_eq!(segment.attempt(remote, answered_before), [second]);
    }
}

/// A VRRP master that does not own the address drops pings to it (RFC 5798, `Accept_Mode`), but
/// still forwards traffic from its own MAC.
#[test]
fn forwarding_gateway_is_not_reported_for_dropping_pings() {
    for [_, gateway, remote] in FAMILIES {
        for (mac, expected) in [(A, &NONE[..]), (B, &[gateway])] {
            let mut segment = Segment::with_resolved(gateway);
            let first = segment.now.at;
            let last = segment.now.at.after(2 * PERIOD);
            segment.advance(1);
            let reading = vec![
                unanswered(gateway, first, last),
                answered(remote, mac, last),
            ];
            assert_eq!(segment.silent_after_reading(reading), expected);
        }
    }
}

#[test]
fn record_separates_neighbour_replies_from_ip_answers() {
    for [host, gateway, remote] in FAMILIES {
        for (neighbor, address) in [(host, host), (gateway, remote)] {
            let mut segment = Segment::with_resolved(neighbor);
            let record = |segment: &Segment| {
                segment
                    .records
                    .iter()
                    .find(|(listed, _)| listed.address == ip(neighbor))
                    .map(|(_, record)| record.clone())
                    .unwrap()
            };
            let before = record(&segment);
            assert!(before.replied_ms.is_some(), "{before:?}");
            assert_eq!(
                (before.answered_ms, before.answered_from),
                (None, [].into())
            );

            let answered_ms = segment.now.wall_ms;
            let mut reading = answered(address, A, segment.now.at);
            reading.answered_by = Some(B);
            segment.destinations.read(vec![reading]);
            segment.advance(1);
            let after = record(&segment);
            assert_eq!(after.answered_ms, Some(answered_ms));
            assert_eq!(
                [after.sent_to, after.replied_from, after.answered_from],
                [[A].into(), [A].into(), [B].into()]
            );
        }
    }
}

#[test]
fn attempts_during_uplink_outage_are_ignored() {
    let [[host, ..], _] = FAMILIES;
    let mut segment = Segment::with_resolved(host);
    let mut destinations = Destinations::default();
    let first = segment.now.at;
    segment.advance(5);
    destinations.read(vec![unanswered(host, first, segment.now.at)]);
    destinations.ignore_until(segment.now.at);
    for (new_attempts, expected) in [(0, &NONE[..]), (0, &NONE), (1, &NONE), (3, &[host])] {
        let mut reading = unanswered(host, first, segment.now.at);
        let (count, ..) = &mut reading.expected;
        *count += new_attempts;
        destinations.read(vec![reading]);
        assert_eq!(segment.silent_hosts(&destinations), expected);
    }
}

#[test]
fn offload_and_bonds_are_blind_spots() {
    let spot = |node: &Node, hardware_offload| {
        let mut topology = node.topology();
        topology.hardware_offload = hardware_offload;
        BlindSpot::of(&topology, &topology.groups[0])
    };
    let in_software = |node: &Node| spot(node, false);
    let offloaded = |node: &Node| spot(node, true);
    let plain = Node::new(&[Network::default_network()]);
    assert_eq!(in_software(&plain), None);
    assert_eq!(offloaded(&plain), Some(BlindSpot::Offload));
    let bond = Node::behind_patch_port(&["eth0", "eth1"], &[]);
    assert_eq!(in_software(&bond), Some(BlindSpot::Bond));
    assert_eq!(offloaded(&bond), Some(BlindSpot::Offload));
}

#[test]
fn attempts_during_agent_stall_are_ignored() {
    let [host, ..] = FAMILIES[0];
    let mut segment = Segment::with_row(host);
    segment.stalled = segment.now.at.after(2 * PERIOD);
    assert_eq!(segment.attempt(host, answered_before), NONE);
    assert_eq!(segment.attempt(host, answered_before), [host]);
}
