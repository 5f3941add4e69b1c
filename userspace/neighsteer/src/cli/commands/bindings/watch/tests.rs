//! Feeds row and topology changes to a `Watch` and checks the lines that `bindings --watch` would
//! print.
//!
//! In the output, a follower's row is "right" if it is up to date with the source's row, and
//! "wrong" if it has another MAC.

use neighsteer_ovn::{
    base::time::Millis, fixtures::everywhere as all_addresses_on_link,
    model::topology::AgeThreshold,
};

use super::*;

const WALL_MS: i64 = 1_700_000_000_000;
const MAC: &str = "02:42:ac:12:00:01";
const OTHER_MAC: &str = "02:42:ac:12:00:99";

/// A router's external port name and datapath ID.
#[derive(Clone, Copy)]
struct Router {
    port: &'static str,
    datapath: u128,
}

const SOURCE: Router = Router {
    port: "rtoe-GR_node",
    datapath: 1,
};
const BLUE: Router = Router {
    port: "rtoe-GR_blue_node",
    datapath: 2,
};
const GREEN: Router = Router {
    port: "rtoe-GR_green_node",
    datapath: 3,
};

fn now(at_ms: u64) -> Now {
    Now {
        at: Millis(at_ms),
        wall_ms: WALL_MS.saturating_add_unsigned(at_ms),
    }
}

fn member(Router { port, datapath }: Router) -> Member {
    Member {
        port: port.into(),
        datapath: Uuid(uuid::Uuid::from_u128(datapath)),
        age: AgeThreshold::from_option(Some(&"300".into())),
    }
}

fn group(source: Router, followers: &[Router]) -> GroupMembers {
    GroupMembers {
        source: Some(member(source)),
        followers: followers.iter().copied().map(member).collect(),
        on_link: all_addresses_on_link(),
        node_ips: Arc::new(["172.18.0.4".parse().unwrap()].into()),
        ..GroupMembers::default()
    }
}

/// Builds a row whose UUID is derived from the port and address.
fn row(Router { port, datapath }: Router, ip: &str, mac: &str, timestamp: i64) -> BindingRow {
    let ip: IpAddr = ip.parse().unwrap();
    let number = match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits()),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    BindingRow {
        uuid: Uuid(uuid::Uuid::from_u128(number ^ (datapath << 96))),
        port: port.into(),
        datapath: Uuid(uuid::Uuid::from_u128(datapath)),
        ip,
        ip_text: ip.to_string().into(),
        mac: mac.parse().ok(),
        timestamp,
    }
}

struct Harness {
    watch: Watch,
}

impl Harness {
    /// Sets up one bridge with two followers and consumes the initial summary line.
    fn start(rows: &[BindingRow]) -> Self {
        let mut harness = Self {
            watch: Watch::new(Settings::default()),
        };
        for row in rows {
            harness.load_initial_row(row.clone());
        }
        harness.set_groups_at(&[("breth0", group(SOURCE, &[BLUE, GREEN]))], 0);
        assert_eq!(harness.lines_at(0).len(), 1);
        harness
    }

    fn set_groups_at(&mut self, groups: &[(&str, GroupMembers)], at_ms: u64) {
        let groups = groups
            .iter()
            .cloned()
            .map(|(bridge, members)| (bridge.into(), members));
        self.watch.set_groups(groups.collect(), now(at_ms));
    }

    fn load_initial_row(&mut self, row: BindingRow) {
        let is_live = false;
        self.watch.upsert(row, is_live, now(0));
    }

    fn upsert_at(&mut self, row: BindingRow, at_ms: u64) {
        let is_live = true;
        self.watch.upsert(row, is_live, now(at_ms));
    }

    fn delete_at(&mut self, row: &BindingRow, at_ms: u64) {
        self.watch.remove(row.uuid, now(at_ms));
    }

    /// Drains the lines that `--watch` would print at time `at_ms`.
    fn lines_at(&mut self, at_ms: u64) -> Vec<String> {
        let lines: Vec<String> = self
            .watch
            .take(now(at_ms))
            .iter()
            .map(ToString::to_string)
            .collect();
        assert!(!self.watch.is_pending());
        lines
    }

    /// Asserts that exactly one line is pending and returns it without its timestamp.
    fn line_at(&mut self, at_ms: u64) -> String {
        let lines = self.lines_at(at_ms);
        let [line] = lines.as_slice() else {
            panic!("expected exactly one line: {lines:?}");
        };
        let (_, line) = line.split_once(' ').unwrap();
        line.to_owned()
    }
}

/// Builds matching rows for `ip` on the source and both followers.
fn synced_rows(ip: &str) -> Vec<BindingRow> {
    [SOURCE, BLUE, GREEN]
        .map(|router| row(router, ip, MAC, WALL_MS))
        .to_vec()
}

#[test]
fn startup_prints_one_summary_per_bridge() {
    let mut harness = Harness {
        watch: Watch::new(Settings::default()),
    };
    for row in synced_rows("172.18.0.1")
        .into_iter()
        .chain([row(SOURCE, "fe80::1", MAC, WALL_MS)])
    {
        harness.load_initial_row(row);
    }
    let other = group(
        Router {
            port: "rtoe-GR_up_node",
            datapath: 8,
        },
        &[],
    );
    let groups = [
        ("breth0", group(SOURCE, &[BLUE, GREEN])),
        ("breth1", other),
        ("breth2", GroupMembers::default()),
    ];
    harness.set_groups_at(&groups, 0);
    let lines = harness.lines_at(0).join("\n");
    insta::assert_snapshot!(lines, @"
    2023-11-14T22:13:20.000Z breth0 source: rtoe-GR_node, bindings: 2, followers: 2, follower rows: 2 right, 2 missing
    2023-11-14T22:13:20.000Z breth1 source: rtoe-GR_up_node, bindings: 0, followers: 0, follower rows: 0 right
    2023-11-14T22:13:20.000Z breth2 has no source with a datapath yet
    ");
}

#[test]
fn batched_changes_print_one_line_with_earliest_time() {
    let mut harness = Harness::start(&[]);
    let first_change_ms = 7;
    for (at_ms, row) in (first_change_ms..).zip(synced_rows("172.18.0.1")) {
        harness.upsert_at(row, at_ms);
    }
    let lines = harness.lines_at(100).join("\n");
    insta::assert_snapshot!(lines, @"2023-11-14T22:13:20.007Z breth0 172.18.0.1 02:42:ac:12:00:01 learnt; followers: 2, rows: 2 right");
}

#[test]
fn late_follower_rows_get_separate_line() {
    let mut harness = Harness::start(&[]);
    harness.upsert_at(row(SOURCE, "fe80::1", MAC, WALL_MS), 5);
    assert_eq!(
        harness.line_at(100),
        "breth0 fe80::1 02:42:ac:12:00:01 learnt; followers: 2, rows: 0 right, 2 missing"
    );
    harness.upsert_at(row(BLUE, "fe80::1", MAC, WALL_MS), 105);
    harness.upsert_at(row(GREEN, "fe80::1", MAC, WALL_MS), 110);
    assert_eq!(
        harness.line_at(200),
        "breth0 fe80::1 02:42:ac:12:00:01 followers changed; followers: 2, rows: 2 right"
    );
}

#[test]
fn mac_change_reports_old_and_new_mac() {
    let mut harness = Harness::start(&synced_rows("172.18.0.1"));
    harness.upsert_at(row(SOURCE, "172.18.0.1", OTHER_MAC, WALL_MS + 5), 5);
    harness.upsert_at(row(BLUE, "172.18.0.1", OTHER_MAC, WALL_MS + 6), 6);
    assert_eq!(
        harness.line_at(100),
        "breth0 172.18.0.1 02:42:ac:12:00:99 moved from 02:42:ac:12:00:01; followers: 2, rows: 1 right, 1 wrong"
    );
}

#[test]
fn refresh_is_reported_only_when_follower_state_changes() {
    let mut harness = Harness::start(&synced_rows("172.18.0.1"));
    harness.upsert_at(row(SOURCE, "172.18.0.1", MAC, WALL_MS + 20_000), 20_000);
    assert_eq!(harness.lines_at(20_100), Vec::<String>::new());
    harness.upsert_at(row(SOURCE, "172.18.0.1", MAC, WALL_MS + 200_000), 200_000);
    assert_eq!(
        harness.line_at(200_100),
        "breth0 172.18.0.1 02:42:ac:12:00:01 refreshed; followers: 2, rows: 0 right, 2 stale"
    );
    harness.upsert_at(row(SOURCE, "172.18.0.1", MAC, WALL_MS + 201_000), 201_000);
    for follower in [BLUE, GREEN] {
        harness.upsert_at(row(follower, "172.18.0.1", MAC, WALL_MS + 201_000), 201_050);
    }
    assert_eq!(
        harness.line_at(201_100),
        "breth0 172.18.0.1 02:42:ac:12:00:01 refreshed; followers: 2, rows: 2 right"
    );
}

#[test]
fn removed_neighbour_reports_remaining_follower_rows() {
    let mut harness = Harness::start(&synced_rows("172.18.0.1"));
    harness.delete_at(&row(SOURCE, "172.18.0.1", MAC, WALL_MS), 5);
    harness.delete_at(&row(GREEN, "172.18.0.1", MAC, WALL_MS), 5);
    assert_eq!(
        harness.line_at(100),
        "breth0 172.18.0.1 02:42:ac:12:00:01 gone; 1 of 2 followers still have a row"
    );
    harness.delete_at(&row(BLUE, "172.18.0.1", MAC, WALL_MS), 200);
    assert_eq!(harness.lines_at(300), Vec::<String>::new());
}

#[test]
fn short_lived_row_is_not_reported() {
    let mut harness = Harness::start(&[]);
    let row = row(SOURCE, "172.18.0.1", MAC, WALL_MS);
    harness.upsert_at(row.clone(), 5);
    harness.delete_at(&row, 6);
    assert_eq!(harness.lines_at(100), Vec::<String>::new());
}

#[test]
fn address_change_is_reported_as_gone_and_learnt() {
    let mut harness = Harness::start(&[row(SOURCE, "172.18.0.1", MAC, WALL_MS)]);
    let mut moved = row(SOURCE, "172.18.0.2", MAC, WALL_MS);
    moved.uuid = row(SOURCE, "172.18.0.1", MAC, WALL_MS).uuid;
    harness.upsert_at(moved, 5);
    let lines = harness.lines_at(100);
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[0].contains("172.18.0.1") && lines[0].contains("gone"));
    assert!(lines[1].contains("172.18.0.2") && lines[1].contains("learnt"));
}

#[test]
fn node_address_is_reported_as_not_mirrored() {
    let mut harness = Harness::start(&[]);
    harness.upsert_at(row(SOURCE, "172.18.0.4", MAC, WALL_MS), 5);
    assert_eq!(
        harness.line_at(100),
        "breth0 172.18.0.4 02:42:ac:12:00:01 learnt; a node's address, not mirrored"
    );
}

#[test]
fn invalid_and_unrelated_rows_are_ignored() {
    let mut harness = Harness::start(&[]);
    let source_with_wrong_datapath = Router {
        datapath: 99,
        ..SOURCE
    };
    harness.upsert_at(
        row(source_with_wrong_datapath, "172.18.0.1", MAC, WALL_MS),
        5,
    );
    harness.upsert_at(row(SOURCE, "172.18.0.2", "none", WALL_MS), 5);
    harness.upsert_at(
        row(
            Router {
                port: "rtoe-GR_foreign",
                datapath: 7,
            },
            "172.18.0.3",
            MAC,
            WALL_MS,
        ),
        5,
    );
    assert_eq!(harness.lines_at(100), Vec::<String>::new());
}

#[test]
fn new_follower_prints_one_bridge_summary() {
    let mut harness = Harness::start(&synced_rows("172.18.0.1"));
    let red = Router {
        port: "rtoe-GR_red_node",
        datapath: 4,
    };
    harness.set_groups_at(&[("breth0", group(SOURCE, &[BLUE, GREEN, red]))], 5);
    assert_eq!(
        harness.line_at(100),
        "breth0 source: rtoe-GR_node, bindings: 1, followers: 3, follower rows: 2 right, 1 missing"
    );
    harness.upsert_at(row(red, "172.18.0.1", MAC, WALL_MS), 105);
    assert_eq!(
        harness.line_at(200),
        "breth0 172.18.0.1 02:42:ac:12:00:01 followers changed; followers: 3, rows: 3 right"
    );
    // Setting the same group again prints nothing.
    harness.set_groups_at(&[("breth0", group(SOURCE, &[BLUE, GREEN, red]))], 205);
    assert_eq!(harness.lines_at(300), Vec::<String>::new());
}

#[test]
fn source_change_reports_added_and_removed_neighbours() {
    let mut rows = synced_rows("172.18.0.1");
    rows.push(row(SOURCE, "172.18.0.2", MAC, WALL_MS));
    rows.push(row(BLUE, "172.18.0.3", MAC, WALL_MS));
    let mut harness = Harness::start(&rows);
    harness.set_groups_at(&[("breth0", group(BLUE, &[GREEN]))], 5);
    let lines = harness.lines_at(100).join("\n");
    insta::assert_snapshot!(lines, @"
    2023-11-14T22:13:20.005Z breth0 source: rtoe-GR_blue_node, bindings: 2, followers: 1, follower rows: 1 right, 1 missing
    2023-11-14T22:13:20.005Z breth0 172.18.0.2 02:42:ac:12:00:01 gone; 0 of 1 followers still have a row
    2023-11-14T22:13:20.005Z breth0 172.18.0.3 02:42:ac:12:00:01 learnt; followers: 1, rows: 0 right, 1 missing
    ");
}

#[test]
fn removed_group_is_reported_once_then_ignored() {
    let mut harness = Harness::start(&synced_rows("172.18.0.1"));
    harness.set_groups_at(&[], 5);
    harness.upsert_at(row(SOURCE, "172.18.0.1", OTHER_MAC, WALL_MS + 5), 5);
    assert_eq!(
        harness.line_at(100),
        "breth0 is no longer shared by gateway routers"
    );
    harness.upsert_at(row(SOURCE, "172.18.0.1", MAC, WALL_MS + 200), 200);
    assert_eq!(harness.lines_at(300), Vec::<String>::new());
}

#[test]
fn records_serialise_to_json() {
    let mut harness = Harness::start(&synced_rows("172.18.0.1"));
    harness.upsert_at(row(SOURCE, "172.18.0.1", OTHER_MAC, WALL_MS + 5), 5);
    let records = harness.watch.take(now(100));
    let record = serde_json::to_value(&records[0]).unwrap();
    assert_eq!(
        record,
        serde_json::json!({
            "time": "2023-11-14T22:13:20.005Z", "bridge": "breth0", "event": "moved",
            "ip": "172.18.0.1", "mac": OTHER_MAC, "former_mac": MAC, "node": false,
            "followers": {"total": 2, "right": 0, "stale": 0, "missing": 0, "expiring": 0,
                "wrong": 2, "other_datapath": 0, "unasked": 0, "shared": 0},
        })
    );
    harness.set_groups_at(&[], 200);
    let record = serde_json::to_value(&harness.watch.take(now(300))[0]).unwrap();
    assert_eq!(record["event"], "group_gone");
}
