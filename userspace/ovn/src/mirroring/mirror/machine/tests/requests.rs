//! Tests how a follower's own ARP request or NS affects the writes to its row and to other
//! followers.

use super::*;
use crate::model::topology::OnLink;

const IP: &str = "192.0.2.1";
/// All followers get copies, but only after the requesting router has its row.
const REQUESTER_FIRST: Recipients = Recipients::AskersFirst;
/// Followers resolve neighbours on demand, and only next hops are copied.
const ON_DEMAND: Recipients = Recipients::Askers;
/// The mirror wrote the requesting router's row because OVN did not create it in time.
const REQUEST_TIMED_OUT: Reason = Reason::Asked;

fn with_recipients(recipients: Recipients, followers: &[&str]) -> Harness {
    Harness::synced(GroupMembers {
        recipients,
        ..members("src", followers)
    })
}

fn ms_until_deadline(harness: &Harness) -> u64 {
    let deadline = harness.mirror.next_deadline().unwrap();
    deadline.since(harness.now.at)
}

/// Simulates OVN creating the row for a router that sent a request.
fn ovn_creates_row(harness: &mut Harness, port: &str) {
    harness.learn(port, IP, MAC_A);
}

#[test]
fn copies_wait_until_requester_has_its_row() {
    let mut harness = with_recipients(REQUESTER_FIRST, &["a", "b", "c"]);
    harness.request("b", IP);
    harness.advance_ms(5);
    harness.learn("src", IP, MAC_A);
    assert_eq!(harness.commit_all(), []);
    ovn_creates_row(&mut harness, "b");
    let wait = ms_until_deadline(&harness);
    // Copies wait for 50 ms after a requested row appears.
    assert_eq!(wait, 50);
    harness.advance_ms(wait);
    assert_eq!(harness.commit_all(), [(Reason::NewBinding, 2)]);
    let answered_requests = harness.mirror.counters.answer.count();
    assert_eq!(answered_requests, 1);
    assert_eq!(harness.mirror.status(harness.now).unanswered, 0);
}

#[test]
fn copy_does_not_race_with_delayed_request() {
    let mut harness = with_recipients(REQUESTER_FIRST, &["a", "b", "c"]);
    harness.request("a", IP);
    harness.learn("src", IP, MAC_A);
    harness.advance_ms(200);
    assert_eq!(harness.commit_all(), []);
    harness.request("b", IP);
    ovn_creates_row(&mut harness, "a");
    harness.advance_ms(200);
    assert_eq!(harness.commit_all(), []);
    ovn_creates_row(&mut harness, "b");
    assert_eq!(
        harness.mirror.next_deadline(),
        Some(harness.now.at.after(50))
    );
    harness.advance_ms(50);
    assert_eq!(harness.commit_all(), [(Reason::NewBinding, 1)]);
}

#[test]
fn unanswered_request_only_delays_copies_for_same_address() {
    for (requested, delay) in [(IP, 500), ("192.0.2.9", 0)] {
        let mut harness = with_recipients(REQUESTER_FIRST, &["a", "b"]);
        harness.request("a", requested);
        harness.learn("src", IP, MAC_A);
        let start = harness.now.at;
        while harness.commit_all().is_empty() {
            let wait = ms_until_deadline(&harness);
            harness.advance_ms(wait);
        }
        assert!(harness.row("b", IP).is_some());
        assert_eq!(harness.now.at.since(start), delay);
    }
}

/// Simulates OVN's meter dropping the reply.
#[test]
fn requester_receives_copy_if_ovn_creates_no_row() {
    let mut harness = with_recipients(REQUESTER_FIRST, &["a"]);
    harness.request("a", IP);
    harness.learn("src", IP, MAC_A);
    // OVN has two seconds to create the row.
    harness.advance_ms(1_999);
    assert_eq!(harness.commit_all(), []);

    // A repeated request does not extend the deadline.
    harness.request("a", IP);
    harness.advance_ms(1);
    assert_eq!(harness.commit_all(), [(REQUEST_TIMED_OUT, 1)]);
}

/// A host that does not reply may return with another MAC, so the source's row could be stale.
#[test]
fn unanswered_request_is_not_served_from_old_source_row() {
    let mut harness = with_recipients(ON_DEMAND, &["a"]);
    harness.learn("src", IP, MAC_A);
    harness.request("a", IP);
    for _ in 0..10 {
        harness.advance_ms(500);
        assert_eq!(harness.commit_all(), []);
    }
    assert_eq!(harness.mirror.take_resolved(), BTreeMap::new());
}

#[test]
fn resolved_neighbour_is_reported_only_if_awaited() {
    let mut harness = with_recipients(ON_DEMAND, &["a"]);
    harness.request("a", IP);
    harness.learn("src", IP, MAC_A);
    harness.learn("src", "192.0.2.2", MAC_B);
    let resolved = [(IP.parse().unwrap(), MAC_A)].into();
    assert_eq!(harness.mirror.take_resolved(), resolved);
    assert_eq!(harness.mirror.take_resolved(), BTreeMap::new());
}

#[test]
fn broadcast_request_for_known_neighbour_is_probe() {
    let mut harness = with_recipients(ON_DEMAND, &["a"]);
    ovn_creates_row(&mut harness, "a");
    harness.advance_ms(OVN_REFRESH_MS);
    harness.request("a", IP);
    let counters = &harness.mirror.counters;
    assert_eq!(counters.probes, 1);
    assert_eq!(counters.requests, 0);
}

#[test]
fn known_mac_is_returned_only_for_first_request() {
    let mut harness = with_recipients(ON_DEMAND, &["a", "b"]);

    assert_eq!(harness.request("a", IP), None);
    harness.learn("src", IP, MAC_A);

    // The reply that reached the source is also on its way to the first router.
    assert_eq!(harness.request("a", IP), None);
    assert_eq!(harness.request("b", IP), Some(MAC_A));
    assert_eq!(harness.request("b", IP), None);
}

#[test]
fn request_is_not_tracked_if_row_arrived_first() {
    let mut harness = with_recipients(ON_DEMAND, &["a"]);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "a");
    harness.request("a", IP);
    let answered_requests = harness.mirror.counters.answer.count();
    assert_eq!(answered_requests, 1);
    assert_eq!(harness.mirror.status(harness.now).unanswered, 0);
}

/// OVN creates the row from the reply that the neighbour sends once it is up.
#[test]
fn long_pending_request_does_not_cause_duplicate_insert() {
    let mut harness = with_recipients(REQUESTER_FIRST, &["a"]);
    for _ in 0..5 {
        harness.request("a", IP);
        harness.advance_ms(1_000);
    }
    harness.learn("src", IP, MAC_A);
    assert_eq!(harness.commit_all(), []);
    // OVN has two seconds to create the row.
    harness.advance_ms(1_999);
    assert_eq!(harness.commit_all(), []);
    harness.advance_ms(1);
    assert_eq!(harness.commit_all(), [(REQUEST_TIMED_OUT, 1)]);
}

#[test]
fn dead_neighbour_delays_others_by_at_most_two_seconds() {
    let mut harness = with_recipients(REQUESTER_FIRST, &["a", "b"]);
    // For just over two seconds, keep requesting a neighbour that never replies.
    for _ in 0..=40 {
        harness.request("a", "192.0.2.9");
        harness.advance_ms(50);
    }
    harness.advance_ms(50);
    harness.request("a", "192.0.2.9");
    harness.learn("src", IP, MAC_A);
    assert_eq!(harness.commit_all(), [(Reason::NewBinding, 2)]);
}

#[test]
fn on_demand_mode_corrects_rows_but_never_inserts() {
    let mut harness = with_recipients(ON_DEMAND, &["a", "b", "c"]);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "b");
    harness.advance_ms(200_000);
    assert_eq!(harness.commit_all(), []);
    harness.learn("src", IP, MAC_A);
    harness.advance_ms(200);

    // OVN refreshes the row for as long as it is in use.
    assert_eq!(harness.commit_all(), []);
    harness.learn("src", IP, MAC_B);
    assert_eq!(harness.commit_all(), [(Reason::MacChange, 1)]);

    // An expired row is not inserted again until the router sends a request.
    harness.delete("b", IP);
    harness.advance_ms(60_000);
    assert_eq!(harness.commit_all(), []);
}

#[test]
fn resolving_one_neighbour_does_not_copy_others() {
    let mut harness = with_recipients(ON_DEMAND, &["a", "b"]);
    harness.learn("src", "192.0.2.2", MAC_B);
    harness.request("b", IP);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "b");
    harness.learn("src", "192.0.2.3", MAC_B);
    harness.advance_ms(60_000);
    assert_eq!(harness.commit_all(), []);
}

#[test]
fn on_demand_mode_still_copies_next_hops() {
    let no_subnets = [];
    let next_hops = [IP.parse().unwrap()];
    let mut harness = Harness::synced(GroupMembers {
        recipients: ON_DEMAND,
        on_link: Arc::new(OnLink::new(no_subnets, next_hops)),
        ..members("src", &["a", "b"])
    });
    harness.learn("src", IP, MAC_A);
    harness.advance_ms(200);
    assert_eq!(harness.commit_all(), [(Reason::NewBinding, 2)]);
}

#[test]
fn move_is_applied_immediately_after_source_relearns_neighbour() {
    let mut harness = with_recipients(ON_DEMAND, &["a", "b"]);
    harness.learn("src", IP, MAC_A);
    ovn_creates_row(&mut harness, "b");
    harness.delete("src", IP);
    harness.request("a", "192.0.2.9");
    harness.learn("src", IP, MAC_B);
    assert_eq!(harness.commit_all(), [(Reason::MacChange, 1)]);
}

#[test]
fn node_ip_resolved_on_demand_is_not_mirrored() {
    let mut harness = Harness::synced(GroupMembers {
        nodes: Arc::new([IP.parse().unwrap()].into()),
        recipients: REQUESTER_FIRST,
        ..members("src", &["a", "b"])
    });
    harness.learn("src", IP, MAC_A);
    harness.learn("src", "192.0.2.9", MAC_A);
    harness.advance_ms(200);
    assert_eq!(harness.commit_all(), [(Reason::NewBinding, 2)]);
    assert_eq!(harness.row("a", IP), None);
}

#[test]
fn probes_and_non_follower_requests_are_not_tracked() {
    let mut harness = with_recipients(ON_DEMAND, &["a"]);
    for port in ["src", "elsewhere"] {
        harness.request(port, IP);
    }
    let is_probe = true;
    harness
        .mirror
        .request("a", IP.parse().unwrap(), is_probe, harness.now);
    assert_eq!(harness.mirror.status(harness.now).unanswered, 0);
}

#[test]
fn mirror_that_cannot_write_drops_work_for_addresses_without_rows() {
    let mut harness = Harness::synced(members("source", &["follower"]));
    harness.request("follower", "10.0.0.1");
    harness.learn("source", "10.0.0.2", MAC_A);
    harness.learn("source", "10.0.0.3", MAC_B);
    harness.delete("source", "10.0.0.2");
    harness.advance_ms(60_000);
    let mirror = &mut harness.mirror;
    mirror.purge_while_blocked(harness.now);
    assert_eq!(mirror.requests.len(), 0);
    assert_eq!(mirror.recheck_timers.next_deadline(), None);
    assert_eq!(mirror.queue.len(Lane::Urgent), 1);
    assert_eq!(mirror.pending_copies.len(), 1);
    assert_eq!(mirror.take_batch(harness.now).unwrap().operations.len(), 1);
}
