//! Tests how the mirror responds when followers join or leave, or the source changes.

use super::*;

/// The datapath of an earlier or later router with the same port name.
const OTHER_DATAPATH: u128 = 77;

#[test]
fn new_follower_is_backfilled_immediately() {
    for members in BOTH_MODES {
        let mut harness = Harness::synced(members("src", &["a"]));
        for ip in ["192.0.2.1", "192.0.2.2", "fd00::3"] {
            harness.learn("src", ip, MAC_A);
        }
        harness.commit_all();
        harness
            .mirror
            .set_group(members("src", &["a", "b"]), harness.now);
        assert_eq!(harness.commit_all(), [(Reason::Backfill, 3)]);
    }
}

#[test]
fn new_follower_reuses_existing_rows() {
    for members in BOTH_MODES {
        let mut harness = Harness::synced(members("src", &["a"]));
        harness.learn("src", "192.0.2.1", MAC_A);
        harness.learn("src", "192.0.2.2", MAC_A);
        harness.put_row("b", "192.0.2.1", Some(MAC_A), START_WALL_MS);
        harness.put_row("b", "192.0.2.2", Some(MAC_B), START_WALL_MS);
        harness.commit_all();
        // Rows of a router that is not a member yet do not count as invalid.
        let bad_rows = serde_json::to_value(harness.mirror.counters.bad_rows).unwrap();
        let counts = bad_rows.as_object().unwrap().values();
        assert_eq!(counts.filter(|count| **count != 0).count(), 0, "{bad_rows}");
        harness
            .mirror
            .set_group(members("src", &["a", "b"]), harness.now);
        assert_eq!(harness.commit_all(), [(Reason::Correction, 1)]);
    }
}

#[test]
fn removing_follower_drops_its_pending_writes() {
    for members in BOTH_MODES {
        let mut harness = Harness::synced(members("src", &["a", "b"]));
        harness.learn("src", "192.0.2.1", MAC_A);
        harness
            .mirror
            .set_group(members("src", &["a"]), harness.now);
        assert_eq!(harness.commit_all(), [(Reason::NewBinding, 1)]);
        assert!(harness.row("b", "192.0.2.1").is_none());
        assert_eq!(harness.mirror.status(harness.now).lag_ms, None);
        assert_eq!(harness.mirror.status(harness.now).followers, 1);
    }
}

#[test]
fn new_source_is_mirrored_without_deleting_rows() {
    for members in BOTH_MODES {
        let mut harness = Harness::synced(members("a", &["b", "c"]));
        harness.learn("a", "192.0.2.1", MAC_A);
        harness.commit_all();
        harness.put_row("b", "192.0.2.2", Some(MAC_B), harness.now.wall_ms);
        harness.put_row("b", "192.0.2.1", Some(MAC_B), harness.now.wall_ms);

        // `a` is removed, and `b` becomes the source with its existing rows.
        harness.mirror.set_group(members("b", &["c"]), harness.now);
        harness.delete("a", "192.0.2.1");
        assert_eq!(harness.commit_all(), [(Reason::Fill, 1)]);
        // Nothing shows whether `b` or `c` has the right MAC.
        assert_eq!(harness.row("c", "192.0.2.1").unwrap().mac, Some(MAC_A));
        harness.assert_mirrored("192.0.2.2", "b", &["c"]);
    }
}

#[test]
fn lost_binding_is_mirrored_once_new_source_learns_it() {
    for members in BOTH_MODES {
        let mut harness = Harness::synced(members("a", &["b", "c"]));
        harness.learn("a", "192.0.2.1", MAC_A);
        harness.mirror.set_group(members("b", &["c"]), harness.now);
        harness.delete("a", "192.0.2.1");
        assert_eq!(harness.commit_all(), []);
        harness.learn("b", "192.0.2.1", MAC_A);
        assert_eq!(harness.commit_all(), [(Reason::NewBinding, 1)]);
    }
}

#[test]
fn node_addresses_are_not_mirrored() {
    for members in BOTH_MODES {
        let mut group = members("src", &["a"]);
        group.node_ips = Arc::new(BTreeSet::from(["192.0.2.1".parse().unwrap()]));
        let mut harness = Harness::synced(group);
        harness.learn("src", "192.0.2.1", MAC_A);
        assert_eq!(harness.commit_all(), []);
        assert_eq!(harness.mirror.counters.skips.get(&Skip::NodeIp), 1);
        harness
            .mirror
            .set_group(members("src", &["a"]), harness.now);
        assert_eq!(harness.commit_all(), [(Reason::Fill, 1)]);
    }
}

#[test]
fn row_from_previous_router_is_skipped_until_deleted() {
    for members in BOTH_MODES {
        let mut harness = Harness::synced(members("src", &["a"]));
        let id = harness.put_row("a", "192.0.2.1", Some(MAC_B), harness.now.wall_ms);
        let mut row = harness.rows[0].clone();
        row.datapath = uuid(OTHER_DATAPATH);
        harness.mirror.upsert(&row, harness.now);
        harness.learn("src", "192.0.2.1", MAC_A);
        assert_eq!(harness.commit_all(), []);

        // Once the old router's row is deleted, the mirror inserts one for the current router.
        harness.rows.remove(0);
        harness.mirror.remove(id, harness.now);
        harness.advance_ms(REINSERT_WAIT_MS);
        assert_eq!(harness.commit_all(), [(Reason::PutBack, 1)]);
    }
}

#[test]
fn recreated_router_is_treated_as_new_follower() {
    for members in BOTH_MODES {
        let mut harness = Harness::synced(members("src", &["a"]));
        harness.learn("src", "192.0.2.1", MAC_A);
        harness.commit_all();
        harness.delete("a", "192.0.2.1");
        let mut group = members("src", &["a"]);
        group.followers[0].datapath = uuid(OTHER_DATAPATH);
        harness.mirror.set_group(group, harness.now);
        let batch = harness.take_batch().unwrap();
        let RowWrite::Insert { datapath, .. } = &batch.operations[0].write else {
            panic!("{batch:?}");
        };
        assert_eq!(*datapath, uuid(OTHER_DATAPATH));
    }
}
