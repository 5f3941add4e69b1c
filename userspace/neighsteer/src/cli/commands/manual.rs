//! Generates man pages and shell completions from the clap definitions.

use std::{fs::File, path::PathBuf};

use anyhow::Context as _;
use clap::ValueEnum as _;
use clap_complete::Shell;

/// The flags of `neighsteer manual`, which packages are made with.
#[derive(Debug, clap::Args)]
pub(crate) struct ManualArgs {
    /// The directory to write to
    directory: PathBuf,
}

/// Writes a man page for each command, and a completion script for each shell, into
/// `args.directory`.
pub(crate) fn write(args: &ManualArgs, command: &clap::Command) -> anyhow::Result<()> {
    let directory = &args.directory;
    let error_context = || format!("cannot write to {}", directory.display());
    clap_mangen::generate_to(command.clone().max_term_width(100), directory)
        .with_context(error_context)?;
    for shell in Shell::value_variants() {
        let mut command = command.clone();
        let name = command.get_name().to_owned();
        let file = File::create(directory.join(shell.to_string())).with_context(error_context)?;
        clap_complete::generate(*shell, &mut command, name, &mut &file);
    }
    Ok(())
}
