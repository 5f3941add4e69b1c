//! Tests that `silent-host` reports a next hop that stops forwarding, but not one that forwards to
//! a dead server. An attempt is a TCP SYN or a ping.

use super::*;

#[test]
fn next_hop_is_reported_only_when_it_stops_forwarding() {
    for Family {
        gateway, remote, ..
    } in FAMILIES
    {
        for address in [gateway, remote] {
            let reported_with = |change: fn(&mut Attempts)| {
                Segment::with_resolved(gateway)
                    .silent_after_attempts(address, |destination| change(&mut destination.all))
            };
            let stays_silent = |_: &mut Attempts| {};
            let only_just_went_silent = |all: &mut Attempts| all.silent_since = Some(all.last);
            let still_forwards = |all: &mut Attempts| all.silent_since = None;
            assert_eq!(reported_with(stays_silent), [gateway]);
            assert_eq!(reported_with(only_just_went_silent), NO_REPORTS);
            assert_eq!(reported_with(still_forwards), NO_REPORTS);
        }
        let other_mac = |destination: &mut Destination| destination.all.mac = MAC_B;
        assert_eq!(
            Segment::with_resolved(gateway).silent_after_attempts(remote, other_mac),
            NO_REPORTS
        );
    }
}

#[test]
fn remote_attempts_are_aggregated_by_next_hop() {
    for Family {
        gateway, remote, ..
    } in FAMILIES
    {
        let reported_with = |change: fn(&mut Destination)| {
            let mut segment = Segment::with_resolved(gateway);
            let start = segment.now.at;
            let reading = (0..4).map(|number| {
                let at = start.after(number * 1_000);
                let mut destination = unanswered(&format!("{remote}{number}"), at, at);
                destination.all.count = 1;
                let (count, ..) = &mut destination.expected;
                *count = 1;
                destination.all.silent_since = Some(start);
                change(&mut destination);
                destination
            });
            segment.advance_periods(1);
            segment.silent_after_reading(reading.collect());
            segment
                .open_incidents()
                .into_iter()
                .map(|(.., what)| what.to_owned())
                .collect::<Vec<_>>()
        };
        let [what] = &*reported_with(previously_open_port) else {
            panic!("{gateway}")
        };
        assert!(
            what.starts_with(&format!("the next hop {gateway} answers no packets")),
            "{what}"
        );
        let sent =
            format!("4 TCP SYNs or echo requests to {remote}0 and 3 other remote addresses in 3 s");
        assert!(what.ends_with(&sent), "{what}");
        assert_eq!(reported_with(filtered_port), NO_REPORTS);
        assert_eq!(reported_with(mac_still_active), NO_REPORTS);
        assert_eq!(reported_with(mac_active_until_after_attempts), NO_REPORTS);
    }
}

#[test]
fn gateway_that_alternates_between_two_macs_is_not_blamed_for_dead_server() {
    for Family {
        gateway, remote, ..
    } in FAMILIES
    {
        let mut segment = Segment::with_resolved(gateway);
        for (mac, frames) in [(MAC_B, REQUEST), (MAC_A, REPLY), (MAC_B, REQUEST)] {
            segment.send(ip(gateway), mac, Some("eth1"), frames);
            segment.advance_periods(1);
        }
        segment.add_bindings(gateway, MAC_B, SOURCE_AND_BLUE);
        let to_requester = |destination: &mut Destination| {
            destination.all.mac = MAC_B;
            destination.all.silent_since = None;
        };
        assert_eq!(
            segment.silent_after_attempts(remote, to_requester),
            NO_REPORTS
        );
    }
}

#[test]
fn single_family_gateway_outage_is_reported_when_probe_fails() {
    for Family {
        gateway, remote, ..
    } in FAMILIES
    {
        let mut segment = Segment::with_resolved(gateway);
        segment.request(ip(gateway));
        assert_eq!(
            segment.silent_after_attempts(remote, mac_still_active),
            [gateway]
        );
    }
}

#[test]
fn failed_probe_disambiguates_next_hops_sharing_a_mac() {
    for Family {
        // Reuse the host's address as a second next hop.
        host: second,
        gateway: first,
        remote,
    } in FAMILIES
    {
        let mut segment = Segment::with_resolved(first);
        let on_link = OnLink::new(segment.group.on_link.networks(), [first, second].map(ip));
        segment.group.on_link = Arc::new(on_link);
        segment.add_bindings(second, MAC_A, SOURCE_AND_BLUE);
        segment.request(ip(second));
        assert_eq!(
            segment.silent_after_attempts(remote, previously_open_port),
            [second]
        );
    }
}

#[test]
fn forwarding_gateway_is_not_reported_for_dropping_pings() {
    for Family {
        gateway, remote, ..
    } in FAMILIES
    {
        for (mac, expected) in [(MAC_A, &NO_REPORTS[..]), (MAC_B, &[gateway])] {
            let mut segment = Segment::with_resolved(gateway);
            let first = segment.now.at;
            let last = segment.now.at.after(2 * PERIOD_MS);
            segment.advance_periods(1);
            let reading = vec![
                unanswered(gateway, first, last),
                answered(remote, mac, last),
            ];
            assert_eq!(segment.silent_after_reading(reading), expected);
        }
    }
}
