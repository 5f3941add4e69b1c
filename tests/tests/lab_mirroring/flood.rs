//! Thousands of forged neighbours, in a process where nothing else happens: its memory is measured.

use neighsteer::mirror::Settings;
use neighsteer_tests::{flood::flood, own_process};

#[tokio::test]
async fn fifteen_thousand_forged_neighbours_cost_memory_only_for_their_rows_and_keep_no_honest_one_waiting()
 {
    if own_process::run(
        "flood::fifteen_thousand_forged_neighbours_cost_memory_only_for_their_rows_and_keep_no_honest_one_waiting",
    ) {
        return;
    }
    const FOLLOWERS: usize = 500;
    let settings = Settings {
        neighbours: Some(40),
        ..Settings::default()
    };
    let flood = flood(FOLLOWERS, 15_000, 5, settings).await.unwrap();
    // 30 under the forger's MAC and the five others.
    assert_eq!(flood.rows, 15_005 + 35 * FOLLOWERS);
    assert_eq!(flood.left_out, 15_000 - 30);
    // Transactions under way when it was seen, and half of its own.
    assert!(flood.before_honest <= 4_000, "{flood:?}");
    assert!(
        flood
            .growth
            .iter()
            .all(|bytes| *bytes < 1_000 * flood.rows as u64),
        "{flood:?}"
    );
}
