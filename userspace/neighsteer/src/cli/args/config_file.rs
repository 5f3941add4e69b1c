//! Loads and validates the TOML configuration file. Its keys are the agent's flag names, and its
//! values become the defaults for those flags.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, ensure};
use clap::{Arg, ArgAction, Command, error::ErrorKind};
use neighsteer_common::plain_file;

use super::spelling;
use crate::agent::process::reload::MAX_FILE_BYTES;

/// Path used when `--config` is not passed. The file is optional.
pub(crate) const DEFAULT_FILE: &str = "/etc/neighsteer/config.toml";

/// A validated configuration file.
#[derive(Clone, Debug, Default)]
pub(crate) struct ConfigFile {
    path: PathBuf,
    /// Raw values for each flag, keyed by long name.
    values: BTreeMap<String, Vec<String>>,
    /// Keys in `values` that were supplied by the running agent.
    from_running_agent: BTreeSet<String>,
}

impl ConfigFile {
    /// Reads the file passed to `--config`, falling back to the default path.
    ///
    /// # Errors
    /// If the file cannot be read or contains invalid keys or values. The error lists every invalid
    /// entry.
    pub(super) fn read(explicit_path: Option<&Path>, command: &Command) -> anyhow::Result<Self> {
        let path = explicit_path.unwrap_or(Path::new(DEFAULT_FILE)).to_owned();
        let text = match plain_file::read_text(&path, MAX_FILE_BYTES) {
            Err(error) if explicit_path.is_none() && error.kind() == io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            result => result.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let agent = command
            .find_subcommand("agent")
            .context("the command line has no `agent` subcommand")?;
        let values = parse(&text, agent).with_context(|| path.display().to_string())?;
        Ok(Self {
            path,
            values,
            ..Self::default()
        })
    }

    /// Returns where `setting` was defined, if anywhere: the file path or "the running agent".
    pub(crate) fn source_of(&self, setting: &str) -> Option<String> {
        if self.from_running_agent.contains(setting) {
            return Some("the running agent".to_owned());
        }
        if self.values.contains_key(setting) {
            return Some(self.path.display().to_string());
        }
        None
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.values.retain(|name, _| is_kept(name));
    }

    /// Overlays the running agent's settings, skipping any names or values that this version does
    /// not recognise.
    pub(super) fn overlay_agent_settings(
        &mut self,
        values: BTreeMap<String, Vec<String>>,
        agent: &Command,
    ) {
        let agent = agent.clone().mut_args(|flag| flag.env(None));
        for (key, raw_values) in values {
            if let Ok(Some((name, raw_values))) = parse_setting(&key, &raw_values.into(), &agent) {
                self.values.insert(name.to_owned(), raw_values);
                self.from_running_agent.insert(name.to_owned());
            }
        }
    }

    /// Installs each setting as the default for the matching flag in every subcommand, except
    /// `cleanup --keep-rows`.
    pub(super) fn apply_as_defaults(&self, command: Command) -> Command {
        // `cleanup` must delete the rows even if an observing agent is configured to keep them.
        let is_cleanup = command.get_name() == "cleanup";
        let command = command.mut_args(|mut flag| {
            let Some(name) = flag.get_long() else {
                return flag;
            };
            if is_cleanup && name == "keep-rows" {
                return flag;
            }
            let values = self.values.get(name).cloned();
            // `--kube-context` requires `--kubeconfig`, but clap does not count a default value.
            // Drop the requirement if the file provides one.
            if name == "kube-context" && self.values.contains_key("kubeconfig") {
                flag = flag.requires(clap::builder::Resettable::Reset);
            }
            match values {
                Some(values) => flag.default_values(values),
                None => flag,
            }
        });
        command.mut_subcommands(|command| self.apply_as_defaults(command))
    }
}

/// Validates the file against the `agent` subcommand, and returns the raw values by flag name.
fn parse(text: &str, agent: &Command) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let table: toml::Table = text.parse().map_err(|error| syntax_error(text, &error))?;
    // Ignore the environment so that an invalid variable is not blamed on the file.
    let agent = agent.clone().mut_args(|flag| flag.env(None));
    let mut errors = Vec::new();
    let mut values = BTreeMap::new();
    for (key, value) in table {
        match parse_setting(&key, &value, &agent) {
            Ok(None) => {}
            Ok(Some((name, raw_values))) => {
                if values.insert(name.to_owned(), raw_values).is_some() {
                    errors.push(format!("{name} is set twice, in different spellings"));
                }
            }
            Err(error) => errors.push(error),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(values)
}

/// Returns whether the setting `name` takes any number of values.
fn is_list(name: &str, agent: &Command) -> bool {
    agent
        .get_arguments()
        .any(|flag| flag.get_long() == Some(name) && matches!(flag.get_action(), ArgAction::Append))
}

/// Formats a TOML error on one line. File contents are never quoted, in case `--config`
/// accidentally points to a file containing secrets.
fn syntax_error(text: &str, error: &toml::de::Error) -> anyhow::Error {
    let before = error
        .span()
        .and_then(|span| text.get(..span.start))
        .unwrap_or_default();
    let line = before.split('\n').count();
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    let message = error.message().replace('\n', ", ");
    anyhow!(
        "invalid TOML at line {line}, column {column}: {message} (a setting looks like mirror = \"asked\")"
    )
}

/// Validates one entry and returns the flag's long name and raw values, or `None` if the value is
/// empty.
fn parse_setting<'a>(
    key: &str,
    value: &toml::Value,
    agent: &'a Command,
) -> Result<Option<(&'a str, Vec<String>)>, String> {
    let names: Vec<&str> = agent
        .get_arguments()
        .filter(|flag| flag.get_id() != "dry_run")
        .filter_map(Arg::get_long)
        .collect();
    let normalised = key.to_ascii_lowercase().replace('_', "-");
    // Both "neighbor" and "neighbour" are accepted.
    let alternative = spelling::alternative(&normalised);
    let known_name = names
        .iter()
        .copied()
        .find(|&name| name == normalised || Some(name) == alternative.as_deref());
    let name = known_name.ok_or_else(|| match value {
        toml::Value::Table(_) => {
            format!("[{key}] is a table, but settings must be at the top level")
        }
        _ => format!(
            "{key} is not a setting of the agent{}",
            spelling::suggestion(&normalised, names.iter().copied())
        ),
    })?;

    let to_text = |value: &toml::Value| match value {
        toml::Value::String(text) => Ok(text.clone()),
        toml::Value::Integer(number) => Ok(number.to_string()),
        // Helm writes whole numbers as floats. These print without a fraction.
        toml::Value::Float(number) => Ok(number.to_string()),
        toml::Value::Boolean(is_on) => Ok(is_on.to_string()),
        _ => Err(format!(
            "{key} must be a string, a number, a boolean, or an array of these"
        )),
    };
    let raw_values = match value {
        toml::Value::Array(values) => values.iter().map(to_text).collect::<Result<Vec<_>, _>>()?,
        value => vec![to_text(value)?],
    };

    // An empty value counts as not set, like an empty variable or chart value. Only for a list is
    // `[]` a value.
    let is_empty_list = raw_values.is_empty() && is_list(name, agent);
    if !is_empty_list && raw_values.iter().all(|text| text.trim().is_empty()) {
        return Ok(None);
    }

    // Validate the values by letting clap parse them as flags.
    let flag_args = raw_values.iter().map(|text| format!("--{name}={text}"));
    let command_line = ["agent".to_owned()].into_iter().chain(flag_args);
    match agent.clone().try_get_matches_from(command_line) {
        // Tolerate missing required flags, since they may be supplied on the command line.
        Err(error) if error.kind() != ErrorKind::MissingRequiredArgument => {
            Err(one_line_message(&error))
        }
        _ => Ok(Some((name, raw_values))),
    }
}

/// The first paragraph of a clap error, joined into one line.
pub(super) fn one_line_message(error: &clap::Error) -> String {
    let text = error.to_string();
    text.trim_start_matches("error: ")
        .split('\n')
        .map(str::trim)
        .take_while(|line| !line.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::{Cli, args::agent::AgentSettings};

    fn parse_config(text: &str) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
        let command = Cli::command();
        parse(text, command.find_subcommand("agent").unwrap())
    }

    #[test]
    fn chart_schema_matches_agent_settings() {
        let schema = include_str!("../../../../../deploy/helm/neighsteer/values.schema.json");
        let schema: serde_json::Value = serde_json::from_str(schema).unwrap();
        let settings = <AgentSettings as clap::Args>::augment_args(clap::Command::new("agent"));
        let names = settings.get_arguments().filter_map(clap::Arg::get_long);
        let spellings = |name: &str| {
            [name.to_owned()]
                .into_iter()
                .chain(spelling::alternative(name))
        };
        let mut names: Vec<_> = names.flat_map(spellings).collect();
        names.sort_unstable();
        let schema_names = &schema["definitions"]["settings"]["propertyNames"]["enum"];
        assert_eq!(*schema_names, serde_json::json!(names));
    }

    #[test]
    fn precedence_is_command_line_then_file_then_defaults() {
        let text = "disable-udn-arp-ndp-flood = true\ncheck-interval = 7\nmirror = \"asked\"\n\
                    node-address = [\"172.18.0.7\", \"172.18.0.8\"]\n";
        let file = ConfigFile {
            path: PathBuf::new(),
            from_running_agent: BTreeSet::new(),
            values: parse_config(text).unwrap(),
        };
        let command = file.apply_as_defaults(Cli::command());
        let command_line = ["neighsteer", "agent", "--check-interval", "9"];
        let matches = command.try_get_matches_from(command_line).unwrap();
        let agent = matches.subcommand_matches("agent").unwrap();
        assert_eq!(agent.get_one::<u64>("check_interval"), Some(&9));
        assert!(agent.get_flag("disable_udn_arp_ndp_flood"));
        assert!(!agent.get_flag("enable_network_segmentation"));
        let addresses = agent.get_many::<std::net::IpAddr>("node_address").unwrap();
        assert_eq!(addresses.count(), 2);
    }

    #[test]
    fn flag_can_disable_gate_enabled_in_file() {
        let file = ConfigFile {
            path: PathBuf::new(),
            from_running_agent: BTreeSet::new(),
            values: parse_config("disable-udn-arp-ndp-flood = true\n").unwrap(),
        };
        for (value, is_on) in [
            ("", true),
            ("=True", true),
            ("=false", false),
            ("=0", false),
        ] {
            let flag = format!("--disable-udn-arp-ndp-flood{value}");
            let command = file.apply_as_defaults(Cli::command());
            let matches = command
                .try_get_matches_from(["neighsteer", "agent", &flag])
                .unwrap();
            let agent = matches.subcommand_matches("agent").unwrap();
            assert_eq!(agent.get_flag("disable_udn_arp_ndp_flood"), is_on, "{flag}");
        }
    }

    #[test]
    fn cleanup_ignores_keep_rows_from_file() {
        let file = ConfigFile {
            path: PathBuf::new(),
            from_running_agent: BTreeSet::new(),
            values: parse_config("keep-rows = true\nstate-dir = \"/x\"\n").unwrap(),
        };
        let command = file.apply_as_defaults(Cli::command());
        let matches = command
            .try_get_matches_from(["neighsteer", "cleanup"])
            .unwrap();
        let cleanup = matches.subcommand_matches("cleanup").unwrap();
        assert!(!cleanup.get_flag("keep_rows"));
        let directory = cleanup.get_one::<std::path::PathBuf>("state_dir");
        assert_eq!(directory, Some(&"/x".into()));
    }

    #[test]
    fn empty_value_leaves_any_setting_at_its_default() {
        let settings_from = |text: &str| {
            let file = ConfigFile {
                values: parse_config(text).unwrap(),
                ..ConfigFile::default()
            };
            let matches = file
                .apply_as_defaults(Cli::command())
                .get_matches_from(["neighsteer", "agent"]);
            let agent = matches.subcommand_matches("agent").unwrap();
            let settings =
                <AgentSettings as clap::FromArgMatches>::from_arg_matches(agent).unwrap();
            format!("{settings:?}")
        };
        let defaults = settings_from("");
        let flags = <AgentSettings as clap::Args>::augment_args(Command::new("agent"));
        for name in flags.get_arguments().filter_map(Arg::get_long) {
            for empty in ["[]", "''", "' '", "['']"] {
                let text = format!("{name} = {empty}");
                assert_eq!(settings_from(&text), defaults, "{text}");
            }
        }
    }

    #[test]
    fn all_errors_are_reported_together() {
        let text = "check-interval = 0\nmirror = \"some\"\ncolour = 1\ndry-run = true\n\
                    enable-network-segmentation = \"maybe\"\nhttp = \"0.0.0.0:80\"\n";
        let error = parse_config(text).unwrap_err().to_string();
        for part in [
            "'--check-interval <SECONDS>': 0 is not in 1..=3600",
            "'some' for '--mirror <auto|all|asked>'",
            "colour is not a setting of the agent",
            "dry-run is not a setting of the agent",
            "'--enable-network-segmentation[=<BOOL>]': expected true or false",
            "other hosts could reach this address",
        ] {
            assert!(error.contains(part), "{part}: {error}");
        }
        assert!(parse_config("mirror = ").is_err());
    }

    #[test]
    fn command_line_overrides_file_for_steer_and_gates() {
        let gates = "enable-network-segmentation = true\ndisable-udn-arp-ndp-flood = true";
        for (text, flags, steers) in [
            ("", "", false),
            ("steer = true", "", true),
            ("steer = true", "--steer=false", false),
            ("steer = true", "--disable-udn-arp-ndp-flood=false", false),
            (gates, "", true),
            (gates, "--steer=false", false),
            (&format!("{gates}\nsteer = false"), "", false),
            ("disable-udn-arp-ndp-flood = false", "--steer", true),
            (
                "steer = false",
                "--enable-network-segmentation --disable-udn-arp-ndp-flood",
                true,
            ),
        ] {
            let file = ConfigFile {
                path: PathBuf::new(),
                from_running_agent: BTreeSet::new(),
                values: parse_config(text).unwrap(),
            };
            let command_line = format!("neighsteer agent {flags}");
            let matches = file
                .apply_as_defaults(Cli::command())
                .get_matches_from(command_line.split_whitespace());
            let agent = matches.subcommand_matches("agent").unwrap();
            let settings =
                <AgentSettings as clap::FromArgMatches>::from_arg_matches(agent).unwrap();
            assert_eq!(
                settings.gates().unwrap().steering(),
                steers,
                "{text}; {flags}"
            );
        }
    }

    #[test]
    fn every_duration_accepts_a_unit() {
        let flags = <AgentSettings as clap::Args>::augment_args(Command::new("agent"));
        let durations: Vec<_> = flags
            .get_arguments()
            .filter(|flag| matches!(flag.get_value_names(), Some([unit]) if unit == "SECONDS" || unit == "MS"))
            .filter_map(Arg::get_long)
            .collect();
        assert!(durations.contains(&"mirror-grace"));
        for name in durations {
            for value in ["30", "'30'", "'30s'", "'0.5m'"] {
                parse_config(&format!("{name} = {value}")).unwrap();
            }
        }
    }
}
