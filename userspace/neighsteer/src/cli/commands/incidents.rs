//! `neighsteer incidents`: what is wrong on the external network.

use std::io;

use serde_json::Value;

use super::datapath::age_ms;
use crate::{
    agent::{
        api::socket::{Command, request},
        clock::Clock,
    },
    cli::{
        args::connection::StateArgs,
        client::answer::{fill, items},
        output::{Finding, Output},
    },
};

/// The flags of `neighsteer incidents`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exit code 1 while an incident is open.

Examples:
  neighsteer incidents
  neighsteer incidents --all
  neighsteer incidents --output json | jq '.open[].what'")]
pub(crate) struct IncidentsArgs {
    /// Also those that are over
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    state: StateArgs,
}

/// Prints the incidents; [`Finding::Found`] while one is open.
pub(crate) async fn run(args: &IncidentsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let mut report = request(&args.state.state_dir, Command::Incidents).await?;
    if !args.all
        && let Some(report) = report.as_object_mut()
    {
        report.remove("over");
    }
    let report = &report;
    let is_any_open = !items(&report["open"]).is_empty();
    let now_ms = Clock::start().now().wall_ms;
    output.report(report, |output| {
        for incident in items(&report["open"]).iter().chain(items(&report["over"])) {
            print(incident, now_ms, output)?;
        }
        if !is_any_open {
            writeln!(output, "no incident is open")?;
        }
        if let Some(more @ 1..) = report["left_out"].as_u64() {
            writeln!(
                output,
                "{more} more were not followed: there are too many at a time"
            )?;
        }
        Ok(())
    })?;
    Ok(Finding::if_any(is_any_open))
}

fn print(incident: &Value, now_ms: i64, output: &mut Output<'_>) -> io::Result<()> {
    let when = |key: &str| age_ms(now_ms, incident[key].as_i64().unwrap_or(now_ms));
    let state = match incident["is_over"] == true {
        true => format!("over since {}", when("last_ms")),
        false if incident["changed_ms"].is_i64() => {
            format!("began {}, changed {}", when("since_ms"), when("changed_ms"))
        }
        false => format!("began {}", when("since_ms")),
    };
    let head = match incident["bridge"].is_string() {
        true => "{bridge}: {what}",
        false => "{what}",
    };
    let (head, cause) = (fill(head, incident), fill("{cause}", incident));
    writeln!(output, "{head} ({cause}, {state})")?;
    let more = ["effect: {effect}", "to do:  {advice}"];
    // An agent of an earlier release sends no link.
    let link = incident["runbook"]
        .is_string()
        .then_some("see:    {runbook}");
    let more = more.into_iter().chain(link);
    output.lines("  ", more.map(|line| fill(line, incident)))
}
