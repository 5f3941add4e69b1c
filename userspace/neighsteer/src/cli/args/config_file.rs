//! The configuration file: values for the agent's flags, by their names. The environment and the command line go
//! before it.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use clap::{
    ArgAction, ArgMatches,
    error::{ContextKind, ContextValue, ErrorKind},
};

use crate::{agent::chain, cli::output::terminal::say, plain_file};

/// The file that is read where no other one is named. It need not be there.
const DEFAULT_FILE: &str = "/etc/neighsteer/config.toml";
/// Bytes; it has some lines.
const LONGEST: u64 = 1 << 20;

/// The values of a file, by the flags' names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) file: Option<PathBuf>,
    pub(crate) values: BTreeMap<String, Vec<String>>,
}

/// The command line, with the file's values in the place of its defaults.
///
/// # Errors
/// For the agent and for commands that check it, where the file cannot be read, or has a key or value that the agent
/// does not take: all of them are named. Other commands say so and go on: `cleanup` must work whatever is there.
pub(crate) fn command(
    command: clap::Command,
    arguments: &[OsString],
) -> anyhow::Result<clap::Command> {
    let early = command.clone().ignore_errors(true);
    let early = early.try_get_matches_from(arguments).ok();
    let verb = early.as_ref().and_then(ArgMatches::subcommand_name);
    match read(early.as_ref(), &command) {
        Ok(settings) => Ok(with(command, &settings)),
        Err(error) if matches!(verb, Some("agent" | "config" | "doctor")) => Err(error),
        Err(error) => {
            if verb.is_some() {
                let error = chain(&*error);
                say(&format!("warning: settings are left out: {error}"));
            }
            Ok(command)
        }
    }
}

/// The environment variable whose value clap refuses.
pub(crate) fn variable(
    error: &clap::Error,
    command: &clap::Command,
    arguments: &[OsString],
) -> Option<String> {
    let Some(ContextValue::String(flag)) = error.get(ContextKind::InvalidArg) else {
        return None;
    };
    let flag = flag.split([' ', '[']).next()?;
    let is_it = |it: &OsString| it.to_string_lossy().split('=').next() == Some(flag);
    if arguments.iter().any(is_it) {
        return None;
    }
    let commands = command.get_subcommands().chain([command]);
    let mut all = commands.flat_map(clap::Command::get_arguments);
    let arg = all.find(|it| it.get_long() == flag.strip_prefix("--"))?;
    let variable = arg.get_env()?;
    env::var_os(variable)?;
    Some(variable.to_string_lossy().into_owned())
}

pub(crate) fn read(
    given: Option<&ArgMatches>,
    command: &clap::Command,
) -> anyhow::Result<Settings> {
    let named = given.and_then(|it| it.get_one::<PathBuf>("config"));
    let path = named.map_or(Path::new(DEFAULT_FILE), PathBuf::as_path);
    let text = match plain_file::read_text(path, LONGEST) {
        Err(error) if named.is_none() && error.kind() == io::ErrorKind::NotFound => {
            return Ok(Settings::default());
        }
        text => text.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let agent = command.find_subcommand("agent");
    let agent = agent.context("there is no agent")?;
    let values = parse(&text, agent).with_context(|| path.display().to_string())?;
    Ok(Settings {
        file: Some(path.to_owned()),
        values,
    })
}

/// Reads the file's keys and values, and tries each of them.
fn parse(text: &str, agent: &clap::Command) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let table: toml::Table = text.parse()?;
    let mut faults = Vec::new();
    let mut values = BTreeMap::new();
    for (key, value) in table {
        match check(&key, &value, agent) {
            Ok(texts) => drop(values.insert(key, texts)),
            Err(fault) => faults.push(fault),
        }
    }
    ensure!(faults.is_empty(), "{}", faults.join("; "));
    Ok(values)
}

/// The texts of a value, as they would stand on the command line.
fn check(key: &str, value: &toml::Value, agent: &clap::Command) -> Result<Vec<String>, String> {
    let mut arguments = agent.get_arguments();
    let flag = arguments.find(|it| it.get_long() == Some(key) && it.get_id() != "dry_run");
    let flag = flag.ok_or_else(|| format!("{key} is no setting of the agent"))?;
    let text = |value: &toml::Value| match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        // Helm writes whole numbers so.
        toml::Value::Float(number) if number.fract() == 0.0 => Ok(format!("{number:.0}")),
        toml::Value::Boolean(is_on) => Ok(is_on.to_string()),
        _ => Err(format!("{key} has no text, number, true or false")),
    };
    let texts = match value {
        toml::Value::Array(values) => values.iter().map(text).collect::<Result<Vec<_>, _>>()?,
        value => vec![text(value)?],
    };
    let is_switch = matches!(flag.get_action(), ArgAction::SetTrue) || flag.is_require_equals_set();
    if is_switch {
        return match value {
            toml::Value::Boolean(_) => Ok(texts),
            _ => Err(format!("{key} is true or false")),
        };
    }
    let given = texts.iter().map(|text| format!("--{key}={text}"));
    let line = ["agent".to_owned()].into_iter().chain(given);
    match agent.clone().try_get_matches_from(line) {
        // What it needs beside it may be on the command line.
        Err(error) if error.kind() != ErrorKind::MissingRequiredArgument => {
            let error = error.to_string();
            let first = error.lines().next().unwrap_or_default();
            Err(first.trim_start_matches("error: ").to_owned())
        }
        _ => Ok(texts),
    }
}

/// Puts values in the place of the defaults of all flags with their names.
fn with(command: clap::Command, settings: &Settings) -> clap::Command {
    // What an agent keeps while it observes is not to outlive it.
    let is_cleanup = command.get_name() == "cleanup";
    let command = command.mut_args(|arg| {
        let name = arg
            .get_long()
            .filter(|it| !is_cleanup || *it != "keep-rows");
        match name.and_then(|name| settings.values.get(name)).cloned() {
            Some(values) => arg.default_values(values),
            None => arg,
        }
    });
    command.mut_subcommands(|command| with(command, settings))
}

/// This process' arguments.
pub(crate) fn arguments() -> Vec<OsString> {
    env::args_os().collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::{Cli, args::agent::AgentSettings};

    fn parsed(text: &str) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
        let command = Cli::command();
        parse(text, command.find_subcommand("agent").unwrap())
    }

    #[test]
    fn the_schema_of_the_chart_names_every_setting_and_no_other() {
        let schema = include_str!("../../../../../deploy/helm/neighsteer/values.schema.json");
        let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
        let settings = <AgentSettings as clap::Args>::augment_args(clap::Command::new("agent"));
        let names = settings.get_arguments().filter_map(clap::Arg::get_long);
        let mut names: Vec<_> = names.collect();
        names.sort_unstable();
        let named = &schema["definitions"]["settings"]["propertyNames"]["enum"];
        assert_eq!(*named, serde_json::json!(names));
    }

    #[test]
    fn the_command_line_goes_before_the_file_and_the_file_before_defaults() {
        let text = "disable-udn-arp-ndp-flood = true\ncheck-interval = 7\nmirror = \"asked\"\n\
                    node-address = [\"172.18.0.7\", \"172.18.0.8\"]\n";
        let settings = Settings {
            file: None,
            values: parsed(text).unwrap(),
        };
        let command = with(Cli::command(), &settings);
        let line = ["neighsteer", "agent", "--check-interval", "9"];
        let matches = command.try_get_matches_from(line).unwrap();
        let agent = matches.subcommand_matches("agent").unwrap();
        assert_eq!(agent.get_one::<u64>("check_interval"), Some(&9));
        assert!(agent.get_flag("disable_udn_arp_ndp_flood"));
        assert!(!agent.get_flag("enable_network_segmentation"));
        let addresses = agent.get_many::<std::net::IpAddr>("node_address").unwrap();
        assert_eq!(addresses.count(), 2);
    }

    #[test]
    fn a_flag_turns_a_gate_off_that_the_file_turns_on() {
        let settings = Settings {
            file: None,
            values: parsed("disable-udn-arp-ndp-flood = true\n").unwrap(),
        };
        for (value, is_on) in [
            ("", true),
            ("=True", true),
            ("=false", false),
            ("=0", false),
        ] {
            let flag = format!("--disable-udn-arp-ndp-flood{value}");
            let command = with(Cli::command(), &settings);
            let matches = command.try_get_matches_from(["neighsteer", "agent", &flag]);
            let matches = matches.unwrap();
            let agent = matches.subcommand_matches("agent").unwrap();
            assert_eq!(agent.get_flag("disable_udn_arp_ndp_flood"), is_on, "{flag}");
        }
    }

    #[test]
    fn cleanup_deletes_the_rows_that_an_agent_is_to_keep() {
        let settings = Settings {
            file: None,
            values: parsed("keep-rows = true\nstate-dir = \"/x\"\n").unwrap(),
        };
        let command = with(Cli::command(), &settings);
        let matches = command.try_get_matches_from(["neighsteer", "cleanup"]);
        let matches = matches.unwrap();
        let cleanup = matches.subcommand_matches("cleanup").unwrap();
        assert!(!cleanup.get_flag("keep_rows"));
        let directory = cleanup.get_one::<std::path::PathBuf>("state_dir");
        assert_eq!(directory, Some(&"/x".into()));
    }

    #[test]
    fn all_faults_of_a_file_are_told_at_once() {
        let text = "check-interval = 0\nmirror = \"some\"\ncolour = 1\ndry-run = true\n\
                    enable-network-segmentation = \"yes\"\nhttp = \"0.0.0.0:80\"\n";
        let error = parsed(text).unwrap_err().to_string();
        for part in [
            "'--check-interval <SECONDS>': 0 is not in 1..=3600",
            "'some' for '--mirror <auto|all|asked>'",
            "colour is no setting of the agent",
            "dry-run is no setting of the agent",
            "enable-network-segmentation is true or false",
            "others could read it",
        ] {
            assert!(error.contains(part), "{part}: {error}");
        }
        assert!(parsed("mirror = ").is_err());
    }
}
