//! Tests how a follower's own ARP request or NS affects the writes to its row and to other
//! followers.

use super::*;
use crate::model::topology::OnLink;

const IP: &str = "192.0.2.1";

fn with_recipients(recipients: Recipients, followers: &[&str]) -> Harness {
    Harness::synced(GroupMembers {
        recipients,
        ..members("src", followers)
    })
}

fn request(harness: &mut Harness, port: &str, ip: &str) {
    harness
        .mirror
        .request(port, ip.parse().unwrap(), false, harness.now);
}

/// Simulates OVN creating the row for a router that sent a request.
fn ovn_creates_row(harness: &mut Harness, port: &str) {
    harness.learn(port, IP, MAC_A);
}

#[test]
fn copies_wait_until_requester_has_its_row() {
    let mut harness = with_recipients(Recipients::AskersFirst, &["a", "b", "c"]);
    request(&mut harness, "b", IP);
    harness.advance(5);
    harness.learn("src", IP, MAC_A);
    assert_eq!(harness.settle(), []);
    ovn_creates_row(&mut harness, "b");
    let wait = harness
        .mirror
        .next_deadline()
        .unwrap()
        .since(harness.now.at);
    assert_eq!(wait, 50);
    harness.advance(wait);
    assert_eq!(harness.settle(), [(Reason::NewBinding, 2)]);
    assert_eq!(harness.mirror.counters.answer.count(), 1);
    assert_eq!(harness.mirror.status(harness.now).unanswered, 0);
}

#[test]
fn copy_does_not_race_with_delayed_request() {
    let mut harness = with_recipients(Recipients::AskersFirst, &["a", "b", "c"]);
    request(&mut harness, "a", IP);
    harness.learn("src", IP, MAC_A);
    harness.advance(200);
    assert_eq!(harness.settle(), []);
    request(&mut harness, "b", IP);
    ovn_creates_row(&mut harness, "a");
    harness.advance(200);
    assert_eq!(harness.settle(), []);
    ovn_creates_row(&mut harness, "b");
    assert_eq!(
        harness.mirror.next_deadline(),
        Some(harness.now.at.after(50))
    );
    harness.advance(50);
    assert_eq!(harness.settle(), [(Reason::NewBinding, 1)]);
}

#[test]
fn unanswered_request_only_delays_copies_for_same_address() {
    for (requested, delay) in [(IP, 500), ("192.0.2.9", 0)] {
        let mut harness = with_recipients(Recipients::AskersFirst, &["a", "b"]);
        request(&mut harness, "a", requested);
        harness.learn("src", IP, MAC_A);
        let start = harness.now.at;
        while harness.settle().is_empty() {
            harness.advance(
                harness
                    .mirror
                    .next_deadline()
                    .unwrap()
                    .since(harness.now.at),
            );
        }
        assert!(harness.row("b", IP).is_some());
        assert_eq!(harness.now.at.since(start), delay);
    }
}

/// Simulates OVN's meter dropping the reply.
#[test]
fn requester_receives_copy_if_ovn_creates_no_row() {
    let mut harness = with_recipients(Recipients::AskersFirst, &["a"]);
    request(&mut harness, "a", IP);
    harness.learn("src", IP, MAC_A);
    harness.advance(1_999);
    assert_eq!(harness.settle(), []);

    // A repeated request does not extend the deadline.
    request(&mut harness, "a", IP);
    harness.advance(1);
    assert_eq!(harness.settle(), [(Reason::Asked, 1)]);
}

/// The host may come back with another MAC.
#[test]
fn unanswered_request_is_not_served_from_old_source_row() {
    let mut harness = with_recipients(Recipients::Askers, &["a"]);
    harness.learn("src", IP, MAC_A);
    request(&mut harness, "a", IP);
    for _ in 0..10 {
        harness.advance(500);
        assert_eq!(harness.settle(), []);
    }
    assert_eq!(harness.mirror.take_resolved(), BTreeMap::new());
}

#[test]
fn resolved_neighbour_is_reported_only_if_awaited() {
    let mut harness = with_recipients(Recipients::Askers, &["a"]);
    request(&mut harness, "a", IP);
    harness.learn("src", IP, MAC_A);
    harness.learn("src", "192.0.2.2", MAC_B);
    let resolved = [(IP.parse().unwrap(), MAC_A)].into();
    assert_eq!(harness.mirror.take_resolved(), resolved);
    assert_eq!(harness.mirror.take_resolved(), BTreeMap::new());
}

#[test]
fn stale_followers_need_announcement_if_source_lacks_row() {
    let mut harness = with_recipients(Recipients::Askers, &["a", "b", "c"]);
    harness.learn("a", IP, MAC_A);
    harness.learn("b", IP, MAC_B);
    harness.learn("elsewhere", IP, MAC_A);
    let stale_ports = |harness: &Harness| {
        harness
            .mirror
            .contradicted(IP.parse().unwrap(), MAC_B)
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    assert_eq!(stale_ports(&harness), ["a"]);
    harness.learn("src", IP, MAC_A);
    assert_eq!(stale_ports(&harness), Vec::<String>::new());
}

#[test]
fn broadcast_request_for_known_neighbour_is_probe() {
    let mut harness = with_recipients(Recipients::Askers, &["a"]);
    ovn_creates_row(&mut harness, "a");
    harness.advance(56_000);
    request(&mut harness, "a", IP);
    let counters = &harness.mirror.counters;
    assert_eq!((counters.probes, counters.questions), (1, 0));
}

#[test]
fn known_mac_is_returned_only_for_first_request() {
    let mut harness = with_recipients(Recipients::Askers, &["a", "b"]);
    let request = |harness: &mut Harness, port| {
        let ip = IP.parse().unwrap();
        harness.mirror.request(port, ip, false, harness.now)
    };
    assert_eq!(request(&mut harness, "a"), None);
    harness.learn("src", IP, MAC_A);

    // The reply that reached the source is also on its way to the first router.
    assert_eq!(request(&mut harness, "a"), None);
    assert_eq!(request(&mut harness, "b"), Some(MAC_A));
    assert_eq!(request(&mut harness, "b"), None);
}

#[test]
fn request_is_not_tracked_if_row_arrived_first() {
    let mut harness = with_recipients(Recipients::Askers, &["a"]);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "a");
    request(&mut harness, "a", IP);
    assert_eq!(harness.mirror.counters.answer.count(), 1);
    assert_eq!(harness.mirror.status(harness.now).unanswered, 0);
}

/// OVN creates the row from the reply that the neighbour sends once it is up.
#[test]
fn long_pending_request_does_not_cause_duplicate_insert() {
    let mut harness = with_recipients(Recipients::AskersFirst, &["a"]);
    for _ in 0..5 {
        request(&mut harness, "a", IP);
        harness.advance(1_000);
    }
    harness.learn("src", IP, MAC_A);
    assert_eq!(harness.settle(), []);
    harness.advance(1_999);
    assert_eq!(harness.settle(), []);
    harness.advance(1);
    assert_eq!(harness.settle(), [(Reason::Asked, 1)]);
}

#[test]
fn dead_neighbour_delays_others_by_at_most_two_seconds() {
    let mut harness = with_recipients(Recipients::AskersFirst, &["a", "b"]);
    for _ in 0..=40 {
        request(&mut harness, "a", "192.0.2.9");
        harness.advance(50);
    }
    harness.advance(50);
    request(&mut harness, "a", "192.0.2.9");
    harness.learn("src", IP, MAC_A);
    assert_eq!(harness.settle(), [(Reason::NewBinding, 2)]);
}

#[test]
fn asked_mode_corrects_rows_but_never_inserts() {
    let mut harness = with_recipients(Recipients::Askers, &["a", "b", "c"]);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "b");
    harness.advance(200_000);
    assert_eq!(harness.settle(), []);
    harness.learn("src", IP, MAC_A);
    harness.advance(200);

    // OVN refreshes the row for as long as it is in use.
    assert_eq!(harness.settle(), []);
    harness.learn("src", IP, MAC_B);
    assert_eq!(harness.settle(), [(Reason::MacChange, 1)]);

    // An expired row is not inserted again until the router sends a request.
    harness.delete("b", IP);
    harness.advance(60_000);
    assert_eq!(harness.settle(), []);
}

#[test]
fn resolving_one_neighbour_does_not_copy_others() {
    let mut harness = with_recipients(Recipients::Askers, &["a", "b"]);
    harness.learn("src", "192.0.2.2", MAC_B);
    request(&mut harness, "b", IP);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "b");
    harness.learn("src", "192.0.2.3", MAC_B);
    harness.advance(60_000);
    assert_eq!(harness.settle(), []);
}

#[test]
fn asked_mode_still_copies_next_hops() {
    let mut harness = Harness::synced(GroupMembers {
        recipients: Recipients::Askers,
        on_link: Arc::new(OnLink::new([], [IP.parse().unwrap()])),
        ..members("src", &["a", "b"])
    });
    harness.learn("src", IP, MAC_A);
    harness.advance(200);
    assert_eq!(harness.settle(), [(Reason::NewBinding, 2)]);
}

#[test]
fn move_is_applied_immediately_after_source_relearns_neighbour() {
    let mut harness = with_recipients(Recipients::Askers, &["a", "b"]);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "b");
    harness.delete("src", IP);
    request(&mut harness, "a", "192.0.2.9");
    harness.learn("src", IP, MAC_B);
    assert_eq!(harness.settle(), [(Reason::MacChange, 1)]);
}

#[test]
fn on_demand_node_is_not_mirrored() {
    let mut harness = Harness::synced(GroupMembers {
        nodes: Arc::new([IP.parse().unwrap()].into()),
        recipients: Recipients::AskersFirst,
        ..members("src", &["a", "b"])
    });
    harness.learn("src", IP, MAC_A);
    harness.learn("src", "192.0.2.9", MAC_A);
    harness.advance(200);
    assert_eq!(harness.settle(), [(Reason::NewBinding, 2)]);
    assert_eq!(harness.row("a", IP), None);
}

#[test]
fn probes_and_non_follower_requests_are_not_tracked() {
    let mut harness = with_recipients(Recipients::Askers, &["a"]);
    for port in ["src", "elsewhere"] {
        request(&mut harness, port, IP);
    }
    harness
        .mirror
        .request("a", IP.parse().unwrap(), true, harness.now);
    assert_eq!(harness.mirror.status(harness.now).unanswered, 0);
}

#[test]
fn blocked_mirror_drops_work_for_addresses_without_rows() {
    let mut harness = Harness::synced(members("source", &["follower"]));
    let absent = "10.0.0.1".parse().unwrap();
    harness
        .mirror
        .request("follower", absent, false, harness.now);
    harness.learn("source", "10.0.0.2", MAC_A);
    harness.learn("source", "10.0.0.3", MAC_B);
    harness.delete("source", "10.0.0.2");
    harness.advance(60_000);
    let mirror = &mut harness.mirror;
    mirror.purge_while_blocked(harness.now);
    assert_eq!(
        (mirror.requests.len(), mirror.wakes.next_deadline()),
        (0, None)
    );
    assert_eq!(
        (mirror.queue.len(Lane::Urgent), mirror.pending_copies.len()),
        (1, 1)
    );
    assert_eq!(mirror.take_batch(harness.now).unwrap().operations.len(), 1);
}
