//! Prints a report as text, JSON or YAML.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use anyhow::{Context as _, bail};
use serde::Serialize;

use crate::{
    args::Format,
    merge::{Coverage, Report},
};

#[derive(Serialize)]
struct Document<'a, R> {
    #[serde(flatten)]
    report: &'a R,
    #[serde(flatten)]
    coverage: &'a Coverage,
}

/// Serialises the report and its coverage as JSON.
pub(crate) fn json(report: &impl Report, coverage: &Coverage) -> serde_json::Result<String> {
    serde_json::to_string_pretty(&Document { report, coverage }).map(|json| json + "\n")
}

/// Prints a report and returns the exit code. Fails if no node responded.
pub(crate) fn print(
    format: Option<Format>,
    result: (impl Report, Coverage),
) -> anyhow::Result<ExitCode> {
    let (report, coverage) = &result;
    if let Some(failure) = coverage.failure() {
        bail!(failure);
    }
    let text = match format {
        Some(Format::Json) => json(report, coverage)?,
        Some(Format::Yaml) => serde_saphyr::to_string(&Document { report, coverage })?,
        Some(Format::Wide) | None => {
            let is_wide = format == Some(Format::Wide);
            let mut lines = report.lines(coverage, is_wide);
            lines.extend(coverage.lines(is_wide));
            lines.join("\n") + "\n"
        }
    };
    write(&text)?;
    Ok(report.exit_code(coverage).into())
}

/// Writes to standard output. A closed pipe is not an error.
pub(crate) fn write(text: &str) -> anyhow::Result<()> {
    match io::stdout().lock().write_all(text.as_bytes()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        outcome => outcome.context("cannot write to standard output"),
    }
}
