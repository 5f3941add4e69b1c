//! Implements `neighsteer config show`, which lists the agent's effective settings and where each
//! value came from.

use std::ffi::OsStr;

use anyhow::Context as _;
use clap::{ArgMatches, parser::ValueSource};
use neighsteer_ovn::mirroring::statics::Strategy;
use serde::Serialize;

use crate::cli::{
    args::{agent::AgentSettings, config_file::ConfigFile, gates, parse::Parsed},
    output::print::Output,
};

/// The arguments of `neighsteer config`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  neighsteer config show
  neighsteer config show --mirror asked   # preview the effect of a flag")]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Show each setting of the agent, and where it comes from: the file, the environment or the
    /// command line
    Show(Box<AgentSettings>),
}

/// An agent setting, with its value and origin.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Setting {
    name: String,
    value: Option<String>,
    from: String,
}

/// Runs `neighsteer config show`.
///
/// # Errors
/// Fails if the agent would refuse to start with these settings.
pub(crate) fn show(
    args: &ConfigArgs,
    parsed: &Parsed,
    output: &mut Output<'_>,
) -> anyhow::Result<()> {
    let Verb::Show(settings) = &args.verb;
    // Validate the settings as the agent would.
    settings.config()?;
    let values = all_settings(parsed, &parsed.matches)?;
    output.report(&values, |output| {
        let rows = values.iter().map(|setting| {
            let value = setting.value.as_deref().unwrap_or("-");
            [setting.name.clone(), value.to_owned(), setting.from.clone()]
        });
        let right_aligned_columns = [];
        output.table("setting|value|from", rows, right_aligned_columns)
    })?;
    Ok(())
}

/// Returns what `neighsteer config show` would print with no flags. Values come from the
/// environment, and from either the running agent or the configuration file.
pub(super) fn settings(parsed: &Parsed) -> anyhow::Result<Vec<Setting>> {
    let arguments = ["neighsteer", "config", "show"];
    all_settings(
        parsed,
        &parsed.command.clone().try_get_matches_from(arguments)?,
    )
}

fn all_settings(parsed: &Parsed, matches: &ArgMatches) -> anyhow::Result<Vec<Setting>> {
    let show_matches = matches
        .subcommand_matches("config")
        .and_then(|matches| matches.subcommand_matches("show"))
        .context("there is nothing to show")?;
    let values = parsed
        .command
        .find_subcommand("agent")
        .into_iter()
        .flat_map(clap::Command::get_arguments)
        .filter_map(|arg| resolve_setting(arg, show_matches, &parsed.file));
    Ok(values.collect())
}

/// Returns the value and origin of one agent flag, or `None` if the flag is not a listed setting.
fn resolve_setting(
    arg: &clap::Arg,
    show_matches: &ArgMatches,
    file: &ConfigFile,
) -> Option<Setting> {
    let id = arg.get_id().as_str();
    let name = arg.get_long()?;
    let unlisted_flags = ["config", "dry_run", "help", "log", "output", "version"];
    if arg.is_hide_set() || unlisted_flags.contains(&id) {
        return None;
    }
    let values = show_matches.try_get_raw(id).ok()?;
    if let Some(is_on) = gates::value_implied_by_steer(show_matches, id) {
        return Some(Setting {
            name: name.to_owned(),
            value: Some(is_on.to_string()),
            from: "steer".to_owned(),
        });
    }
    let values = values.map(|values| {
        values
            .map(OsStr::to_string_lossy)
            .collect::<Vec<_>>()
            .join(",")
    });
    // Normalise values that can be spelled in more than one way.
    let normalised = parsed_value::<bool>(show_matches, id)
        .or_else(|| parsed_value::<u64>(show_matches, id))
        .or_else(|| parsed_value::<Strategy>(show_matches, id));
    // This default depends on other settings, so clap does not know it.
    let implied_default = || (id == "heal").then(|| gates::steers(show_matches).to_string());
    let value = normalised.or(values).or_else(implied_default);
    let from = match show_matches.value_source(id) {
        Some(ValueSource::CommandLine) => "command line".to_owned(),
        Some(ValueSource::EnvVariable) => {
            let variable = arg.get_env().unwrap_or_default().to_string_lossy();
            format!("environment: {variable}")
        }
        _ => file.source_of(name).unwrap_or_else(|| "default".to_owned()),
    };
    Some(Setting {
        name: name.to_owned(),
        value,
        from,
    })
}

fn parsed_value<T: ToString + Clone + Send + Sync + 'static>(
    show_matches: &ArgMatches,
    id: &str,
) -> Option<String> {
    show_matches.try_get_one::<T>(id).ok()?.map(T::to_string)
}
