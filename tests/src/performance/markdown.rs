//! Renders the benchmark report as a Markdown page for the manual, or as a standalone HTML page.

use std::{collections::BTreeMap, fmt::Write as _};

use pulldown_cmark::{Options, Parser, html::push_html};

use super::{
    SCENARIOS, Scenario, chart,
    run::{DOCS_DIR, Run},
    scenarios::README_CHARTS,
    table::{LEGEND, Table, tables},
};

const METHOD_INTRO: &str = "\
`cargo xtask bench --report --docs` generates this page from [its data](performance/run.json).
[Benchmarks](../contributing/benchmarks.md) explains how to measure on your own machine.
The labs use Open vSwitch's userspace datapath. Times and CPU use will differ with the kernel datapath.

";

const VARIANTS_TABLE: &str = "\
| Variant | What runs |
| --- | --- |
| no agent | OVN-Kubernetes' flows, which copy ARP and NDP to every gateway router. A single ping and the connections to 24 new neighbours are the exceptions: they come from the default network, and only that router gets the replies |
| neighsteer (default) | A steering agent with its default settings |
| neighsteer (observer) | An agent that does not steer |
| neighsteer (asked) | The agent with `--mirror asked` |
| neighsteer (rows alone) | The agent with `--no-redirect` |
| reference mirror | The benchmark's own model of the mirror in OVN-Kubernetes v1.5. The model monitors whole tables, and writes one transaction for each neighbour. One worker handles new neighbours, and one handles refreshes |
";

const HTML_HEAD: &str = r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>neighsteer: performance</title>
<style>
:root{color-scheme:light dark}body{font:16px/1.5 system-ui,sans-serif;margin:0 auto;padding:1rem;max-width:60rem}
svg{max-width:100%;height:auto}table{display:block;overflow-x:auto;border-collapse:collapse;font-size:.85rem}
th,td{padding:.2rem 1rem .2rem 0;border-bottom:1px solid #8886;text-align:left}
</style>
"#;

/// Renders docs/reference/performance.md and its images, keyed by path.
pub(super) fn documents(run: &Run) -> anyhow::Result<BTreeMap<String, String>> {
    let mut documents = BTreeMap::new();
    let text = report(run, METHOD_INTRO, |Scenario { name, title, .. }, svg| {
        documents.insert(format!("{DOCS_DIR}/{name}.svg"), svg);
        format!("![{title}: charts of the tables below](performance/{name}.svg)")
    })?;
    documents.insert("docs/reference/performance.md".to_owned(), text);
    let readme_tables: Vec<_> = SCENARIOS
        .iter()
        .flat_map(|scenario| tables(run, scenario))
        .filter(|table| README_CHARTS.contains(&table.chart.name))
        .collect();
    if !readme_tables.is_empty() {
        documents.insert(
            format!("{DOCS_DIR}/readme.svg"),
            chart::svg(&readme_tables)?,
        );
    }
    Ok(documents)
}

/// Renders the report as a self-contained HTML page.
pub(super) fn html(run: &Run) -> anyhow::Result<String> {
    let text = report(
        run,
        /* intro */ "",
        |_, svg| format!("<div>{}</div>", svg.trim_end()),
    )?;
    let mut page = HTML_HEAD.to_owned();
    push_html(&mut page, Parser::new_ext(&text, Options::ENABLE_TABLES));
    Ok(page + "</html>\n")
}

/// Renders the report as Markdown, calling `embed_svg` to produce the markup for each scenario's
/// charts.
fn report(
    run: &Run,
    intro: &str,
    mut embed_svg: impl FnMut(&Scenario, String) -> String,
) -> anyhow::Result<String> {
    let mut text = "# Performance\n\n".to_owned();
    if let Some(warning) = run.warning() {
        writeln!(text, "**{warning}**\n")?;
    }
    write_version(&mut text, run)?;

    write!(text, "## Method\n\n{intro}| | |\n| --- | --- |\n")?;
    for (name, value) in run.metadata() {
        writeln!(text, "| {name} | {} |", escape(&value))?;
    }
    write!(text, "\n{LEGEND}\n\n{VARIANTS_TABLE}")?;

    for scenario in run.scenarios() {
        let Scenario { name, title, .. } = scenario;
        writeln!(text, "\n## {title}\n\n{}", scenario.text)?;
        writeln!(text, "\n`cargo xtask bench {name}` runs this scenario.")?;
        if let Some(origin) = run.origin(scenario) {
            writeln!(text, "\n**{}**", escape(&origin))?;
        }
        write_failures(&mut text, run, scenario)?;
        let tables = tables(run, scenario);
        if !tables.is_empty() {
            writeln!(text, "\n{}", embed_svg(scenario, chart::svg(&tables)?))?;
        }
        for table in &tables {
            write_table(&mut text, table)?;
        }
    }
    Ok(text)
}

fn write_failures(text: &mut String, run: &Run, scenario: &Scenario) -> std::fmt::Result {
    let name = scenario.name;
    for failure in run
        .failures
        .iter()
        .filter(|failure| failure.section == name)
    {
        let what = escape(&failure.what);
        let error = escape(&failure.error);
        writeln!(text, "\n**Not measured** (`{name}`, {what}): {error}")?;
    }
    Ok(())
}

/// Writes the measured revision, and the revisions of scenarios carried over from earlier runs.
fn write_version(text: &mut String, run: &Run) -> std::fmt::Result {
    write!(
        text,
        "These figures were measured with {}.",
        escape(&run.machine.revision())
    )?;
    let mut scenarios_by_revision = BTreeMap::<_, Vec<_>>::new();
    for (scenario, machine) in &run.earlier {
        scenarios_by_revision
            .entry(machine.revision())
            .or_default()
            .push(scenario.as_str());
    }
    for (revision, scenarios) in scenarios_by_revision {
        let revision = escape(&revision);
        let scenarios = escape(&scenarios.join(", "));
        write!(text, " Scenarios kept from {revision}: {scenarios}.")?;
    }
    writeln!(text, "\n")
}

fn write_table(text: &mut String, table: &Table<'_>) -> std::fmt::Result {
    writeln!(text, "\n**{}**\n", escape(&table.title()))?;
    for (index, row) in table.rows().iter().enumerate() {
        let cells: Vec<_> = row.iter().map(|cell| escape(cell)).collect();
        writeln!(text, "| {} |", cells.join(" | "))?;
        if index == 0 {
            writeln!(text, "|{}", " --- |".repeat(row.len()))?;
        }
    }
    for note in table.notes() {
        writeln!(text, "\n{}", escape(&note))?;
    }
    Ok(())
}

/// Joins text into one line, and escapes Markdown and HTML syntax.
fn escape(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut escaped = String::new();
    for ch in line.chars() {
        if "\\`*_[]<>|&#".contains(ch) {
            escaped.push('\\');
        }
        escaped.push(ch);
    }
    escaped
}
