//! How commands print: text for people, JSON for programs.

pub(crate) mod log;
pub(crate) mod node;
pub(crate) mod terminal;

use std::{
    fmt,
    io::{self, Write},
};

use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;

use crate::one_line::on_one_line;

/// The format of what is printed on standard output.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// For people
    #[default]
    Text,
    /// One document, or one line a record for commands that stream
    Json,
}

/// Standard output, and the requested format. `write!` and `writeln!` print text to it.
pub struct Output<'a> {
    /// Text or JSON, as `--output` has chosen.
    pub format: Format,
    /// The destination: standard output, or a buffer in tests.
    pub writer: &'a mut dyn Write,
}

impl Output<'_> {
    /// Whether JSON was requested.
    pub(super) fn is_json(&self) -> bool {
        self.format == Format::Json
    }

    /// Prints a command's one result: as a JSON document with the node's name added, or by calling `text`.
    pub(super) fn report(
        &mut self,
        report: &impl Serialize,
        text: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        if !self.is_json() {
            return text(self);
        }
        let json = node::add(serde_json::to_string_pretty(report)?, "node", node::name)?;
        writeln!(self.writer, "{json}")
    }

    /// Prints one record of a stream: as a line of JSON with the node's name added, or by calling `text`.
    pub(super) fn record(
        &mut self,
        record: &impl Serialize,
        text: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        self.record_naming(Some("node"), record, text)
    }

    /// Like [`Self::record`], but adds the node's name as `field`, or not at all for `None`.
    pub(super) fn record_naming(
        &mut self,
        field: Option<&str>,
        record: &impl Serialize,
        text: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        if !self.is_json() {
            return text(self);
        }
        let mut json = serde_json::to_string(record)?;
        if let Some(field) = field {
            json = node::add(json, field, node::name)?;
        }
        writeln!(self.writer, "{json}")
    }

    /// Prints text for `write!` and `writeln!`. Every line break but a final one is escaped, since names from databases
    /// may contain some.
    pub(super) fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> io::Result<()> {
        let text = text.to_string();
        match text.strip_suffix('\n') {
            Some(line) => writeln!(self.writer, "{}", on_one_line(line)),
            None => write!(self.writer, "{}", on_one_line(&text)),
        }
    }

    /// Prints each item as a line, with `prefix` in front.
    pub(super) fn lines(
        &mut self,
        prefix: &str,
        items: impl IntoIterator<Item = impl fmt::Display>,
    ) -> io::Result<()> {
        let mut items = items.into_iter();
        items.try_for_each(|item| writeln!(self, "{prefix}{item}"))
    }

    /// Prints a table. `header` has the column titles, separated by `|`. The columns whose indices are in `numbers` are
    /// aligned to the right.
    pub(super) fn table<const N: usize>(
        &mut self,
        header: &str,
        rows: impl IntoIterator<Item = [String; N]>,
        numbers: impl IntoIterator<Item = usize>,
    ) -> io::Result<()> {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(header.split('|'));
        for row in rows {
            table.add_row(row.map(|cell| on_one_line(&cell).into_owned()));
        }
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        for number in numbers {
            if let Some(column) = table.column_mut(number) {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        writeln!(self.writer, "{}", table.trim_fmt())
    }
}

/// Whether a command that ran to its end found a problem. This decides the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// No problem: exit code 0.
    Clean,
    /// A problem, such as a missing binding or a bad frame: exit code 1.
    Found,
}

impl Finding {
    /// [`Finding::Found`] if something was found.
    pub(super) const fn if_any(found: bool) -> Self {
        if found { Self::Found } else { Self::Clean }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::fmt::Debug;

    use super::*;

    /// Runs `print` in a format, and returns its result and its output.
    pub(in crate::cli) fn printed_as<T, E: Debug>(
        format: Format,
        print: impl FnOnce(&mut Output<'_>) -> Result<T, E>,
    ) -> (T, String) {
        let mut bytes = Vec::new();
        let mut output = Output {
            format,
            writer: &mut bytes,
        };
        let returned = print(&mut output).unwrap();
        (returned, String::from_utf8(bytes).unwrap())
    }

    /// Runs `print`, and returns its text output.
    pub(in crate::cli) fn printed<E: Debug>(
        print: impl FnOnce(&mut Output<'_>) -> Result<(), E>,
    ) -> String {
        printed_as(Format::Text, print).1
    }
}
