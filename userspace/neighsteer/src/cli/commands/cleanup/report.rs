//! Collects the results of each `neighsteer cleanup` step and prints them.

use std::{io, net::IpAddr, sync::Arc};

use neighsteer_contract::words::count;
use neighsteer_ovn::mirroring::statics::StaticRow;
use serde::Serialize;

use crate::{agent::errors::format_error_chain, cli::output::print::Output};

/// Maximum number of unrecognised static bindings to list in the text output.
const MAX_LISTED: usize = 10;
/// A shell command that prints the deletion command for each entry of `static_bindings_not_ours`.
pub(crate) const LIST_FOREIGN_ROWS_COMMAND: &str =
    "neighsteer cleanup --dry-run --output json | jq -r '.static_bindings_not_ours[].command'";

/// The output of `cleanup`: what was removed, and what was not.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    /// Whether this was a dry run, in which case nothing was actually removed.
    pub(super) dry_run: bool,
    pub(super) bridges: Vec<BridgeReport>,
    /// The interfaces from which the eBPF program was detached.
    pub(super) detached: Vec<String>,
    pub(super) static_bindings_deleted: usize,
    /// How many of our static bindings were kept, either because of `--keep-rows` or because
    /// another program is steering.
    pub(super) static_bindings_kept: usize,
    /// Static bindings that were kept because they could not be attributed to neighsteer. Rows
    /// owned by OVN-Kubernetes are only listed if their router port has been deleted.
    pub(super) static_bindings_not_ours: Vec<ForeignRow>,
    /// Whether we may have written static bindings, for example because our flows were present.
    #[serde(skip)]
    pub(super) may_have_rows: bool,
    /// Why static bindings and scan limits could not be checked. If we may have written static
    /// bindings, the reason is recorded in `errors` instead.
    pub(super) static_bindings_unknown: Option<String>,
    /// The number of ARP rate limits removed from scanning routers.
    pub(super) limits_deleted: usize,
    /// Whether a pause was cleared. It would otherwise have stopped the next agent from steering.
    pub(super) pause_ended: bool,
    pub(super) errors: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct BridgeReport {
    pub(super) bridge: String,
    pub(super) flows_deleted: usize,
    pub(super) meters_deleted: usize,
    pub(super) no_flood_flags_restored: usize,
    pub(super) static_fdb_entries_deleted: usize,
}

impl Report {
    /// Returns a step's value, or records its error and returns `None`.
    pub(super) fn ok_or_record<T>(
        &mut self,
        result: Result<T, impl Into<anyhow::Error>>,
    ) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.errors.push(format_error_chain(error.into().as_ref()));
                None
            }
        }
    }

    /// Adds a bridge to the report, unless nothing on it changed.
    pub(super) fn add(&mut self, bridge: BridgeReport) {
        let changes = bridge.flows_deleted
            + bridge.meters_deleted
            + bridge.no_flood_flags_restored
            + bridge.static_fdb_entries_deleted;
        if changes > 0 {
            self.bridges.push(bridge);
        }
    }
}

/// A `Static_MAC_Binding` row that was kept because it could not be attributed to neighsteer.
#[derive(Debug, Serialize)]
pub(super) struct ForeignRow {
    port: Arc<str>,
    ip: Option<IpAddr>,
    /// The shell command that deletes the row.
    command: String,
}

impl From<&StaticRow> for ForeignRow {
    fn from(row: &StaticRow) -> Self {
        Self {
            port: Arc::clone(&row.port),
            ip: row.ip,
            command: row.removal_command(),
        }
    }
}

pub(super) fn print(report: &Report, output: &mut Output<'_>) -> io::Result<()> {
    let limits = report.limits_deleted;
    let found_any = !report.bridges.is_empty()
        || !report.detached.is_empty()
        || report.static_bindings_deleted > 0
        || report.static_bindings_kept > 0
        || limits > 0
        || report.pause_ended;

    if report.dry_run && found_any {
        writeln!(
            output,
            "--dry-run changed nothing; a real run would make these changes:"
        )?;
    }
    print_bridges(report, output)?;
    for interface in &report.detached {
        writeln!(
            output,
            "interface {interface}: eBPF program detached, pins removed"
        )?;
    }

    print_static_bindings(report, output)?;
    if limits > 0 {
        writeln!(output, "scan limits deleted: {limits}")?;
    }
    if report.pause_ended {
        writeln!(output, "pause ended: the next agent starts unpaused")?;
    }
    let prefix = "scan limits and static bindings were not checked: ";
    output.lines(prefix, &report.static_bindings_unknown)?;
    if !found_any && report.errors.is_empty() {
        writeln!(output, "nothing of ours was found on this node")?;
    }
    Ok(())
}

fn print_bridges(report: &Report, output: &mut Output<'_>) -> io::Result<()> {
    for bridge in &report.bridges {
        writeln!(
            output,
            "bridge {}: {} deleted, flooding turned on again for {}, {} deleted, {} deleted",
            bridge.bridge,
            count(bridge.flows_deleted, "flow"),
            count(bridge.no_flood_flags_restored, "port"),
            count(bridge.static_fdb_entries_deleted, "static FDB entry"),
            count(bridge.meters_deleted, "meter")
        )?;
    }
    Ok(())
}

fn print_static_bindings(report: &Report, output: &mut Output<'_>) -> io::Result<()> {
    let deleted = report.static_bindings_deleted;
    let kept = report.static_bindings_kept;
    if deleted > 0 {
        writeln!(output, "{} deleted", count(deleted, "static binding"))?;
    }
    if kept > 0 {
        writeln!(
            output,
            "{} kept. Before OVN 25.03, northd stalls if a router port with static bindings is \
             deleted. If that happens, run `neighsteer cleanup`",
            count(kept, "static binding")
        )?;
    }
    let foreign_rows = &report.static_bindings_not_ours;
    if !foreign_rows.is_empty() {
        writeln!(
            output,
            "kept {} not marked as neighsteer's. If a row is no longer needed, delete it with:",
            count(foreign_rows.len(), "static binding")
        )?;
    }
    for row in foreign_rows.iter().take(MAX_LISTED) {
        let ip = row.ip.map_or("no address".to_owned(), |ip| ip.to_string());
        writeln!(output, "  {}  # {ip} on port {:?}", row.command, row.port)?;
    }
    if foreign_rows.len() > MAX_LISTED {
        writeln!(
            output,
            "  to list all commands, run: {LIST_FOREIGN_ROWS_COMMAND}"
        )?;
    }
    Ok(())
}
