//! Capacity checks for `doctor`, covering the kernel's neighbour tables, each bridge's FDB and the
//! `MAC_Binding` table.

use std::sync::Arc;

use neighsteer_contract::words::count;
use neighsteer_diagnosis::{
    evidence::BindingTable,
    incidents::{BindingGrowth, RowCounts},
};
use neighsteer_openflow::unixctl::UnixCtl;
use neighsteer_ovn::{mirroring::mirror::GroupMembers, model::topology::BridgeGroup};

use super::report::Report;
use crate::{
    agent::{
        config::Connection,
        errors::format_error_chain,
        model::Model,
        monitor::{kernel, switch::fdb_size},
    },
    cli::client::live,
};

/// Checks how full the kernel's neighbour tables are.
pub(super) fn check_kernel(report: &mut Report) {
    for table in kernel::tables_from_netlink() {
        let check = format!("{} neighbour table", table.table.family);
        match table.finding() {
            Some(finding) => report.warn(check, &table, finding.diagnosis.advice),
            None => report.ok(check, &table),
        }
    }
}

/// Checks how full each bridge's FDB is, and how many `MAC_Binding` rows its routers have.
pub(super) async fn check_bridges(report: &mut Report, connection: &Connection, model: &Model) {
    for group in &model.topology().groups {
        // An unresponsive ovs-vswitchd is reported by another check.
        if let Ok(control) = UnixCtl::for_vswitchd(&connection.ovs_run_directory)
            && let Ok(stats) = control.call("fdb/stats-show", &[&*group.bridge]).await
            && let Some(fdb) = fdb_size(&stats)
        {
            let check = format!("FDB of {}", group.bridge);
            let capacity = fdb.capacity;
            let found = format!("{} of {capacity} entries (mac-table-size)", fdb.entries);
            if fdb.is_nearly_full() {
                let advice = format!(
                    "raise other_config:mac-table-size of {}; `neighsteer incidents` names the \
                     port with the most entries",
                    group.bridge
                );
                report.warn(check, found, advice);
            } else {
                report.ok(check, found);
            }
        }
        check_bindings(report, connection, model, group).await;
    }
}

async fn check_bindings(
    report: &mut Report,
    connection: &Connection,
    model: &Model,
    group: &BridgeGroup,
) {
    let check = format!("MAC bindings on {}", group.bridge);
    let members = GroupMembers::for_group(group, Arc::default());
    let table = match live::binding_rows(connection, model, [&members]).await {
        Ok(rows) => BindingTable::from_rows(rows),
        Err(error) => {
            return report.warn(
                check,
                format_error_chain(&*error),
                "check the southbound database",
            );
        }
    };
    let counts = RowCounts {
        by_port: table.rows_by_port(),
        is_partial: false,
    };
    let warnings = BindingGrowth::detect(group, model.rows()).warnings(group, &counts);
    if warnings.is_empty() {
        let busiest = group
            .routers()
            .map(|router| (counts.for_router(router), &router.name))
            .max()
            .filter(|(rows, _)| *rows > 0)
            .map(|(rows, name)| format!("; the router with the most rows is {name}: {rows}"));
        let rows = count(table.rows(), "row");
        let neighbours = count(table.addresses(), "neighbour");
        report.ok(
            &check,
            format!("{rows} for {neighbours}{}", busiest.unwrap_or_default()),
        );
    }
    for warning in warnings {
        report.warn(&check, warning.diagnosis.what, warning.diagnosis.advice);
    }
}
