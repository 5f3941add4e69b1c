//! Arranges benchmark figures into tables, with a row per variant and a column per x value, and
//! renders them as plain text.

use std::fmt::Write as _;

use super::{
    Chart, Scenario,
    figure::{Figure, X, format_number},
    run::Run,
    variant,
};

/// The data for a single chart.
pub(super) struct Table<'a> {
    pub(super) chart: &'static Chart,
    pub(super) figures: Vec<&'a Figure>,
    pub(super) variants: Vec<&'a str>,
    pub(super) columns: Vec<&'a X>,
}

/// Builds a scenario's tables, skipping empty ones.
pub(super) fn tables<'a>(run: &'a Run, scenario: &'static Scenario) -> Vec<Table<'a>> {
    scenario
        .charts
        .iter()
        .map(|chart| {
            // A figure's `scenario` field holds the name of its chart.
            let figures: Vec<_> = run
                .figures
                .iter()
                .filter(|figure| figure.scenario == chart.name)
                .collect();
            let mut variants = distinct(figures.iter().map(|figure| figure.variant.as_str()));
            variants.sort_by_key(|name| variant::rank(chart.name, name));
            let mut columns = distinct(figures.iter().map(|figure| &figure.x));
            // The sort is stable, so named columns keep their original order.
            columns.sort_by_key(|x| x.size());
            Table {
                chart,
                figures,
                variants,
                columns,
            }
        })
        .filter(|table| !table.figures.is_empty())
        .collect()
}

fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = Vec::new();
    for item in items {
        if !seen.contains(&item) {
            seen.push(item);
        }
    }
    seen
}

impl Table<'_> {
    pub(super) fn get(&self, variant: &str, x: &X) -> Option<&Figure> {
        self.figures
            .iter()
            .copied()
            .find(|figure| figure.variant == variant && figure.x == *x)
    }

    /// Returns the chart title, followed by the unit if there is one.
    pub(super) fn title(&self) -> String {
        match self.figures.first().map_or("", |figure| &figure.unit) {
            "" => self.chart.title.to_owned(),
            unit => format!("{}, {unit}", self.chart.title),
        }
    }

    /// Returns the header row followed by one row per variant.
    pub(super) fn rows(&self) -> Vec<Vec<String>> {
        let mut header = vec![self.chart.x.to_owned()];
        header.extend(self.columns.iter().map(ToString::to_string));
        let mut rows = vec![header];
        for variant in &self.variants {
            let cells = self.columns.iter().map(|x| cell(self.get(variant, x)));
            let mut row = vec![(*variant).to_owned()];
            row.extend(cells);
            rows.push(row);
        }
        rows
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.figures.iter().filter_map(|figure| {
            let note = figure.note.as_ref()?;
            Some(format!("{} at {}: {note}.", figure.variant, figure.x))
        })
    }
}

/// Formats a cell as `median (min–max) = ratio×`.
fn cell(figure: Option<&Figure>) -> String {
    let Some(figure) = figure else {
        return "–".to_owned();
    };
    let mut text = figure
        .median
        .map_or_else(|| "never".to_owned(), format_number);
    if let Some([min, max]) = figure.spread.filter(|[min, max]| min < max) {
        let _ = write!(text, " ({}–{})", format_number(min), format_number(max));
    }
    if let Some(ratio) = figure.ratio {
        let digits = match ratio {
            ..0.001 => 4,
            ..0.1 => 3,
            _ => 2,
        };
        let _ = write!(text, " = {ratio:.digits$}×");
    }
    text
}

/// Explains the cell format in the report.
pub(super) const LEGEND: &str = "A cell has the median of its rounds and their range. A ratio (×) refers to the table's first row, the baseline. \
Compare ratios: absolute numbers depend on the machine.";

/// Appends `rows`, padding each column to the width of its widest cell.
fn write_aligned(text: &mut String, rows: &[Vec<String>]) {
    let column_width = |column: usize| {
        rows.iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.chars().count())
            .max()
            .unwrap_or_default()
    };
    for row in rows {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let _ = write!(line, "  {cell:<width$}", width = column_width(column));
        }
        let _ = writeln!(text, "{}", line.trim_end());
    }
}

/// Renders all tables as plain text for the terminal.
pub(super) fn text(run: &Run) -> String {
    let mut text = String::new();
    for (name, value) in run.metadata() {
        let _ = writeln!(text, "{name}: {value}");
    }
    if let Some(warning) = run.warning() {
        let _ = writeln!(text, "\n{warning}");
    }
    let _ = writeln!(text, "\n{LEGEND}");

    for scenario in run.scenarios() {
        let _ = writeln!(text, "\n== {}: {} ==", scenario.name, scenario.title);
        if let Some(origin) = run.origin(scenario) {
            let _ = writeln!(text, "{origin}");
        }
        for table in tables(run, scenario) {
            let _ = writeln!(text, "\n{}", table.title());
            write_aligned(&mut text, &table.rows());
            for note in table.notes() {
                let _ = writeln!(text, "  {note}");
            }
        }
    }
    text
}
