//! Routers that ask for a neighbour, and others beside them.

use super::*;
use crate::topology::OnLink;

const IP: &str = "192.0.2.1";

fn told(recipients: Recipients, followers: &[&str]) -> Bench {
    Bench::synced(GroupMembers {
        recipients,
        ..members("src", followers)
    })
}

fn ask(bench: &mut Bench, port: &str, ip: &str) {
    bench
        .mirror
        .ask(port, ip.parse().unwrap(), false, bench.now);
}

/// OVN makes the row of a router that asks.
fn made_by_ovn(bench: &mut Bench, port: &str) {
    bench.learn(port, IP, MAC_A);
}

#[test]
fn a_router_that_asks_is_left_alone_and_the_others_follow_when_it_has_its_row() {
    let mut bench = told(Recipients::AskersFirst, &["a", "b", "c"]);
    ask(&mut bench, "b", IP);
    bench.pass(30);
    bench.learn("src", IP, MAC_A);
    assert_eq!(bench.settle(), []);
    made_by_ovn(&mut bench, "b");
    let wait = bench.mirror.next_deadline().unwrap().since(bench.now.at);
    assert_eq!(wait, 70);
    bench.pass(wait);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
    assert_eq!(bench.mirror.counters.answer.count(), 1);
    assert_eq!(bench.mirror.status(bench.now).unanswered, 0);
}

/// As where two routers ask for a neighbour before it answers: the switch remembers one.
#[test]
fn a_router_that_has_learnt_nothing_gets_a_row() {
    for recipients in [Recipients::Askers, Recipients::AskersFirst] {
        let mut bench = told(recipients, &["a"]);
        ask(&mut bench, "a", IP);
        bench.learn("src", IP, MAC_A);
        bench.pass(1_999);
        assert_eq!(bench.settle(), []);
        // Another packet does not put it off.
        ask(&mut bench, "a", IP);
        bench.pass(1);
        assert_eq!(bench.settle(), [(Reason::Asked, 1)]);
    }
}

/// As where a busy switch hands the reply to the router that asked last.
#[test]
fn a_router_that_misses_the_reply_of_a_known_neighbour_gets_its_row_sooner() {
    let mut bench = told(Recipients::Askers, &["a"]);
    bench.learn("src", IP, MAC_A);
    bench.settle();
    ask(&mut bench, "a", IP);
    bench.pass(499);
    assert_eq!(bench.settle(), []);
    bench.pass(1);
    assert_eq!(bench.settle(), [(Reason::Asked, 1)]);
}

#[test]
fn the_answer_for_a_router_that_asks_is_known_once_if_the_source_has_learnt_it() {
    let mut bench = told(Recipients::Askers, &["a", "b"]);
    let ask = |bench: &mut Bench, port| {
        let ip = IP.parse().unwrap();
        bench.mirror.ask(port, ip, false, bench.now)
    };
    assert_eq!(ask(&mut bench, "a"), None);
    bench.learn("src", IP, MAC_A);
    // The reply that the source got is on its way to the first router, too.
    assert_eq!(ask(&mut bench, "a"), None);
    assert_eq!(ask(&mut bench, "b"), Some(MAC_A));
    assert_eq!(ask(&mut bench, "b"), None);
}

#[test]
fn a_router_whose_row_came_before_its_question_waits_for_nothing() {
    let mut bench = told(Recipients::Askers, &["a"]);
    bench.learn("src", IP, MAC_A);
    made_by_ovn(&mut bench, "a");
    ask(&mut bench, "a", IP);
    assert_eq!(bench.mirror.counters.answer.count(), 1);
    assert_eq!(bench.mirror.status(bench.now).unanswered, 0);
}

/// OVN makes its row of the reply that the neighbour sends when it has come up.
#[test]
fn a_router_that_asked_long_before_the_neighbour_came_up_gets_no_second_row() {
    let mut bench = told(Recipients::Askers, &["a"]);
    for _ in 0..5 {
        ask(&mut bench, "a", IP);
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
fn others_do_not_wait_for_ever_where_questions_never_end() {
    let mut bench = told(Recipients::AskersFirst, &["a", "b"]);
    bench.learn("src", IP, MAC_A);
    let mut waited = 0;
    for host in 2..=250 {
        ask(&mut bench, "a", &format!("192.0.2.{host}"));
        bench.settle();
        if bench.row("b", IP).is_some() {
            break;
        }
        bench.pass(20);
        waited += 20;
    }
    assert!((1_000..=1_100).contains(&waited), "{waited}");
}

#[test]
fn a_neighbour_that_never_answers_holds_others_back_for_two_seconds_at_most() {
    let mut bench = told(Recipients::AskersFirst, &["a", "b"]);
    for _ in 0..=40 {
        ask(&mut bench, "a", "192.0.2.9");
        bench.pass(50);
    }
    bench.pass(50);
    ask(&mut bench, "a", "192.0.2.9");
    bench.learn("src", IP, MAC_A);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
}

#[test]
fn nobody_gets_a_row_where_only_askers_do_and_rows_that_exist_stay_true() {
    let mut bench = told(Recipients::Askers, &["a", "b", "c"]);
    bench.learn("src", IP, MAC_A);
    made_by_ovn(&mut bench, "b");
    bench.pass(200_000);
    assert_eq!(bench.settle(), []);
    bench.learn("src", IP, MAC_A);
    bench.pass(200);
    assert_eq!(bench.settle(), [(Reason::Refresh, 1)]);
    bench.learn("src", IP, MAC_B);
    assert_eq!(bench.settle(), [(Reason::MacChange, 1)]);
    // One that has aged stays away until the router asks.
    bench.delete("b", IP);
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
}

#[test]
fn a_router_that_has_reached_a_neighbour_knows_all_others_where_only_askers_do() {
    const OTHER: &str = "192.0.2.2";
    let mut bench = told(Recipients::Askers, &["a", "b", "c"]);
    bench.learn("src", OTHER, MAC_B);
    assert_eq!(bench.settle(), []);
    ask(&mut bench, "b", IP);
    bench.learn("src", IP, MAC_A);
    assert_eq!(bench.settle(), []);
    made_by_ovn(&mut bench, "b");
    bench.pass(100);
    assert_eq!(bench.settle(), [(Reason::Backfill, 1)]);
    assert!(bench.row("b", OTHER).is_some());
    bench.learn("src", "192.0.2.3", MAC_B);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 1)]);
    bench.delete("b", OTHER);
    bench.pass(60_000);
    assert_eq!(bench.settle(), [(Reason::PutBack, 1)]);
}

#[test]
fn a_router_that_has_reached_a_next_hop_or_a_node_alone_has_to_ask_for_others() {
    const NODE: &str = "192.0.2.2";
    let mut bench = Bench::synced(GroupMembers {
        recipients: Recipients::Askers,
        nodes: Arc::new([NODE.parse().unwrap()].into()),
        on_link: Arc::new(OnLink::new([], [IP.parse().unwrap()])),
        ..members("src", &["a"])
    });
    for ip in [IP, NODE] {
        ask(&mut bench, "a", ip);
        bench.learn("src", ip, MAC_A);
        bench.learn("a", ip, MAC_A);
    }
    bench.learn("src", "192.0.2.3", MAC_B);
    bench.pass(60_000);
    assert_eq!(bench.settle(), []);
}

/// As where forgers fill the external network, and all networks talk to it.
#[test]
fn routers_ask_for_themselves_where_all_neighbours_would_be_too_many_rows() {
    let names: Vec<_> = (0..100).map(|it| format!("r{it}")).collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let mut bench = told(Recipients::Askers, &names);
    bench.learn("src", IP, MAC_A);
    for name in names {
        ask(&mut bench, name, IP);
        made_by_ovn(&mut bench, name);
    }
    let are_told = |number: u32| {
        let ip = std::net::Ipv4Addr::from_bits(0xc000_0300 + number).into();
        bench.learn("src", &format!("{ip}"), MAC_B);
        bench.mirror.are_talkers_told(ip)
    };
    assert_eq!((0..3_000).map(are_told).filter(|it| *it).count(), 2_499);
}

#[test]
fn a_next_hop_is_for_all_where_only_askers_get_rows() {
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
    let mut bench = told(Recipients::Askers, &["a", "b"]);
    bench.learn("src", IP, MAC_A);
    made_by_ovn(&mut bench, "b");
    bench.delete("src", IP);
    ask(&mut bench, "a", "192.0.2.9");
    bench.learn("src", IP, MAC_B);
    assert_eq!(bench.settle(), [(Reason::MacChange, 1)]);
}

#[test]
fn a_node_that_routers_ask_for_is_told_to_nobody() {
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
    let mut bench = told(Recipients::Askers, &["a"]);
    for port in ["src", "elsewhere"] {
        ask(&mut bench, port, IP);
    }
    bench.mirror.ask("a", IP.parse().unwrap(), true, bench.now);
    assert_eq!(bench.mirror.status(bench.now).unanswered, 0);
}
