//! Renders the `neighsteer bindings` report as text tables.

use std::{collections::BTreeMap, io};

use neighsteer_contract::words::first_names;
use neighsteer_ovn::mirroring::mirror::{RowState, Skip};

use super::report::{BindingsReport, Difference, FollowerBindings, RowCounts, SourceBinding};
use crate::cli::output::print::Output;

/// How many addresses are listed for each follower and state.
const MAX_LISTED: usize = 3;

pub(super) fn print(
    reports: &[BindingsReport],
    list_all: bool,
    output: &mut Output<'_>,
) -> io::Result<()> {
    for (position, report) in reports.iter().enumerate() {
        if position > 0 {
            writeln!(output)?;
        }
        print_bridge(report, list_all, output)?;
    }
    Ok(())
}

fn print_bridge(
    report: &BindingsReport,
    list_all: bool,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let bridge = &report.bridge;
    let Some(source) = &report.source else {
        return writeln!(
            output,
            "bridge {bridge}: the source has no datapath yet, nothing is mirrored"
        );
    };
    let elsewhere = match report.learned_elsewhere {
        0 => String::new(),
        1 => "; 1 row was learned on another bridge".to_owned(),
        rows => format!("; {rows} rows were learned on another bridge"),
    };
    writeln!(
        output,
        "bridge {bridge}: source: {source}, bindings: {}, followers: {}, \
         follower rows: {}{elsewhere}",
        report.bindings.len(),
        report.followers.len(),
        format_counts(report.total),
    )?;
    if report.over_limit > 0 {
        let over_limit = report.over_limit;
        writeln!(
            output,
            "bridge {bridge}: {over_limit} neighbours are beyond the mirror's limit, so routers \
             resolve them on demand (--mirror-neighbours)"
        )?;
    }
    for row in report.wrong_static_rows.iter().take(MAX_LISTED) {
        writeln!(
            output,
            "bridge {bridge}: {} uses a Static_MAC_Binding with {} for {}; `{}` deletes it",
            row.port, row.mac, row.ip, row.command
        )?;
    }
    if let more @ 1.. = report.wrong_static_rows.len().saturating_sub(MAX_LISTED) {
        writeln!(
            output,
            "bridge {bridge}: `--output json` lists these and {more} more"
        )?;
    }
    print_neighbours(report, output)?;
    print_followers(report, list_all, output)
}

/// Prints one line for each neighbour that the source has a binding for.
fn print_neighbours(report: &BindingsReport, output: &mut Output<'_>) -> io::Result<()> {
    if !report.bindings.is_empty() {
        writeln!(output)?;
        let rows = report.bindings.iter().map(|binding| {
            let [correct, shared, stale, missing, wrong] = count_cells(binding.followers);
            let mac = binding
                .mac
                .map(|mac| mac.to_string())
                .unwrap_or_else(|| "unreadable".to_owned());
            let ip = binding.ip.to_string();
            let age = format_age(binding.age_ms);
            let note = note(binding);
            [ip, mac, age, correct, shared, stale, missing, wrong, note]
        });
        let header = "neighbour|mac|age|right|shared|stale|missing|wrong|";
        let numeric_columns = 2..8;
        output.table(header, rows, numeric_columns)?;
    }
    Ok(())
}

/// Prints one line for each follower that needs attention, or for all of them if `list_all` is set.
/// The `own` column counts the rows that the follower has but the source does not.
fn print_followers(
    report: &BindingsReport,
    list_all: bool,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let is_healthy = |follower: &FollowerBindings| {
        follower.rows.is_in_sync() && follower.learned_elsewhere.is_empty()
    };
    let should_list = |follower: &&FollowerBindings| list_all || !is_healthy(follower);
    let mut followers = report.followers.iter().filter(should_list).peekable();
    if followers.peek().is_some() {
        writeln!(output)?;
        let rows = followers.map(|follower| {
            let [correct, shared, stale, missing, wrong] = count_cells(follower.rows);
            let port = follower.port.clone();
            let follower_only = follower.follower_only.to_string();
            let details = describe_differences(follower);
            [
                port,
                correct,
                shared,
                stale,
                missing,
                wrong,
                follower_only,
                details,
            ]
        });
        let header = "follower|right|shared|stale|missing|wrong|own|what";
        let numeric_columns = 1..7;
        output.table(header, rows, numeric_columns)?;
    }
    Ok(())
}

fn count_cells(counts: RowCounts) -> [String; 5] {
    let wrong = counts.wrong + counts.other_datapath;
    [
        counts.correct,
        counts.shared,
        counts.stale,
        counts.missing,
        wrong,
    ]
    .map(|count| count.to_string())
}

/// Formats the counts as `3 right, 1 missing`. Zero counts other than the first are omitted.
pub(super) fn format_counts(counts: RowCounts) -> String {
    let mut text = format!("{} right", counts.correct);
    for (count, kind) in [
        (counts.shared, "by the shared lookup"),
        (counts.stale, "stale"),
        (counts.missing, "missing"),
        (counts.wrong, "wrong"),
        (counts.other_datapath, "left by deleted routers"),
        (counts.expiring, "expiring with the source's row"),
        (counts.not_requested, "not requested"),
    ] {
        if count > 0 {
            text.push_str(&format!(", {count} {kind}"));
        }
    }
    text
}

/// Explains why a binding is not mirrored, and names the other bridge it was learned on, if any.
fn note(binding: &SourceBinding) -> String {
    let skip_reason = match binding.skip_reason {
        _ if binding.node => "node",
        Some(Skip::OffLink) => "not on the external network",
        Some(_) => "not a host MAC",
        None => "",
    };
    match &binding.learned_on {
        None => skip_reason.to_owned(),
        Some(bridge) if skip_reason.is_empty() => format!("learned on {bridge}"),
        Some(bridge) => format!("{skip_reason}, learned on {bridge}"),
    }
}

/// Lists a follower's differing rows by kind, as in `missing: 10.0.0.1; stale: 10.0.0.2 (200 s)`.
fn describe_differences(follower: &FollowerBindings) -> String {
    let states = [
        (RowState::Missing, "missing"),
        (RowState::Wrong, "wrong"),
        (RowState::OtherDatapath, "left by a deleted router"),
        (RowState::Stale, "stale"),
    ];
    let mut sections = Vec::new();
    for (state, heading) in states {
        let rows: Vec<String> = follower
            .differences
            .iter()
            .filter(|row| row.state == state)
            .map(describe_row)
            .collect();
        if !rows.is_empty() {
            sections.push(format!("{heading}: {}", first_names(MAX_LISTED, &rows)));
        }
    }
    let mut by_bridge: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for row in &follower.learned_elsewhere {
        let ips = by_bridge.entry(&row.bridge).or_default();
        ips.push(row.ip.to_string());
    }
    for (bridge, ips) in by_bridge {
        sections.push(format!(
            "learned on {bridge}: {}",
            first_names(MAX_LISTED, &ips)
        ));
    }
    sections.join("; ")
}

fn describe_row(difference: &Difference) -> String {
    let ip = difference.ip;
    match (difference.state, difference.mac) {
        (RowState::Wrong, Some(mac)) => format!("{ip} is {mac}"),
        (RowState::Wrong, None) => format!("{ip} is unreadable"),
        (RowState::Stale, _) => format!("{ip} ({})", format_age(difference.age_ms)),
        _ => ip.to_string(),
    }
}

/// Formats a row's age in seconds: `-` without a timestamp, `future` if the age is negative.
fn format_age(age_ms: Option<i64>) -> String {
    match age_ms {
        None => "-".to_owned(),
        Some(ms) if ms < 0 => "future".to_owned(),
        Some(ms) => format!("{} s", ms / 1_000),
    }
}
