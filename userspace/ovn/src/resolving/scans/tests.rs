//! Tests for scan detection, rate limit expiry and next-hop requests.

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
fn only_persistent_scanner_is_limited() {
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
fn routers_are_limited_only_when_combined_rate_overloads_meter() {
    let scanners = &mut Scanners::default();
    assert!(limited_after(scanners, 60, &[("a", 12, ABSENT)]).is_empty());
    let both = [("a", 12, ABSENT), ("b", 13, ABSENT)];
    assert_eq!(limited_after(scanners, 5, &both), ["a", "b"]);
}

#[test]
fn limit_expires_five_minutes_after_last_saturation() {
    let scanners = &mut Scanners::default();
    limited_after(scanners, 5, &[("a", 25, ABSENT)]);
    assert_eq!(limited_after(scanners, 1_000, &[("a", 5, ABSENT)]), ["a"]);
    assert!(scanners.is_saturated("a"));
    assert_eq!(limited_after(scanners, 295, &[("a", 1, ABSENT)]), ["a"]);
    assert!(!scanners.is_saturated("a"));
    assert!(limited_after(scanners, 5, &[("a", 1, ABSENT)]).is_empty());
}

/// Returns how many of 500 routers are limited when each sends `rate` unanswered requests per
/// second.
fn count_limited_at_rate(rate: usize) -> usize {
    let names: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    let requests: Vec<_> = names.iter().map(|name| (&**name, rate, ABSENT)).collect();
    limited_after(&mut Scanners::default(), 20, &requests).len()
}

#[test]
fn routers_within_rate_are_never_limited() {
    assert_eq!(count_limited_at_rate(RATE.into()), 0);
}

#[test]
fn number_of_limited_routers_is_capped() {
    assert_eq!(count_limited_at_rate(10), MAX_ROUTERS);
}

#[test]
fn burst_during_unrelated_scan_is_not_limited() {
    let scanners = &mut Scanners::default();
    limited_after(scanners, 1, &[("a", 20, ABSENT), ("b", 64, ABSENT)]);
    assert_eq!(limited_after(scanners, 20, &[("a", 20, ABSENT)]), ["a"]);
}

#[test]
fn late_replies_do_not_trigger_limit() {
    let scanners = &mut Scanners::default();
    assert!(limited_after(scanners, 4, &[("a", 25, ABSENT)]).is_empty());
    assert!(scanners.tick(|_| true).is_empty());
    assert!(limited_after(scanners, 20, &[]).is_empty());
}

#[test]
fn late_tick_averages_requests_over_elapsed_time() {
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
fn neighbor_solicitations_are_ignored() {
    let scanners = &mut Scanners::default();
    for _ in 0..20 {
        for _ in 0..50 {
            scanners.request(&"a".into(), "fd00::9".parse().unwrap());
        }
        assert!(scanners.tick(|_| false).is_empty());
    }
}

#[test]
fn next_hop_requests_skip_ipv6_and_masquerade_addresses() {
    let mut node = Node::default();
    node.map("physnet", "breth0");
    node.bridge("breth0", "eth0", &[]);
    node.network(&Network::default_network());
    let mut group = build(&node.rows(), &Incumbents::new()).groups.remove(0);
    let next_hops = ["10.0.0.1", "169.254.0.4", "fd00::1"].map(|address| address.parse().unwrap());
    group.on_link = Arc::new(OnLink::new([], next_hops));
    group.node_addresses = vec![[10, 0, 0, 3].into()];
    let [request] = &*next_hop_requests(&group, &Masquerade::default()) else {
        panic!("expected exactly one request");
    };

    // Check the Ethernet destination, ARP sender IP and ARP target IP.
    assert_eq!(request[..6], [0xff; 6]);
    assert_eq!(request[28..32], [10, 0, 0, 3]);
    assert_eq!(request[38..42], [10, 0, 0, 1]);
}
