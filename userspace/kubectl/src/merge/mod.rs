//! From the answers of many nodes to one report. Pure: answers and the time go in, lines and JSON come out.
//!
//! No report depends on the order in which the nodes answer.

pub(crate) mod audit;
pub(crate) mod bindings;
pub(crate) mod bundle;
pub(crate) mod caveats;
pub(crate) mod check;
mod disagreements;
pub(crate) mod doctor;
pub(crate) mod files;
pub(crate) mod incidents;
pub(crate) mod neighbors;
pub(crate) mod owners;
pub(crate) mod pause;
pub(crate) mod status;
#[cfg(test)]
mod tests;
mod verdicts;
pub(crate) mod why;

use std::collections::{BTreeMap, BTreeSet};

use comfy_table::{Table, presets::NOTHING};
use serde::Serialize;

use crate::text::{Text, count, names};

/// The most caveats that are kept of a node.
const MAX_CAVEATS: usize = 20;
/// The most lines of a short section without `-o wide`.
const MAX_LINES: usize = 6;

/// The merged result of a command, which is printed as text, JSON or YAML.
pub(crate) trait Report: Serialize {
    /// The report as text. [`Coverage::lines`] adds the caveats and the nodes that did not answer.
    fn lines(&self, coverage: &Coverage, is_wide: bool) -> Vec<String>;

    /// Whether something is wrong on the nodes that answered.
    fn has_findings(&self) -> bool;

    fn exit_code(&self, coverage: &Coverage) -> u8 {
        (self.has_findings() || !coverage.unanswered.is_empty()).into()
    }
}

/// How many of the queried nodes answered, which did not, and the caveats of the answers.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Coverage {
    pub(crate) answered: usize,
    /// Why a node did not answer, by node.
    pub(crate) unanswered: BTreeMap<Text, Text>,
    /// What makes a node's answer incomplete or uncertain, by node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) caveats: BTreeMap<Text, BTreeSet<Text>>,
}

impl Coverage {
    pub(crate) fn add_caveats(&mut self, node: &Text, caveats: impl IntoIterator<Item = Text>) {
        for caveat in caveats {
            let kept = self.caveats.entry(node.clone()).or_default();
            if kept.len() < MAX_CAVEATS {
                kept.insert(caveat);
            }
        }
    }

    /// The text that lists the caveats, and every node that did not answer.
    pub(crate) fn lines(&self, is_wide: bool) -> Vec<String> {
        let caveats = self.caveats.iter();
        let caveats = caveats.flat_map(|(node, texts)| texts.iter().map(move |text| (node, text)));
        let mut lines = short_section("caveats:", grouped(caveats, is_wide), is_wide);
        let all = count(self.answered + self.unanswered.len(), "node");
        let heading = format!("{} of {all} did not answer:", self.unanswered.len());
        lines.extend(section(&heading, grouped(self.unanswered.iter(), true)));
        lines
    }

    /// One line that says why no node answered; `None` if one did.
    pub(crate) fn failure(&self) -> Option<String> {
        let mut reasons = grouped(self.unanswered.iter(), false);
        match reasons.next() {
            _ if self.answered > 0 => None,
            Some(reason) => Some(format!("no node answered; {reason}")),
            None => Some("the selected nodes are hosts of DPUs: select their DPUs".to_owned()),
        }
    }
}

/// A line for each distinct text of the (node, text) pairs, with its nodes. The text of the most nodes comes first.
fn grouped<'a>(
    texts: impl Iterator<Item = (&'a Text, &'a Text)>,
    is_wide: bool,
) -> impl Iterator<Item = String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (node, text) in texts {
        groups.entry(text).or_default().push(node);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
    let groups = groups.into_iter();
    groups.map(move |(text, nodes)| format!("{}: {text}", names(nodes, is_wide)))
}

/// Lines under a heading, after an empty line; nothing without lines.
fn section(heading: &str, lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut section = vec![String::new(), heading.to_owned()];
    section.extend(lines.map(|line| format!("  {line}")));
    if section.len() == 2 {
        section.clear();
    }
    section
}

/// Like [`section`], but without `is_wide` the last of many lines are only counted.
fn short_section(heading: &str, lines: impl Iterator<Item = String>, is_wide: bool) -> Vec<String> {
    let mut lines: Vec<_> = lines.collect();
    if !is_wide && lines.len() > MAX_LINES {
        let more = lines.split_off(MAX_LINES - 1).len();
        lines.push(format!("and {more} more, which `-o wide` lists"));
    }
    section(heading, lines.into_iter())
}

/// The section that lists the nodes without an agent; empty if there are none, or if they are unknown.
fn without_agent(nodes: Option<&[Text]>, is_wide: bool) -> Vec<String> {
    let nodes = nodes.filter(|nodes| !nodes.is_empty());
    let nodes = nodes.map(|nodes| names(nodes, is_wide));
    section("nodes without an agent:", nodes.into_iter())
}

/// A table as kubectl prints it, with the first `columns` of each row.
fn table(header: &[&str], columns: usize, rows: impl Iterator<Item = Vec<String>>) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.add_row(header.iter().take(columns));
    table.add_rows(rows.map(|row| row.into_iter().take(columns).collect::<Vec<_>>()));
    for column in table.column_iter_mut() {
        column.set_padding((0, 3));
    }
    table
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

/// A table cell; `-` for `None`.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
