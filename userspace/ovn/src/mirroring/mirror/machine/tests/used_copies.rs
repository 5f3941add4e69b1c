//! Tests that a follower receives its own copy of a binding that it keeps using through the shared
//! lookup.

use super::*;

const IPS: [&str; 2] = ["10.0.0.1", "10.0.0.2"];

fn with_source_rows(row_limit: Option<usize>) -> Harness {
    let mut harness = Harness::in_auto_mode(members("src", &["a", "b"]), row_limit);
    for ip in IPS {
        harness.learn("src", ip, MAC_A);
    }
    assert_eq!(harness.commit_all(), []);
    harness
}

/// Reports `(follower, neighbour)` pairs as in use, and returns the resulting writes.
fn report_used_pairs(harness: &mut Harness, pairs: &[(&str, &str)]) -> Vec<(Reason, usize)> {
    let pairs = pairs
        .iter()
        .map(|(port, ip)| ((*port).into(), ip.parse().unwrap()));
    harness
        .mirror
        .set_shared_lookup(Some(&pairs.collect::<Vec<_>>()), harness.now);
    harness.commit_all()
}

#[test]
fn only_used_pairs_are_copied_and_expire_with_source() {
    let mut harness = with_source_rows(None);
    harness.advance_ms(100_000);
    assert_eq!(
        report_used_pairs(&mut harness, &[("b", IPS[0])]),
        [(Reason::Backfill, 1)]
    );
    assert_eq!(harness.row("b", IPS[0]).unwrap().timestamp, START_WALL_MS);
}

#[test]
fn row_limit_applies_per_follower() {
    let mut harness = with_source_rows(Some(1));
    let pairs = [("a", IPS[0]), ("a", IPS[1]), ("b", IPS[1])];
    assert_eq!(
        report_used_pairs(&mut harness, &pairs),
        [(Reason::Backfill, 2)]
    );
    assert_eq!(report_used_pairs(&mut harness, &pairs), []);
    assert!(harness.row("b", IPS[1]).is_some());
}

#[test]
fn copy_is_skipped_while_ovn_creates_row() {
    let mut harness = with_source_rows(None);
    harness.request("a", IPS[0]);
    harness.advance_ms(1_000);
    assert_eq!(report_used_pairs(&mut harness, &[("a", IPS[0])]), []);
}
