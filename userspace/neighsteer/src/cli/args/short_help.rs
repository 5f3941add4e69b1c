//! Trims `-h` to the commonly used flags so that it fits on two screens. `--help`, the man pages
//! and the reference still list every flag.

use std::ffi::OsString;

use clap::{Arg, Args as _, Command, builder::Resettable};

use super::{
    agent::AgentSettings,
    command_groups,
    connection::{ConnectionArgs, StateArgs},
    policy::BpffsArgs,
};

/// The agent settings that remain visible in `-h`.
const COMMON_SETTINGS: [&str; 9] = [
    "config",
    "heal",
    "steer",
    "nodes",
    "kubeconfig",
    "mirror",
    "mode",
    "http",
    "metrics",
];
const LONG_HELP_HINT: &str = "--help lists the other flags, environment variables and examples.";

/// Groups the subcommands, and hides rarely used flags when invoked with `-h` or without arguments.
/// Hidden flags are still accepted.
pub(super) fn apply(command: Command, arguments: &[OsString]) -> Command {
    let command = command_groups::apply(command);
    let has_only_program_name = arguments.len() < 2;
    if has_only_program_name || arguments.iter().any(|argument| argument == "-h") {
        shorten(command)
    } else {
        command
    }
}

fn shorten(command: Command) -> Command {
    let has_agent_settings = command.get_arguments().any(|flag| flag.get_id() == "steer");

    // A scratch command that only collects the flags to hide.
    let rare = Command::new("rare");
    let rare = if has_agent_settings {
        AgentSettings::augment_args(rare)
    } else {
        BpffsArgs::augment_args(StateArgs::augment_args(ConnectionArgs::augment_args(rare)))
    };
    let shorten_flag = |flag: Arg| {
        let is_common = flag
            .get_long()
            .is_some_and(|name| COMMON_SETTINGS.contains(&name));
        let is_rare = flag.get_id() == "log"
            || rare
                .get_arguments()
                .any(|other| other.get_id() == flag.get_id());
        let flag = flag.hide_env(true);
        if has_agent_settings && is_common {
            // Drop the headings, since each would only contain one or two flags.
            flag.help_heading(None)
        } else if is_rare {
            flag.hide(true)
        } else {
            flag
        }
    };
    let after_help = match command.get_after_help() {
        Some(_) => Resettable::Value(LONG_HELP_HINT.into()),
        None => Resettable::Reset,
    };
    let command = command.after_help(after_help).mut_args(shorten_flag);
    command.mut_subcommands(shorten)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    fn help(line: &str) -> String {
        let arguments: Vec<_> = line.split_whitespace().map(OsString::from).collect();
        let command = apply(Cli::command().term_width(80), &arguments);
        let help = command.try_get_matches_from(arguments).unwrap_err();
        help.to_string()
    }

    #[test]
    fn short_help_fits_two_80x24_screens() {
        let cli = Cli::command();
        let names = cli.get_subcommands().map(Command::get_name);
        for name in names.chain(["", "config show"]) {
            let help = help(&format!("neighsteer {name} -h"));
            assert!(help.lines().count() <= 2 * 24, "{help}");
        }
    }

    /// clap wraps the text for the terminal, so a line break inside a sentence leaves a stub.
    #[test]
    fn help_texts_have_no_line_break_inside_a_sentence() {
        for command in Cli::command().get_subcommands() {
            let text = command.get_after_help().map(ToString::to_string);
            for line in text.iter().flat_map(|text| text.lines()) {
                assert!(!line.starts_with(char::is_lowercase), "{line}");
            }
        }
    }

    #[test]
    fn rare_settings_appear_only_in_long_help() {
        let short = help("neighsteer agent -h");
        let long = help("neighsteer agent --help");
        for name in COMMON_SETTINGS.iter().chain(&["dry-run"]) {
            assert!(short.contains(&format!("  --{name}")), "{name}");
        }
        for rare in ["--node-gather", "--ovs-db", "NEIGHSTEER_STEER", "Examples:"] {
            assert!(long.contains(rare) && !short.contains(rare), "{rare}");
        }
    }

    #[test]
    fn help_begins_with_healing() {
        let help = help("neighsteer --help");
        assert!(
            help.starts_with("Heals") && help.contains("agent --heal"),
            "{help}"
        );
    }
}
