//! Implements `version`, which prints the plugin version without contacting the cluster.

use std::process::ExitCode;

use crate::{args::Format, output::write};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Returns the string that `--version` prints after the program name.
pub(crate) fn short(commit: Option<&str>) -> String {
    let commit = commit.map(|commit| format!(" (commit {commit})"));
    format!("{VERSION}{}", commit.unwrap_or_default())
}

pub(super) fn run(format: Option<Format>, commit: Option<&str>) -> anyhow::Result<ExitCode> {
    let report = serde_json::json!({"version": VERSION, "commit": commit});
    write(&match format {
        Some(Format::Json) => format!("{report:#}\n"),
        Some(Format::Yaml) => serde_saphyr::to_string(&report)?,
        Some(Format::Wide) | None => format!("kubectl-neighsteer {}\n", short(commit)),
    })?;
    Ok(ExitCode::SUCCESS)
}
