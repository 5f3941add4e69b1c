//! `docs/reference.md`: every command with its flags, from the command line itself.

use std::{collections::BTreeMap, fmt::Write as _};

use clap::{Arg, CommandFactory as _, ValueEnum as _};
use neighsteer_common::{Check, Decision, Kind};

use super::{Cli, EXIT_CODES};
use crate::{agent::metrics, book::Cause};

const HEAD: &str = "\
# Reference

`cargo run -p neighsteer -- reference > docs/reference.md` writes this file.

| exit code | meaning |
| --- | --- |
";
const METRICS: &str = "
## Metrics

`neighsteer agent --http 127.0.0.1:9477` serves them at `/metrics`, in the format of OpenMetrics. No label holds an
address, a MAC or a tenant's network.

| metric | labels | |
| --- | --- | --- |
";
const FLAGS: &str = "\n| flag or argument | default | environment | |\n| --- | --- | --- | --- |\n";

/// The reference as Markdown.
pub(super) fn markdown() -> String {
    let mut cli = Cli::command();
    cli.build();
    let mut text = HEAD.to_owned();
    for (code, meaning) in EXIT_CODES {
        add(&mut text, format_args!("| {code} | {meaning} |"));
    }
    // Rows that were printed, and the command that has them.
    let mut known = BTreeMap::new();
    let commands = cli.get_subcommands();
    let commands = commands.filter(|it| !it.is_hide_set() && it.get_name() != "help");
    for command in std::iter::once(&cli).chain(commands) {
        let name = command.get_name();
        let about = command.get_long_about().or(command.get_about());
        let usage = command.clone().render_usage();
        add(
            &mut text,
            format_args!("\n## {name}\n\n{}\n", about.cloned().unwrap_or_default()),
        );
        add(&mut text, format_args!("```text\n{usage}\n```"));
        let (mut rows, mut shared) = (String::new(), BTreeMap::<&str, Vec<String>>::new());
        for arg in command.get_arguments() {
            let row = row(arg);
            let first = *known.entry(row.clone()).or_insert(name);
            if arg.is_hide_set() || ["help", "version"].contains(&arg.get_id().as_str()) {
            } else if first == name {
                rows.push_str(&row);
            } else if first != cli.get_name() {
                let flag = arg.get_long().unwrap_or_default();
                shared.entry(first).or_default().push(format!("`--{flag}`"));
            }
        }
        if !rows.is_empty() {
            text.push_str(FLAGS);
            text.push_str(&rows);
        }
        for (first, flags) in shared {
            let flags = flags.join(", ");
            add(
                &mut text,
                format_args!("\nAs in [{first}](#{first}): {flags}."),
            );
        }
        if let Some(help) = command.get_after_help() {
            add(&mut text, format_args!("\n```text\n{help}\n```"));
        }
    }
    text.push_str("\n## Words in the output\n\n");
    let (kinds, decisions) = (Kind::ALL.map(Kind::name), Decision::ALL.map(Decision::name));
    let checks = Check::ALL.map(|check| check.to_string());
    add(
        &mut text,
        format_args!("* Kinds of frames: {}", kinds.join(", ")),
    );
    add(
        &mut text,
        format_args!("* Decisions: {}", decisions.join(", ")),
    );
    add(
        &mut text,
        format_args!("* Failed checks: {}", checks.join(", ")),
    );
    let causes = Vec::from_iter(Cause::value_variants().iter().map(Cause::to_string));
    add(
        &mut text,
        format_args!("* Causes of incidents: {}", causes.join(", ")),
    );
    text.push_str(METRICS);
    for metric in metrics::ALL {
        let suffix = if metric.is_counter { "_total" } else { "" };
        let labels = metric.labels.join("`, `");
        let labels = if labels.is_empty() {
            labels
        } else {
            format!("`{labels}`")
        };
        let (name, help) = (metric.name, metric.help);
        add(
            &mut text,
            format_args!("| `{name}{suffix}` | {labels} | {help} |"),
        );
    }
    text
}

/// A flag's row.
fn row(arg: &Arg) -> String {
    let mut help = arg.get_help().cloned().unwrap_or_default().to_string();
    for value in arg.get_possible_values() {
        if let Some(meaning) = value.get_help() {
            help.push_str(&format!("<br>`{}`: {meaning}", value.get_name()));
        }
    }
    let defaults = arg.get_default_values().iter();
    let defaults = defaults.map(|it| it.to_string_lossy());
    let defaults: Vec<_> = defaults.filter(|it| it != "false").collect();
    let env = arg.get_env().map(|env| env.to_string_lossy());
    let [flag, default, env] = [
        arg.to_string(),
        defaults.join(" "),
        env.unwrap_or_default().into(),
    ]
    .map(|cell| {
        if cell.is_empty() {
            cell
        } else {
            format!("`{cell}`")
        }
    });
    format!(
        "| {} | {default} | {env} | {help} |\n",
        flag.replace('|', "\\|")
    )
}

fn add(text: &mut String, line: std::fmt::Arguments<'_>) {
    // Writing to a String does not fail.
    let _ = writeln!(text, "{line}");
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reference_in_docs_is_that_of_this_command_line() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference.md");
        let committed = std::fs::read_to_string(path).unwrap_or_default();
        assert!(
            committed == super::markdown(),
            "docs/reference.md is out of date: run `cargo run -p neighsteer -- reference > docs/reference.md`"
        );
    }
}
