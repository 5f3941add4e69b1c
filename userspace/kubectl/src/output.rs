//! Prints a report as text, JSON or YAML.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use anyhow::Context as _;
use serde::Serialize;

use crate::merge::{Coverage, Report};

/// The values of `-o`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    Json,
    Yaml,
    /// Text with more columns, and with the names of all nodes
    Wide,
}

#[derive(Serialize)]
struct Document<'a, R> {
    #[serde(flatten)]
    report: &'a R,
    #[serde(flatten)]
    coverage: &'a Coverage,
}

/// The report as JSON, with the nodes that did not answer.
pub(crate) fn json(report: &impl Report, coverage: &Coverage) -> serde_json::Result<String> {
    serde_json::to_string_pretty(&Document { report, coverage }).map(|json| json + "\n")
}

/// Prints the report, and returns the exit code.
pub(crate) fn print(
    format: Option<Format>,
    report: &impl Report,
    coverage: &Coverage,
) -> anyhow::Result<ExitCode> {
    let text = match format {
        Some(Format::Json) => json(report, coverage)?,
        Some(Format::Yaml) => serde_saphyr::to_string(&Document { report, coverage })?,
        Some(Format::Wide) | None => {
            let mut lines = report.lines(coverage, format.is_some());
            lines.extend(coverage.lines(format.is_some()));
            lines.join("\n") + "\n"
        }
    };
    match io::stdout().lock().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        written => written.context("cannot write to standard output")?,
    }
    Ok(report.exit_code(coverage).into())
}
