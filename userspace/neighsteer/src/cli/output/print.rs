//! Prints a command's results to standard output.

use std::{
    fmt,
    io::{self, Write},
};

use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;

use super::{
    Format,
    node::{self, NodeName},
};
use crate::one_line::on_one_line;

/// A command's output stream and format. Use `write!` and `writeln!` to print text to it.
pub struct Output<'a> {
    /// The format selected by `--output`.
    pub(crate) format: Format,
    /// The destination: standard output, or a buffer in tests.
    pub(crate) writer: &'a mut dyn Write,
    /// The node name to include in JSON output.
    pub(crate) node: Option<NodeName>,
}

impl<'a> Output<'a> {
    /// Creates an output without a node name.
    pub fn new(format: Format, writer: &'a mut dyn Write) -> Self {
        Self {
            format,
            writer,
            node: None,
        }
    }

    /// Whether JSON was requested.
    pub(crate) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints a command's final result. In JSON mode this serialises `report` and adds the node
    /// name; otherwise it calls `print_text`.
    pub(crate) fn report(
        &mut self,
        report: &impl Serialize,
        print_text: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        if !self.is_json() {
            return print_text(self);
        }
        let json = serde_json::to_string_pretty(report)?;
        let json = node::insert_name(json, "node", || self.node.as_ref().map(NodeName::get))?;
        writeln!(self.writer, "{json}")
    }

    /// Prints one record in a stream. In JSON mode this writes a single line that includes the node
    /// name; otherwise it calls `print_text`.
    pub(crate) fn record(
        &mut self,
        record: &impl Serialize,
        print_text: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        self.record_with_node_field(Some("node"), record, print_text)
    }

    /// Like [`Self::record`], but stores the node name under `field`, or omits it if `field` is
    /// `None`.
    pub(crate) fn record_with_node_field(
        &mut self,
        field: Option<&str>,
        record: &impl Serialize,
        print_text: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        if !self.is_json() {
            return print_text(self);
        }
        let mut json = serde_json::to_string(record)?;
        if let Some(field) = field {
            json = node::insert_name(json, field, || self.node.as_ref().map(NodeName::get))?;
        }
        writeln!(self.writer, "{json}")
    }

    /// Backs `write!` and `writeln!`. Newlines other than a trailing one are escaped, since names
    /// read from the databases may contain them.
    pub(crate) fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> io::Result<()> {
        let text = text.to_string();
        match text.strip_suffix('\n') {
            Some(line) => writeln!(self.writer, "{}", on_one_line(line)),
            None => write!(self.writer, "{}", on_one_line(&text)),
        }
    }

    /// Prints each item on its own line, preceded by `prefix`.
    pub(crate) fn lines(
        &mut self,
        prefix: &str,
        items: impl IntoIterator<Item = impl fmt::Display>,
    ) -> io::Result<()> {
        for item in items {
            writeln!(self, "{prefix}{item}")?;
        }
        Ok(())
    }

    /// Prints a table. `header` is a `|`-separated list of titles, and `right_aligned` lists the
    /// indices of the columns to right-align.
    pub(crate) fn table<const N: usize>(
        &mut self,
        header: &str,
        rows: impl IntoIterator<Item = [String; N]>,
        right_aligned: impl IntoIterator<Item = usize>,
    ) -> io::Result<()> {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(header.split('|'));
        for row in rows {
            table.add_row(row.map(|cell| on_one_line(&cell).into_owned()));
        }
        for column in table.column_iter_mut() {
            // No space before a cell, and two after it.
            column.set_padding((0, 2));
        }
        for index in right_aligned {
            if let Some(column) = table.column_mut(index) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        writeln!(self.writer, "{}", table.trim_fmt())
    }
}
