//! Table-driven tests for `decide`, covering the combinations of source row, follower row and age
//! thresholds.

use super::*;
use crate::{base::time::Millis, ids::Mac};

const MAX_AGE_MS: u64 = 300_000;
const NOW: i64 = 1_700_000_000_000;
const CORRECT_MAC: Mac = Mac([2, 0, 0, 0, 0, 1]);
const WRONG_MAC: Mac = Mac([2, 0, 0, 0, 0, 2]);
const ROW: Uuid = Uuid(uuid::Uuid::from_u128(7));
const DATAPATH: Uuid = Uuid(uuid::Uuid::from_u128(8));

/// Calls `decide` with a source row and a follower row of the given ages, in ms.
fn need(source_age: i64, row: Option<(Option<Mac>, i64)>, ages: Ages) -> Need {
    let source_binding = SourceBinding {
        row: ROW,
        mac: CORRECT_MAC,
        timestamp: NOW - source_age,
        text: "192.0.2.1".into(),
    };
    let row = row.map(|(mac, age)| StoredRow {
        uuid: ROW,
        timestamp: NOW - age,
        mac,
        datapath: DATAPATH,
    });
    decide(&source_binding, row.as_ref(), DATAPATH, ages, now())
}

fn now() -> Now {
    Now {
        at: Millis(0),
        wall_ms: NOW,
    }
}

const SAME_AGES: Ages = Ages {
    source: Some(MAX_AGE_MS),
    follower: Some(MAX_AGE_MS),
    cooldown: MAX_AGE_MS / 2,
};
const NEITHER_AGES: Ages = Ages {
    source: None,
    follower: None,
    cooldown: MAX_AGE_MS / 2,
};
const ONLY_FOLLOWER_AGES: Ages = Ages {
    source: None,
    ..SAME_AGES
};
const ONLY_SOURCE_AGES: Ages = Ages {
    follower: None,
    ..SAME_AGES
};

#[test]
fn decision_depends_on_both_rows_and_their_ages() {
    let right = |age| Some((Some(CORRECT_MAC), age));
    let wrong = |age| Some((Some(WRONG_MAC), age));
    let skipped = |skip| Need::Nothing(skip, None);
    let due = |age| Need::Nothing(Skip::Cooldown, Some(NOW - age + 150_000));
    for (source_age, row, ages, expected) in [
        // A missing row is inserted unless the source's row has expired.
        (0, None, SAME_AGES, Need::Insert),
        (299_999, None, SAME_AGES, Need::Insert),
        (300_000, None, SAME_AGES, skipped(Skip::SourceExpiring)),
        (300_000, None, NEITHER_AGES, Need::Insert),
        // A source row without a timestamp is not treated as expired.
        (NOW, None, SAME_AGES, Need::Insert),
        (NOW, right(200_000), SAME_AGES, skipped(Skip::Fresh)),
        // A wrong or invalid MAC is corrected unless the source's row has expired.
        (0, wrong(0), SAME_AGES, Need::Correct(ROW)),
        (300_000, wrong(0), SAME_AGES, skipped(Skip::SourceExpiring)),
        (0, Some((None, 0)), NEITHER_AGES, Need::Correct(ROW)),
        // A correct row is refreshed if it would expire first and its cooldown has passed.
        (0, right(0), SAME_AGES, skipped(Skip::Fresh)),
        (50_000, right(49_000), SAME_AGES, skipped(Skip::Fresh)),
        (0, right(1), SAME_AGES, due(1)),
        (0, right(149_999), SAME_AGES, due(149_999)),
        (0, right(150_000), SAME_AGES, Need::Refresh(ROW)),
        (200_000, right(250_000), SAME_AGES, Need::Refresh(ROW)),
        (
            300_000,
            right(350_000),
            SAME_AGES,
            skipped(Skip::SourceExpiring),
        ),
        // Only rows that expire need refreshing, and they need it for as long as the source's row
        // exists.
        (0, right(999_000), NEITHER_AGES, skipped(Skip::Fresh)),
        (0, right(999_000), ONLY_SOURCE_AGES, skipped(Skip::Fresh)),
        (900_000, right(1_000), ONLY_FOLLOWER_AGES, due(1_000)),
        (
            900_000,
            right(150_000),
            ONLY_FOLLOWER_AGES,
            Need::Refresh(ROW),
        ),
        // A timestamp in the future is not overwritten.
        (0, right(-5_000), SAME_AGES, skipped(Skip::Fresh)),
    ] {
        assert_eq!(
            need(source_age, row, ages),
            expected,
            "source {source_age}, row {row:?}, {ages:?}"
        );
    }
}

#[test]
fn row_from_other_datapath_is_skipped() {
    let source_binding = SourceBinding {
        row: ROW,
        mac: CORRECT_MAC,
        timestamp: NOW,
        text: "192.0.2.1".into(),
    };
    let row = StoredRow {
        uuid: ROW,
        timestamp: 0,
        mac: Some(WRONG_MAC),
        datapath: Uuid(uuid::Uuid::from_u128(9)),
    };
    assert_eq!(
        decide(&source_binding, Some(&row), DATAPATH, SAME_AGES, now()),
        Need::Nothing(Skip::OtherDatapath, None)
    );
}
