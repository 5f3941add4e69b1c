//! Groups the subcommands in `--help` by purpose, since clap only supports headings for flags.

use std::fmt::Write as _;

use clap::Command;

/// Headings and their visible commands, with the most common commands first.
#[rustfmt::skip]
const GROUPS: [(&str, &[&str]); 5] = [
    ("Everyday commands", &["status", "incidents", "why"]),
    ("Commands that check a node", &["audit", "doctor", "bindings", "bundle"]),
    ("Commands that show details", &["neighbors", "top", "events", "stats", "topology", "flows", "trace", "classify"]),
    ("Commands that change a node", &["agent", "pause", "resume", "cleanup", "attach", "detach"]),
    ("Other commands", &["config", "version", "help"]),
];
/// Description of the `help` subcommand, which clap does not add until parse time.
const HELP: &str = "Print help for a command";

/// Replaces the flat subcommand list in the root command's help with a grouped one.
pub(super) fn apply(command: Command) -> Command {
    // `{style}` turns a terminal style on, and `{style:#}` resets it.
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for name in names {
            let about = command
                .find_subcommand(name)
                .and_then(Command::get_about)
                .map_or_else(|| HELP.to_owned(), ToString::to_string);
            let _ = writeln!(template, "  {literal}{name:<9}{literal:#}  {about}");
        }
    }
    let _ = write!(
        template,
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    );
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn help_lists_each_command_once_with_common_ones_first() {
        let mut command = apply(Cli::command());
        let help = command.render_long_help().to_string();
        let (commands, _) = help.split_once("\nOptions:\n").unwrap();
        let listed: Vec<_> = commands
            .lines()
            .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
            .collect();
        assert_eq!(listed[..3], ["status", "incidents", "why"]);
        let visible: BTreeSet<_> = command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set())
            .map(Command::get_name)
            .collect();
        assert_eq!(listed.len(), visible.len());
        assert_eq!(listed.into_iter().collect::<BTreeSet<_>>(), visible);
    }
}
