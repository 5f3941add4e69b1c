//! Floods of forged neighbours. Each test runs in its own process, to measure its memory.

use neighsteer::mirror::{MirrorTo, Settings};
use neighsteer_tests::{flood::flood, own_process};

const FOLLOWERS: usize = 500;

#[tokio::test]
async fn forged_neighbours_cost_memory_only_for_their_rows_and_delay_no_honest_one() {
    if own_process::run(
        "flood::forged_neighbours_cost_memory_only_for_their_rows_and_delay_no_honest_one",
    ) {
        return;
    }
    let report = flood(
        FOLLOWERS,
        15_000,
        5,
        Settings::default(),
        MirrorTo::default(),
    )
    .await
    .unwrap();
    assert_eq!(report.rows, 15_005 + 5 * FOLLOWERS);
    assert_eq!((report.left_out, report.before_honest), (0, 0));
    assert!(
        report.growth.iter().all(|bytes| *bytes < 32_000_000),
        "{report:?}"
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

    // Followers get 30 neighbours with the forger's MAC, and the five honest ones.
    assert_eq!(flood.rows, 15_005 + 35 * FOLLOWERS);
    assert_eq!(flood.left_out, 15_000 - 30);
    // An honest neighbour waits only for the transactions in flight, and for half of the
    // transaction that carries its own rows.
    assert!(flood.before_honest <= 4_000, "{flood:?}");
    assert!(
        flood
            .growth
            .iter()
            .all(|bytes| *bytes < 1_000 * flood.rows as u64),
        "{flood:?}"
    );
}
