//! Routers that send requests for a neighbour, and others beside them.

use super::*;
use crate::model::topology::OnLink;

const IP: &str = "192.0.2.1";

fn with_recipients(recipients: Recipients, followers: &[&str]) -> Bench {
    Bench::synced(GroupMembers {
        recipients,
        ..members("src", followers)
    })
}

fn request(bench: &mut Bench, port: &str, ip: &str) {
    bench
        .mirror
        .request(port, ip.parse().unwrap(), false, bench.now);
}

/// OVN makes the row of a router that sends a request.
fn made_by_ovn(bench: &mut Bench, port: &str) {
    bench.learn(port, IP, MAC_A);
}

#[test]
fn a_router_with_a_pending_request_is_left_alone_and_the_others_follow_when_it_has_its_row() {
    let mut bench = with_recipients(Recipients::AskersFirst, &["a", "b", "c"]);
    request(&mut bench, "b", IP);
    bench.pass(5);
    bench.learn("src", IP, MAC_A);
    assert_eq!(bench.settle(), []);
    made_by_ovn(&mut bench, "b");
    let wait = bench.mirror.next_deadline().unwrap().since(bench.now.at);
    assert_eq!(wait, 50);
    bench.pass(wait);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
    assert_eq!(bench.mirror.counters.answer.count(), 1);
    assert_eq!(bench.mirror.status(bench.now).unanswered, 0);
}

#[test]
fn on_a_busy_node_no_copy_overtakes_a_request_that_is_still_on_its_way() {
    let mut bench = with_recipients(Recipients::AskersFirst, &["a", "b", "c"]);
    request(&mut bench, "a", IP);
    bench.learn("src", IP, MAC_A);
    bench.pass(200);
    assert_eq!(bench.settle(), []);
    request(&mut bench, "b", IP);
    made_by_ovn(&mut bench, "a");
    bench.pass(200);
    assert_eq!(bench.settle(), []);
    made_by_ovn(&mut bench, "b");
    assert_eq!(bench.mirror.next_deadline(), Some(bench.now.at.after(50)));
    bench.pass(50);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 1)]);
}

#[test]
fn a_router_that_learns_nothing_delays_the_others_by_half_a_second_and_a_scan_does_not() {
    for (requested, delay) in [(IP, 500), ("192.0.2.9", 0)] {
        let mut bench = with_recipients(Recipients::AskersFirst, &["a", "b"]);
        request(&mut bench, "a", requested);
        bench.learn("src", IP, MAC_A);
        let start = bench.now.at;
        while bench.settle().is_empty() {
            bench.pass(bench.mirror.next_deadline().unwrap().since(bench.now.at));
        }
        assert!(bench.row("b", IP).is_some());
        assert_eq!(bench.now.at.since(start), delay);
    }
}

/// As if OVN's meter has dropped the reply.
#[test]
fn a_router_that_has_learnt_nothing_gets_the_row_that_all_get() {
    let mut bench = with_recipients(Recipients::AskersFirst, &["a"]);
    request(&mut bench, "a", IP);
    bench.learn("src", IP, MAC_A);
    bench.pass(1_999);
    assert_eq!(bench.settle(), []);
    // A repeated request does not extend the deadline.
    request(&mut bench, "a", IP);
    bench.pass(1);
    assert_eq!(bench.settle(), [(Reason::Asked, 1)]);
}

/// The host may come back with another MAC.
#[test]
fn a_request_that_no_host_answers_gets_no_row_from_an_old_one_of_the_source() {
    let mut bench = with_recipients(Recipients::Askers, &["a"]);
    bench.learn("src", IP, MAC_A);
    request(&mut bench, "a", IP);
    for _ in 0..10 {
        bench.pass(500);
        assert_eq!(bench.settle(), []);
    }
    assert_eq!(bench.mirror.take_resolved(), BTreeMap::new());
}

#[test]
fn a_neighbour_that_the_source_learns_is_reported_if_a_follower_waits_for_it() {
    let mut bench = with_recipients(Recipients::Askers, &["a"]);
    request(&mut bench, "a", IP);
    bench.learn("src", IP, MAC_A);
    bench.learn("src", "192.0.2.2", MAC_B);
    let resolved = [(IP.parse().unwrap(), MAC_A)].into();
    assert_eq!(bench.mirror.take_resolved(), resolved);
    assert_eq!(bench.mirror.take_resolved(), BTreeMap::new());
}

#[test]
fn an_announcement_is_for_the_followers_with_another_mac_if_the_source_has_no_row() {
    let mut bench = with_recipients(Recipients::Askers, &["a", "b", "c"]);
    bench.learn("a", IP, MAC_A);
    bench.learn("b", IP, MAC_B);
    bench.learn("elsewhere", IP, MAC_A);
    let wrong = |bench: &Bench| {
        bench
            .mirror
            .contradicted(IP.parse().unwrap(), MAC_B)
            .map(ToString::to_string)
            .collect::<Vec<_>>()
    };
    assert_eq!(wrong(&bench), ["a"]);
    bench.learn("src", IP, MAC_A);
    assert_eq!(wrong(&bench), [""; 0]);
}

#[test]
fn a_broadcast_request_for_a_neighbour_that_the_router_knows_is_a_probe() {
    let mut bench = with_recipients(Recipients::Askers, &["a"]);
    made_by_ovn(&mut bench, "a");
    bench.pass(56_000);
    request(&mut bench, "a", IP);
    let counters = &bench.mirror.counters;
    assert_eq!((counters.probes, counters.questions), (1, 0));
}

#[test]
fn the_answer_for_a_router_with_a_pending_request_is_known_once_if_the_source_has_learnt_it() {
    let mut bench = with_recipients(Recipients::Askers, &["a", "b"]);
    let request = |bench: &mut Bench, port| {
        let ip = IP.parse().unwrap();
        bench.mirror.request(port, ip, false, bench.now)
    };
    assert_eq!(request(&mut bench, "a"), None);
    bench.learn("src", IP, MAC_A);
    // The reply that the source got is on its way to the first router, too.
    assert_eq!(request(&mut bench, "a"), None);
    assert_eq!(request(&mut bench, "b"), Some(MAC_A));
    assert_eq!(request(&mut bench, "b"), None);
}

#[test]
fn a_router_whose_row_came_before_its_request_waits_for_nothing() {
    let mut bench = with_recipients(Recipients::Askers, &["a"]);
    bench.learn("src", IP, MAC_A);
    made_by_ovn(&mut bench, "a");
    request(&mut bench, "a", IP);
    assert_eq!(bench.mirror.counters.answer.count(), 1);
    assert_eq!(bench.mirror.status(bench.now).unanswered, 0);
}

/// OVN makes its row of the reply that the neighbour sends when it has come up.
#[test]
fn a_router_whose_request_came_long_before_the_neighbour_came_up_gets_no_second_row() {
    let mut bench = with_recipients(Recipients::AskersFirst, &["a"]);
    for _ in 0..5 {
        request(&mut bench, "a", IP);
        bench.pass(1_000);
    }
    bench.learn("src", IP, MAC_A);
    assert_eq!(bench.settle(), []);
    bench.pass(1_999);
    assert_eq!(bench.settle(), []);
    bench.pass(1);
    assert_eq!(bench.settle(), [(Reason::Asked, 1)]);
}

#[test]
fn a_neighbour_that_never_answers_holds_others_back_for_two_seconds_at_most() {
    let mut bench = with_recipients(Recipients::AskersFirst, &["a", "b"]);
    for _ in 0..=40 {
        request(&mut bench, "a", "192.0.2.9");
        bench.pass(50);
    }
    bench.pass(50);
    request(&mut bench, "a", "192.0.2.9");
    bench.learn("src", IP, MAC_A);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
}

#[test]
fn in_mode_asked_no_row_is_inserted_and_rows_that_exist_stay_true() {
    let mut bench = with_recipients(Recipients::Askers, &["a", "b", "c"]);
    bench.learn("src", IP, MAC_A);
    made_by_ovn(&mut bench, "b");
    bench.pass(200_000);
    assert_eq!(bench.settle(), []);
    bench.learn("src", IP, MAC_A);
    bench.pass(200);
    // OVN refreshes it for as long as it is in use.
    assert_eq!(bench.settle(), []);
    bench.learn("src", IP, MAC_B);
    assert_eq!(bench.settle(), [(Reason::MacChange, 1)]);
    // An expired row is not inserted again until the router sends a request.
    bench.delete("b", IP);
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
}

#[test]
fn a_router_that_has_reached_a_neighbour_gets_no_row_for_another() {
    let mut bench = with_recipients(Recipients::Askers, &["a", "b"]);
    bench.learn("src", "192.0.2.2", MAC_B);
    request(&mut bench, "b", IP);
    bench.learn("src", IP, MAC_A);
    made_by_ovn(&mut bench, "b");
    bench.learn("src", "192.0.2.3", MAC_B);
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
}

#[test]
fn a_next_hop_is_for_all_in_mode_asked_too() {
    let mut bench = Bench::synced(GroupMembers {
        recipients: Recipients::Askers,
        on_link: Arc::new(OnLink::new([], [IP.parse().unwrap()])),
        ..members("src", &["a", "b"])
    });
    bench.learn("src", IP, MAC_A);
    bench.pass(200);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
}

#[test]
fn a_neighbour_that_moved_while_the_source_had_forgotten_it_is_corrected_at_once() {
    let mut bench = with_recipients(Recipients::Askers, &["a", "b"]);
    bench.learn("src", IP, MAC_A);
    made_by_ovn(&mut bench, "b");
    bench.delete("src", IP);
    request(&mut bench, "a", "192.0.2.9");
    bench.learn("src", IP, MAC_B);
    assert_eq!(bench.settle(), [(Reason::MacChange, 1)]);
}

#[test]
fn a_node_that_routers_resolve_themselves_is_not_mirrored() {
    let mut bench = Bench::synced(GroupMembers {
        nodes: Arc::new([IP.parse().unwrap()].into()),
        recipients: Recipients::AskersFirst,
        ..members("src", &["a", "b"])
    });
    bench.learn("src", IP, MAC_A);
    bench.learn("src", "192.0.2.9", MAC_A);
    bench.pass(200);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
    assert_eq!(bench.row("a", IP), None);
}

#[test]
fn a_source_a_stranger_and_a_router_that_probes_wait_for_nothing() {
    let mut bench = with_recipients(Recipients::Askers, &["a"]);
    for port in ["src", "elsewhere"] {
        request(&mut bench, port, IP);
    }
    bench
        .mirror
        .request("a", IP.parse().unwrap(), true, bench.now);
    assert_eq!(bench.mirror.status(bench.now).unanswered, 0);
}

#[test]
fn a_mirror_that_cannot_write_keeps_only_the_work_for_addresses_with_rows() {
    let mut bench = Bench::synced(members("source", &["follower"]));
    let absent = "10.0.0.1".parse().unwrap();
    bench.mirror.request("follower", absent, false, bench.now);
    bench.learn("source", "10.0.0.2", MAC_A);
    bench.learn("source", "10.0.0.3", MAC_B);
    bench.delete("source", "10.0.0.2");
    bench.pass(60_000);
    let mirror = &mut bench.mirror;
    mirror.purge_while_blocked(bench.now);
    assert_eq!((mirror.requests.len(), mirror.wakes.next()), (0, None));
    assert_eq!(
        (mirror.queue.len(Lane::Urgent), mirror.pending_copies.len()),
        (1, 1)
    );
    assert_eq!(mirror.take_batch(bench.now).unwrap().operations.len(), 1);
}
