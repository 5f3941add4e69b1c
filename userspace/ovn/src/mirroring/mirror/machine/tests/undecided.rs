//! Tests that the mirror spreads no MAC if the rows disagree when steering starts or resumes.

use super::*;
use crate::neighbours::View;

const IP: &str = "192.0.2.1";
const FOLLOWERS: [&str; 3] = ["a", "b", "rowless"];
const PENDING: Decision = Decision::Pending {
    mac: MAC_A,
    is_shared: true,
};

fn ip() -> IpAddr {
    IP.parse().unwrap()
}

/// Starts a mirror after a failover to `MAC_B` that only the follower `b` has seen.
fn start_after_failover(members: BuildGroup) -> Harness {
    let mut harness = Harness::new(members("src", &FOLLOWERS));
    for (port, mac) in [("src", MAC_A), ("a", MAC_A), ("b", MAC_B)] {
        harness.learn(port, IP, mac);
    }
    harness.mirror.on_synced(harness.now);
    harness
}

/// Returns a mirror that has given all followers `MAC_A`.
fn start_with_equal_rows() -> Harness {
    let mut harness = Harness::synced(members_in_auto_mode("src", &["a", "b"]));
    harness.learn("src", IP, MAC_A);
    harness.commit_all();
    harness
}

#[track_caller]
fn assert_left_alone(harness: &mut Harness) {
    assert_eq!(harness.commit_all(), []);
    assert!(harness.mirror.undecided_addresses().eq([ip()]));
}

#[track_caller]
fn assert_all_get(harness: &mut Harness, mac: Mac) {
    harness.commit_all();
    for port in ["src", "a", "b", "rowless"] {
        assert_eq!(harness.row(port, IP).unwrap().mac, Some(mac), "{port}");
    }
    assert_eq!(harness.mirror.undecided_addresses().count(), 0);
}

#[test]
fn rows_that_disagree_at_the_start_outlast_refreshes_and_comparisons() {
    for members in BOTH_MODES {
        let mut harness = start_after_failover(members);
        for _ in 0..4 {
            assert_left_alone(&mut harness);
            harness.advance_ms(OVN_REFRESH_MS);
            harness.learn("src", IP, MAC_A);
            harness.learn("b", IP, MAC_B);
        }
        assert_eq!(harness.mirror.macs_in_use(ip()), [MAC_A, MAC_B].into());
        assert_eq!(harness.mirror.status(harness.now).lag_ms, None);
    }
}

#[test]
fn follower_without_a_row_resolves_an_undecided_address_itself() {
    let mut harness = start_after_failover(members_in_auto_mode);
    let pairs_in_use = [("rowless".into(), ip())];
    harness
        .mirror
        .set_shared_lookup(Some(&pairs_in_use), harness.now);
    assert_eq!(harness.mirror.shared_mac(ip()), None);
    assert!(harness.mirror.lookup_exceptions().eq([(ip(), None)]));
    assert_eq!(harness.request("rowless", IP), None);
    assert_left_alone(&mut harness);
}

#[test]
fn replies_to_followers_are_not_checked_against_the_sources_mac() {
    let harness = start_after_failover(members_in_auto_mode);
    assert!(!harness.mirror.is_extra_request("rowless", ip()));
    assert!(!harness.mirror.has_current_row("a", ip()));
}

#[test]
fn kept_row_stays_current_if_a_reply_reaches_the_sources_row_before_its_request_is_seen() {
    let split = Decision::Split {
        followers: MAC_A,
        source: MAC_B,
    };
    for (decision, is_current) in [
        (Decision::Keep(MAC_A), true),
        (PENDING, true),
        (split, false),
    ] {
        let mut harness = start_with_equal_rows();
        harness.learn("a", IP, MAC_A);
        harness.mirror.follow(ip(), Some(decision), harness.now);
        harness.learn("src", IP, MAC_B);
        let found = harness.mirror.has_current_row("a", ip());
        assert_eq!(found, is_current, "{decision:?}");
    }
}

#[test]
fn stray_frame_from_a_followers_mac_does_not_defend_the_sources() {
    let mut harness = start_after_failover(members_in_auto_mode);
    let stray = Event::Stray(MAC_B, Stray::UnicastNs);
    harness
        .neighbours
        .on_event(ip(), stray, &harness.mirror, harness.now.at);
    assert_left_alone(&mut harness);
    assert_eq!(harness.probes, []);
}

#[test]
fn decision_for_either_mac_reaches_all_routers() {
    for members in BOTH_MODES {
        for mac in [MAC_A, MAC_B] {
            for decision in [Decision::Use(mac), Decision::Keep(mac)] {
                let mut harness = start_after_failover(members);
                assert_left_alone(&mut harness);
                harness.mirror.follow(ip(), Some(decision), harness.now);
                assert_all_get(&mut harness, mac);
            }
        }
    }
}

#[test]
fn probe_that_ends_without_a_decision_leaves_the_rows() {
    let mut harness = start_after_failover(members_in_auto_mode);
    for decision in [Some(PENDING), None] {
        harness.mirror.follow(ip(), decision, harness.now);
        assert!(harness.mirror.lookup_exceptions().eq([(ip(), None)]));
        assert_left_alone(&mut harness);
    }
}

#[test]
fn mac_that_the_source_learns_later_reaches_all_routers() {
    let mut harness = start_after_failover(members_in_auto_mode);
    assert_left_alone(&mut harness);
    harness.learn("src", IP, MAC_B);
    assert_all_get(&mut harness, MAC_B);
}

#[test]
fn copying_resumes_once_the_rows_agree() {
    let mut harness = start_after_failover(members_in_auto_mode);
    assert_left_alone(&mut harness);
    harness.delete("b", IP);
    harness.advance_ms(REINSERT_WAIT_MS);
    assert_all_get(&mut harness, MAC_A);
}

#[test]
fn address_is_forgotten_with_the_follower_that_disagrees() {
    let mut harness = start_after_failover(members_in_auto_mode);
    let without_b = members_in_auto_mode("src", &["a", "rowless"]);
    harness.mirror.set_group(without_b, harness.now);
    assert_eq!(harness.mirror.undecided_addresses().count(), 0);
}

#[test]
fn unusable_mac_is_corrected_at_the_start() {
    for mac in [None, Some(Mac::BROADCAST)] {
        let mut harness = Harness::new(members_in_auto_mode("src", &FOLLOWERS));
        harness.learn("src", IP, MAC_A);
        harness.put_row("a", IP, mac, START_WALL_MS);
        harness.mirror.on_synced(harness.now);
        assert_all_get(&mut harness, MAC_A);
    }
}

#[test]
fn rows_that_disagree_after_a_reconnection_are_left() {
    for port in ["src", "b"] {
        let mut harness = start_with_equal_rows();
        harness.mirror.on_disconnect();
        harness.learn(port, IP, MAC_B);
        harness.mirror.on_synced(harness.now);
        assert_left_alone(&mut harness);
    }
}

#[test]
fn decision_from_before_a_reconnection_still_reaches_the_followers() {
    let mut harness = start_with_equal_rows();
    harness.mirror.on_disconnect();
    let decision = Some(Decision::Use(MAC_B));
    harness.mirror.follow(ip(), decision, harness.now);
    harness.learn("src", IP, MAC_B);
    harness.mirror.on_synced(harness.now);
    harness.commit_all();
    harness.assert_mirrored(IP, "src", &["a", "b"]);
}

#[test]
fn rows_that_diverge_during_a_suspension_are_left() {
    for port in ["src", "b"] {
        let mut harness = start_with_equal_rows();
        harness.mirror.set_suspended(true);
        harness.learn(port, IP, MAC_B);
        assert_left_alone(&mut harness);
        harness.mirror.set_suspended(false);
        assert_left_alone(&mut harness);
    }
}

#[test]
fn new_source_does_not_overrule_the_followers() {
    let mut harness = start_with_equal_rows();
    harness.learn("b", IP, MAC_B);
    let members = members_in_auto_mode("b", &["a"]);
    harness.mirror.set_group(members, harness.now);
    assert_left_alone(&mut harness);
}
