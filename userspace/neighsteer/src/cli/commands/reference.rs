//! Generates the sections of `docs/reference` that list commands, settings, metrics and incident
//! causes.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use clap::{Arg, ValueEnum as _};
use neighsteer_common::{
    check::Check,
    verdict::{Decision, Kind},
};
use neighsteer_diagnosis::incidents::Cause;

use crate::agent::api::metrics;

/// Marks the start of a page's generated section.
const GENERATED_MARKER: &str = "<!-- `cargo run -p neighsteer -- reference docs/reference` generates the rest of this page. -->\n";
const FLAG_TABLE: &str =
    "\n| Flag or argument | Default | Variable | Meaning |\n| --- | --- | --- | --- |\n";
/// Pseudo-command name for flags that are documented on the settings page.
const SETTINGS: &str = "settings";

/// The flags of `neighsteer reference`.
#[derive(Debug, clap::Args)]
pub(crate) struct ReferenceArgs {
    /// Update the pages in this directory instead of printing their generated parts
    directory: Option<PathBuf>,
}

/// Updates the pages in the given directory, or prints their generated parts.
pub(crate) fn run(
    args: &ReferenceArgs,
    cli: clap::Command,
    writer: &mut impl io::Write,
) -> anyhow::Result<()> {
    for (name, generated) in pages(cli)? {
        let Some(directory) = &args.directory else {
            writer.write_all(generated.as_bytes())?;
            continue;
        };
        let page = directory.join(name);
        fs::write(&page, render_page(&page, &generated)?)
            .with_context(|| format!("cannot write {}", page.display()))?;
    }
    Ok(())
}

/// Reads `page` and returns its text with everything after [`GENERATED_MARKER`] replaced by
/// `generated`.
fn render_page(page: &Path, generated: &str) -> anyhow::Result<String> {
    let name = page.display();
    let text = fs::read_to_string(page).with_context(|| format!("cannot read {name}"))?;
    let (preamble, _) = text
        .split_once(GENERATED_MARKER)
        .with_context(|| format!("{name} lacks the line {GENERATED_MARKER}"))?;
    Ok(format!("{preamble}{GENERATED_MARKER}{generated}"))
}

/// Returns the file name and generated section for each page.
fn pages(mut cli: clap::Command) -> Result<[(&'static str, String); 4], fmt::Error> {
    cli.build();
    Ok([
        (
            "commands.md",
            command_sections(&cli)? + &output_terms_section(),
        ),
        ("settings.md", settings_tables(&cli)?),
        ("metrics.md", metrics_table()?),
        ("incidents.md", causes_table()?),
    ])
}

/// The visible, non-global flags of `neighsteer agent` that also have an environment variable and a
/// key in the configuration file.
fn settings(cli: &clap::Command) -> impl Iterator<Item = &Arg> {
    cli.find_subcommand("agent")
        .into_iter()
        .flat_map(visible_arguments)
        .filter(|flag| flag.get_env().is_some() && !flag.is_global_set())
}

fn visible_arguments(command: &clap::Command) -> impl Iterator<Item = &Arg> {
    let is_builtin = |arg: &Arg| ["help", "version"].contains(&arg.get_id().as_str());
    command
        .get_arguments()
        .filter(move |arg| !arg.is_hide_set() && !is_builtin(arg))
}

/// Renders a section for each command. Shared flags are documented once, and linked to from the
/// other commands.
fn command_sections(cli: &clap::Command) -> Result<String, fmt::Error> {
    let mut text = String::new();
    // Maps each flag's table row to its owner: the first section to list it, which documents it.
    let mut owners: BTreeMap<_, _> = settings(cli).map(|flag| (row(flag), SETTINGS)).collect();
    let visible = cli
        .get_subcommands()
        .filter(|sub| !sub.is_hide_set() && sub.get_name() != "help");
    for command in std::iter::once(cli).chain(visible) {
        let name = command.get_name();
        let about = command.get_long_about().or(command.get_about());
        let usage = command.clone().render_usage();
        let about = about.cloned().unwrap_or_default();
        writeln!(text, "\n## {name}\n\n{about}\n\n```text\n{usage}\n```")?;

        let mut rows = String::new();
        let mut flags_by_owner = BTreeMap::<&str, Vec<String>>::new();
        for arg in visible_arguments(command) {
            let row = row(arg);
            let owner = *owners.entry(row.clone()).or_insert(name);
            if owner == name {
                rows.push_str(&row);
            } else if owner != cli.get_name() {
                // Link to the owner. Global flags, which the root command owns, need no link.
                let flag = arg.get_long().unwrap_or_default();
                flags_by_owner
                    .entry(owner)
                    .or_default()
                    .push(format!("`--{flag}`"));
            }
        }
        if !rows.is_empty() {
            write!(text, "{FLAG_TABLE}{rows}")?;
        }
        for (owner, flags) in flags_by_owner {
            let list = flags.join(", ");
            if owner != SETTINGS {
                writeln!(text, "\nAs in [{owner}](#{owner}): {list}.")?;
            } else if flags.len() == settings(cli).count() {
                text.push_str("\nThe command takes all [settings](settings.md#all-settings).\n");
            } else {
                writeln!(text, "\n[Settings](settings.md#all-settings): {list}.")?;
            }
        }
        if let Some(help) = command.get_after_help() {
            writeln!(text, "\n```text\n{help}\n```")?;
        }
    }
    Ok(text)
}

/// The Markdown section that lists the names of frame kinds, decisions and checks.
fn output_terms_section() -> String {
    let kinds = Kind::ALL.map(Kind::name).join(", ");
    let decisions = Decision::ALL.map(Decision::name).join(", ");
    let checks = Check::ALL.map(|check| check.to_string()).join(", ");
    format!(
        "\n## Words in the output\n\n* Kinds of frames: {kinds}\n* Decisions: {decisions}\n* Failed checks: {checks}\n"
    )
}

/// Renders one settings table per heading in `neighsteer agent --help`.
fn settings_tables(cli: &clap::Command) -> Result<String, fmt::Error> {
    // Each heading with its table rows, in the order of first appearance.
    let mut tables = Vec::<(&str, String)>::new();
    for flag in settings(cli) {
        let heading = flag.get_help_heading().unwrap_or("General");
        match tables.iter_mut().find(|(known, _)| *known == heading) {
            Some((_, rows)) => rows.push_str(&row(flag)),
            None => tables.push((heading, row(flag))),
        }
    }
    let mut text = "\n## All settings\n".to_owned();
    for (heading, rows) in tables {
        write!(text, "\n### {heading}\n{FLAG_TABLE}{rows}")?;
    }
    Ok(text)
}

fn metrics_table() -> Result<String, fmt::Error> {
    let mut text =
        "\n## All metrics\n\n| Metric | Labels | Meaning |\n| --- | --- | --- |\n".to_owned();
    for metric in metrics::METRICS {
        let suffix = if metric.is_counter { "_total" } else { "" };
        let name = metric.name;
        let labels = inline_code(&metric.labels.join("`, `"));
        let help = metric.help;
        writeln!(text, "| `{name}{suffix}` | {labels} | {help} |")?;
    }
    Ok(text)
}

fn causes_table() -> Result<String, fmt::Error> {
    let mut text = "\n## All causes\n\n| Cause | Meaning |\n| --- | --- |\n".to_owned();
    for cause in Cause::all() {
        let value = cause.to_possible_value();
        let help = value
            .and_then(|value| value.get_help().cloned())
            .unwrap_or_default();
        writeln!(
            text,
            "| [`{cause}`](../troubleshooting.md#{cause}) | {help} |"
        )?;
    }
    Ok(text)
}

/// Renders a flag as a [`FLAG_TABLE`] row.
fn row(arg: &Arg) -> String {
    let mut help = arg.get_help().cloned().unwrap_or_default().to_string();
    for value in arg.get_possible_values() {
        if let Some(meaning) = value.get_help() {
            help.push_str(&format!("<br>`{}`: {meaning}", value.get_name()));
        }
    }
    let defaults: Vec<_> = arg
        .get_default_values()
        .iter()
        .map(|value| value.to_string_lossy())
        .filter(|value| value != "false")
        .collect();
    let flag = inline_code(&arg.to_string()).replace('|', "\\|");
    let default = inline_code(&defaults.join(" "));
    let env = inline_code(&arg.get_env().unwrap_or_default().to_string_lossy());
    format!("| {flag} | {default} | {env} | {help} |\n")
}

/// Wraps a table cell in backticks, unless it is empty.
fn inline_code(cell: &str) -> String {
    match cell {
        "" => String::new(),
        cell => format!("`{cell}`"),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_reference_pages_match_the_code() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference");
        for (name, generated) in pages(crate::cli::Cli::command()).unwrap() {
            let page = directory.join(name);
            assert!(
                fs::read_to_string(&page).unwrap() == render_page(&page, &generated).unwrap(),
                "{name} is out of date: run `cargo run -p neighsteer -- reference docs/reference`"
            );
        }
    }
}
