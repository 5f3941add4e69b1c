//! Tests that a flood of forged neighbours uses bounded memory and does not starve legitimate
//! neighbours. Each test runs in its own process so that its memory usage can be measured.

use neighsteer_ovn::mirroring::mirror::{MirrorTo, Settings};
use neighsteer_tests::{flood::flood, own_process};

const FOLLOWERS: usize = 500;
const FORGED_NEIGHBOURS: usize = 15_000;
const REAL_NEIGHBOURS: u8 = 5;
/// The source has a row for every neighbour, forged or legitimate.
const SOURCE_ROWS: usize = FORGED_NEIGHBOURS + REAL_NEIGHBOURS as usize;
const MAX_MEMORY_GROWTH_BYTES: u64 = 32_000_000;
const MAX_BYTES_PER_ROW: u64 = 1_000;

#[tokio::test]
async fn flood_uses_bounded_memory_and_does_not_delay_real_neighbours() {
    if own_process::passed_in_child(
        "flood::flood_uses_bounded_memory_and_does_not_delay_real_neighbours",
    ) {
        return;
    }
    let report = flood(
        FOLLOWERS,
        FORGED_NEIGHBOURS,
        REAL_NEIGHBOURS,
        Settings::default(),
        MirrorTo::default(),
    )
    .await
    .unwrap();

    // Only the legitimate neighbours are mirrored to the followers.
    assert_eq!(
        report.rows,
        SOURCE_ROWS + usize::from(REAL_NEIGHBOURS) * FOLLOWERS
    );
    assert_eq!(report.left_out, 0);
    assert_eq!(report.max_forged_rows_ahead, 0);
    assert!(
        report
            .growth
            .iter()
            .all(|bytes| *bytes < MAX_MEMORY_GROWTH_BYTES),
        "{report:?}"
    );
}

#[tokio::test]
async fn mirror_all_caps_forged_neighbours() {
    if own_process::passed_in_child("flood::mirror_all_caps_forged_neighbours") {
        return;
    }

    let settings = Settings {
        neighbours: Some(40),
        ..Settings::default()
    };
    let report = flood(
        FOLLOWERS,
        FORGED_NEIGHBOURS,
        REAL_NEIGHBOURS,
        settings,
        MirrorTo::All,
    )
    .await
    .unwrap();

    // Only 30 of the forged neighbours are mirrored, along with all five legitimate ones.
    assert_eq!(report.rows, SOURCE_ROWS + 35 * FOLLOWERS);
    assert_eq!(report.left_out, FORGED_NEIGHBOURS - 30);
    // A legitimate neighbour only queues behind the in-flight transactions and half of the
    // transaction that carries its own rows.
    assert!(report.max_forged_rows_ahead <= 4_000, "{report:?}");
    assert!(
        report
            .growth
            .iter()
            .all(|bytes| *bytes < MAX_BYTES_PER_ROW * report.rows as u64),
        "{report:?}"
    );
}
