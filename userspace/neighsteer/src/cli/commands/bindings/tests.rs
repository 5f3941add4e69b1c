//! Tests the `neighsteer bindings` report: how follower rows are classified and printed, and how
//! rows learned on another bridge are detected.

use std::{collections::BTreeSet, sync::Arc};

use neighsteer_ovn::{
    base::time::{Millis, Now},
    fixtures::everywhere,
    mirroring::mirror::Member,
    model::topology::AgeThreshold,
};
use neighsteer_ovsdb::value::Uuid;

use super::{report::RowCounts, *};
use crate::cli::output::tests as output;

const WALL_MS: i64 = 1_700_000_000_000;

/// A router's external port name and datapath ID.
type Router = (&'static str, u128);

const SOURCE: Router = ("rtoe-GR_node", 1);
const BLUE: Router = ("rtoe-GR_blue_node", 2);
const GREEN: Router = ("rtoe-GR_green_node", 3);
const RED: Router = ("rtoe-GR_red_node", 4);
const UNRELATED: Router = ("rtoe-GR_other_node", 9);
const OTHER_SOURCE: Router = ("rtoe-GR_up_node", 8);

fn uuid(number: u128) -> Uuid {
    Uuid(uuid::Uuid::from_u128(number))
}

fn member((port, datapath): Router) -> Member {
    Member {
        port: port.into(),
        datapath: uuid(datapath),
        age: AgeThreshold::from_option(Some(&"300".into())),
    }
}

fn members() -> GroupMembers {
    GroupMembers {
        source: Some(member(SOURCE)),
        followers: vec![member(BLUE), member(GREEN), member(RED)],
        on_link: everywhere(),
        node_ips: Arc::new(BTreeSet::from(["172.18.0.4".parse().unwrap()])),
        ..GroupMembers::default()
    }
}

/// A router's binding that was last refreshed `age_ms` ago.
fn row((port, datapath): Router, ip: &str, mac: &str, age_ms: i64) -> BindingRow {
    BindingRow {
        // Rows get distinct UUIDs as long as their routers or ages differ.
        uuid: uuid(u128::from(age_ms.unsigned_abs()) + datapath * 1_000_000),
        port: port.into(),
        datapath: uuid(datapath),
        ip: ip.parse().unwrap(),
        ip_text: ip.into(),
        mac: mac.parse().ok(),
        timestamp: WALL_MS - age_ms,
    }
}

/// Blue is fully in sync. Green has one stale, one wrong and one missing row. Red has no rows.
fn rows() -> Vec<BindingRow> {
    let gateway = "02:42:ac:12:00:01";
    let invalid_mac = "none";
    let mut rows = vec![
        row(SOURCE, "172.18.0.1", gateway, 10_000),
        row(SOURCE, "172.18.0.4", "02:42:ac:12:00:04", 5_000),
        row(SOURCE, "fc00::1", gateway, 20_000),
        row(SOURCE, "fe80::1", gateway, 30_000),
        row(SOURCE, "172.18.0.9", invalid_mac, 40_000),
        row(GREEN, "172.18.0.1", gateway, 200_000),
        row(GREEN, "fc00::1", "02:42:ac:12:00:99", 1),
        row(GREEN, "172.18.0.77", gateway, 2),
        row(UNRELATED, "172.18.0.1", gateway, 3),
    ];
    for (ip, age) in [
        ("172.18.0.1", 9_000),
        ("FC00:0::1", 9_001),
        ("fe80::1", 9_002),
    ] {
        rows.push(row(BLUE, ip, gateway, age));
    }
    rows
}

fn build_report(members: &GroupMembers) -> BindingsReport {
    let other_sources = &[];
    report_for_rows(members, &rows(), other_sources)
}

fn report_for_rows(
    members: &GroupMembers,
    rows: &[BindingRow],
    others: &[(&str, &Member)],
) -> BindingsReport {
    let rows: Vec<&BindingRow> = rows.iter().collect();
    let now = Now {
        at: Millis(0),
        wall_ms: WALL_MS,
    };
    let others = OtherSources::new(others, &rows);
    report(
        "breth0",
        members,
        &rows,
        &[],
        &others,
        &neighsteer_ovn::mirroring::mirror::Settings::default(),
        now,
    )
}

/// Returns the printed report, and whether all followers are in sync.
fn printed(report: BindingsReport) -> (String, bool) {
    let is_in_sync = report.total.is_in_sync();
    let list_all = false;
    let text = output::printed(|output| table::print(&[report], list_all, output));
    (text, is_in_sync)
}

#[test]
fn report_lists_differences_per_follower() {
    let report = build_report(&members());
    assert_eq!(
        report.total,
        RowCounts {
            correct: 3,
            stale: 1,
            missing: 4,
            wrong: 1,
            ..RowCounts::default()
        }
    );
    let green = &report.followers[1];
    assert_eq!(green.follower_only, 1);
    let states: Vec<(String, RowState)> = green
        .differences
        .iter()
        .map(|row| (row.ip.to_string(), row.state))
        .collect();
    assert_eq!(
        states,
        [
            ("172.18.0.1".to_owned(), RowState::Stale),
            ("fc00::1".to_owned(), RowState::Wrong),
            ("fe80::1".to_owned(), RowState::Missing),
        ]
    );
}

#[test]
fn table_lists_out_of_sync_followers() {
    let (text, is_in_sync) = printed(build_report(&members()));
    insta::assert_snapshot!(text);
    assert!(!is_in_sync);
}

#[test]
fn in_sync_followers_are_hidden_by_default() {
    let mut members = members();
    members.followers.truncate(1);
    let (text, is_in_sync) = printed(build_report(&members));
    insta::assert_snapshot!(text);
    assert!(is_in_sync);
    let list_all = true;
    let all = output::printed(|output| table::print(&[build_report(&members)], list_all, output));
    assert!(all.contains("rtoe-GR_blue_node"), "{all}");
}

#[test]
fn missing_source_is_reported() {
    let mut members = members();
    members.source = None;
    let (text, is_in_sync) = printed(build_report(&members));
    assert_eq!(
        text,
        "bridge breth0: the source has no datapath yet, nothing is mirrored\n"
    );
    assert!(is_in_sync);
}

#[test]
fn report_serialises_to_json() {
    let document = serde_json::to_value([build_report(&members())]).unwrap();
    assert_eq!(document[0]["total"]["missing"], 4);
    assert_eq!(document[0]["bindings"][0]["ip"], "172.18.0.1");
    assert_eq!(document[0]["bindings"][1]["node"], true);
    assert_eq!(
        document[0]["followers"][1]["differences"][1]["mac"],
        "02:42:ac:12:00:99"
    );
}

const GATEWAY_MAC: &str = "02:42:ac:12:00:01";

/// The addresses that are reported as learned on another bridge, for each of two routers.
#[derive(Debug, Default, PartialEq, Eq)]
struct FlaggedIps {
    source: Vec<IpAddr>,
    blue: Vec<IpAddr>,
}

/// Returns the addresses that the report for breth0 flags as learned on breth1.
/// [`OTHER_SOURCE`] is the source on breth1.
fn learned_elsewhere_ips(rows: &[BindingRow]) -> FlaggedIps {
    let report = report_for_rows(&members(), rows, &[("breth1", &member(OTHER_SOURCE))]);
    let source: Vec<IpAddr> = report
        .bindings
        .iter()
        .filter(|binding| binding.learned_on.as_deref() == Some("breth1"))
        .map(|binding| binding.ip)
        .collect();
    let [blue, others @ ..] = report.followers.as_slice() else {
        panic!("no followers");
    };
    assert!(
        others
            .iter()
            .all(|follower| follower.learned_elsewhere.is_empty())
    );
    let blue: Vec<IpAddr> = blue
        .learned_elsewhere
        .iter()
        .map(|row| {
            assert_eq!(row.bridge, "breth1");
            row.ip
        })
        .collect();
    assert_eq!(report.learned_elsewhere, source.len() + blue.len());
    FlaggedIps { source, blue }
}

#[test]
fn follower_row_from_other_bridge_is_flagged() {
    let neighbour: IpAddr = "172.18.7.7".parse().unwrap();
    let FlaggedIps { blue, .. } = learned_elsewhere_ips(&[
        row(BLUE, "172.18.7.7", GATEWAY_MAC, 9_000),
        row(OTHER_SOURCE, "172.18.7.7", GATEWAY_MAC, 8_000),
    ]);
    assert_eq!(blue, [neighbour]);
    // A mirrored copy is timestamped slightly later than the original.
    let FlaggedIps { blue, .. } = learned_elsewhere_ips(&[
        row(BLUE, "172.18.7.7", GATEWAY_MAC, 9_000),
        row(OTHER_SOURCE, "172.18.7.7", GATEWAY_MAC, 9_020),
    ]);
    assert_eq!(blue, [neighbour]);
}

#[test]
fn different_mac_or_older_row_on_other_bridge_is_ignored() {
    for (mac, age) in [("02:42:ac:12:00:99", 8_000), (GATEWAY_MAC, 15_000)] {
        let flagged = learned_elsewhere_ips(&[
            row(BLUE, "172.18.7.7", GATEWAY_MAC, 9_000),
            row(OTHER_SOURCE, "172.18.7.7", mac, age),
        ]);
        assert_eq!(flagged, FlaggedIps::default(), "{mac} {age}");
    }
}

#[test]
fn row_learned_by_local_source_is_not_flagged() {
    let flagged = learned_elsewhere_ips(&[
        row(SOURCE, "172.18.7.7", GATEWAY_MAC, 1_000),
        row(BLUE, "172.18.7.7", GATEWAY_MAC, 9_000),
        row(OTHER_SOURCE, "172.18.7.7", GATEWAY_MAC, 8_000),
    ]);
    assert_eq!(flagged, FlaggedIps::default());
}

#[test]
fn source_rows_are_never_copies_if_source_is_default_router() {
    let rows = [
        row(SOURCE, "172.18.7.7", GATEWAY_MAC, 9_000),
        row(OTHER_SOURCE, "172.18.7.7", GATEWAY_MAC, 9_000),
    ];
    let rows: Vec<&BindingRow> = rows.iter().collect();
    let other = member(OTHER_SOURCE);
    let others = || OtherSources::new(&[("breth1", &other)], &rows);
    assert_eq!(others().copied_from(rows[0]), Some("breth1"));
    assert_eq!(
        others().with_default_router(false).copied_from(rows[0]),
        Some("breth1")
    );
    assert_eq!(
        others().with_default_router(true).copied_from(rows[0]),
        None
    );
}

#[test]
fn timestamps_decide_which_source_has_the_copy() {
    let neighbour: IpAddr = "172.18.7.7".parse().unwrap();
    // A row is a copy if it is up to 5 s newer than the other one (it was just copied), or more
    // than 5 s older (the original has been refreshed since).
    for (own_age_ms, other_age_ms, is_copy) in [
        (9_000, 9_010, true),
        (9_010, 9_000, false),
        (9_000, 1_000, true),
        (1_000, 9_000, false),
    ] {
        let FlaggedIps { source, .. } = learned_elsewhere_ips(&[
            row(SOURCE, "172.18.7.7", GATEWAY_MAC, own_age_ms),
            row(OTHER_SOURCE, "172.18.7.7", GATEWAY_MAC, other_age_ms),
        ]);
        let expected = if is_copy { vec![neighbour] } else { vec![] };
        assert_eq!(source, expected, "ages: {own_age_ms} and {other_age_ms} ms");
    }
}

#[test]
fn moved_source_and_its_followers_are_flagged() {
    let neighbour: IpAddr = "172.18.7.7".parse().unwrap();
    let rows = [
        row(SOURCE, "172.18.7.7", GATEWAY_MAC, 9_000),
        row(BLUE, "172.18.7.7", GATEWAY_MAC, 9_001),
        row(OTHER_SOURCE, "172.18.7.7", GATEWAY_MAC, 9_010),
    ];
    let both_flagged = FlaggedIps {
        source: vec![neighbour],
        blue: vec![neighbour],
    };
    assert_eq!(learned_elsewhere_ips(&rows), both_flagged);
    // The result is the same after the original source refreshes its row.
    let mut refreshed = rows.clone();
    refreshed[2].timestamp = WALL_MS;
    assert_eq!(learned_elsewhere_ips(&refreshed), both_flagged);
    // A row left behind by a deleted router with the same port name is ignored.
    let mut rows = rows;
    rows[2].datapath = uuid(99);
    assert_eq!(learned_elsewhere_ips(&rows), FlaggedIps::default());
}

#[test]
fn table_and_json_show_where_rows_were_learned() {
    let mut rows = rows();
    rows.extend([
        row(OTHER_SOURCE, "fc00::1", GATEWAY_MAC, 1_000),
        row(OTHER_SOURCE, "172.18.0.77", GATEWAY_MAC, 3),
    ]);
    let build_report = || report_for_rows(&members(), &rows, &[("breth1", &member(OTHER_SOURCE))]);
    let (text, _) = printed(build_report());
    insta::assert_snapshot!(text);
    let document = serde_json::to_value([build_report()]).unwrap();
    assert_eq!(document[0]["learned_elsewhere"], 3);
    assert_eq!(document[0]["bindings"][3]["learned_on"], "breth1");
    let green = &document[0]["followers"][1]["learned_elsewhere"];
    assert_eq!(
        *green,
        serde_json::json!([{"ip": "172.18.0.77", "bridge": "breth1"}])
    );
}
