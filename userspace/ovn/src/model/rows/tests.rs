//! Tests row parsing, change detection and monitor request construction.

use neighsteer_ovsdb::{
    value::Datum,
    wire::{
        condition::{Clause, Function},
        monitor::MonitorCondition,
    },
};

use super::{monitored::monitored, *};
use crate::{
    fixtures::{map, number, row, text, uuid},
    model::rows::monitored::{Database, Table},
};

#[test]
fn invalid_row_is_skipped_and_reported() {
    let mut rows = Rows::default();
    let port = |name: &str, ofport| {
        row(
            Table::Interface,
            &[("name", text(name)), ("ofport", number(ofport))],
        )
    };
    assert_eq!(
        rows.apply(Table::Interface, uuid(1), Some(&port("eth0", 1))),
        Applied::Changed
    );
    let bad = row(Table::Interface, &[("mac_in_use", text("no address"))]);
    let applied = rows.apply(Table::Interface, uuid(2), Some(&bad));
    assert!(matches!(applied, Applied::Skipped(_)), "{applied:?}");
    assert_eq!(rows.interfaces.len(), 1);
    assert_eq!(
        rows.unreadable.values().next().unwrap().to_string(),
        "column mac_in_use is not an Ethernet address"
    );

    let good = rows.apply(Table::Interface, uuid(2), Some(&port("eth1", 2)));
    assert_eq!(good, Applied::Changed);
    assert!(rows.unreadable.is_empty());
}

#[test]
fn invalid_update_removes_previous_row() {
    let mut rows = Rows::default();
    let good = row(Table::Port, &[("name", text("eth0"))]);
    rows.apply(Table::Port, uuid(1), Some(&good));
    let bad = row(Table::Port, &[("name", number(7))]);
    rows.apply(Table::Port, uuid(1), Some(&bad));
    assert!(rows.ports.is_empty());
    assert_eq!(rows.unreadable.len(), 1);
    assert_eq!(rows.apply(Table::Port, uuid(1), None), Applied::Changed);
    assert!(rows.unreadable.is_empty());
}

#[test]
fn reapplying_row_reports_unchanged() {
    let mut rows = Rows::default();
    let bridge = row(Table::Bridge, &[("name", text("br-ex"))]);
    let apply = |rows: &mut Rows, row| rows.apply(Table::Bridge, uuid(1), row);
    assert_eq!(apply(&mut rows, Some(&bridge)), Applied::Changed);
    assert_eq!(apply(&mut rows, Some(&bridge)), Applied::Unchanged);
    assert_eq!(apply(&mut rows, None), Applied::Changed);
    assert_eq!(apply(&mut rows, None), Applied::Unchanged);
}

#[test]
fn unassigned_or_reserved_ofport_parses_as_none() {
    // -1 means that the interface could not be added, and 65534 is the bridge's local port.
    for ofport in [Datum::Set(Vec::new()), number(-1), number(65534)] {
        let mut rows = Rows::default();
        let row = row(Table::Interface, &[("ofport", ofport)]);
        rows.apply(Table::Interface, uuid(1), Some(&row));
        assert_eq!(rows.interfaces.values().next().unwrap().ofport, None);
    }
}

#[test]
fn tag_overrides_tag_request_and_zero_means_untagged() {
    // The outer `None` means that the row was rejected, the inner one that it is untagged.
    let parsed_tag = |tag, request| {
        let mut rows = Rows::default();
        let row = row(
            Table::LogicalSwitchPort,
            &[("tag", tag), ("tag_request", request)],
        );
        rows.apply(Table::LogicalSwitchPort, uuid(1), Some(&row));
        rows.switch_ports.values().next().map(|port| port.tag)
    };
    let unset = || Datum::Set(Vec::new());
    assert_eq!(parsed_tag(unset(), unset()), Some(None));
    assert_eq!(parsed_tag(number(5), number(7)), Some(Some(5)));
    assert_eq!(parsed_tag(unset(), number(7)), Some(Some(7)));
    assert_eq!(parsed_tag(unset(), number(0)), Some(None));
    assert_eq!(parsed_tag(number(-1), unset()), None);
}

#[test]
fn monitor_requests_are_scoped_to_one_database() {
    let tables = |database| {
        monitored(database, "node-1")
            .tables
            .into_iter()
            .map(|request| request.table.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        tables(Database::OpenVSwitch),
        ["Open_vSwitch", "Bridge", "Port", "Interface"]
    );
    assert_eq!(
        tables(Database::Northbound),
        [
            "NB_Global",
            "Logical_Router",
            "Logical_Router_Port",
            "Logical_Router_Static_Route",
            "Logical_Switch",
            "Logical_Switch_Port"
        ]
    );
    assert_eq!(tables(Database::Southbound), ["Port_Binding"]);
    let [bindings] = monitored(Database::Southbound, "node-1")
        .tables
        .try_into()
        .unwrap();
    let chassis = map(&[("l3gateway-chassis", "node-1")]);
    let chassis_clause = Clause::new("options", Function::Includes, chassis);
    assert_eq!(
        bindings.condition,
        MonitorCondition::AnyOf(vec![chassis_clause])
    );
}
