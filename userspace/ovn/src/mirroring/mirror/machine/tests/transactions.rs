//! Chunks, order, refusals and lost connections.

use super::*;

#[test]
fn a_new_binding_is_written_before_a_refresh() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.pass(160_000);
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.pass(100);
    bench.learn("src", "192.0.2.2", MAC_A);
    let reasons: Vec<Reason> = std::iter::from_fn(|| bench.take())
        .flat_map(|batch| batch.operations)
        .map(|operation| operation.reason)
        .collect();
    assert_eq!(reasons, [Reason::NewBinding, Reason::Refresh]);
}

#[test]
fn no_more_transactions_are_under_way_than_allowed() {
    let names: Vec<String> = (0..3_000).map(|number| format!("f{number}")).collect();
    let followers: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut bench = Bench::synced(members("src", &followers));
    bench.learn("src", "192.0.2.1", MAC_A);
    let taken: Vec<usize> = std::iter::from_fn(|| bench.take())
        .map(|batch| batch.operations.len())
        .collect();
    assert_eq!(taken, [40, 40]);
    let deadline = bench.mirror.next_deadline();
    assert!(
        deadline > Some(bench.now.at),
        "nothing is due until a transaction ends"
    );
}

#[test]
fn a_row_at_fault_costs_only_itself_and_is_tried_again_ever_more_rarely() {
    let mut bench = Bench::synced(members("src", &["a", "b", "c"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    let batch = bench.take().unwrap();
    let failure = Failure {
        kind: FailureKind::DuplicateIndex,
        at_fault: vec![1],
    };
    bench.mirror.failed(batch.id, &failure, bench.now);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
    let mut pauses = Vec::new();
    for _ in 0..5 {
        let wake = bench.mirror.wakes.next().unwrap();
        pauses.push(wake.since(bench.now.at));
        bench.pass(wake.since(bench.now.at));
        let batch = bench.take().unwrap();
        assert_eq!(batch.operations.len(), 1);
        bench.mirror.failed(batch.id, &failure, bench.now);
    }
    assert!(pauses.is_sorted_by(|a, b| a < b), "{pauses:?}");
    assert_eq!(bench.mirror.counters.errors.rows_at_fault, 6);
    // The row turns up after all, with another MAC.
    bench.put("b", "192.0.2.1", Some(MAC_B), bench.now.wall_ms);
    assert_eq!(bench.settle(), [(Reason::Correction, 1)]);
}

#[test]
fn a_row_at_fault_that_nobody_names_is_found_by_halving() {
    let names: Vec<String> = (0..40).map(|number| format!("f{number}")).collect();
    let followers: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut bench = Bench::synced(members("src", &followers));
    bench.learn("src", "192.0.2.1", MAC_A);
    let unnamed = Failure {
        kind: FailureKind::Constraint,
        at_fault: Vec::new(),
    };
    let mut transactions = 0;
    while let Some(batch) = bench.take() {
        transactions += 1;
        if batch
            .operations
            .iter()
            .any(|operation| &*operation.port == "f7")
        {
            bench.mirror.failed(batch.id, &unnamed, bench.now);
        } else {
            bench.commit(&batch);
        }
    }
    assert!(transactions <= 13, "{transactions}");
    assert_eq!(bench.mirror.counters.writes.of(&Reason::NewBinding), 39);
    assert_eq!(bench.mirror.counters.errors.rows_at_fault, 1);
    assert!(bench.mirror.is_idle());
}

#[test]
fn an_unavailable_server_is_left_alone_for_a_while() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    let batch = bench.take().unwrap();
    let failure = Failure {
        kind: FailureKind::Unavailable,
        at_fault: Vec::new(),
    };
    bench.mirror.failed(batch.id, &failure, bench.now);
    assert_eq!(bench.take(), None);
    let deadline = bench.mirror.next_deadline().unwrap();
    assert!(deadline > bench.now.at);
    bench.pass(deadline.since(bench.now.at));
    assert_eq!(bench.settle(), [(Reason::NewBinding, 2)]);
}

#[test]
fn an_update_that_met_no_row_becomes_an_insert() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.learn("src", "192.0.2.1", MAC_B);
    let batch = bench.take().unwrap();
    bench.delete("a", "192.0.2.1");
    bench.mirror.committed(batch.id, &[0], bench.now);
    bench.pass(200);
    assert_eq!(bench.settle(), [(Reason::PutBack, 1)]);
    assert_eq!(bench.mirror.counters.errors.rows_missed, 1);
}

#[test]
fn after_a_lost_connection_only_what_is_missing_is_written() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    let batch = bench.take().unwrap();
    bench.mirror.disconnected();
    assert_eq!(bench.take(), None);
    // One of the two rows was committed.
    bench.put("a", "192.0.2.1", Some(MAC_A), bench.now.wall_ms);
    bench.mirror.synced(bench.now);
    // An outcome that comes too late is ignored.
    bench.mirror.committed(batch.id, &[], bench.now);
    assert_eq!(bench.settle(), [(Reason::NewBinding, 1)]);
    bench.assert_mirrored("192.0.2.1", "src", &["a", "b"]);
    assert_eq!(bench.mirror.counters.errors.unknown_outcome, 1);
}

#[test]
fn one_binding_for_five_hundred_followers_is_planned_in_a_moment() {
    let names: Vec<String> = (0..500).map(|number| format!("f{number}")).collect();
    let followers: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut bench = Bench::synced(members("src", &followers));
    bench.learn("src", "192.0.2.1", MAC_A);
    assert_eq!(bench.mirror.status(bench.now).queued.urgent, 1);
    let json = serde_json::to_value(bench.mirror.status(bench.now)).unwrap();
    assert_eq!(json["queued"]["urgent"], 1);
    bench.settle();
    assert_eq!(bench.mirror.status(bench.now).rows, 501);
}

#[test]
fn an_outcome_that_overtakes_its_row_changes_writes_nothing_twice() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.learn("src", "192.0.2.1", MAC_A);
    for expected in [Reason::NewBinding, Reason::MacChange] {
        let batch = bench.take().unwrap();
        assert_eq!(batch.operations[0].reason, expected);
        bench.mirror.committed(batch.id, &[], bench.now);
        assert_eq!(bench.take(), None);
        bench.pass(3);
        bench.commit(&batch);
        bench.pass(1_000);
        assert_eq!(bench.settle(), []);
        bench.learn("src", "192.0.2.1", MAC_B);
    }
}

#[test]
fn a_new_binding_does_not_wait_for_all_of_a_flood_that_came_before_it() {
    let names: Vec<String> = (0..10).map(|number| format!("f{number}")).collect();
    let followers: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut bench = Bench::synced(members("src", &followers));
    for number in 0..600 {
        let ip = format!("10.0.{}.{}", number / 250, number % 250);
        bench.learn("src", &ip, MAC_A);
    }
    let under_way = [bench.take().unwrap(), bench.take().unwrap()];
    bench.learn("src", "192.0.2.1", MAC_A);
    assert_eq!(bench.take(), None);
    for batch in under_way {
        bench.commit(&batch);
    }
    let next = bench.take().unwrap();
    let rows_for = |ip: &str| {
        let ip: IpAddr = ip.parse().unwrap();
        next.operations
            .iter()
            .filter(|operation| operation.ip == ip)
            .count()
    };
    assert_eq!(rows_for("192.0.2.1"), 10);
    // The oldest neighbours make progress too.
    let second_half: IpAddr = "10.0.1.0".parse().unwrap();
    assert!(
        next.operations
            .iter()
            .any(|operation| operation.ip < second_half)
    );
    bench.commit(&next);
    bench.settle();
    assert_eq!(
        bench.mirror.counters.writes.of(&Reason::NewBinding),
        601 * 10
    );
}

#[test]
fn a_flood_of_bindings_leaves_room_for_refreshes() {
    let mut bench = Bench::synced(members("src", &["a", "b"]));
    bench.mirror.settings.rows = 2;
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.settle();
    bench.pass(160_000);
    bench.learn("src", "192.0.2.1", MAC_A);
    bench.pass(100);
    for number in 0..100 {
        bench.learn("src", &format!("10.0.0.{number}"), MAC_A);
    }
    let mut refreshed = Vec::new();
    for taken in 0..30 {
        let batch = bench.take().unwrap();
        bench.commit(&batch);
        if batch.operations[0].reason == Reason::Refresh {
            refreshed.push(taken);
        }
    }
    assert_eq!(refreshed, [15]);
}

#[test]
fn a_new_followers_many_rows_do_not_let_others_expire() {
    let mut bench = Bench::synced(members("src", &["a"]));
    bench.mirror.settings.rows = 2;
    for number in 0..40 {
        bench.learn("src", &format!("10.0.0.{number}"), MAC_A);
    }
    bench.settle();
    bench.pass(160_000);
    let group = members("src", &["a", "b"]);
    bench.mirror.set_group(group, bench.now);
    let first = bench.take().unwrap();
    bench.commit(&first);
    bench.learn("src", &first.operations[0].ip.to_string(), MAC_A);
    bench.pass(100);
    let reasons: Vec<Reason> = (0..4)
        .map(|_| {
            let batch = bench.take().unwrap();
            bench.commit(&batch);
            batch.operations[0].reason
        })
        .collect();
    assert!(reasons.contains(&Reason::Refresh), "{reasons:?}");
}

#[test]
fn five_hundred_followers_with_many_rows_are_compared_piece_by_piece() {
    let names: Vec<String> = (0..500).map(|number| format!("f{number}")).collect();
    let followers: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut bench = Bench::new(members("src", &followers));
    let mut number = 1_u128;
    for port in std::iter::once(&"src").chain(&followers) {
        for neighbour in 0..100 {
            number += 1;
            let ip = format!("10.0.0.{neighbour}");
            let row = BindingRow {
                uuid: uuid(number),
                port: (*port).into(),
                datapath: datapath(port),
                ip: ip.parse().unwrap(),
                ip_text: ip.into(),
                mac: Some(MAC_A),
                timestamp: bench.now.wall_ms,
            };
            bench.mirror.upsert(&row, bench.now);
        }
    }
    bench.mirror.synced(bench.now);
    let mut calls = 0;
    while !bench.mirror.is_idle() {
        assert!(bench.mirror.next_deadline() <= Some(bench.now.at));
        assert_eq!(bench.take(), None);
        calls += 1;
    }
    assert_eq!(calls, 50_000_usize.div_ceil(16_500));
    assert_eq!(bench.mirror.counters.skips.of(&Skip::Fresh), 50_000);
    assert!(bench.mirror.next_deadline() > Some(bench.now.at));
}
