//! Tests that the writer converges while other clients modify static bindings on the ports it
//! manages.

use std::time::Duration;

use neighsteer_ovn::mirroring::statics::{Mode, TABLE as STATIC_MAC_BINDING};
use neighsteer_ovsdb::{
    client::Client,
    wire::{condition::Clause, operation::Operation, outcome::OperationResult},
};
use neighsteer_tests::{mirroring::follower_port, northbound};

use super::{MacVersion, StaticsHarness, long_window_settings, node_ip, node_mac};

const FOREIGN_MAC: &str = "02:66:66:66:66:66";

#[tokio::test]
async fn conflicting_insert_affects_only_one_row() {
    const FOLLOWERS: usize = 5;
    const NODES: u16 = 40;
    let mut harness = StaticsHarness::start_with(FOLLOWERS, NODES, long_window_settings()).await;
    harness.submit_desired_state();

    // Make sure the writer builds its transaction before it sees the conflicting insert.
    harness.wait_until_due().await;
    let port = &harness.gateways[2].port;
    let ip = node_ip(2).to_string();
    let override_dynamic_mac = false;
    let foreign_insert =
        northbound::insert_static_binding(port, &ip, FOREIGN_MAC, override_dynamic_mac);
    let results = harness.write(&[foreign_insert]).await;
    let [OperationResult::Inserted(uuid)] = results[..] else {
        panic!("{results:?}");
    };
    harness.writer.rows.send_due_writes();
    assert_eq!(harness.status().in_flight, 1);

    harness
        .run_until("a duplicate index error", |harness| {
            harness.status().counters.errors.duplicate_index > 0
        })
        .await;
    let rows = harness.converge().await;
    let foreign_row = rows.iter().find(|row| row.uuid == uuid).unwrap();
    assert_eq!(foreign_row.mac, FOREIGN_MAC.parse().ok());
    assert_eq!(harness.status().conflicting_rows, 1);

    let counters = harness.status().counters;
    assert_eq!(counters.errors.duplicate_index, 1);
    assert_eq!(counters.errors.rows_at_fault, 1);
    assert_eq!(counters.writes.updated, 0);
    assert_eq!(
        counters.writes.inserted,
        (FOLLOWERS * usize::from(NODES)) as u64 - 1
    );
    harness.converge_and_check_history().await;
}

#[tokio::test]
async fn row_taken_over_just_before_deletion_is_kept() {
    const FOLLOWERS: usize = 2;
    const NODES: u16 = 10;
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
    // Take the row over as OVN-Kubernetes does: in place, with the same MAC in lower case.
    let takeover = Operation::update(STATIC_MAC_BINDING)
        .filter(Clause::equal("ip", &*node_ip(10).to_string()))
        .set("mac", node_mac(10, MacVersion(0)).to_string());
    harness.write(&[takeover.into()]).await;
    harness.mode = Mode::Withdraw;
    harness.submit_desired_state();
    harness.writer.rows.send_due_writes();
    assert_eq!(harness.status().in_flight, 1);
    let rows = harness.converge().await;
    let remaining = rows.iter().filter(|row| row.ip == Some(node_ip(10)));
    assert_eq!(remaining.count(), FOLLOWERS);
    // The writer's deletions no longer matched these rows.
    assert_eq!(
        harness.status().counters.errors.rows_missed,
        FOLLOWERS as u64
    );
}

/// Returns a random operation on one of our ports. The address may belong to a current or former
/// node, or be invalid.
fn random_operation(random: &mut fastrand::Rng, followers: usize, nodes: u16) -> Operation {
    let port = follower_port(random.usize(1..=followers));
    let node = random.u16(1..=nodes + 3);
    let mut ip = node_ip(node).to_string();
    match random.u8(..20) {
        // Another spelling of the address, if it has letters.
        0..4 => ip = ip.to_uppercase(),
        4 => ip = "no address".to_owned(),
        _ => {}
    }

    let mac = match random.u8(..4) {
        0 => node_mac(node, MacVersion(0)).to_string(),
        1 => node_mac(node, MacVersion(0)).to_string().to_uppercase(),
        2 => "no MAC at all".to_owned(),
        _ => FOREIGN_MAC.to_owned(),
    };
    let update = Operation::update(STATIC_MAC_BINDING)
        .filter(Clause::equal("logical_port", &*port))
        .filter(Clause::equal("ip", &*ip));
    match random.u8(..6) {
        0 | 1 => northbound::insert_static_binding(&port, &ip, &mac, random.bool()),
        2 => update.set("mac", mac).into(),
        3 => update.set("override_dynamic_mac", random.bool()).into(),
        _ => Operation::delete(STATIC_MAC_BINDING)
            .filter(Clause::equal("logical_port", &*port))
            .filter(Clause::equal("ip", &*ip))
            .into(),
    }
}

/// Sends random operations and returns how many the server rejected.
async fn run_random_operations(
    client: Client,
    operations: usize,
    followers: usize,
    nodes: u16,
    seed: u64,
) -> usize {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut refused = 0;
    for _ in 0..operations {
        let operation = random_operation(&mut random, followers, nodes);
        if client.transact(&[operation]).await.is_err() {
            refused += 1;
        }
    }
    refused
}

#[tokio::test]
async fn writer_converges_after_random_writes_and_mode_changes() {
    const OPERATIONS: usize = 10_000;
    const FOLLOWERS: usize = 10;
    const NODES: u16 = 20;
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    let seed = neighsteer_tests::seed::seed();
    let client = northbound::writer(harness.server.remote()).await.unwrap();
    let other_client = tokio::spawn(run_random_operations(
        client, OPERATIONS, FOLLOWERS, NODES, seed,
    ));
    let modes = [Mode::Write, Mode::Retain, Mode::Withdraw];

    for mode in modes.iter().cycle() {
        harness.mode = *mode;
        harness.submit_desired_state();
        harness.run_for(Duration::from_millis(300)).await;
        if other_client.is_finished() {
            break;
        }
    }

    println!(
        "{} of {OPERATIONS} operations were rejected",
        other_client.await.unwrap()
    );
    for mode in [Mode::Withdraw, Mode::Write] {
        harness.mode = mode;
        harness.submit_desired_state();
        harness.converge_and_check_history().await;
    }
    println!("{:?}", harness.status().counters);
}

#[tokio::test]
async fn last_mode_wins_when_mode_changes_during_writes() {
    const FOLLOWERS: usize = 10;
    const NODES: u16 = 60;
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    for mode in [
        Mode::Write,
        Mode::Retain,
        Mode::Write,
        Mode::Withdraw,
        Mode::Write,
    ] {
        harness.mode = mode;
        harness.submit_desired_state();
        let committed = harness.status().counters.transactions;
        if mode != Mode::Retain {
            harness
                .run_until_transactions_committed(committed + 2)
                .await;
        }
    }

    harness.converge_and_check_history().await;
    harness.mode = Mode::Retain;
    harness.submit_desired_state();
    // `Retain` corrects existing rows but never inserts new ones.
    let deletion = Operation::delete(STATIC_MAC_BINDING)
        .filter(Clause::equal("logical_port", &*follower_port(1)))
        .filter(Clause::equal("ip", &*node_ip(1).to_string()));
    harness.write(&[deletion.into()]).await;
    harness.nodes.insert(node_ip(2), node_mac(2, MacVersion(1)));
    harness.submit_desired_state();
    let inserted = harness.status().counters.writes.inserted;
    harness
        .run_until("the existing rows to be corrected", |harness| {
            harness.status().counters.writes.updated == FOLLOWERS as u64
        })
        .await;
    assert_eq!(harness.status().counters.writes.inserted, inserted);
    harness.mode = Mode::Withdraw;
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
}
