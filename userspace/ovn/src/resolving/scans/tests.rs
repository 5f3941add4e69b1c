//! Tests which routers get a rate limit for their ARP requests.

use super::*;
use crate::{
    fixtures::{Network, Node},
    model::{
        masquerade::Masquerade,
        topology::{Incumbents, OnLink, build},
    },
};

const PRESENT: [u8; 4] = [10, 0, 0, 1];
const ABSENT: [u8; 4] = [10, 0, 0, 2];

/// Sends `requests`, given as (router, requests per second, target), for `seconds`.
/// Returns the routers that are limited at the end.
fn limited_after(
    scanners: &mut Scanners,
    seconds: u32,
    requests: &[(&str, usize, [u8; 4])],
) -> Vec<String> {
    let mut limited = Routers::new();
    for _ in 0..seconds {
        for (router, times, ip) in requests {
            for _ in 0..*times {
                scanners.request(&(*router).into(), (*ip).into());
            }
        }
        limited = scanners.tick(|ip| ip == IpAddr::from(PRESENT));
    }
    limited.iter().map(ToString::to_string).collect()
}

#[test]
fn only_the_router_that_keeps_sending_unanswered_requests_is_limited() {
    let scanners = &mut Scanners::default();
    let requests = [("a", 21, ABSENT), ("b", 4, ABSENT), ("c", 50, PRESENT)];
    assert!(limited_after(scanners, 2, &requests).is_empty());
    assert!(limited_after(scanners, 10, &[]).is_empty());
    assert!(limited_after(scanners, 2, &requests).is_empty());
    // A short pause does not hide the scan.
    assert!(limited_after(scanners, 9, &[]).is_empty());
    assert_eq!(limited_after(scanners, 3, &requests), ["a"]);
}

#[test]
fn routers_that_share_a_scan_are_limited_and_one_that_leaves_room_is_not() {
    let scanners = &mut Scanners::default();
    assert!(limited_after(scanners, 60, &[("a", 12, ABSENT)]).is_empty());
    let both = [("a", 12, ABSENT), ("b", 13, ABSENT)];
    assert_eq!(limited_after(scanners, 5, &both), ["a", "b"]);
}

#[test]
fn a_limit_lasts_while_it_is_used_up_and_five_minutes_more() {
    let scanners = &mut Scanners::default();
    limited_after(scanners, 5, &[("a", 25, ABSENT)]);
    assert_eq!(limited_after(scanners, 1_000, &[("a", 5, ABSENT)]), ["a"]);
    assert!(scanners.is_saturated("a"));
    assert_eq!(limited_after(scanners, 295, &[("a", 1, ABSENT)]), ["a"]);
    assert!(!scanners.is_saturated("a"));
    assert!(limited_after(scanners, 5, &[("a", 1, ABSENT)]).is_empty());
}

/// Counts the limited routers if each of 500 sends `rate` unanswered requests a second.
fn limited_of_many(rate: usize) -> usize {
    let names: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    let requests: Vec<_> = names.iter().map(|name| (&**name, rate, ABSENT)).collect();
    limited_after(&mut Scanners::default(), 20, &requests).len()
}

#[test]
fn routers_that_stay_within_the_rate_get_no_limit_however_many_they_are() {
    assert_eq!(limited_of_many(RATE.into()), 0);
}

#[test]
fn few_routers_are_limited_if_all_scan() {
    assert_eq!(limited_of_many(10), MAX_ROUTERS);
}

#[test]
fn a_burst_during_another_routers_scan_gets_no_limit() {
    let scanners = &mut Scanners::default();
    limited_after(scanners, 1, &[("a", 20, ABSENT), ("b", 64, ABSENT)]);
    assert_eq!(limited_after(scanners, 20, &[("a", 20, ABSENT)]), ["a"]);
}

#[test]
fn requests_that_are_answered_late_are_no_scan() {
    let scanners = &mut Scanners::default();
    assert!(limited_after(scanners, 4, &[("a", 25, ABSENT)]).is_empty());
    assert!(scanners.tick(|_| true).is_empty());
    assert!(limited_after(scanners, 20, &[]).is_empty());
}

#[test]
fn the_requests_that_a_late_tick_finds_are_spread_over_its_time() {
    let scanners = &mut Scanners::default();
    for _ in 0..20 {
        for _ in 0..20 {
            scanners.request(&"a".into(), ABSENT.into());
        }
        let limited = scanners.tick_after(Duration::from_secs(10), |_| false);
        assert!(limited.is_empty());
    }
}

#[test]
fn neighbor_solicitations_do_not_count() {
    let scanners = &mut Scanners::default();
    for _ in 0..20 {
        for _ in 0..50 {
            scanners.request(&"a".into(), "fd00::9".parse().unwrap());
        }
        assert!(scanners.tick(|_| false).is_empty());
    }
}

#[test]
fn only_real_ipv4_next_hops_are_resolved_by_broadcast_from_the_nodes_address() {
    let mut node = Node::default();
    node.map("physnet", "breth0");
    node.bridge("breth0", "eth0", &[]);
    node.network(&Network::default_network());
    let mut group = build(&node.rows(), &Incumbents::new()).groups.remove(0);
    let next_hops = ["10.0.0.1", "169.254.0.4", "fd00::1"].map(|text| text.parse().unwrap());
    group.on_link = Arc::new(OnLink::new([], next_hops));
    group.node_addresses = vec![[10, 0, 0, 3].into()];
    let [request] = &*next_hop_requests(&group, &Masquerade::default()) else {
        panic!("expected exactly one request");
    };
    assert_eq!(request[..6], [0xff; 6]);
    assert_eq!(request[28..32], [10, 0, 0, 3]);
    assert_eq!(request[38..42], [10, 0, 0, 1]);
}
