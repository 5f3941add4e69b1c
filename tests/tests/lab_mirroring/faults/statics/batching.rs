//! Tests that static binding changes are batched into as few transactions as possible. This matters
//! because every transaction triggers a full recompute in northd.
//!
//! The writer collects changes for a short period, called a window, and then commits the net
//! result.

use neighsteer_ovn::mirroring::{
    statics::{RowWrite, TABLE as STATIC_MAC_BINDING},
    writer::RowChange as _,
};
use neighsteer_tests::static_rows::StaticWriter;

use super::{
    LOCK, MacVersion, StaticsHarness, changes, long_window_settings, node_ip, node_mac, settings,
};

/// Switches node 1 back and forth between a new MAC and its original one, `flaps` times in all.
fn flap_node_mac(harness: &mut StaticsHarness, flaps: usize) {
    let original = MacVersion(0);
    let new = MacVersion(1);
    for version in [new, original].into_iter().cycle().take(flaps) {
        harness.set_node_mac(1, version);
        harness.writer.rows.send_due_writes();
    }
}

#[tokio::test]
async fn flaps_within_one_window_write_only_the_net_change() {
    const FOLLOWERS: usize = 20;
    const NODES: u16 = 10;
    let mut harness = StaticsHarness::start_with(FOLLOWERS, NODES, long_window_settings()).await;
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
    let commits_before = harness.history().static_row_transactions().len();
    let counters_before = harness.status().counters;

    // An even number of flaps ends on the original MAC.
    flap_node_mac(&mut harness, 50);
    harness.converge_and_check_history().await;
    assert_eq!(
        harness.history().static_row_transactions().len(),
        commits_before
    );
    assert_eq!(
        harness.status().counters.transactions,
        counters_before.transactions
    );
    assert!(harness.status().counters.windows > counters_before.windows);

    // An odd number ends on the other MAC.
    flap_node_mac(&mut harness, 51);
    harness.converge_and_check_history().await;
    let history = harness.history();
    let transactions = history.static_row_transactions();
    assert_eq!(transactions.len(), commits_before + 1);

    let last = transactions.last().unwrap();
    // Each row is deleted and reinserted.
    assert_eq!(changes(last, STATIC_MAC_BINDING).count(), 2 * FOLLOWERS);
    assert_eq!(
        harness.status().counters.transactions,
        counters_before.transactions + 1
    );
}

#[tokio::test]
async fn continuous_flapping_commits_at_most_once_per_window() {
    const FOLLOWERS: usize = 20;
    const NODES: u16 = 10;
    let mut harness = StaticsHarness::start(FOLLOWERS, NODES).await;
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
    let commits_before = harness.history().static_row_transactions().len();
    let counters_before = harness.status().counters;
    let mut versions = (1..=250).map(MacVersion).cycle();
    while harness.status().counters.windows < counters_before.windows + 4 {
        // Always use a new MAC, so that each window has something to write.
        harness.set_node_mac(1, versions.next().unwrap());
        harness.run_for(std::time::Duration::from_millis(10)).await;
    }
    harness.converge_and_check_history().await;
    let windows = harness.status().counters.windows - counters_before.windows;
    let transactions = harness.status().counters.transactions - counters_before.transactions;
    let logged_commits = harness.history().static_row_transactions().len() - commits_before;
    assert_eq!(logged_commits as u64, transactions);
    assert!(
        (1..=windows).contains(&transactions),
        "{transactions} transactions in {windows} windows"
    );
}

#[tokio::test]
async fn existing_correct_rows_are_never_rewritten() {
    const FOLLOWERS: usize = 50;
    const NODES: u16 = 400;
    const CHANGED_NODE: u16 = 7;
    const REMOVED_NODE: u16 = 8;
    let settings = neighsteer_ovn::mirroring::statics::Settings {
        chunk_rows: 5_000,
        ..settings()
    };

    let mut harness = StaticsHarness::start_with(FOLLOWERS, NODES, settings).await;
    for gateway in &harness.gateways {
        let inserts = harness
            .nodes
            .iter()
            .map(|(ip, mac)| RowWrite::Insert { mac: *mac }.operation(&gateway.port, *ip));
        harness.write(&inserts.collect::<Vec<_>>()).await;
    }

    let commits_before = harness.history().static_row_transactions().len();
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
    assert_eq!(harness.status().counters.transactions, 0);
    assert_eq!(
        harness.history().static_row_transactions().len(),
        commits_before
    );

    harness.set_node_mac(CHANGED_NODE, MacVersion(1));
    harness.converge_and_check_history().await;
    let history = harness.history();
    let transactions = history.static_row_transactions();
    assert_eq!(transactions.len(), commits_before + 1);
    let last = transactions.last().unwrap();
    // The history records a deleted row as null.
    let (deleted, inserted): (Vec<_>, Vec<_>) =
        changes(last, STATIC_MAC_BINDING).partition(|(_, row)| row.is_null());
    assert_eq!((deleted.len(), inserted.len()), (FOLLOWERS, FOLLOWERS));

    // The agent writes MACs in upper case to mark the rows as its own.
    for (_, row) in inserted {
        assert_eq!(row["ip"], node_ip(CHANGED_NODE).to_string());
        assert_eq!(
            row["mac"],
            node_mac(CHANGED_NODE, MacVersion(1))
                .to_string()
                .to_uppercase()
        );
    }

    // A node is removed while the agent restarts. Only that node's rows change.
    harness.nodes.remove(&node_ip(REMOVED_NODE));
    harness.writer = StaticWriter::start(
        LOCK,
        harness.remotes.clone(),
        harness.state.path(),
        harness.settings.clone(),
    )
    .await
    .unwrap();
    harness.submit_desired_state();
    harness.converge_and_check_history().await;
    assert_eq!(
        harness.history().static_row_transactions().len(),
        commits_before + 2
    );
    assert_eq!(harness.status().counters.writes.total(), FOLLOWERS as u64);
}
