//! `api`: checks that the crates still have the public items of each release. The crate in tests/api names them all.

mod record;

use std::{path::PathBuf, process::ExitCode};

use anyhow::Context as _;

use crate::{files, lint, workspace::Workspace};

/// Arguments of `api`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Record the items of a new release under this name, instead of checking
    #[arg(long, value_name = "RELEASE", requires = "json")]
    record: Option<String>,
    /// With --record: rustdoc's JSON of each crate of the release
    #[arg(requires = "record")]
    json: Vec<PathBuf>,
}

/// Runs the verb.
///
/// # Errors
/// If an item is missing, or a file cannot be read or written.
pub(crate) fn run(workspace: &Workspace, args: &Args) -> anyhow::Result<ExitCode> {
    let Some(release) = &args.record else {
        lint::libraries(workspace).context(
            "if tests/api names a missing item, restore it in its crate's src/released.rs",
        )?;
        eprintln!("✓ the crates have the public items of each release");
        return Ok(ExitCode::SUCCESS);
    };
    let read = |file: &PathBuf| {
        let text = files::read(file)?;
        serde_json::from_str(&text).with_context(|| format!("{} is not JSON", file.display()))
    };
    let crates = args
        .json
        .iter()
        .map(read)
        .collect::<anyhow::Result<Vec<_>>>()?;
    let file = workspace
        .root
        .join(format!("tests/api/src/release_{release}.rs"));
    files::write(&file, record::module(release, &crates))?;
    eprintln!("wrote {}; declare it in lib.rs beside it", file.display());
    Ok(ExitCode::SUCCESS)
}
