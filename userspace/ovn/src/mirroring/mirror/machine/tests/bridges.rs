//! Tests how `MirrorSet` distributes rows from one shared monitor across several bridges.

use std::collections::BTreeMap;

use super::*;

const NOW: Now = Now {
    at: Millis(1_000),
    wall_ms: START_WALL_MS,
};

/// Builds groups from slices of the form `[bridge, source, followers...]`.
fn groups(bridges: &[&[&str]]) -> BTreeMap<Arc<str>, GroupMembers> {
    let group = |names: &&[&str]| {
        let bridge = names[0];
        let source = names[1];
        let followers = &names[2..];
        (bridge.into(), members(source, followers))
    };
    bridges.iter().map(group).collect()
}

/// Starts collecting rows for the groups, without applying the groups yet.
fn prepare_for_groups(set: &mut MirrorSet, bridges: &[&[&str]]) {
    set.announce_groups(&groups(bridges));
}

/// Applies the groups and completes the initial sync, so that the mirrors may write.
fn set_groups_and_sync(set: &mut MirrorSet, bridges: &[&[&str]]) {
    set.set_groups(&groups(bridges), NOW);
    for mirror in set.mirrors.values_mut() {
        mirror.on_synced(NOW);
    }
}

fn row(row_id: u128, port: &str, ip: &str, mac: Mac) -> BindingRow {
    BindingRow {
        uuid: uuid(row_id),
        port: port.into(),
        datapath: datapath(port),
        ip: ip.parse().unwrap(),
        ip_text: ip.into(),
        mac: Some(mac),
        timestamp: START_WALL_MS,
    }
}

/// How many rows each bridge's mirror stores.
fn row_counts(set: &MirrorSet) -> Vec<usize> {
    set.mirrors
        .values()
        .map(|mirror| mirror.status(NOW).rows)
        .collect()
}

/// Drains the pending writes from all mirrors as `(port, write)` pairs.
fn take_writes(set: &mut MirrorSet) -> Vec<(String, RowWrite)> {
    set.mirrors
        .values_mut()
        .flat_map(|mirror| std::iter::from_fn(move || mirror.take_batch(NOW)))
        .flat_map(|batch| batch.operations)
        .map(|operation| (operation.port.to_string(), operation.write))
        .collect()
}

fn correction(port: &str, row_id: u128, mac: Mac) -> (String, RowWrite) {
    let write = RowWrite::Update {
        uuid: uuid(row_id),
        mac: Some(mac),
        timestamp: START_WALL_MS,
    };
    (port.to_owned(), write)
}

#[test]
fn each_bridge_stores_only_its_own_rows() {
    // Ten bridges, each with a source and one follower.
    let names_for = |bridge| ["br", "source", "follower"].map(|name| format!("{name}{bridge}"));
    let owned_names: Vec<_> = (0..10).map(names_for).collect();
    let names: Vec<_> = owned_names
        .iter()
        .map(|names| names.each_ref().map(String::as_str))
        .collect();
    let bridges: Vec<_> = names.iter().map(|names| &names[..]).collect();
    let mut set = MirrorSet::default();
    prepare_for_groups(&mut set, &bridges);
    let ports = names
        .iter()
        .flat_map(|[_bridge, source, follower]| [source, follower]);
    for (row_id, port) in (1..).zip(ports) {
        set.upsert(&row(row_id, port, "192.0.2.1", MAC_A), NOW);
    }
    assert_eq!(row_counts(&set), [2; 10]);
    set_groups_and_sync(&mut set, &bridges);
    assert_eq!(row_counts(&set), [2; 10]);
    assert_eq!(take_writes(&mut set), []);
    // Row 20 belongs to the last bridge's follower.
    set.remove(uuid(20), NOW);
    assert_eq!(row_counts(&set), [2, 2, 2, 2, 2, 2, 2, 2, 2, 1]);
}

#[test]
fn late_router_picks_up_current_rows() {
    let mut set = MirrorSet::default();
    set.upsert(&row(1, "a", "FD00::1", MAC_A), NOW);
    set.upsert(&row(2, "b", "FD00::1", MAC_B), NOW);
    set.upsert(&row(3, "c", "FD00::1", MAC_A), NOW);
    let bridges: [&[&str]; 1] = [&["br", "a", "b", "c"]];
    prepare_for_groups(&mut set, &bridges);
    set.upsert(&row(2, "b", "FD00::1", MAC_A), NOW);
    set.remove(uuid(3), NOW);
    set_groups_and_sync(&mut set, &bridges);
    let insert = RowWrite::Insert {
        datapath: datapath("c"),
        ip: "FD00::1".into(),
        mac: MAC_A,
        timestamp: START_WALL_MS,
    };
    assert_eq!(take_writes(&mut set), [("c".to_owned(), insert)]);
}

#[test]
fn rows_follow_router_to_another_bridge() {
    let before: [&[&str]; 2] = [&["br1", "a", "c"], &["br2", "b"]];
    let after: [&[&str]; 2] = [&["br1", "a"], &["br2", "b", "c"]];
    // The move must work directly, and also if one or both bridges disappear in between.
    let only_br2: &[&[&str]] = &[&["br2", "b"]];
    let no_bridges: &[&[&str]] = &[];
    for between in [before.as_slice(), only_br2, no_bridges] {
        let mut set = MirrorSet::default();
        set_groups_and_sync(&mut set, &before);
        set.upsert(&row(1, "c", "192.0.2.1", MAC_A), NOW);
        set.upsert(&row(2, "a", "192.0.2.1", MAC_A), NOW);
        set.upsert(&row(3, "b", "192.0.2.1", MAC_B), NOW);
        prepare_for_groups(&mut set, &after);
        assert_eq!(row_counts(&set), [2, 1]);
        assert_eq!(take_writes(&mut set), []);
        set_groups_and_sync(&mut set, between);
        set_groups_and_sync(&mut set, &after);
        assert_eq!(row_counts(&set), [1, 2]);
        // A bridge whose steering restarts leaves rows alone that disagree.
        let expected = (!between.is_empty()).then(|| correction("c", 1, MAC_B));
        assert_eq!(
            take_writes(&mut set),
            expected.into_iter().collect::<Vec<_>>()
        );
    }
}

#[test]
fn row_moves_to_other_mirror_when_port_changes() {
    let mut set = MirrorSet::default();
    set_groups_and_sync(&mut set, &[&["br1", "a"], &["br2", "b"]]);
    for (port, expected) in [("a", [1, 0]), ("b", [0, 1]), ("c", [0, 0])] {
        set.upsert(&row(1, port, "192.0.2.1", MAC_A), NOW);
        assert_eq!(row_counts(&set), expected);
    }
}
