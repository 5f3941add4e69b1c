//! Tests that incidents say which of two replying MACs answers the IP traffic.

use super::*;
use crate::evidence::all_remote;

const VIRTUAL_MAC: Mac = Mac([0, 0, 0x5e, 0, 1, 7]);
const NEXT_HOPS: [&str; 2] = ["172.18.0.1", "fd00:18::1"];
const ADDRESSES: [&str; 4] = ["172.18.0.1", "fd00:18::1", "172.18.0.9", "fd00:18::9"];

impl Segment {
    /// Starts with all routers on `mac`, which serves `address`.
    fn served_by(address: &str, mac: Mac) -> Self {
        let mut group = Self::new().group;
        let subnets = ["172.18.0.0/16", "fd00:18::/64"].map(|text| text.parse().unwrap());
        group.on_link = Arc::new(OnLink::new(subnets, NEXT_HOPS.map(ip)));
        let mut segment = Self::from_group(group);
        segment.request_answered_by(address, &[mac]);
        segment.add_bindings(address, mac, ALL_ROUTERS);
        segment.send_packets(address, &[(mac, mac != VIRTUAL_MAC)], 3);
        segment
    }

    /// Sends packets to or through `address` for some readings. Each MAC answers them or not.
    fn send_packets(&mut self, address: &str, macs: &[(Mac, bool)], periods: u64) {
        let destination = if NEXT_HOPS.contains(&address) {
            all_remote(ip(address))
        } else {
            ip(address)
        };
        for _ in 0..periods {
            for &(mac, is_answered) in macs {
                let path = self
                    .paths
                    .get_or_insert_default()
                    .entry((destination, mac))
                    .or_default();
                path.sent_at = self.now.at.after(PERIOD_MS);
                if is_answered {
                    path.answered_at = Some(path.sent_at);
                    path.answers += 1;
                    path.silent_since = None;
                } else {
                    path.silent_since.get_or_insert(self.now.at);
                }
            }
            self.advance_periods(1);
        }
    }

    fn move_to(&mut self, address: &str, mac: Mac, routers: usize) {
        self.host_sends(address, mac, ANNOUNCEMENT);
        self.add_bindings(address, mac, routers);
    }

    fn only_figures(&self, cause: Cause) -> &Figures {
        let open: Vec<_> = self.incidents.open().collect();
        assert!(open.len() == 1 && open[0].cause() == cause, "{open:?}");
        open[0].figures.as_ref().unwrap()
    }
}

#[test]
fn former_holder_that_replies_last_is_the_old_mac() {
    for address in ADDRESSES {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.move_to(address, MAC_B, SOURCE_ONLY);
        let split = [(MAC_A, false), (MAC_B, true)];
        segment.send_packets(address, &split, 1);
        segment.request_answered_by(address, &[MAC_A]);
        segment.send_packets(address, &split, 5);
        assert_eq!(segment.only_figures(Cause::OldMac).macs, [MAC_B, MAC_A]);
        let Diagnosis { what, advice, .. } = segment.first_open();
        assert!(what.contains(&format!("served by {MAC_B}")), "{what}");
        assert!(advice.starts_with(&format!("{MAC_A} still replies")));
    }
}

#[test]
fn serving_mac_is_not_stale_after_another_has_replied() {
    for address in ADDRESSES {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.request_answered_by(address, &[MAC_B]);
        segment.send_packets(address, &[(MAC_A, true)], 6);
        assert_eq!(segment.open_incidents(), []);
    }
}

#[test]
fn dispute_says_which_mac_serves() {
    for address in ADDRESSES {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.request_answered_by(address, &[MAC_A, MAC_B]);
        segment.send_packets(address, &[(MAC_A, true), (MAC_B, false)], 2);
        segment.only_figures(Cause::AddressDisputed);
        let expected = format!("served by {MAC_A}, and nothing comes back from {MAC_B}");
        assert!(segment.first_open().what.ends_with(&expected));
    }
}

#[test]
fn former_holder_that_takes_the_traffic_back_is_named_with_the_mac_that_served() {
    for address in ADDRESSES {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.move_to(address, MAC_B, ALL_ROUTERS);
        segment.send_packets(address, &[(MAC_B, true)], 5);
        // One idle router misses the reply.
        segment.request_answered_by(address, &[MAC_A]);
        segment.add_bindings(address, MAC_A, SOURCE_AND_BLUE);
        segment.send_packets(address, &[(MAC_A, false)], 12);
        let figures = segment.only_figures(Cause::SilentHost);
        assert_eq!(
            (figures.macs[0], figures.previous_mac),
            (MAC_A, Some(MAC_B))
        );
        assert_eq!(segment.neighbour_record(address).previous, Some(MAC_B));
    }
}

#[test]
fn announced_mac_that_has_never_answered_needs_lost_attempts_or_lost_egress() {
    for (address, destination) in [("172.18.0.1", "192.0.2.1"), ("fd00:18::9", "fd00:18::9")] {
        for previous in [MAC_A, VIRTUAL_MAC] {
            let mut segment = Segment::served_by(address, previous);
            segment.move_to(address, MAC_B, ALL_ROUTERS);
            let first = segment.now.at;
            segment.send_packets(address, &[(MAC_B, false)], 5);
            let has_lost_egress = NEXT_HOPS.contains(&address) && previous == MAC_A;
            assert_eq!(segment.open_incidents().len(), usize::from(has_lost_egress));

            segment.attempts = vec![Attempts {
                address: ip(destination),
                mac: MAC_B,
                count: 10,
                first,
                last: segment.now.at,
                has_answered: true,
                silent_since: Some(first),
            }];
            segment.send_packets(address, &[(MAC_B, false)], 1);
            assert_eq!(
                segment.only_figures(Cause::SilentHost).previous_mac,
                Some(previous)
            );
            assert_eq!(segment.neighbour_record(address).previous, Some(previous));
        }
    }
}

#[test]
fn announced_mac_that_replies_and_serves_nothing_is_named_with_the_former_one() {
    for address in ADDRESSES {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.move_to(address, MAC_B, ALL_ROUTERS);
        segment.send_packets(address, &[(MAC_B, false)], 1);
        segment.request_answered_by(address, &[MAC_B]);
        segment.send_packets(address, &[(MAC_B, false)], 4);
        let figures = segment.only_figures(Cause::SilentHost);
        assert_eq!(
            (figures.macs[0], figures.previous_mac),
            (MAC_B, Some(MAC_A))
        );
        assert!(
            segment
                .first_open()
                .advice
                .starts_with(&format!("look up {MAC_B}"))
        );
    }
}

#[test]
fn announced_mac_is_not_called_old_while_a_former_holder_serves() {
    for address in ADDRESSES {
        let mut segment = Segment::served_by(address, MAC_B);
        segment.move_to(address, MAC_A, ALL_ROUTERS);
        segment.send_packets(address, &[(MAC_A, true)], 10);
        segment.move_to(address, MAC_B, SOURCE_ONLY);
        let split = [(MAC_A, true), (MAC_B, false)];
        segment.send_packets(address, &split, 1);
        segment.request_answered_by(address, &[MAC_B]);
        segment.send_packets(address, &split, 5);
        let figures = segment.only_figures(Cause::SilentHost);
        assert_eq!(
            (figures.macs[0], figures.previous_mac),
            (MAC_B, Some(MAC_A))
        );
    }
}

#[test]
fn virtual_mac_is_not_silent() {
    for address in ADDRESSES {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.move_to(address, VIRTUAL_MAC, ALL_ROUTERS);
        segment.send_packets(address, &[(VIRTUAL_MAC, false)], 6);
        assert_eq!(segment.open_incidents(), []);
        let record = segment.neighbour_record(address);
        assert!(record.silent.is_empty() && record.previous.is_none());
    }
}

#[test]
fn stale_row_is_an_incident_only_while_packets_follow_it() {
    for address in ["172.18.0.9", "fd00:18::9"] {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.move_to(address, MAC_B, SOURCE_ONLY);
        segment.send_packets(address, &[(MAC_A, false)], 2);
        segment.send_packets(address, &[(MAC_B, true)], 6);
        assert_eq!(segment.open_incidents(), []);
        segment.send_packets(address, &[(MAC_A, false)], 1);
        segment.only_figures(Cause::OldMac);
        segment.send_packets(address, &[(MAC_B, true)], 22);
        assert_eq!(segment.open_incidents(), []);
    }
}

#[test]
fn new_next_hop_is_not_blamed_for_later_one_way_traffic_or_an_asymmetric_route() {
    for address in NEXT_HOPS {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.move_to(address, MAC_B, ALL_ROUTERS);
        segment.advance_periods(6);
        segment.send_packets(address, &[(MAC_B, false)], 6);
        assert_eq!(segment.open_incidents(), []);

        let mut segment = Segment::served_by(address, MAC_A);
        segment.move_to(address, MAC_B, ALL_ROUTERS);
        for _ in 0..6 {
            let paths = segment.paths.as_mut().unwrap();
            let previous = paths.get_mut(&(all_remote(ip(address)), MAC_A)).unwrap();
            previous.answered_at = Some(segment.now.at);
            segment.send_packets(address, &[(MAC_B, false)], 1);
        }
        assert_eq!(segment.open_incidents(), []);
    }
}

#[test]
fn disputed_next_hop_forwards_only_while_no_router_has_the_other_mac() {
    for address in NEXT_HOPS {
        let mut segment = Segment::served_by(address, MAC_A);
        segment.request_answered_by(address, &[MAC_A, MAC_B]);
        segment.send_packets(address, &[(MAC_A, true)], 2);
        assert!(segment.only_figures(Cause::AddressDisputed).is_forwarding);
        segment.add_bindings(address, MAC_B, SOURCE_ONLY);
        segment.send_packets(address, &[(MAC_A, true)], 1);
        assert!(!segment.only_figures(Cause::AddressDisputed).is_forwarding);
    }
}

#[test]
fn stale_next_hop_of_an_idle_router_claims_no_loss() {
    let address = "172.18.0.1";
    let mut segment = Segment::served_by(address, MAC_A);
    segment.move_to(address, MAC_B, SOURCE_ONLY);
    segment.send_packets(address, &[(MAC_B, true)], 6);
    assert!(
        segment
            .first_open()
            .effect
            .starts_with("no packet has gone")
    );
}

#[test]
fn next_hop_that_answers_no_probe_cuts_networks_off_only_if_packets_are_lost() {
    for address in NEXT_HOPS {
        let mut segment = Segment::served_by(address, MAC_A);
        for is_forwarding in [true, false] {
            for _ in 0..4 {
                segment.send_requests(ip(address), 3);
                segment.send_packets(address, &[(MAC_A, is_forwarding)], 1);
            }
            assert_eq!(
                segment.only_figures(Cause::NoAnswer).is_forwarding,
                is_forwarding
            );
            assert_ne!(
                segment.first_open().effect.contains("cut off"),
                is_forwarding
            );
        }
    }
}
