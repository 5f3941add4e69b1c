//! Table-driven tests for `decide`, covering the combinations of source row, follower row and age
//! thresholds.

use neighsteer_common::ids::Mac;

use super::*;
use crate::base::time::Millis;

const MAX_AGE_MS: u64 = 300_000;
const NOW: i64 = 1_700_000_000_000;
const CORRECT_MAC: Mac = Mac([2, 0, 0, 0, 0, 1]);
const WRONG_MAC: Mac = Mac([2, 0, 0, 0, 0, 2]);
const ROW: Uuid = Uuid(uuid::Uuid::from_u128(7));
const DATAPATH: Uuid = Uuid(uuid::Uuid::from_u128(8));

/// Calls `decide` with a source row and a follower row of the given ages, in ms.
fn decide_with_ages(
    source_age_ms: i64,
    row: Option<(Option<Mac>, i64)>,
    thresholds: AgeThresholds,
) -> Need {
    let source_binding = SourceBinding {
        row: ROW,
        mac: CORRECT_MAC,
        timestamp: NOW - source_age_ms,
        ip_text: "192.0.2.1".into(),
    };
    let row = row.map(|(mac, age)| StoredRow {
        uuid: ROW,
        timestamp: NOW - age,
        mac,
        datapath: DATAPATH,
    });
    decide(&source_binding, row.as_ref(), DATAPATH, thresholds, now())
}

fn now() -> Now {
    Now {
        at: Millis(0),
        wall_ms: NOW,
    }
}

const BOTH_EXPIRE: AgeThresholds = AgeThresholds {
    source: Some(MAX_AGE_MS),
    follower: Some(MAX_AGE_MS),
    cooldown: MAX_AGE_MS / 2,
};
const NEITHER_EXPIRES: AgeThresholds = AgeThresholds {
    source: None,
    follower: None,
    cooldown: MAX_AGE_MS / 2,
};
const FOLLOWER_EXPIRES: AgeThresholds = AgeThresholds {
    source: None,
    ..BOTH_EXPIRE
};
const SOURCE_EXPIRES: AgeThresholds = AgeThresholds {
    follower: None,
    ..BOTH_EXPIRE
};

#[test]
fn decision_depends_on_both_rows_and_their_ages() {
    // Each of these builds a follower's row with the given age in ms.
    let correct_row = |age| Some((Some(CORRECT_MAC), age));
    let wrong_row = |age| Some((Some(WRONG_MAC), age));
    let invalid_row = |age| Some((None, age));
    let skipped = |skip| Need::Nothing(skip, None);
    let cooldown_ms = 150_000;
    let in_cooldown = |age| Need::Nothing(Skip::Cooldown, Some(NOW - age + cooldown_ms));
    for (source_age_ms, row, thresholds, expected) in [
        // A missing row is inserted unless the source's row has expired.
        (0, None, BOTH_EXPIRE, Need::Insert),
        (299_999, None, BOTH_EXPIRE, Need::Insert),
        (300_000, None, BOTH_EXPIRE, skipped(Skip::SourceExpiring)),
        (300_000, None, NEITHER_EXPIRES, Need::Insert),
        // A source row without a timestamp is not treated as expired. An age of `NOW` yields the
        // unset timestamp, 0.
        (NOW, None, BOTH_EXPIRE, Need::Insert),
        (NOW, correct_row(200_000), BOTH_EXPIRE, skipped(Skip::Fresh)),
        // A wrong or invalid MAC is corrected unless the source's row has expired.
        (0, wrong_row(0), BOTH_EXPIRE, Need::Correct(ROW)),
        (
            300_000,
            wrong_row(0),
            BOTH_EXPIRE,
            skipped(Skip::SourceExpiring),
        ),
        (0, invalid_row(0), NEITHER_EXPIRES, Need::Correct(ROW)),
        // A correct row is refreshed if it would expire first and its cooldown has passed.
        (0, correct_row(0), BOTH_EXPIRE, skipped(Skip::Fresh)),
        (
            50_000,
            correct_row(49_000),
            BOTH_EXPIRE,
            skipped(Skip::Fresh),
        ),
        (0, correct_row(1), BOTH_EXPIRE, in_cooldown(1)),
        (0, correct_row(149_999), BOTH_EXPIRE, in_cooldown(149_999)),
        (0, correct_row(150_000), BOTH_EXPIRE, Need::Refresh(ROW)),
        (
            200_000,
            correct_row(250_000),
            BOTH_EXPIRE,
            Need::Refresh(ROW),
        ),
        (
            300_000,
            correct_row(350_000),
            BOTH_EXPIRE,
            skipped(Skip::SourceExpiring),
        ),
        // Only rows that expire need refreshing, and they need it for as long as the source's row
        // exists.
        (
            0,
            correct_row(999_000),
            NEITHER_EXPIRES,
            skipped(Skip::Fresh),
        ),
        (
            0,
            correct_row(999_000),
            SOURCE_EXPIRES,
            skipped(Skip::Fresh),
        ),
        (
            900_000,
            correct_row(1_000),
            FOLLOWER_EXPIRES,
            in_cooldown(1_000),
        ),
        (
            900_000,
            correct_row(150_000),
            FOLLOWER_EXPIRES,
            Need::Refresh(ROW),
        ),
        // A timestamp in the future is not overwritten.
        (0, correct_row(-5_000), BOTH_EXPIRE, skipped(Skip::Fresh)),
    ] {
        assert_eq!(
            decide_with_ages(source_age_ms, row, thresholds),
            expected,
            "source {source_age_ms}, row {row:?}, {thresholds:?}"
        );
    }
}

#[test]
fn row_from_other_datapath_is_skipped() {
    let source_binding = SourceBinding {
        row: ROW,
        mac: CORRECT_MAC,
        timestamp: NOW,
        ip_text: "192.0.2.1".into(),
    };
    let row = StoredRow {
        uuid: ROW,
        timestamp: 0,
        mac: Some(WRONG_MAC),
        datapath: Uuid(uuid::Uuid::from_u128(9)),
    };
    assert_eq!(
        decide(&source_binding, Some(&row), DATAPATH, BOTH_EXPIRE, now()),
        Need::Nothing(Skip::OtherDatapath, None)
    );
}
