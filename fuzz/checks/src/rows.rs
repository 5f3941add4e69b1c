//! Fuzzes the pipeline from OVSDB updates through row parsing and topology building to MAC binding
//! mirroring.
//!
//! The first input line is a schema; if it is empty, the real schema is used. Every other line
//! holds the params of an `update3` notification for monitor "m".

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer::cli::commands::bindings::{OtherSources, Watch, report};
use neighsteer_ovn::{
    base::time::{Millis, Now},
    mirroring::mirror::{
        BindingRow, COLUMNS as MAC_BINDING_COLUMNS, GroupMembers, Settings, TABLE as MAC_BINDING,
        recompute,
    },
    model::{
        rows::{
            Applied, Rows,
            monitored::{Database, Table, monitored as agent_request},
        },
        topology::{self, Incumbents, Topology},
    },
};
use neighsteer_ovsdb::{
    cache::{Cache, Change},
    value::Uuid,
    wire::{
        monitor::{MonitorRequest, TableRequest},
        schema::layouts,
    },
};

use super::input::lines;

/// The monitored columns, as defined in the OVN 23.03 and Open vSwitch 3.1 schemas.
const SCHEMA: &str = include_str!("rows/schema.json");

/// Builds one request for the tables that the agent monitors in all three databases.
pub(super) fn request() -> MonitorRequest {
    let databases = [
        Database::OpenVSwitch,
        Database::Northbound,
        Database::Southbound,
    ];
    let tables = databases
        .into_iter()
        .flat_map(|database| agent_request(database, "node").tables);
    tables
        .fold(MonitorRequest::new(), MonitorRequest::table)
        .table(TableRequest::new(MAC_BINDING, MAC_BINDING_COLUMNS))
}

/// The database contents once every update has been applied.
struct Contents {
    cache: Cache,
    rows: Rows,
    bindings: BTreeMap<Uuid, BindingRow>,
}

pub(super) fn run(data: &[u8]) {
    let Some(contents) = parse_input(data) else {
        return;
    };
    let topology = build_topology(&contents.rows);
    let bindings: Vec<_> = contents.bindings.into_values().collect();
    check_mirroring(&topology, &bindings);
    check_deletion(&contents.cache, contents.rows);
}

fn parse_input(data: &[u8]) -> Option<Contents> {
    let mut lines = lines(data);
    let schema = match lines.next() {
        None | Some(b"") => SCHEMA.as_bytes(),
        Some(schema) => schema,
    };
    let mut cache = Cache::default();
    cache.set_layouts(layouts(schema, "fuzzed", &request()).ok()?);
    let mut rows = Rows::default();
    let mut bindings = BTreeMap::new();
    for line in lines {
        let mut changes = Vec::new();
        // Changes that were applied before an error stay in the cache.
        let _ = cache.update3(line, "m", &mut changes);
        for change in changes {
            if &*change.table == MAC_BINDING {
                apply_binding(&change, &mut bindings);
            } else {
                apply_row(&change, &mut rows);
            }
        }
    }
    Some(Contents {
        cache,
        rows,
        bindings,
    })
}

fn table(name: &str) -> Table {
    Table::ALL
        .into_iter()
        .find(|table| table.name() == name)
        .expect("the table should be monitored")
}

/// Applies a change twice, to check that doing so is idempotent.
fn apply_row(change: &Change, rows: &mut Rows) {
    let table = table(&change.table);
    let first = rows.apply(table, change.uuid, change.new.as_ref());
    let again = rows.apply(table, change.uuid, change.new.as_ref());
    match first {
        Applied::Changed | Applied::Unchanged => assert_eq!(again, Applied::Unchanged),
        Applied::Skipped(_) => assert_eq!(again, first),
    }
}

fn apply_binding(change: &Change, bindings: &mut BTreeMap<Uuid, BindingRow>) {
    let row = change.new.as_ref();
    match row.map(|row| BindingRow::parse(change.uuid, row)) {
        Some(Ok(row)) => {
            assert_eq!(row.ip_text.parse::<IpAddr>().as_ref(), Ok(&row.ip));
            assert!(!row.port.is_empty());
            bindings.insert(change.uuid, row);
        }
        Some(Err(_)) | None => {
            bindings.remove(&change.uuid);
        }
    }
}

fn build_topology(rows: &Rows) -> Topology {
    let topology = topology::build(rows, &Incumbents::new());
    let again = topology::build(rows, &topology.incumbents());
    assert_eq!(
        again, topology,
        "a rebuild must keep the same source routers"
    );
    for skipped in &topology.skipped {
        let _ = skipped.to_string();
    }
    topology
}

/// Feeds the rows to the mirror, and to the `bindings` command in both report and watch mode. The
/// main aim is to detect panics.
fn check_mirroring(topology: &Topology, rows: &[BindingRow]) {
    let settings = Settings::default();
    let now = Now {
        at: Millis(1_000),
        wall_ms: 1_700_000_000_000,
    };
    let mut watch = Watch::new(settings);
    for row in rows {
        let is_live = true;
        watch.upsert(row.clone(), is_live, now);
    }

    let groups: BTreeMap<Arc<str>, GroupMembers> = topology
        .groups
        .iter()
        .map(|group| {
            let members = GroupMembers::for_group(group, Arc::default());
            (Arc::clone(&group.bridge), members)
        })
        .collect();
    let row_refs: Vec<&BindingRow> = rows.iter().collect();
    for (bridge, members) in &groups {
        let _ = recompute(rows, members, &settings, now);
        let others: Vec<_> = groups
            .iter()
            .filter(|(other, _)| *other != bridge)
            .filter_map(|(other, members)| Some((&**other, members.source.as_ref()?)))
            .collect();
        let others = OtherSources::new(&others, &row_refs);
        let report = report(bridge, members, &row_refs, &[], &others, &settings, now);
        assert_eq!(report.followers.len(), members.followers.len());
    }

    let bridges = groups.len();
    watch.set_groups(groups, now);
    let records = watch.take(now);
    assert_eq!(records.len(), bridges, "expected one record per bridge");
    for record in &records {
        let _ = record.to_string();
    }
    for row in rows {
        watch.remove(row.uuid, now);
    }
    watch.take(now);
    assert_eq!(watch.take(now), []);
}

/// Checks that deleting every row leaves no state behind.
fn check_deletion(cache: &Cache, mut rows: Rows) {
    for (index, layout) in cache.layouts().enumerate() {
        for (uuid, _) in cache.rows(index) {
            if &*layout.table != MAC_BINDING {
                rows.apply(table(&layout.table), uuid, None);
            }
        }
    }
    assert_eq!(rows, Rows::default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_real_node_corpus_files() {
        for data in [
            include_bytes!("../../corpus/rows/real-node").as_slice(),
            include_bytes!("../../corpus/rows/real-node-with-schema"),
        ] {
            let contents = parse_input(data).expect("schema should parse");
            assert!(contents.rows.unreadable.is_empty(), "{:?}", contents.rows);
            let topology = build_topology(&contents.rows);
            let group = topology
                .group("br-ex")
                .expect("br-ex should have a group of gateway routers");
            assert_eq!(group.followers.len(), 2);
            let source_rows = contents
                .bindings
                .values()
                .filter(|row| row.port == group.source.external_port);
            assert!(source_rows.count() > 0, "{:?}", contents.bindings);
        }
    }
}
