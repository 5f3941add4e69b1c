//! Measures how long it takes to read a southbound database file, comparing the reader behind
//! `check --from` with `ovsdb-tool`.

use std::{fs, time::Instant};

use anyhow::ensure;
use neighsteer_ovsdb::{
    file::DatabaseFile,
    wire::monitor::{MonitorRequest, TableRequest},
};
use neighsteer_tests::{
    lab::Lab,
    performance::{Figure, variant},
};
use serde_json::json;

use crate::plan::Plan;

const COLUMNS: [&str; 4] = ["logical_port", "ip", "mac", "timestamp"];

pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let copy = tempfile::NamedTempFile::new()?;
    let bytes = fs::copy(lab.directory().join("sb.db"), &copy)?;
    let select = json!({"op": "select", "table": "MAC_Binding", "where": [], "columns": COLUMNS});
    let request = MonitorRequest::new()
        .table(TableRequest::new("MAC_Binding", COLUMNS))
        .table(TableRequest::new(
            "Static_MAC_Binding",
            ["logical_port", "ip"],
        ))
        .table(TableRequest::new("Datapath_Binding", ["external_ids"]));

    let mut tool_ms = Vec::new();
    let mut reader_ms = Vec::new();
    for _ in 0..plan.turns {
        let mut query = lab.tool("ovsdb-tool");
        query.arg("query").arg(copy.path());
        query.arg(json!(["OVN_Southbound", select]).to_string());
        let start = Instant::now();
        ensure!(query.output()?.status.success(), "{query:?} failed");
        tool_ms.push(start.elapsed().as_secs_f64() * 1e3);

        let start = Instant::now();
        DatabaseFile::open(copy.reopen()?)?.read(&request)?;
        reader_ms.push(start.elapsed().as_secs_f64() * 1e3);
    }

    for (variant, samples) in [
        (variant::OVSDB_TOOL, tool_ms),
        ("neighsteer's reader", reader_ms),
    ] {
        let figure = Figure::new("file-read", variant, lab.state().udns, "ms", samples);
        let size =
            (variant == variant::OVSDB_TOOL).then(|| format!("the file has {} kB", bytes / 1_000));
        figures.push(figure.note(size));
    }
    Ok(())
}
