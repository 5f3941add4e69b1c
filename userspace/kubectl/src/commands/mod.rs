//! The commands: which queries each one sends to which agents.

mod bundle;
mod check;
mod neighbors;
mod why;

use std::{
    process::ExitCode,
    time::{Duration, SystemTime},
};

use anyhow::bail;

use crate::{
    api::Api,
    args::{Args, Command},
    fleet::{Agent, Fleet},
    merge::{
        Coverage, Report, incidents,
        status::{NodeStatus, StatusReport},
    },
    output::{self, Format},
    text::Text,
};

/// The default of `--request-timeout`, if the agent answers from memory,
const QUICK: Duration = Duration::from_secs(15);
/// and if it reads databases and traces frames.
const SLOW: Duration = Duration::from_mins(1);

/// Runs the command, prints its report, and returns the exit code.
pub(crate) async fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let timeout = args
        .selection
        .request_timeout
        .unwrap_or(match args.command {
            Command::Status | Command::Incidents | Command::Neighbors { .. } => QUICK,
            Command::Why(_) | Command::Check | Command::Bundle { .. } => SLOW,
        });
    // A short timeout for nodes is not meant for the lists.
    let api = Api::new(&args.access, timeout.max(QUICK))?;
    let fleet = &Fleet::find(api, &args.selection, timeout).await?;
    let format = args.output;
    match &args.command {
        Command::Status => print(format, status(fleet).await?),
        Command::Incidents => print(format, incidents(fleet).await?),
        Command::Neighbors { wanted } => print(format, neighbors::run(fleet, *wanted).await?),
        Command::Why(why) => print(format, why::run(fleet, why).await?),
        Command::Check => print(format, check::run(fleet).await?),
        Command::Bundle { folder } => print(format, bundle::run(fleet, folder.as_deref()).await?),
    }
}

fn print(format: Option<Format>, result: (impl Report, Coverage)) -> anyhow::Result<ExitCode> {
    let (report, coverage) = result;
    if let Some(failure) = coverage.failure() {
        bail!(failure);
    }
    output::print(format, &report, &coverage)
}

async fn status(fleet: &Fleet) -> anyhow::Result<(impl Report, Coverage)> {
    let query = async |agent: &Agent| {
        let (status, code) = fleet.json(agent, &["status"], None).await?;
        let text = match code {
            0 => Vec::new(),
            _ => fleet.output(agent, &["status"], None).await?.0,
        };
        let (pod, image) = (Text::new(&agent.container.pod), agent.image.clone());
        let text = String::from_utf8_lossy(&text);
        Ok(NodeStatus::new(status, &text, pod, image))
    };
    let mut report = StatusReport::default();
    let merge = |agent: &Agent, status| drop(report.nodes.insert(agent.node.clone(), status));
    let queries = fleet.each(fleet.agents(), query, merge);
    let (coverage, without_agent) = tokio::join!(queries, fleet.nodes_without_agent());
    report.without_agent = without_agent;
    Ok((report, coverage?))
}

async fn incidents(fleet: &Fleet) -> anyhow::Result<(impl Report, Coverage)> {
    let query = async |agent: &Agent| fleet.json(agent, &["incidents"], None).await;
    let mut merger = incidents::Merger::default();
    let merge = |agent: &Agent, (answer, _)| merger.add(&agent.node, answer);
    let coverage = fleet.each(fleet.observers(), query, merge).await?;
    Ok((merger.finish(now_ms()), coverage))
}

fn now_ms() -> i64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    now.as_millis().try_into().unwrap_or(i64::MAX)
}
