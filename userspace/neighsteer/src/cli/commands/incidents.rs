//! Implements `neighsteer incidents`, which lists the problems that the agent has detected on the
//! external network.

use std::io;

use neighsteer_diagnosis::incidents::Incident;

use super::datapath::format_age_ms;
use crate::{
    agent::{
        api::socket::{Command, IncidentsAnswer, request_as},
        clock::Clock,
    },
    cli::{
        args::connection::StateArgs,
        client::{answer::Answer, source::FromArgs},
        output::{Finding, print::Output},
    },
};

/// The flags of `neighsteer incidents`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exit code 1 while an incident is open.

Examples:
  neighsteer incidents
  neighsteer incidents --all
  neighsteer incidents --from case.tar.gz
  neighsteer incidents --output json | jq '.open[].what'")]
pub(crate) struct IncidentsArgs {
    /// Also show incidents that are over
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    from: FromArgs,
    #[command(flatten)]
    state: StateArgs,
}

/// Prints the incidents and returns [`Finding::Found`] if any are open.
pub(crate) async fn run(args: &IncidentsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let caveat = "ages are relative to that time, and a bundle cannot show whether an incident \
                  is still open";
    let (mut report, now_ms): (Answer<IncidentsAnswer>, _) = match args.from.open(caveat, output)? {
        Some(bundle) => (bundle.answer(Command::Incidents)?, bundle.manifest.at_ms),
        None => (
            request_as(&args.state.state_dir, Command::Incidents).await?,
            Clock::start().now().wall_ms,
        ),
    };
    if !args.all {
        // Drop the incidents that have ended from the JSON output.
        report.omit("over");
    }
    let is_any_open = !report.open.is_empty();
    output.report(&report, |output| {
        for incident in report.open.iter() {
            print(incident, now_ms, output)?;
        }
        if args.all {
            for incident in report.resolved.iter() {
                print(incident, now_ms, output)?;
            }
        }
        if !is_any_open {
            writeln!(output, "no incident is open")?;
        }
        // These notes explain which kinds of incident the agent cannot detect on a bridge.
        for (bridge, reason) in &report.not_seen {
            writeln!(output, "note: {bridge}: {reason}")?;
        }
        let untracked = report.left_out;
        if untracked > 0 {
            writeln!(
                output,
                "{untracked} more incidents are not tracked, because there are too many at once"
            )?;
        }
        Ok(())
    })?;
    Ok(Finding::found_if(is_any_open))
}

fn print(incident: &Incident, now_ms: i64, output: &mut Output<'_>) -> io::Result<()> {
    let issue = &incident.issue;
    let began = format_age_ms(now_ms, incident.since_ms);
    let timing = if incident.is_over {
        format!("ended {}", format_age_ms(now_ms, incident.last_ms))
    } else if let Some(changed_ms) = incident.changed_ms {
        format!(
            "began {began}, changed {}",
            format_age_ms(now_ms, changed_ms)
        )
    } else {
        format!("began {began}")
    };
    let bridge = issue
        .bridge
        .as_ref()
        .map(|bridge| format!("{bridge}: "))
        .unwrap_or_default();
    let cause = incident.cause();
    writeln!(output, "{bridge}{} ({cause}, {timing})", issue.what)?;
    writeln!(output, "  effect: {}", issue.effect)?;
    writeln!(output, "  to do:  {}", issue.advice)?;
    // Older agents don't send a runbook link.
    if incident.runbook.is_empty() {
        return Ok(());
    }
    output.lines("  see:    ", [&incident.runbook])
}
