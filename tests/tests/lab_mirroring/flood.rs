//! Tests that a flood of forged neighbours uses bounded memory and does not starve legitimate
//! neighbours. Each test runs in its own process so that its memory usage can be measured.

use neighsteer::mirror::{MirrorTo, Settings};
use neighsteer_tests::{flood::flood, own_process};

const FOLLOWERS: usize = 500;
/// The source has a row for each of the 15,000 forged and five legitimate neighbours.
const SOURCE_ROWS: usize = 15_005;

#[tokio::test]
async fn flood_uses_bounded_memory_and_does_not_delay_real_neighbours() {
    if own_process::run("flood::flood_uses_bounded_memory_and_does_not_delay_real_neighbours") {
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
    assert_eq!(report.rows, SOURCE_ROWS + 5 * FOLLOWERS);
    assert_eq!((report.left_out, report.before_honest), (0, 0));
    assert!(
        report.growth.iter().all(|bytes| *bytes < 32_000_000),
        "{report:?}"
    );
}

#[tokio::test]
async fn mirror_all_caps_forged_neighbours() {
    if own_process::run("flood::mirror_all_caps_forged_neighbours") {
        return;
    }

    let settings = Settings {
        neighbours: Some(40),
        ..Settings::default()
    };
    let flood = flood(FOLLOWERS, 15_000, 5, settings, MirrorTo::All)
        .await
        .unwrap();

    // Only 30 of the forged neighbours are mirrored, along with all five legitimate ones.
    assert_eq!(flood.rows, SOURCE_ROWS + 35 * FOLLOWERS);
    assert_eq!(flood.left_out, 15_000 - 30);
    // A legitimate neighbour only queues behind the in-flight transactions and half of the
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
