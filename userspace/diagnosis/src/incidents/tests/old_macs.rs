//! Tests that an old MAC raises no incident if no traffic depends on it.

use neighsteer_ovn::mirroring::statics::WantedBinding;

use super::*;

#[test]
fn rows_for_an_egress_ip_that_has_come_to_this_node_raise_no_incident() {
    for address in ["172.18.0.60", "fd00:18::60"] {
        let mut segment = Segment::new();
        segment.reply(address, MAC_A);
        segment.add_bindings(address, MAC_A, ALL_ROUTERS);
        segment.advance_periods(10);
        segment.send_from_node(ip(address), segment.group.bridge_mac, ANNOUNCEMENT);
        assert_eq!(segment.advance_periods(10), []);
    }
}

#[test]
fn hosts_entry_for_a_link_local_address_that_is_no_next_hop_raises_no_incident() {
    let mut segment = Segment::new();
    segment.kernel_neighbours.insert(ip("fe80::9"), MAC_B);
    segment.send(ip("fe80::9"), MAC_A, Some("eth1"), REQUEST);
    assert_eq!(segment.advance_periods(10), []);
}

#[test]
fn stale_node_object_is_reported_only_with_static_bindings() {
    let steering = AgentMode::Steering {
        limits_scans: false,
    };
    for (mode, strategy, incidents) in [
        (AgentMode::Observing, Strategy::Static, 0),
        (steering, Strategy::Asked, 0),
        (steering, Strategy::Static, 1),
        (AgentMode::StandingDown, Strategy::Asked, 1),
    ] {
        let mut segment = Segment::new();
        segment.mode = mode;
        segment.strategy = Some(strategy);
        let node_macs = segment.node_macs.get_or_insert_default();
        node_macs
            .bindings
            .insert(ip("172.18.0.9"), WantedBinding::Binding(MAC_B));
        segment.reply("172.18.0.9", MAC_A);
        assert_eq!(
            segment.advance_periods(10).len(),
            incidents,
            "{mode:?}, {strategy:?}"
        );
    }
}

#[test]
fn unanswered_requests_count_only_against_a_next_hop_that_does_not_forward() {
    // OVN's few probes come long after the last reply, and the host's many requests soon after it.
    for (is_forwarding, periods_since_reply, requests) in
        [(true, 19, 1), (false, 19, 1), (true, 1, 3), (false, 1, 3)]
    {
        let mut group = Segment::new().group;
        group.on_link = Arc::new(OnLink::new(
            ["172.18.0.0/16".parse().unwrap()],
            [ip("172.18.0.1")],
        ));
        let mut segment = Segment::from_group(group);
        segment.is_local_gateway = true;
        segment.reply("172.18.0.1", MAC_A);
        segment.add_bindings("172.18.0.1", MAC_A, ALL_ROUTERS);
        segment.advance_periods(periods_since_reply);
        for _ in 0..ALL_ROUTERS {
            let now = segment.now.at;
            let answered = Attempts {
                address: ip("192.0.2.1"),
                mac: MAC_A,
                count: 0,
                first: now,
                last: now,
                has_answered: true,
                silent_since: None,
            };
            segment.attempts = is_forwarding.then_some(answered).into_iter().collect();
            segment.send_requests(ip("172.18.0.1"), requests);
            segment.advance_periods(1);
        }
        assert_eq!(segment.open_incidents().is_empty(), is_forwarding);
    }
}

#[test]
fn rows_for_a_link_local_address_are_stale_only_if_it_is_a_next_hop() {
    for next_hops in [vec![], vec![ip("fe80::9")]] {
        let mut segment = Segment::new();
        let subnets = ["fd00:18::/64".parse().unwrap()];
        segment.group.on_link = Arc::new(OnLink::new(subnets, next_hops.clone()));
        segment.add_bindings("fe80::9", MAC_B, ALL_ROUTERS);
        segment.host_sends("fe80::9", MAC_A, REQUEST);
        assert_eq!(segment.advance_periods(10).len(), next_hops.len());
    }
}
