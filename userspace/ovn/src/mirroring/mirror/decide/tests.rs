//! Every combination of the source's row and the follower's row.

use super::*;
use crate::{base::time::Millis, ids::Mac};

const MAX_AGE_MS: u64 = 300_000;
const NOW: i64 = 1_700_000_000_000;
const RIGHT: Mac = Mac([2, 0, 0, 0, 0, 1]);
const WRONG: Mac = Mac([2, 0, 0, 0, 0, 2]);
const ROW: Uuid = Uuid(uuid::Uuid::from_u128(7));
const DATAPATH: Uuid = Uuid(uuid::Uuid::from_u128(8));

/// Calls `decide` for a source's and a follower's row of the given ages, in ms.
fn need(source_age: i64, row: Option<(Option<Mac>, i64)>, ages: Ages) -> Need {
    let source_binding = SourceBinding {
        row: ROW,
        mac: RIGHT,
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

const EQUAL: Ages = Ages {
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
    ..EQUAL
};
const ONLY_SOURCE_AGES: Ages = Ages {
    follower: None,
    ..EQUAL
};

#[test]
fn what_a_row_needs_follows_from_the_two_rows_and_their_ages() {
    let right = |age| Some((Some(RIGHT), age));
    let wrong = |age| Some((Some(WRONG), age));
    let skipped = |skip| Need::Nothing(skip, None);
    let due = |age| Need::Nothing(Skip::Cooldown, Some(NOW - age + 150_000));
    for (source_age, row, ages, expected) in [
        // Missing: inserted, unless the source's row has expired.
        (0, None, EQUAL, Need::Insert),
        (299_999, None, EQUAL, Need::Insert),
        (300_000, None, EQUAL, skipped(Skip::SourceExpiring)),
        (300_000, None, NEITHER_AGES, Need::Insert),
        // No timestamp at all: no age either.
        (NOW, None, EQUAL, Need::Insert),
        (NOW, right(200_000), EQUAL, skipped(Skip::Fresh)),
        // Wrong or unreadable: corrected, unless the source's row has expired.
        (0, wrong(0), EQUAL, Need::Correct(ROW)),
        (300_000, wrong(0), EQUAL, skipped(Skip::SourceExpiring)),
        (0, Some((None, 0)), NEITHER_AGES, Need::Correct(ROW)),
        // Right: refreshed if it would expire first, and is old enough.
        (0, right(0), EQUAL, skipped(Skip::Fresh)),
        (50_000, right(49_000), EQUAL, skipped(Skip::Fresh)),
        (0, right(1), EQUAL, due(1)),
        (0, right(149_999), EQUAL, due(149_999)),
        (0, right(150_000), EQUAL, Need::Refresh(ROW)),
        (200_000, right(250_000), EQUAL, Need::Refresh(ROW)),
        (
            300_000,
            right(350_000),
            EQUAL,
            skipped(Skip::SourceExpiring),
        ),
        // Rows that do not age need no refresh; those that do need it as long as the source lives.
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
        (0, right(-5_000), EQUAL, skipped(Skip::Fresh)),
    ] {
        assert_eq!(
            need(source_age, row, ages),
            expected,
            "source {source_age}, row {row:?}, {ages:?}"
        );
    }
}

#[test]
fn a_row_of_another_datapath_is_left_alone() {
    let source_binding = SourceBinding {
        row: ROW,
        mac: RIGHT,
        timestamp: NOW,
        text: "192.0.2.1".into(),
    };
    let row = StoredRow {
        uuid: ROW,
        timestamp: 0,
        mac: Some(WRONG),
        datapath: Uuid(uuid::Uuid::from_u128(9)),
    };
    assert_eq!(
        decide(&source_binding, Some(&row), DATAPATH, EQUAL, now()),
        Need::Nothing(Skip::OtherDatapath, None)
    );
}
