//! Merges responses from many nodes into a single report and renders it. These modules do no I/O,
//! and the current time is passed in.
//!
//! Reports are independent of the order in which nodes respond.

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
use neighsteer_contract::{text::Text, words::count};
use serde::Serialize;

use crate::text::names;

/// Maximum number of caveats kept per node.
const MAX_CAVEATS: usize = 20;
/// Maximum number of lines in a short section, unless `-o wide` is used.
const MAX_LINES: usize = 6;

/// The merged result of a command, which is printed as text, JSON or YAML.
pub(crate) trait Report: Serialize {
    /// Renders the report as text. Caveats and unresponsive nodes are rendered separately by
    /// [`Coverage::lines`].
    fn lines(&self, coverage: &Coverage, is_wide: bool) -> Vec<String>;

    /// Returns `true` if any node that responded has a problem.
    fn has_findings(&self) -> bool;

    fn exit_code(&self, coverage: &Coverage) -> u8 {
        if self.has_findings() || !coverage.unanswered.is_empty() {
            1
        } else {
            0
        }
    }
}

/// Tracks how many nodes responded, which ones didn't, and any caveats.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Coverage {
    pub(crate) answered: usize,
    /// The error for each node that didn't respond.
    pub(crate) unanswered: BTreeMap<Text, Text>,
    /// Reasons a response is incomplete or uncertain, keyed by node.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) caveats: BTreeMap<Text, BTreeSet<Text>>,
}

impl Coverage {
    pub(crate) fn add_caveats(&mut self, node: &Text, caveats: impl IntoIterator<Item = Text>) {
        for caveat in caveats {
            let node_caveats = self.caveats.entry(node.clone()).or_default();
            if node_caveats.len() < MAX_CAVEATS {
                node_caveats.insert(caveat);
            }
        }
    }

    /// Renders the caveats and the full list of unresponsive nodes.
    pub(crate) fn lines(&self, is_wide: bool) -> Vec<String> {
        let caveats = self
            .caveats
            .iter()
            .flat_map(|(node, messages)| messages.iter().map(move |text| (node, text)));
        let mut lines = short_section("caveats:", group_by_message(caveats, is_wide), is_wide);
        let total_nodes = count(self.answered + self.unanswered.len(), "node");
        let heading = format!("{} of {total_nodes} did not answer:", self.unanswered.len());
        let list_every_node = true;
        lines.extend(section(
            &heading,
            group_by_message(self.unanswered.iter(), list_every_node),
        ));
        lines
    }

    /// Returns a one-line explanation if no node responded.
    pub(crate) fn failure(&self) -> Option<String> {
        if self.answered > 0 {
            return None;
        }
        let list_every_node = false;
        match group_by_message(self.unanswered.iter(), list_every_node).next() {
            Some(reason) => Some(format!("no node answered; {reason}")),
            None => Some("the selected nodes are DPU hosts: select their DPUs".to_owned()),
        }
    }
}

/// Groups `(node, message)` pairs into one line per distinct message, most widespread first.
fn group_by_message<'a>(
    messages: impl Iterator<Item = (&'a Text, &'a Text)>,
    is_wide: bool,
) -> impl Iterator<Item = String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (node, text) in messages {
        groups.entry(text).or_default().push(node);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, nodes)| std::cmp::Reverse(nodes.len()));
    groups
        .into_iter()
        .map(move |(text, nodes)| format!("{}: {text}", names(nodes, is_wide)))
}

/// Renders a blank line, a heading and the indented `lines`. Returns nothing if `lines` is empty.
fn section(heading: &str, lines: impl Iterator<Item = String>) -> Vec<String> {
    let mut lines = lines.peekable();
    if lines.peek().is_none() {
        return Vec::new();
    }
    let mut section = vec![String::new(), heading.to_owned()];
    section.extend(lines.map(|line| format!("  {line}")));
    section
}

/// Like [`section`], but replaces excess lines with a count unless `is_wide` is set.
fn short_section(heading: &str, lines: impl Iterator<Item = String>, is_wide: bool) -> Vec<String> {
    let mut lines: Vec<_> = lines.collect();
    if !is_wide && lines.len() > MAX_LINES {
        let more = lines.split_off(MAX_LINES - 1).len();
        lines.push(format!("and {more} more, which `-o wide` lists"));
    }
    section(heading, lines.into_iter())
}

/// Renders the list of nodes without an agent, or nothing if that list is empty or unknown.
fn without_agent(nodes: Option<&[Text]>, is_wide: bool) -> Vec<String> {
    let nodes = nodes
        .filter(|nodes| !nodes.is_empty())
        .map(|nodes| names(nodes, is_wide));
    section("nodes without an agent:", nodes.into_iter())
}

/// Renders a kubectl-style table, limited to the first `columns` columns.
fn table(header: &[&str], columns: usize, rows: impl Iterator<Item = Vec<String>>) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.add_row(header.iter().take(columns));
    table.add_rows(rows.map(|row| row.into_iter().take(columns).collect::<Vec<_>>()));
    for column in table.column_iter_mut() {
        // No padding on the left, and three spaces on the right.
        column.set_padding((0, 3));
    }
    table
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

/// Formats a table cell, using `-` for `None`.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
