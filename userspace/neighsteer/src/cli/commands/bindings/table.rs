//! Renders the `neighsteer bindings` report as text tables.

use std::{collections::BTreeMap, io};

use super::report::{BindingsReport, Difference, FollowerBindings, SourceBinding, Tally};
use crate::{
    cli::output::print::Output,
    mirror::{RowState, Skip},
};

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
        print_one(report, list_all, output)?;
    }
    Ok(())
}

fn print_one(report: &BindingsReport, list_all: bool, output: &mut Output<'_>) -> io::Result<()> {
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
        "bridge {bridge}: bindings of {source}: {}, followers: {}, their rows: {}{elsewhere}",
        report.bindings.len(),
        report.followers.len(),
        format_tally(report.total),
    )?;
    if report.left_out > 0 {
        let left_out = report.left_out;
        writeln!(
            output,
            "bridge {bridge}: {left_out} neighbours are beyond the mirror's limit, so routers \
             resolve them on demand (--mirror-neighbours)"
        )?;
    }
    if !report.bindings.is_empty() {
        writeln!(output)?;
        let rows = report.bindings.iter().map(|binding| {
            let [right, shared, stale, missing, wrong] = count_cells(binding.followers);
            let mac = binding
                .mac
                .map(|mac| mac.to_string())
                .unwrap_or_else(|| "unreadable".to_owned());
            let ip = binding.ip.to_string();
            let age = format_age(binding.age_ms);
            let note = note(binding);
            [ip, mac, age, right, shared, stale, missing, wrong, note]
        });
        let header = "neighbour|mac|age|right|shared|stale|missing|wrong|";
        output.table(header, rows, 2..8)?;
    }
    let should_list = |follower: &&FollowerBindings| {
        list_all || !follower.rows.is_settled() || !follower.learned_elsewhere.is_empty()
    };
    let mut followers = report.followers.iter().filter(should_list).peekable();
    if followers.peek().is_some() {
        writeln!(output)?;
        let rows = followers.map(|follower| {
            let [right, shared, stale, missing, wrong] = count_cells(follower.rows);
            let port = follower.port.clone();
            let own = follower.own.to_string();
            let details = describe_differences(follower);
            [port, right, shared, stale, missing, wrong, own, details]
        });
        let header = "follower|right|shared|stale|missing|wrong|own|what";
        output.table(header, rows, 1..7)?;
    }
    Ok(())
}

fn count_cells(tally: Tally) -> [String; 5] {
    let wrong = tally.wrong + tally.other_datapath;
    [tally.right, tally.shared, tally.stale, tally.missing, wrong].map(|count| count.to_string())
}

/// Formats the counts as `3 right, 1 missing`. Zero counts other than `right` are omitted.
pub(super) fn format_tally(tally: Tally) -> String {
    let mut text = format!("{} right", tally.right);
    for (count, kind) in [
        (tally.shared, "by the shared lookup"),
        (tally.stale, "stale"),
        (tally.missing, "missing"),
        (tally.wrong, "wrong"),
        (tally.other_datapath, "of former routers"),
        (tally.expiring, "expiring with the source's"),
        (tally.unasked, "not requested"),
    ] {
        if count > 0 {
            text.push_str(&format!(", {count} {kind}"));
        }
    }
    text
}

fn note(binding: &SourceBinding) -> String {
    let refused = match binding.refused {
        _ if binding.node => "node",
        Some(Skip::OffLink) => "not on the external network",
        Some(_) => "no host's MAC",
        None => "",
    };
    match &binding.learned_on {
        None => refused.to_owned(),
        Some(bridge) if refused.is_empty() => format!("learned on {bridge}"),
        Some(bridge) => format!("{refused}, learned on {bridge}"),
    }
}

fn describe_differences(follower: &FollowerBindings) -> String {
    let states = [
        (RowState::Missing, "missing"),
        (RowState::Wrong, "wrong"),
        (RowState::OtherDatapath, "of a former router"),
        (RowState::Stale, "stale"),
    ];
    let mut kinds: Vec<(String, Vec<String>)> = Vec::new();
    for (state, name) in states {
        let differences = follower
            .differences
            .iter()
            .filter(|row| row.state == state)
            .map(describe_row);
        kinds.push((name.to_owned(), differences.collect()));
    }
    let mut by_bridge: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for row in &follower.learned_elsewhere {
        let ips = by_bridge.entry(&row.bridge).or_default();
        ips.push(row.ip.to_string());
    }
    let by_bridge = by_bridge.into_iter();
    kinds.extend(by_bridge.map(|(bridge, ips)| (format!("learned on {bridge}"), ips)));
    let descriptions = kinds
        .iter()
        .filter(|(_, rows)| !rows.is_empty())
        .map(|(kind, rows)| match rows.split_at_checked(MAX_LISTED) {
            Some((first, more @ [_, ..])) => {
                format!("{kind}: {} and {} more", first.join(", "), more.len())
            }
            _ => format!("{kind}: {}", rows.join(", ")),
        });
    descriptions.collect::<Vec<_>>().join("; ")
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
