//! Merges settings from all sources. The command line overrides the environment, which overrides
//! the running agent and the configuration file.

use std::{env, ffi::OsString, path::PathBuf};

use anyhow::anyhow;
use clap::{ArgMatches, Command};

use super::{
    config_file::{self, ConfigFile},
    environment, running_agent, short_help, spelling,
};
use crate::agent::errors::format_error_chain;

/// This process' settings, merged from the command line, the environment and the configuration
/// file.
#[derive(Debug)]
pub(crate) struct Parsed {
    /// The resolved value of each flag.
    pub(crate) matches: ArgMatches,
    /// The definition of all commands and flags, with the file's values as defaults.
    pub(crate) command: Command,
    pub(crate) file: ConfigFile,
    /// Warnings about unknown variables and an ignored configuration file.
    pub(crate) warnings: Vec<String>,
}

/// Reads this process' arguments, its environment and the configuration file.
///
/// # Errors
/// Returns a [`clap::Error`] for an invalid command line or for `--help`. An invalid configuration
/// file is only fatal for the agent and for commands that validate it, because `cleanup` must work
/// regardless.
pub(crate) fn parse(command: Command) -> anyhow::Result<Parsed> {
    let arguments: Vec<OsString> = env::args_os().collect();
    let command = spelling::add_aliases(command);
    let mut warnings = environment::warnings(&command);
    let command = environment::apply(command);

    // A lenient first pass finds `--config` and the subcommand.
    let first_pass = command
        .clone()
        .ignore_errors(true)
        .try_get_matches_from(&arguments)
        .unwrap_or_default();
    let path = first_pass
        .try_get_one::<PathBuf>("config")
        .unwrap_or_default();
    let needs_valid_file = || {
        matches!(
            first_pass.subcommand_name(),
            Some("agent" | "config" | "doctor")
        )
    };
    let mut file = match ConfigFile::read(path.map(PathBuf::as_path), &command) {
        Ok(file) => file,
        Err(error) if needs_valid_file() => return Err(error),
        Err(error) => {
            warnings.push(format!(
                "the configuration file is ignored: {}",
                format_error_chain(&*error)
            ));
            ConfigFile::default()
        }
    };

    // Parse again, with the file's values as defaults.
    let without_defaults = command;
    let mut command = file.apply_as_defaults(without_defaults.clone());
    let matches = short_help::apply(command.clone(), &arguments).try_get_matches_from(&arguments);
    let mut matches = matches.map_err(|error| {
        match environment::invalid_variable(&error, &command, &arguments) {
            Some(variable) if std::env::var(variable).is_ok_and(|value| value.ends_with('\r')) => {
                anyhow!("{}", environment::carriage_return_message(variable))
            }
            Some(variable) => anyhow!(
                "the environment variable {variable}: {}",
                config_file::one_line_message(&error)
            ),
            None => error.into(),
        }
    })?;

    // If the command inherits the running agent's settings, parse once more with those.
    if let Some(merged) = running_agent::merge_settings(&file, &command, &matches) {
        command = merged.apply_as_defaults(without_defaults);
        file = merged;
        matches = command.clone().try_get_matches_from(&arguments)?;
    }
    Ok(Parsed {
        matches,
        command,
        file,
        warnings,
    })
}
