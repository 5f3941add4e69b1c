//! Tests for scan detection, rate limit expiry and next-hop requests.

use super::*;
use crate::{
    fixtures::{Network, Node},
    model::{
        masquerade::Masquerade,
        topology::{Incumbents as PreviousSources, OnLink, build},
    },
};

impl Scanners {
    /// Advances by one second.
    pub(crate) fn tick(&mut self, has_answered: impl Fn(IpAddr) -> bool) -> Routers {
        self.tick_after(Duration::from_secs(1), has_answered)
    }
}

const LIVE_HOST: [u8; 4] = [10, 0, 0, 1];
const DEAD_HOST: [u8; 4] = [10, 0, 0, 2];
const NO_TRAFFIC: &[Traffic<'_>] = &[];

const fn none_answered(_: IpAddr) -> bool {
    false
}

/// A steady stream of ARP requests from one router.
struct Traffic<'a> {
    router: &'a str,
    per_second: usize,
    target: [u8; 4],
}

fn unanswered_per_sec(router: &str, per_second: usize) -> Traffic<'_> {
    Traffic {
        router,
        per_second,
        target: DEAD_HOST,
    }
}

/// Sends `requests` for `seconds`, and returns the routers that are limited at the end.
fn limited_after_secs(
    scanners: &mut Scanners,
    seconds: u32,
    requests: &[Traffic<'_>],
) -> Vec<String> {
    let mut limited = Routers::new();
    for _ in 0..seconds {
        for traffic in requests {
            for _ in 0..traffic.per_second {
                scanners.request(&traffic.router.into(), traffic.target.into());
            }
        }
        limited = scanners.tick(|ip| ip == IpAddr::from(LIVE_HOST));
    }
    limited.iter().map(ToString::to_string).collect()
}

#[test]
fn only_persistent_scanner_is_limited() {
    let scanners = &mut Scanners::default();
    let requests = [
        unanswered_per_sec("a", 21),
        unanswered_per_sec("b", 4),
        Traffic {
            router: "c",
            per_second: 50,
            target: LIVE_HOST,
        },
    ];
    // Two short bursts, too far apart to add up within the detection window.
    assert!(limited_after_secs(scanners, 2, &requests).is_empty());
    assert!(limited_after_secs(scanners, 10, NO_TRAFFIC).is_empty());
    assert!(limited_after_secs(scanners, 2, &requests).is_empty());

    // A short pause does not hide the scan.
    assert!(limited_after_secs(scanners, 9, NO_TRAFFIC).is_empty());
    assert_eq!(limited_after_secs(scanners, 3, &requests), ["a"]);
}

#[test]
fn routers_are_limited_only_when_combined_rate_overloads_meter() {
    let scanners = &mut Scanners::default();
    assert!(limited_after_secs(scanners, 60, &[unanswered_per_sec("a", 12)]).is_empty());
    let both = [unanswered_per_sec("a", 12), unanswered_per_sec("b", 13)];
    assert_eq!(limited_after_secs(scanners, 5, &both), ["a", "b"]);
}

#[test]
fn limit_expires_five_minutes_after_router_last_reached_it() {
    let scanners = &mut Scanners::default();
    limited_after_secs(scanners, 5, &[unanswered_per_sec("a", 25)]);
    assert_eq!(
        limited_after_secs(scanners, 1_000, &[unanswered_per_sec("a", 5)]),
        ["a"]
    );
    assert!(scanners.is_saturated("a"));
    assert_eq!(
        limited_after_secs(scanners, 295, &[unanswered_per_sec("a", 1)]),
        ["a"]
    );
    assert!(!scanners.is_saturated("a"));
    assert!(limited_after_secs(scanners, 5, &[unanswered_per_sec("a", 1)]).is_empty());
}

/// Returns how many of 500 routers are limited when each sends `rate` unanswered requests per
/// second.
fn count_limited_at_rate(rate: usize) -> usize {
    let names: Vec<_> = (0..500).map(|number| number.to_string()).collect();
    let requests: Vec<_> = names
        .iter()
        .map(|name| unanswered_per_sec(name, rate))
        .collect();
    limited_after_secs(&mut Scanners::default(), 20, &requests).len()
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
    limited_after_secs(
        scanners,
        1,
        &[unanswered_per_sec("a", 20), unanswered_per_sec("b", 64)],
    );
    assert_eq!(
        limited_after_secs(scanners, 20, &[unanswered_per_sec("a", 20)]),
        ["a"]
    );
}

#[test]
fn late_replies_do_not_trigger_limit() {
    let scanners = &mut Scanners::default();
    assert!(limited_after_secs(scanners, 4, &[unanswered_per_sec("a", 25)]).is_empty());
    let all_answered = |_| true;
    assert!(scanners.tick(all_answered).is_empty());
    assert!(limited_after_secs(scanners, 20, NO_TRAFFIC).is_empty());
}

#[test]
fn late_tick_averages_requests_over_elapsed_time() {
    let scanners = &mut Scanners::default();
    for _ in 0..20 {
        for _ in 0..20 {
            scanners.request(&"a".into(), DEAD_HOST.into());
        }
        let limited = scanners.tick_after(Duration::from_secs(10), none_answered);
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
        assert!(scanners.tick(none_answered).is_empty());
    }
}

#[test]
fn next_hop_requests_skip_ipv6_and_masquerade_addresses() {
    let mut node = Node::default();
    node.add_bridge_mapping("physnet", "breth0");
    node.add_bridge("breth0", "eth0", &[]);
    node.add_network(&Network::default_network());
    let mut group = build(&node.rows(), &PreviousSources::new())
        .groups
        .remove(0);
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
