//! Renders benchmark tables as SVG charts that adapt to light and dark themes.

use std::fmt::Write as _;

use plotters::{coord::Shift, prelude::*, style::text_anchor};

use super::{
    figure::{Figure, format_number},
    table::Table,
    variant,
};

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

/// Chart dimensions in pixels. `HEADER_HEIGHT` is the height of the title and legend.
const WIDTH: u32 = 440;
const HEIGHT: u32 = 300;
const HEADER_HEIGHT: u32 = 66;
/// The layout of the legend, in pixels.
const LEGEND_LEFT: i32 = 62;
const LEGEND_TOP: i32 = 39;
const LEGEND_COLUMN_WIDTH: i32 = 170;
const LEGEND_ROW_HEIGHT: i32 = 17;
/// The width of a group of bars, in x-axis units.
const GROUP_WIDTH: i32 = 120;

/// A light-theme colour and the CSS colour that replaces it in the dark theme.
struct ThemeColour {
    light: RGBColor,
    dark: &'static str,
}

impl ThemeColour {
    const fn new(light: RGBColor, dark: &'static str) -> Self {
        Self { light, dark }
    }
}

const BACKGROUND: ThemeColour = ThemeColour::new(RGBColor(0xff, 0xff, 0xff), "#0d1117");
const TEXT: ThemeColour = ThemeColour::new(RGBColor(0x1f, 0x23, 0x28), "#e6edf3");
const GRID: ThemeColour = ThemeColour::new(RGBColor(0xd1, 0xd9, 0xe0), "#30363d");
/// A colour-blind-safe palette for the series. Each series also has a distinct marker.
const SERIES: [ThemeColour; 5] = [
    ThemeColour::new(RGBColor(0xb9, 0x4a, 0x00), "#ff9a4d"),
    ThemeColour::new(RGBColor(0x9a, 0x3f, 0x78), "#e79acb"),
    ThemeColour::new(RGBColor(0x00, 0x68, 0xa8), "#5cb8f2"),
    ThemeColour::new(RGBColor(0x00, 0x7a, 0x55), "#3fcf9c"),
    ThemeColour::new(RGBColor(0x59, 0x63, 0x6e), "#9aa4af"),
];

/// The corners of a polygon centred on the origin, in pixels.
type Marker = &'static [(i32, i32)];

const TRIANGLE_UP: Marker = &[(0, -6), (5, 4), (-5, 4)];
const TRIANGLE_RIGHT: Marker = &[(-4, -5), (6, 0), (-4, 5)];
const TRIANGLE_DOWN: Marker = &[(0, 6), (5, -4), (-5, -4)];
const SQUARE: Marker = &[(-4, -4), (4, -4), (4, 4), (-4, 4)];
const DIAMOND: Marker = &[(0, -6), (6, 0), (0, 6), (-6, 0)];
const HEXAGON: Marker = &[(-2, -4), (2, -4), (5, 0), (2, 4), (-2, 4), (-5, 0)];

/// Returns the colour and marker of a variant, which is one of the setups that a chart compares.
fn style(name: &str) -> (RGBColor, Vec<(i32, i32)>) {
    let [orange, purple, blue, green, grey] = SERIES;
    let (colour, marker) = match name {
        variant::NO_AGENT => (orange, TRIANGLE_UP),
        variant::REFERENCE | "OVN 23.03" | "the same in C" => (purple, SQUARE),
        variant::ON_DEMAND | "neighsteer, XDP" => (green, DIAMOND),
        variant::NO_REDIRECT | variant::OBSERVER => (grey, TRIANGLE_RIGHT),
        _ if variant::BASELINES.contains(&name) => (grey, TRIANGLE_DOWN),
        _ => (blue, HEXAGON),
    };
    (colour.light, marker.to_vec())
}

fn font(size: u32) -> TextStyle<'static> {
    ("sans-serif", size).into_font().color(&TEXT.light)
}

/// Renders the tables as a single SVG with two charts per row. The background is opaque so that the
/// image is legible on any page.
pub(super) fn svg(tables: &[Table<'_>]) -> anyhow::Result<String> {
    let rows = tables.len().div_ceil(2);
    let columns = tables.len().min(2);
    let size = (
        WIDTH * u32::try_from(columns)?,
        HEIGHT * u32::try_from(rows)?,
    );
    let mut svg = String::new();
    {
        let root = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        root.fill(&BACKGROUND.light)?;
        for (table, area) in tables.iter().zip(root.split_evenly((rows, columns))) {
            let (header, plot) = area.split_vertically(HEADER_HEIGHT);
            draw_header(&header, table)?;
            if table.chart.is_bar_chart {
                draw_bars(&plot, table)?;
            } else {
                draw_lines(&plot, table)?;
            }
        }
        root.present()?;
    }

    // Build a stylesheet that swaps each light colour for its dark counterpart.
    let mut dark_css = String::from("\n<style>@media(prefers-color-scheme:dark){");
    for ThemeColour { light, dark } in [BACKGROUND, TEXT, GRID].into_iter().chain(SERIES) {
        let RGBColor(r, g, b) = light;
        for property in ["fill", "stroke"] {
            write!(
                dark_css,
                "[{property}=\"#{r:02X}{g:02X}{b:02X}\"]{{{property}:{dark}}}"
            )?;
        }
    }
    // Insert the stylesheet after the `<svg>` line, then drop blank lines, which would terminate
    // the HTML block in Markdown.
    let svg = svg.replacen('\n', &(dark_css + "}</style>\n"), 1);
    let lines = svg.lines().filter(|line| !line.trim().is_empty());
    Ok(lines.flat_map(|line| [line, "\n"]).collect())
}

/// Draws the title with a two-column legend below it.
fn draw_header(area: &Area<'_>, table: &Table<'_>) -> anyhow::Result<()> {
    area.draw_text(&table.title(), &font(17), (12, 10))?;
    let left_aligned = text_anchor::Pos::new(text_anchor::HPos::Left, text_anchor::VPos::Center);
    for (index, name) in (0..).zip(&table.variants) {
        let (colour, marker) = style(name);
        let column = index % 2;
        let row = index / 2;
        let position_px = (
            LEGEND_LEFT + column * LEGEND_COLUMN_WIDTH,
            LEGEND_TOP + row * LEGEND_ROW_HEIGHT,
        );
        let entry = EmptyElement::at(position_px)
            + Polygon::new(marker, colour)
            + Text::new((*name).to_owned(), (12, 0), font(15).pos(left_aligned));
        area.draw(&entry)?;
    }
    Ok(())
}

fn chart_builder<'a, 'b>(area: &'a Area<'b>) -> ChartBuilder<'a, 'a, SVGBackend<'b>> {
    let mut builder = ChartBuilder::on(area);
    builder.margin(8).margin_right(20);
    builder.x_label_area_size(38).y_label_area_size(54);
    builder
}

/// Picks round tick values for a logarithmic axis that spans all positive `values`.
fn log_ticks(values: impl Iterator<Item = f64> + Clone) -> Vec<f64> {
    let positive = values.filter(|value| *value > 0.0);
    let min = positive.clone().reduce(f64::min).unwrap_or(1.0);
    let max = positive.fold(min, f64::max);
    // Use only powers of ten if the values span more than two decades.
    let steps: &[f64] = if max / min > 100.0 {
        &[1.0]
    } else {
        &[1.0, 2.0, 5.0]
    };
    let candidates: Vec<_> = (-6..12)
        .flat_map(|power| steps.iter().map(move |step| step * 10_f64.powi(power)))
        .collect();
    // Go from the last tick at or below `min` to the first at or above `max`.
    // Always return at least two ticks.
    let first = candidates
        .iter()
        .rposition(|tick| *tick <= min)
        .unwrap_or(0);
    let ticks_below_max = candidates[first..]
        .iter()
        .take_while(|tick| **tick < max)
        .count();
    candidates
        .into_iter()
        .skip(first)
        .take(ticks_below_max.max(1) + 1)
        .collect()
}

/// Draws a log-log line chart of the medians, with error bars for the ranges. A cross at the top
/// marks a measurement without a result, because the bench ended its wait.
fn draw_lines(area: &Area<'_>, table: &Table<'_>) -> anyhow::Result<()> {
    let x_position = |x: &super::X| f64::from(x.size().unwrap_or(1).max(1));
    let sizes: Vec<_> = table.columns.iter().map(|x| x_position(x)).collect();
    let ranges = table.figures.iter().filter_map(|figure| figure.spread);
    let ticks = log_ticks(ranges.flatten());
    let bottom = ticks[0];
    let top = ticks[ticks.len() - 1];
    // Pad the x axis by 20 % on each side.
    let left = sizes[0] / 1.2;
    let right = sizes[sizes.len() - 1] * 1.2;
    let x_axis = (left..right).log_scale();
    let y_axis = (bottom..top).log_scale().with_key_points(ticks);
    let mut chart =
        chart_builder(area).build_cartesian_2d(x_axis.with_key_points(sizes), y_axis)?;
    chart
        .configure_mesh()
        .bold_line_style(GRID.light)
        .light_line_style(TRANSPARENT)
        .axis_style(GRID.light)
        .label_style(font(14))
        .x_desc(format!("{} (both axes logarithmic)", table.chart.x))
        .x_label_formatter(&|x| format_number(*x))
        .y_label_formatter(&|y| format_number(*y))
        .draw()?;

    for name in &table.variants {
        let (colour, marker) = style(name);
        let figures = table.columns.iter().filter_map(|x| table.get(name, x));
        // Zero cannot be shown on a log scale, so clamp it to the bottom of the axis.
        let point = |figure: &Figure, y: f64| (x_position(&figure.x), y.max(bottom));
        let medians = figures
            .clone()
            .filter_map(|figure| Some(point(figure, figure.median?)));
        chart.draw_series(LineSeries::new(medians.clone(), colour.stroke_width(2)))?;
        let error_bars = figures.clone().filter_map(|figure| {
            let range = figure.spread.filter(|[min, max]| min < max)?;
            Some(PathElement::new(range.map(|y| point(figure, y)), colour))
        });
        chart.draw_series(error_bars)?;
        let marker_at = |at| EmptyElement::at(at) + Polygon::new(marker.clone(), colour);
        chart.draw_series(medians.map(marker_at))?;
        let ended_waits = figures.filter(|figure| figure.median.is_none());
        let crosses = ended_waits.map(|figure| {
            // Left of the first column, the label would cover the numbers of the y axis.
            let is_first_column = figure.x == *table.columns[0];
            let label_x = if is_first_column { 10 } else { -70 };
            EmptyElement::at(point(figure, top))
                + Cross::new((0, 0), 4, colour.stroke_width(2))
                + Text::new(figure.missing_median(), (label_x, 2), font(14))
        });
        chart.draw_series(crosses)?;
    }
    Ok(())
}

/// Draws a zero-based bar chart of the medians, with one group of bars per column.
fn draw_bars(area: &Area<'_>, table: &Table<'_>) -> anyhow::Result<()> {
    let medians = table.figures.iter().filter_map(|figure| figure.median);
    let max = medians.fold(0.0, f64::max);
    let groups = i32::try_from(table.columns.len())?;
    let centres: Vec<_> = (0..groups)
        .map(|group| group * GROUP_WIDTH + GROUP_WIDTH / 2)
        .collect();
    let x_axis = (0..groups * GROUP_WIDTH).with_key_points(centres);
    // Leave 5 % of headroom above the tallest bar.
    let top = if max > 0.0 { max * 1.05 } else { 1.0 };
    let y_axis = 0.0..top;
    let mut chart = chart_builder(area).build_cartesian_2d(x_axis, y_axis)?;
    let label = |x: &i32| {
        usize::try_from(x / GROUP_WIDTH)
            .ok()
            .and_then(|index| table.columns.get(index))
            .map(ToString::to_string)
            .unwrap_or_default()
    };
    chart
        .configure_mesh()
        .disable_x_mesh()
        .y_labels(6)
        .max_light_lines(0)
        .bold_line_style(GRID.light)
        .axis_style(GRID.light)
        .label_style(font(14))
        .x_desc(table.chart.x)
        .x_label_formatter(&label)
        .y_label_formatter(&|y| format_number(*y))
        .draw()?;

    // The bars fill four fifths of a group, leaving a tenth free on each side.
    let bar_width = GROUP_WIDTH * 4 / 5 / i32::try_from(table.variants.len())?;
    for (index, name) in (0..).zip(&table.variants) {
        let (colour, _marker) = style(name);
        chart.draw_series((0..).zip(&table.columns).filter_map(|(group, x)| {
            let left = group * GROUP_WIDTH + GROUP_WIDTH / 10 + index * bar_width;
            let corners = [
                (left + 1, 0.0),
                (left + bar_width - 1, table.get(name, x)?.median?),
            ];
            Some(Rectangle::new(corners, colour.filled()))
        }))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_ticks_span_positive_values_and_are_never_empty() {
        let ticks = |values: &[f64]| log_ticks(values.iter().copied());
        assert_eq!(ticks(&[0.0, 3.0, 4_097.0]), [1.0, 10.0, 1e2, 1e3, 1e4]);
        assert_eq!(ticks(&[3.0, 14.4]), [2.0, 5.0, 10.0, 20.0]);
        assert_eq!(ticks(&[50.0]), [50.0, 100.0]);
        assert_eq!(ticks(&[0.0]), [1.0, 2.0]);
    }
}
