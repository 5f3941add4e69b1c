//! Tests that the commands, flags, settings and environment variables of the last release still
//! work.
//!
//! Each line in the `flags.txt` fixture lists a flag with an example value, its environment
//! variable (or `-`), and the commands that accept it.

use std::{
    collections::BTreeMap,
    fs,
    process::{Command, Output},
};

use neighsteer_tests::lab::binary;
use serde_json::Value;

use crate::{fixtures, removed};

fn neighsteer<'a>(arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let mut command = Command::new(binary().unwrap());
    command.env_clear().args(arguments);
    command
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// One line of `flags.txt`.
struct ReleasedFlag {
    /// The flag with its example value, such as `--mode=dpu`.
    flag: String,
    variable: Option<String>,
    /// Subcommands are separated by a slash, as in `config/show`.
    commands: Vec<String>,
}

/// How a setting is passed to the binary.
#[derive(Clone, Copy)]
enum Input<'a> {
    Flag(&'a str),
    /// The name of an environment variable.
    Variable(&'a str),
    /// The contents of a config file.
    ConfigFile(&'a str),
}

fn released_flags() -> Vec<ReleasedFlag> {
    let parse_line = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        ReleasedFlag {
            flag: words.next().unwrap(),
            variable: words.next().filter(|variable| variable != "-"),
            commands: words.collect(),
        }
    };
    let is_removed = |flag: &str| {
        let name = flag[2..].split('=').next().unwrap();
        removed::FLAGS.contains(&name)
    };
    fixtures::read_from_last_release("flags.txt")
        .lines()
        .map(parse_line)
        .filter(|released| !is_removed(&released.flag))
        .collect()
}

#[test]
fn empty_variable_is_not_set() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "steer = true\nheal = true").unwrap();
    let mut show = neighsteer(["config", "show", "--config"]);
    let expected = show.arg(file.path()).output().unwrap();
    for variable in released_flags()
        .into_iter()
        .filter_map(|flag| flag.variable)
    {
        show.env(variable, "");
    }
    assert!(expected.status.success(), "{expected:?}");
    assert_eq!(show.output().unwrap(), expected);
}

#[test]
fn lists_may_have_spaces_after_their_commas() {
    let file = tempfile::NamedTempFile::new().unwrap();
    for settings in [
        "node-address = '10.0.0.1, 10.0.0.2'",
        "masquerade-subnet = '10.0.0.0/24, fd00::/64'",
        "metrics = '127.0.0.1:9478'\nmetrics-from = '10.0.0.1/32, 10.0.0.2/32'",
        "mode = 'dpu'\nhost-representor = 'br-a=pf0hpf, br-b=pf1hpf'",
        "mode = 'dpu-host'\nhost-interface = 'eth0, eth1'",
    ] {
        fs::write(&file, settings).unwrap();
        let mut show = neighsteer(["config", "show", "--config"]);
        let output = show.arg(file.path()).output().unwrap();
        assert!(output.status.success(), "{settings}: {output:?}");
    }
}

#[test]
fn commands_accept_released_flags_and_values() {
    if let Some(fixture_dir) = fixtures::recording_dir() {
        return fixtures::write_lines(&fixture_dir.join("flags.txt"), flags_from_help());
    }
    for ReleasedFlag { flag, commands, .. } in released_flags() {
        for command in commands {
            // With a trailing `--help`, clap validates the other arguments but the command does not
            // run.
            let arguments = command.split('/').chain([&*flag, "--help"]);
            let output = neighsteer(arguments).output().unwrap();
            assert!(
                output.status.success(),
                "{command} {flag}: {}",
                stderr(&output)
            );
        }
    }
}

#[test]
fn released_settings_work_as_flag_env_var_and_config_key() {
    if fixtures::recording_dir().is_some() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.toml");
    for ReleasedFlag {
        flag,
        variable,
        commands,
    } in released_flags()
    {
        // Split `--name=value`. A flag without a value is a boolean switch.
        let without_dashes = &flag[2..];
        let (name, value) = without_dashes
            .split_once('=')
            .unwrap_or((without_dashes, "true"));
        let is_agent_setting = commands.contains(&"agent".to_owned())
            && !["config", "dry-run", "log", "output"].contains(&name);
        if !is_agent_setting {
            continue;
        }

        let show = |input: Input<'_>| {
            let config = match input {
                Input::ConfigFile(text) => text,
                Input::Flag(_) | Input::Variable(_) => "",
            };
            fs::write(&file, config).unwrap();
            let mut command = neighsteer(["config", "show", "--output=json"]);
            command
                .arg("--config")
                .arg(&file)
                .args(prerequisite_flags(name));
            match input {
                Input::Flag(flag) => {
                    command.arg(flag);
                }
                Input::Variable(variable) => {
                    command.env(variable, value);
                }
                Input::ConfigFile(_) => {}
            }
            let output = command.output().unwrap();
            assert!(
                output.status.success(),
                "{name}={value}: {}",
                stderr(&output)
            );
            let settings: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
            let mut shown = settings
                .into_iter()
                .find(|setting| setting["name"] == name)
                .unwrap_or_else(|| panic!("{name} is not listed"));
            assert_ne!(shown["from"], "default", "{name}");
            assert_eq!(stderr(&output), "", "{name}");
            shown["value"].take()
        };

        let variable = variable
            .unwrap_or_else(|| format!("NEIGHSTEER_{}", name.to_uppercase().replace('-', "_")));
        assert_eq!(show(Input::Flag(&flag)), value, "{flag}");
        assert_eq!(show(Input::Variable(&variable)), value, "{variable}");
        // TOML needs quotes around strings.
        let toml_value = if value.parse::<u64>().is_ok() || value == "true" {
            value.to_owned()
        } else {
            format!("'{value}'")
        };
        assert_eq!(
            show(Input::ConfigFile(&format!("{name} = {toml_value}"))),
            value,
            "{name}"
        );
    }
}

/// Returns the other flags that must be set for the agent to accept setting `name`.
fn prerequisite_flags(name: &str) -> &'static [&'static str] {
    match name {
        "disable-udn-arp-ndp-flood" => &["--enable-network-segmentation"],
        "host-representor" => &["--mode=dpu"],
        "host-interface" => &["--mode=dpu-host"],
        "kube-context" => &["--kubeconfig=/file"],
        "private-key" => &["--certificate=/file", "--ca-cert=/file"],
        "certificate" => &["--private-key=/file", "--ca-cert=/file"],
        "ca-cert" => &["--private-key=/file", "--certificate=/file"],
        _ => &[],
    }
}

/// Returns the `--help` text of `command`, without the examples at its end.
fn help_text(command: &str) -> String {
    let arguments = command.split_terminator('/').chain(["--help"]);
    let output = neighsteer(arguments)
        .env("COLUMNS", "9999")
        .output()
        .unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    text.split("\nExamples:").next().unwrap().to_owned()
}

/// Generates the contents of `flags.txt` by parsing the binary's `--help` output.
fn flags_from_help() -> Vec<String> {
    let overview = help_text("");
    let commands = overview
        .lines()
        .take_while(|line| *line != "Options:")
        .filter_map(|line| line.strip_prefix("  ")?.split_whitespace().next())
        .filter(|name| *name != "help");
    // Maps `--flag=value VARIABLE` to the commands that accept it.
    let mut flags = BTreeMap::<String, String>::new();

    for command in commands.map(|name| name.replace("config", "config/show")) {
        for entry in help_text(&command).split("\n      --").skip(1) {
            for line in parse_flag_help(entry) {
                *flags.entry(line).or_default() += &format!(" {command}");
            }
        }
    }

    flags
        .into_iter()
        .map(|(flag, commands)| flag + &commands)
        .collect()
}

/// Parses the help text of one flag, which starts just after the `--`. Returns one
/// `--flag=value VARIABLE` line for each possible or example value.
fn parse_flag_help(entry: &str) -> Vec<String> {
    // Stop at the next flag with a short name, such as `-o, --output`, to avoid picking up
    // its values.
    let entry = entry.split("\n  -").next().unwrap();
    // Also stop at the next section heading, which is unindented and ends with a colon.
    let is_heading = |line: &str| line.ends_with(':') && !line.starts_with(' ');
    let entry_lines = entry.lines().take_while(|line| !is_heading(line));
    let lines: Vec<_> = entry_lines.map(str::trim).collect();
    // Documented values are listed one per line, as in `- tc: …`.
    let documented_values = lines
        .iter()
        .filter_map(|line| line.strip_prefix("- ")?.split(':').next())
        .collect::<Vec<_>>()
        .join("|");
    let entry = lines.join(" ");

    // Reads one of clap's annotations, such as `[env: NAME=]`.
    let annotation = |name: &str| {
        let (_, rest) = entry.split_once(&format!("[{name}: "))?;
        rest.split([']', '=']).next()
    };
    let mut words = entry.split(' ');
    let name = words.next().unwrap();
    let word_after_name = words.next().unwrap_or_default();
    // Drop an optional value, as in `name[=<VALUE>]`.
    let name = name.split('[').next().unwrap();

    let value_suffixes: Vec<String> = match word_after_name.strip_prefix('<') {
        Some(placeholder) => {
            let choices = match annotation("possible values") {
                Some(choices) => choices,
                None if !documented_values.is_empty() => &documented_values,
                None => examples(placeholder.trim_end_matches('>')),
            };
            choices
                .split(['|', ','])
                .map(|choice| format!("={}", choice.trim()))
                .collect()
        }
        None => vec![String::new()],
    };
    let variable = annotation("env").unwrap_or("-");
    value_suffixes
        .iter()
        .map(|suffix| format!("--{name}{suffix} {variable}"))
        .collect()
}

/// Returns `|`-separated example values for a placeholder in the help text.
fn examples(placeholder: &str) -> &str {
    match placeholder {
        "ADDRESS:PORT" => "127.0.0.1:9477",
        "CIDR" => "10.9.0.0/24",
        "DIRECTORY" | "FILE" | "PATH" => "/dev/null",
        "FILTER" => "debug",
        "HEX" => "ffffffffffff0200000000010806",
        "ID" | "MS" | "NEIGHBOURS" | "NUMBER" | "ROWS" | "SECONDS" => "20",
        "INTERFACE" | "NAME" | "PORT" | "[BRIDGE=]INTERFACE" => "eth1",
        "IP" => "172.18.0.9",
        "IP/MAC" => "172.18.0.9/02:00:00:00:00:09",
        "MAC" => "02:00:00:00:00:09",
        "MARK" => "0x6e730034",
        "MODE" => "full|dpu|dpu-host",
        "REMOTE" => "unix:/run/db.sock",
        "SET" => "overlay|complete",
        "kubernetes|PATH" => "kubernetes|/etc/nodes",
        choices if choices.contains('|') => choices,
        other => panic!("no example value for {other}"),
    }
}
