//! Tests that `silent-host` catches hosts that fail or move without announcing it, but not hosts
//! that merely filter packets.
//!
//! An attempt is a TCP SYN or a ping. In a `Destination`, `all` covers every unanswered attempt,
//! while `expected` is the `(count, first, last)` of those to ports that have answered before.

mod foreign_sources;
mod next_hops;

use super::*;

/// The test addresses of one IP family.
#[derive(Clone, Copy)]
struct Family {
    /// A host in the node's subnet.
    host: &'static str,
    gateway: &'static str,
    /// A host behind the gateway.
    remote: &'static str,
}

const IPV4: Family = Family {
    host: "172.18.0.9",
    gateway: "172.18.0.1",
    remote: "192.0.2.1",
};
const IPV6: Family = Family {
    host: "fd00:18::9",
    gateway: "fd00:18::1",
    remote: "2001:db8::1",
};
const FAMILIES: [Family; 2] = [IPV4, IPV6];

impl Family {
    /// Returns `(neighbour, destination)` for a direct path and for one through the gateway.
    const fn paths(self) -> [(&'static str, &'static str); 2] {
        [(self.host, self.host), (self.gateway, self.remote)]
    }
}

/// Leaves the default scenario unchanged, where the port has answered before.
fn previously_open_port(_: &mut Destination) {}

/// Simulates a port that has never answered, on an otherwise responsive host.
fn filtered_port(destination: &mut Destination) {
    destination.expected = Default::default();
}

/// Simulates a neighbour whose MAC keeps sending other traffic.
fn mac_still_active(destination: &mut Destination) {
    destination.all.silent_since = None;
}

/// Simulates a neighbour whose MAC only goes silent 2 s after the last attempt.
fn mac_active_until_after_attempts(destination: &mut Destination) {
    destination.all.silent_since = Some(destination.all.last.after(2_000));
}

/// Simulates pinging a host that has never sent a packet.
fn pings_to_unseen_host(destination: &mut Destination) {
    filtered_port(destination);
    destination.has_echoes = true;
    destination.all.has_answered = false;
    destination.all.silent_since = None;
}

/// Builds a destination whose last attempt, sent to `mac` at time `at`, was answered.
fn answered(address: &str, mac: Mac, at: Millis) -> Destination {
    let mut destination = unanswered(address, at, at);
    destination.all.count = 0;
    destination.all.mac = mac;
    destination.expected = Default::default();
    destination
}

/// Builds a destination that used to answer, with five unanswered attempts sent to `MAC_A`.
fn unanswered(address: &str, first: Millis, last: Millis) -> Destination {
    Destination {
        all: Attempts {
            address: ip(address),
            mac: MAC_A,
            count: 5,
            first,
            last,
            has_answered: true,
            silent_since: Some(first),
        },
        expected: (5, first, last),
        has_echoes: false,
        answered_by: Some(MAC_A),
    }
}

impl Segment {
    /// Simulates five unanswered attempts in four seconds, and returns the hosts reported as
    /// silent.
    fn silent_after_attempts(
        &mut self,
        address: &str,
        change: impl Fn(&mut Destination),
    ) -> Vec<String> {
        let mut destination = unanswered(address, self.now.at, self.now.at.after(2 * PERIOD_MS));
        change(&mut destination);
        self.advance_periods(1);
        self.silent_after_reading(vec![destination])
    }

    /// Returns the hosts reported as silent after a reading of these destinations.
    fn silent_after_reading(&mut self, reading: Vec<Destination>) -> Vec<String> {
        let mut destinations = Destinations::default();
        destinations.update(reading);
        self.silent_hosts(&destinations)
    }

    fn silent_hosts(&mut self, destinations: &Destinations) -> Vec<String> {
        let gateway = Gateway::for_group(&self.group);
        let now = self.now.at.after(PERIOD_MS);
        self.attempts = destinations.evidence(&gateway, Some(&self.requests), now);
        self.advance_periods(1);
        self.open_incidents()
            .into_iter()
            .map(|(cause, subject, _)| {
                assert_eq!(cause, Cause::SilentHost);
                subject.to_owned()
            })
            .collect()
    }

    /// Builds a segment where two routers have a binding for `address`, but no frame was seen.
    fn with_row(address: &str) -> Self {
        let mut segment = Self::new();
        let subnets = ["172.18.0.3/16", "fd00:18::3/64"].map(|subnet| subnet.parse().unwrap());
        let gateways = FAMILIES.map(|family| ip(family.gateway));
        segment.group.on_link = Arc::new(OnLink::new(subnets, gateways));
        segment.add_bindings(address, MAC_A, SOURCE_AND_BLUE);
        segment
    }

    /// Like [`Self::with_row`], but the agent has also seen a request and its reply.
    fn with_resolved(address: &str) -> Self {
        let mut segment = Self::with_row(address);
        segment.request(ip(address));
        segment.reply(address, MAC_A);
        segment.advance_periods(1);
        segment
    }
}

const NO_REPORTS: [&str; 0] = [];

#[test]
fn newly_silent_host_is_reported_with_router_count() {
    for Family { host, .. } in FAMILIES {
        let mut segment = Segment::with_resolved(host);
        assert_eq!(
            segment.silent_after_attempts(host, previously_open_port),
            [host]
        );
        assert_eq!(
            segment.first_open().what,
            format!(
                "{host} answers no packets (MAC 52:00:00:00:00:0a, used by 2 gateway routers): \
                 this node has sent 5 TCP SYNs or echo requests to {host} in 4 s"
            )
        );
        segment.advance_periods(8);
        assert_eq!(segment.open_incidents(), []);
    }
}

#[test]
fn filtered_port_is_not_reported() {
    for Family {
        host,
        gateway,
        remote,
    } in FAMILIES
    {
        for (neighbour, address) in [(host, host), (gateway, gateway), (gateway, remote)] {
            for build_segment in [Segment::with_resolved, Segment::with_row] {
                assert_eq!(
                    build_segment(neighbour).silent_after_attempts(address, filtered_port),
                    NO_REPORTS,
                    "{address}"
                );
            }
        }
    }
}

#[test]
fn never_answered_pings_are_reported_only_if_resolution_fails() {
    for Family { host, .. } in FAMILIES {
        assert_eq!(
            Segment::with_resolved(host).silent_after_attempts(host, pings_to_unseen_host),
            NO_REPORTS
        );
        // A load balancer's address ignores pings, and its row may be older than the agent.
        assert_eq!(
            Segment::with_row(host).silent_after_attempts(host, pings_to_unseen_host),
            NO_REPORTS
        );
        let mut segment = Segment::with_row(host);
        segment.request(ip(host));
        assert_eq!(
            segment.silent_after_attempts(host, pings_to_unseen_host),
            [host]
        );
    }
}

#[test]
fn filtered_port_is_reported_if_probe_also_fails() {
    for family in FAMILIES {
        for (neighbour, address) in family.paths() {
            let mut segment = Segment::with_resolved(neighbour);
            segment.request(ip(neighbour));
            assert_eq!(
                segment.silent_after_attempts(address, filtered_port),
                [neighbour]
            );
        }
    }
}

#[test]
fn incident_closes_on_ip_traffic_but_not_on_probe_reply() {
    for (family, protocol) in [(IPV4, "ARP"), (IPV6, "NDP")] {
        for (neighbour, address) in family.paths() {
            let mut segment = Segment::with_resolved(neighbour);
            let first = segment.now.at;
            assert_eq!(
                segment.silent_after_attempts(address, previously_open_port),
                [neighbour]
            );
            for _ in 0..10 {
                segment.request(ip(neighbour));
                segment.reply(neighbour, MAC_A);
                let reading = vec![unanswered(address, first, segment.now.at)];
                assert_eq!(segment.silent_after_reading(reading), [neighbour]);
            }
            let what = &segment.first_open().what;
            assert!(what.starts_with(protocol), "{what}");
            assert!(
                what.contains("is answered, but IP packets are not"),
                "{what}"
            );
            segment.silent_after_reading(vec![answered(address, MAC_A, segment.now.at)]);
            segment.advance_periods(1);
            assert_eq!(segment.open_incidents(), []);
        }
    }
}

#[test]
fn brief_packet_loss_is_ignored() {
    let host = IPV4.host;
    let too_few_attempts = |destination: &mut Destination| {
        let (count, ..) = &mut destination.expected;
        *count = 2;
    };
    assert_eq!(
        Segment::with_resolved(host).silent_after_attempts(host, too_few_attempts),
        NO_REPORTS
    );

    let burst = |destination: &mut Destination| {
        let (_, first, last) = &mut destination.expected;
        *first = *last;
    };
    assert_eq!(
        Segment::with_resolved(host).silent_after_attempts(host, burst),
        NO_REPORTS
    );
}

#[test]
fn stray_request_does_not_make_working_mac_stale() {
    for family in FAMILIES {
        for (neighbour, address) in family.paths() {
            // An answer does not prove that the old MAC is alive if it came from the new MAC or
            // predates the request.
            for (answered_by, is_after_request, expects_incident) in [
                (MAC_A, true, false),
                (MAC_B, true, true),
                (MAC_A, false, true),
            ] {
                let mut segment = Segment::with_resolved(neighbour);
                let before = segment.now.at;
                segment.send(ip(neighbour), MAC_B, Some("eth1"), REQUEST);
                segment.advance_periods(2);
                let mut destination = answered(
                    address,
                    MAC_A,
                    if is_after_request {
                        segment.now.at
                    } else {
                        before
                    },
                );
                destination.answered_by = Some(answered_by);
                segment.destinations.update(vec![destination]);
                let gateway = Gateway::for_group(&segment.group);
                segment.attempts = segment
                    .destinations
                    .evidence(&gateway, None, segment.now.at);
                segment.advance_periods(3);
                let causes: Vec<_> = segment
                    .open_incidents()
                    .into_iter()
                    .map(|(cause, ..)| cause)
                    .collect();
                let expected = if expects_incident {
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
fn incident_names_last_replier_if_silent_mac_only_sent_requests() {
    for Family {
        gateway, remote, ..
    } in FAMILIES
    {
        let mut segment = Segment::with_resolved(gateway);
        segment.send(ip(gateway), MAC_B, Some("eth1"), REQUEST);
        segment.add_bindings(gateway, MAC_B, SOURCE_AND_BLUE);
        segment.advance_periods(1);
        // Other routers still use the original MAC and keep receiving traffic from it.
        let to_new_mac = |destination: &mut Destination| {
            destination.all.mac = MAC_B;
            destination.all.silent_since = None;
        };
        assert_eq!(segment.silent_after_attempts(remote, to_new_mac), [gateway]);
        let what = &segment.first_open().what;
        assert!(
            what.ends_with(&format!("the last reply came from {MAC_A}")),
            "{what}"
        );
    }
}

/// A VRRP master that does not own the address drops pings to it (RFC 5798, `Accept_Mode`), but
/// still forwards traffic from its own MAC.
#[test]
fn arp_and_ndp_replies_are_recorded_separately_from_ip_traffic() {
    for family in FAMILIES {
        for (neighbour, address) in family.paths() {
            let mut segment = Segment::with_resolved(neighbour);
            let record = |segment: &Segment| {
                segment
                    .records
                    .iter()
                    .find(|listed| listed.address == ip(neighbour))
                    .map(|listed| listed.record.clone())
                    .unwrap()
            };
            let before = record(&segment);
            assert!(before.replied_ms.is_some(), "{before:?}");
            assert_eq!(before.answered_ms, None);
            assert_eq!(before.answered_from, [].into());

            let answered_ms = segment.now.wall_ms;
            let mut destination = answered(address, MAC_A, segment.now.at);
            destination.answered_by = Some(MAC_B);
            segment.destinations.update(vec![destination]);
            segment.advance_periods(1);
            let after = record(&segment);
            assert_eq!(after.answered_ms, Some(answered_ms));
            assert_eq!(after.sent_to, [MAC_A].into());
            assert_eq!(after.replied_from, [MAC_A].into());
            assert_eq!(after.answered_from, [MAC_B].into());
        }
    }
}

#[test]
fn attempts_during_uplink_outage_are_ignored() {
    let host = IPV4.host;
    let mut segment = Segment::with_resolved(host);
    let mut destinations = Destinations::default();
    let first = segment.now.at;
    segment.advance_periods(5);
    destinations.update(vec![unanswered(host, first, segment.now.at)]);
    destinations.ignore_until(segment.now.at);
    // The five attempts from the outage never count, so it takes three new ones.
    for (new_attempts, expected) in [
        (0, &NO_REPORTS[..]),
        (0, &NO_REPORTS),
        (1, &NO_REPORTS),
        (3, &[host]),
    ] {
        let mut destination = unanswered(host, first, segment.now.at);
        let (count, ..) = &mut destination.expected;
        *count += new_attempts;
        destinations.update(vec![destination]);
        assert_eq!(segment.silent_hosts(&destinations), expected);
    }
}

#[test]
fn offload_and_bonds_are_blind_spots() {
    let blind_spot = |node: &Node, hardware_offload| {
        let mut topology = node.topology();
        topology.hardware_offload = hardware_offload;
        BlindSpot::detect(&topology, &topology.groups[0])
    };
    let in_software = |node: &Node| blind_spot(node, false);
    let offloaded = |node: &Node| blind_spot(node, true);
    let plain = Node::new(&[Network::default_network()]);
    assert_eq!(in_software(&plain), None);
    assert_eq!(offloaded(&plain), Some(BlindSpot::Offload));
    let bond = Node::behind_patch_port(&["eth0", "eth1"], &[]);
    assert_eq!(in_software(&bond), Some(BlindSpot::Bond));
    assert_eq!(offloaded(&bond), Some(BlindSpot::Offload));
}

#[test]
fn attempts_during_agent_stall_are_ignored() {
    let host = IPV4.host;
    let mut segment = Segment::with_row(host);
    segment.stalled_at = segment.now.at.after(2 * PERIOD_MS);
    assert_eq!(
        segment.silent_after_attempts(host, previously_open_port),
        NO_REPORTS
    );
    assert_eq!(
        segment.silent_after_attempts(host, previously_open_port),
        [host]
    );
}
