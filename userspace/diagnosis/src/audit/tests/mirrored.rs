//! Tests for auditing follower MAC bindings that another program is responsible for mirroring.

use std::{net::IpAddr, sync::Arc};

use neighsteer_ovn::{
    base::time::{Millis, Now},
    fixtures::uuid,
    mirroring::{mirror::BindingRow, statics::StaticRow},
    model::topology::GatewayRouter,
};

use super::Bridge;
use crate::audit::{Finding, RouterRows, check_mirrored_rows};

const NOW_MS: i64 = 1_700_000_000_000;
const CORRECT_MAC: &str = "02:42:ac:12:00:01";
const WRONG_MAC: &str = "02:42:ac:12:00:99";

/// Builds a router's `MAC_Binding` row with the given age.
fn row(router: &GatewayRouter, ip: &str, mac: &str, age_ms: i64) -> BindingRow {
    BindingRow {
        uuid: uuid(1),
        port: Arc::clone(&router.external_port),
        datapath: router.datapath.unwrap(),
        ip: ip.parse().unwrap(),
        ip_text: ip.into(),
        mac: mac.parse().ok(),
        timestamp: NOW_MS - age_ms,
    }
}

fn static_row(router: &GatewayRouter, ip: &str, mac: &str) -> StaticRow {
    StaticRow {
        uuid: uuid(2),
        port: Arc::clone(&router.external_port),
        ip: ip.parse().ok(),
        mac: mac.parse().ok(),
        override_dynamic_mac: true,
        owner: neighsteer_ovn::mirroring::statics::Owner::Foreign,
    }
}

fn audit_rows(bridge: &Bridge, rows: &[BindingRow], statics: &[StaticRow]) -> Vec<RouterRows> {
    let rows: Vec<&BindingRow> = rows.iter().collect();
    let now = Now {
        at: Millis(0),
        wall_ms: NOW_MS,
    };
    let findings = check_mirrored_rows(&bridge.group, &rows, statics, now);
    findings
        .into_iter()
        .map(|finding| match finding {
            Finding::Rows(rows) => rows,
            other => panic!("{other}"),
        })
        .collect()
}

#[test]
fn each_followers_rows_are_compared_with_source_rows() {
    let bridge = Bridge::steered();
    let source = &bridge.group.source;
    let [blue, green] = bridge.group.followers.as_slice() else {
        panic!("expected two followers");
    };
    // Green has no copy of the first three rows. A copy counts as in flight while the source's row
    // is under 1 s old, as late until it is 10 s old, and as missing after that.
    let mut rows = vec![
        row(source, "172.18.0.10", CORRECT_MAC, 500),
        row(source, "172.18.0.11", CORRECT_MAC, 2_000),
        row(source, "172.18.0.12", CORRECT_MAC, 20_000),
        row(source, "172.18.0.13", CORRECT_MAC, 5_000),
        row(source, "172.18.0.14", CORRECT_MAC, 5_000),
    ];
    rows.extend((10..=14).map(|host| row(blue, &format!("172.18.0.{host}"), CORRECT_MAC, 2_000)));
    rows.extend([
        row(green, "172.18.0.13", WRONG_MAC, 2_000),
        row(green, "172.18.0.14", CORRECT_MAC, 280_000),
    ]);

    let found = audit_rows(&bridge, &rows, &[]);
    let set_of = |text: &str| [text.parse::<IpAddr>().unwrap()].into();
    let expected = RouterRows {
        router: Arc::clone(&green.name),
        late: set_of("172.18.0.11"),
        missing: set_of("172.18.0.12"),
        stale: set_of("172.18.0.14"),
        wrong: set_of("172.18.0.13"),
    };
    assert_eq!(found, [expected]);
    insta::assert_snapshot!(found[0]);
}

#[test]
fn static_node_bindings_must_match_across_followers() {
    let bridge = Bridge::steered();
    let source = &bridge.group.source;
    let [blue, green] = bridge.group.followers.as_slice() else {
        panic!("expected two followers");
    };
    let source_rows = [row(source, "172.18.0.4", CORRECT_MAC, 20_000)];
    let masquerade_ip = "169.254.0.4";
    let complete = [
        static_row(blue, "172.18.0.4", CORRECT_MAC),
        static_row(green, "172.18.0.4", CORRECT_MAC),
        static_row(blue, masquerade_ip, WRONG_MAC),
    ];
    assert_eq!(audit_rows(&bridge, &source_rows, &complete), []);

    let mut outdated = complete.clone();
    outdated[0].mac = WRONG_MAC.parse().ok();
    let [blue_finding] = &audit_rows(&bridge, &source_rows, &outdated)[..] else {
        panic!("expected exactly one finding");
    };
    assert_eq!(
        (&blue_finding.router, blue_finding.wrong.len()),
        (&blue.name, 1)
    );
    let only_blue = &complete[..1];
    let [green_finding] = &audit_rows(&bridge, &source_rows, only_blue)[..] else {
        panic!("expected exactly one finding");
    };
    assert_eq!(
        (&green_finding.router, green_finding.missing.len()),
        (&green.name, 1)
    );
}

#[test]
fn static_row_in_custom_masquerade_subnet_is_ignored() {
    let mut bridge = Bridge::steered();
    let on_link = Arc::unwrap_or_clone(bridge.group.on_link);
    bridge.group.on_link = on_link.with_masquerade("100.254.0.0/17".parse()).into();
    let statics = [static_row(
        &bridge.group.followers[0],
        "100.254.0.4",
        WRONG_MAC,
    )];
    assert_eq!(audit_rows(&bridge, &[], &statics), []);
}
