//! Thousands of forged neighbours, in a process where nothing else happens: its memory is measured.

use neighsteer::mirror::{MirrorTo, Settings};
use neighsteer_tests::{flood::flood, own_process};

const FOLLOWERS: usize = 500;

#[tokio::test]
async fn fifteen_thousand_forged_neighbours_cost_memory_only_for_their_rows_and_keep_no_honest_one_waiting()
 {
    if own_process::run(
        "flood::fifteen_thousand_forged_neighbours_cost_memory_only_for_their_rows_and_keep_no_honest_one_waiting",
    ) {
        return;
    }
    let default = flood(
        FOLLOWERS,
        15_000,
        5,
        Settings::default(),
        MirrorTo::default(),
    );
    let default = default.await.unwrap();
    assert_eq!(default.rows, 15_005 + 5 * FOLLOWERS);
    assert_eq!((default.left_out, default.before_honest), (0, 0));
    assert!(
        default.growth.iter().all(|bytes| *bytes < 32_000_000),
        "{default:?}"
    );
}

#[tokio::test]
async fn with_mirror_all_forged_neighbours_fill_only_their_share_of_the_limit() {
    if own_process::run(
        "flood::with_mirror_all_forged_neighbours_fill_only_their_share_of_the_limit",
    ) {
        return;
    }
    let settings = Settings {
        neighbours: Some(40),
        ..Settings::default()
    };
    let flood = flood(FOLLOWERS, 15_000, 5, settings, MirrorTo::All)
        .await
        .unwrap();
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
