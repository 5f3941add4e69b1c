//! Tests the copies for followers from which the resolver has withheld a reply.

use neighsteer_common::ids::OfPort;

use super::{super::burst_copies::WAIT_MS, *};

const IP: &str = "10.0.0.1";

fn ofport() -> OfPort {
    OfPort::from_column(Some(3)).unwrap()
}

fn in_both_modes() -> [Harness; 2] {
    [Recipients::Askers, Recipients::AskersFirst].map(|recipients| {
        Harness::synced(GroupMembers {
            recipients,
            ..members("src", &["a", "b"])
        })
    })
}

/// Reports a request and its withheld reply. Returns whether the mirror accepts the copy.
fn withhold(harness: &mut Harness, port: &str, ip: &str) -> bool {
    harness.request(port, ip);
    let sender = (ip.parse().unwrap(), MAC_A);
    harness
        .mirror
        .accept_burst_copy(port, ofport(), sender, harness.now)
}

fn overdue_count(harness: &mut Harness) -> usize {
    harness.mirror.decline_overdue_copies(harness.now).len()
}

#[test]
fn only_the_follower_without_a_reply_gets_its_copy_at_once() {
    for mut harness in in_both_modes() {
        harness.request("a", IP);
        assert!(withhold(&mut harness, "b", IP));
        assert_eq!(harness.commit_all(), []);
        harness.learn("src", IP, MAC_A);
        assert_eq!(harness.commit_all(), [(Reason::Asked, 1)]);
        harness.assert_mirrored(IP, "src", &["b"]);
        harness.advance_ms(WAIT_MS);
        assert_eq!(overdue_count(&mut harness), 0);
    }
}

#[test]
fn burst_delays_the_copies_for_other_followers_only_on_a_large_node() {
    for (followers, delay_ms) in [(5, 50), (100, 200), (600, 1_000)] {
        let names: Vec<_> = (0..followers).map(|number| format!("f{number}")).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        let mut harness = Harness::synced(GroupMembers {
            recipients: Recipients::AskersFirst,
            ..members("src", &names)
        });
        assert!(withhold(&mut harness, "f0", IP));
        harness.learn("src", IP, MAC_A);
        assert_eq!(harness.commit_all(), [(Reason::Asked, 1)]);
        harness.advance_ms(delay_ms - 1);
        if delay_ms == 1_000 {
            // A burst that goes on does not extend the longest delay.
            assert!(withhold(&mut harness, "f0", "10.0.0.2"));
        }
        assert_eq!(harness.commit_all(), []);
        harness.advance_ms(1);
        harness.commit_all();
        harness.assert_mirrored(IP, "src", &names);
    }
}

#[test]
fn source_row_may_arrive_before_the_report() {
    for mut harness in in_both_modes() {
        harness.learn("src", IP, MAC_A);
        assert!(withhold(&mut harness, "a", IP));
        assert_eq!(harness.commit_all(), [(Reason::Asked, 1)]);
    }
}

#[test]
fn copy_is_declined_for_good_if_the_source_learns_too_late() {
    for mut harness in in_both_modes() {
        assert!(withhold(&mut harness, "a", IP));
        let deadline = harness.now.at.after(WAIT_MS);
        assert_eq!(harness.mirror.next_deadline(), Some(deadline));
        harness.advance_ms(WAIT_MS);
        assert_eq!(overdue_count(&mut harness), 1);
        harness.learn("src", IP, MAC_A);
        assert_eq!(harness.commit_all(), []);
    }
}

#[test]
fn copy_in_flight_is_declined_only_when_the_connection_ends() {
    for mut harness in in_both_modes() {
        assert!(withhold(&mut harness, "a", IP));
        harness.learn("src", IP, MAC_A);
        assert!(harness.take_batch().is_some());
        harness.advance_ms(WAIT_MS);
        assert_eq!(overdue_count(&mut harness), 0);
        harness.mirror.on_disconnect();
        assert_eq!(overdue_count(&mut harness), 1);
    }
}

#[test]
fn copy_is_declined_for_a_probe_an_old_row_another_mac_or_a_node() {
    let [probed, old, moved, node] = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4"];
    let mut group = members("src", &["a"]);
    group.node_ips = Arc::new([node.parse().unwrap()].into());
    let mut harness = Harness::in_auto_mode(group, None);
    harness.learn("a", probed, MAC_A);
    harness.learn("src", old, MAC_A);
    harness.advance_ms(10_000);
    harness.learn("src", moved, MAC_B);
    for ip in [probed, old, moved, node] {
        assert!(!withhold(&mut harness, "a", ip), "{ip}");
    }
}

#[test]
fn scan_gets_no_copies_beyond_its_own_row_limit() {
    let mut harness = Harness::in_auto_mode(members("src", &["a", "b"]), Some(5));
    for host in 1..=20 {
        let ip = format!("10.0.1.{host}");
        assert_eq!(withhold(&mut harness, "a", &ip), host <= 5, "{ip}");
        harness.learn("src", &ip, MAC_A);
        if host == 3 {
            assert_eq!(harness.commit_all(), [(Reason::Asked, 3)]);
        }
    }
    assert_eq!(harness.commit_all(), [(Reason::Asked, 2)]);
    assert!(withhold(&mut harness, "b", IP));
}

#[test]
fn follower_needs_no_reply_once_its_copy_has_been_sent() {
    let ip: std::net::IpAddr = IP.parse().unwrap();
    let accepts = |harness: &mut Harness| {
        harness
            .mirror
            .accept_started_copy("a", ofport(), ip, harness.now)
    };
    let [mut in_flight, mut committed] = [(); 2].map(|()| {
        let [_, mut harness] = in_both_modes();
        harness.learn("src", IP, MAC_A);
        assert_eq!(harness.mirror.take_newly_copied(), [ip]);
        assert!(!accepts(&mut harness));
        harness
    });
    in_flight.mirror.take_batch(in_flight.now).unwrap();
    assert!(accepts(&mut in_flight));

    committed.commit_all();
    assert!(accepts(&mut committed));
    committed.advance_ms(2_000);
    assert!(!accepts(&mut committed));
}
