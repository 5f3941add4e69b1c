//! Implements `neighsteer top`, a terminal dashboard showing frame rates, incidents and neighbours
//! on the external network.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    io::IsTerminal as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::ensure;
use neighsteer_contract::{
    health::{Health, Kind},
    neighbors::Claim,
};
use neighsteer_diagnosis::incidents::{Incident, Neighbor};
use ratatui::{
    Frame,
    crossterm::event::{self, Event, KeyCode, KeyModifiers},
    layout::{Constraint, Layout, Rect},
    style::Style,
    text::Line,
    widgets::{Block, Paragraph, Row, Sparkline, Table, TableState},
};

use super::neighbors::{last_seen, or_dash, role_name};
use crate::{
    agent::{
        api::{
            agent_status::AgentStatus,
            socket::{Command, request_as},
        },
        clock::Clock,
        healing,
    },
    cli::{
        args::connection::StateArgs,
        output::{Finding, print::Output},
    },
    one_line::on_one_line,
};

/// How often the agent is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The number of samples over which the rate of sent frames is averaged.
const SAMPLES: usize = 4;
/// Maximum number of lines for problems, incidents and warnings.
const MAX_ITEM_LINES: usize = 8;
/// The cells taken up by the two opposite borders of a panel.
const BORDERS: u16 = 2;
const RATES_HEIGHT: u16 = 4;
const MIN_TABLE_HEIGHT: u16 = 4;
const HEADER: [&str; 6] = ["address", "mac", "frames", "last seen", "routers", ""];

/// The flags of `neighsteer top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Use the up and down keys to scroll through the neighbours, and q to quit. The dashboard fits an \
80x24 terminal and does not need colour.

Example:
  neighsteer top")]
pub(crate) struct TopArgs {
    #[command(flatten)]
    state: StateArgs,
}

/// The total number of frames that this node had sent at a point in time.
#[derive(Debug)]
struct SentSample {
    time_ms: i64,
    total: u64,
}

/// The dashboard state, built from the agent's latest responses.
#[derive(Debug, Default)]
struct View {
    status: AgentStatus,
    neighbours: Vec<Neighbor>,
    /// For each bridge, samples of (time in ms, ARP and NDP frames per second), oldest first.
    rates: BTreeMap<String, Vec<(i64, u64)>>,
    now_ms: i64,
    /// For each bridge, recent samples of the sent frame counter, oldest first.
    sent_samples: BTreeMap<String, VecDeque<SentSample>>,
    table: TableState,
}

/// Runs the dashboard until the user presses `q` or Ctrl-C, or the agent stops responding.
pub(crate) async fn run(args: &TopArgs, output: &Output<'_>) -> anyhow::Result<Finding> {
    ensure!(
        std::io::stdout().is_terminal() && !output.is_json(),
        "`top` needs a terminal (in a pod: `kubectl exec -it`); `status`, `neighbors` and \
         `incidents` print the same information"
    );
    let mut view = View::default();
    view.update(&args.state.state_dir).await?;
    let mut terminal = ratatui::init();
    let result = async {
        let mut next_poll = Instant::now() + POLL_INTERVAL;
        loop {
            terminal.draw(|frame| view.draw(frame))?;
            // Blocking is fine here, since nothing else runs in this process.
            if !event::poll(next_poll.saturating_duration_since(Instant::now()))? {
                view.update(&args.state.state_dir).await?;
                next_poll = Instant::now() + POLL_INTERVAL;
            } else if let Event::Key(key) = event::read()? {
                let is_ctrl_held = key.modifiers.contains(KeyModifiers::CONTROL);
                match (key.code, is_ctrl_held) {
                    (KeyCode::Char('q'), _) | (KeyCode::Char('c'), true) => {
                        return Ok(Finding::Clean);
                    }
                    (KeyCode::Down, _) => view.table.select_next(),
                    (KeyCode::Up, _) => view.table.select_previous(),
                    _ => {}
                }
            }
        }
    }
    .await;
    ratatui::restore();
    result
}

/// Sums the requests, replies and announcements of every MAC that uses the address.
fn frame_count(neighbour: &Neighbor) -> u64 {
    neighbour.claims.iter().map(Claim::frames).sum()
}

/// Fits the [`HEADER`] columns into `max_width` characters, returning `None` for any that don't
/// fit. Columns are dropped rather than truncating addresses, since IPv6 addresses often differ
/// only in the last few digits.
fn widths(longest_address: u16, max_width: u16) -> [Option<u16>; 6] {
    let longest_ipv4_address = 15;
    let address = longest_address.max(longest_ipv4_address);
    let mut remaining = max_width.saturating_sub(address);
    let mut reserve = |width: u16| {
        // One space separates the columns.
        remaining = remaining.checked_sub(width + 1)?;
        Some(width)
    };

    // Reserve space in order of importance.
    let mac = reserve(17);
    let note = reserve(9);
    let frames = reserve(9);
    let last_seen = reserve(11);
    let routers = reserve(7);
    [Some(address), mac, frames, last_seen, routers, note]
}

/// Filters out the cells in hidden columns.
fn visible_cells<T>(cells: [T; 6], widths: [Option<u16>; 6]) -> impl Iterator<Item = T> {
    cells
        .into_iter()
        .zip(widths)
        .filter(|(_, width)| width.is_some())
        .map(|(cell, _)| cell)
}

/// Wraps `text` to `width` characters, breaking between words where possible.
fn wrap_text(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ').map(|word| word.chars().collect::<Vec<_>>()) {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.len() < width => {
                line.push(' ');
                line.extend(word);
            }
            // Start a new line, splitting a word that is longer than `width`.
            _ => lines.extend(
                word.chunks(width.max(1))
                    .map(|chunk| chunk.iter().collect::<String>()),
            ),
        }
    }
    lines
}

fn height(lines: &[String]) -> u16 {
    u16::try_from(lines.len()).unwrap_or_default()
}

fn paragraph(lines: Vec<String>) -> Paragraph<'static> {
    Paragraph::new(lines.into_iter().map(Line::from).collect::<Vec<_>>())
}

/// Formats the statement of `status` and its items. The worst kinds have two marks.
fn health_lines(health: &Health<String>, width: usize) -> Vec<String> {
    let mut items: Vec<_> = health
        .items
        .kept
        .iter()
        .flat_map(|item| {
            let mark = if item.kind <= Kind::Problem {
                "!!"
            } else {
                "!"
            };
            wrap_text(&on_one_line(&format!("{mark} {item}")), width)
        })
        .collect();
    if items.len() > MAX_ITEM_LINES {
        items.truncate(MAX_ITEM_LINES - 1);
        items.push("... `neighsteer status` shows the rest".to_owned());
    }
    let mut lines = wrap_text(&on_one_line(&health.to_string()), width);
    if !items.is_empty() {
        lines.extend(wrap_text(&on_one_line(&health.summary), width));
    }
    [lines, items].concat()
}

fn has_incident(neighbour: &Neighbor, open_incidents: &[Incident]) -> bool {
    let mut on_bridge = open_incidents
        .iter()
        .filter(|incident| incident.issue.bridge.as_ref() == Some(&neighbour.bridge));
    neighbour.is_disputed
        || on_bridge.any(|incident| incident.issue.subject.address() == Some(neighbour.address))
}

impl View {
    async fn update(&mut self, directory: &Path) -> anyhow::Result<()> {
        self.status = request_as(directory, Command::Status).await?;
        self.rates = request_as(directory, Command::Rates).await?;
        self.neighbours = request_as(directory, Command::Neighbours).await?;
        // Neighbours with incidents come first, then the busiest.
        let order = |neighbour: &Neighbor| {
            Reverse((
                has_incident(neighbour, &self.status.incidents),
                frame_count(neighbour),
            ))
        };
        self.neighbours.sort_by_cached_key(order);
        self.now_ms = Clock::start().now().wall_ms;
        self.sample_sent();
        Ok(())
    }

    /// Records how many frames this node has sent. Its own frames have no ingress port.
    fn sample_sent(&mut self) {
        for bridge in self.rates.keys() {
            let total = self
                .neighbours
                .iter()
                .filter(|neighbour| *neighbour.bridge == **bridge)
                .flat_map(|neighbour| neighbour.claims.iter())
                .filter(|claim| claim.port.is_none())
                .map(Claim::frames)
                .sum();
            let samples = self.sent_samples.entry(bridge.clone()).or_default();
            samples.push_back(SentSample {
                time_ms: self.now_ms,
                total,
            });
            if samples.len() > SAMPLES {
                samples.pop_front();
            }
        }
    }

    /// Returns this node's rounded send rate in frames per second, or `None` if there are fewer
    /// than two samples or no frames were counted.
    fn sent_rate(&self, bridge: &str) -> Option<u64> {
        let samples = self.sent_samples.get(bridge)?;
        let oldest = samples.front()?;
        let newest = samples.back()?;
        if newest.total == 0 {
            return None;
        }
        let elapsed_ms = newest.time_ms.abs_diff(oldest.time_ms);
        let sent = newest.total.saturating_sub(oldest.total);
        // Adding half of the divisor rounds to the nearest integer.
        (sent * 1_000 + elapsed_ms / 2).checked_div(elapsed_ms)
    }

    fn draw(&mut self, frame: &mut Frame<'_>) {
        let width = usize::from(frame.area().width);
        let mut heading = health_lines(&self.status.health(), width);
        for (bridge, healing) in &self.status.healing {
            if healing.state != healing::State::Off {
                let line = format!("healing {bridge}: {healing}");
                heading.extend(wrap_text(&on_one_line(&line), width));
            }
        }
        let [heading_area, rates_area, table_area] = Layout::vertical([
            Constraint::Length(height(&heading)),
            Constraint::Length(RATES_HEIGHT),
            Constraint::Min(MIN_TABLE_HEIGHT),
        ])
        .areas(frame.area());
        frame.render_widget(paragraph(heading), heading_area);

        self.draw_rates(frame, rates_area);
        self.draw_neighbours(frame, table_area);
    }

    /// Draws a sparkline of the frame rate for each bridge.
    fn draw_rates(&self, frame: &mut Frame<'_>, rates_area: Rect) {
        let bridges = &self.rates;
        let areas =
            Layout::horizontal(bridges.iter().map(|_| Constraint::Fill(1))).split(rates_area);
        for ((bridge, points), area) in bridges.iter().zip(areas.iter()) {
            let points: Vec<u64> = points.iter().map(|(_, frames)| *frames).collect();
            let width = usize::from(area.width.saturating_sub(BORDERS));
            let (_, visible_points) = points.split_at(points.len().saturating_sub(width));
            let received = points.last().copied().unwrap_or_default();
            let sent = self.sent_rate(bridge).map(|sent| format!(", {sent} sent"));
            let title = format!(
                "{}: {received} received{}",
                on_one_line(bridge),
                sent.unwrap_or_default()
            );
            let block = Block::bordered()
                .title(title)
                .title_bottom("ARP and NDP frames/s");
            frame.render_widget(
                Sparkline::default().data(visible_points).block(block),
                *area,
            );
        }
    }

    fn draw_neighbours(&mut self, frame: &mut Frame<'_>, table_area: Rect) {
        let rows: Vec<_> = self
            .neighbours
            .iter()
            .map(|neighbour| self.row(neighbour))
            .collect();
        let longest = rows.iter().map(|[address, ..]| address.len()).max();
        let longest = u16::try_from(longest.unwrap_or_default()).unwrap_or(u16::MAX);
        let widths = widths(longest, table_area.width.saturating_sub(BORDERS));
        let rows = rows
            .into_iter()
            .map(|cells| Row::new(visible_cells(cells, widths)));
        let hidden_columns_hint = if widths.contains(&None) {
            " (a wider terminal shows more columns)"
        } else {
            ""
        };
        let header = Row::new(visible_cells(HEADER, widths));
        let widths = widths.into_iter().flatten().map(Constraint::Length);
        let bold = Style::new().bold();
        let table = Table::new(rows, widths)
            .header(header.style(bold))
            .row_highlight_style(Style::new().reversed())
            .block(Block::bordered().title_bottom(self.footer()).title(format!(
                "Neighbours: {}{hidden_columns_hint}",
                self.neighbours.len()
            )));
        frame.render_stateful_widget(table, table_area, &mut self.table);
    }

    fn footer(&self) -> String {
        let mirrors = self.status.mirror.values();
        match mirrors.filter_map(|mirror| mirror.lag_ms).max() {
            Some(ms) => format!("mirror {ms} ms behind; q quits"),
            None => "q quits".to_owned(),
        }
    }

    fn row(&self, neighbour: &Neighbor) -> [String; 6] {
        let claim = neighbour.claims.first();
        let note = if neighbour.is_disputed {
            "disputed"
        } else {
            neighbour.role.map_or("", role_name)
        };
        let mark = if has_incident(neighbour, &self.status.incidents) {
            "!"
        } else {
            ""
        };
        [
            format!("{mark}{}", neighbour.address),
            // If no frame was seen, show the MAC in the source router's binding.
            or_dash(claim.map(|claim| claim.mac).or(neighbour.source)),
            frame_count(neighbour).to_string(),
            last_seen(claim, self.now_ms),
            neighbour.routers.to_string(),
            note.to_owned(),
        ]
    }
}

#[cfg(test)]
mod tests {
    use ratatui::{Terminal, backend::TestBackend};

    use super::*;

    #[test]
    fn dashboard_fits_80x24_without_colour() {
        let claim = serde_json::json!({ "mac": "52:00:00:00:00:0a", "asked": 1, "answered": 2, "announced": 0, "first_ms": 0, "last_ms": 1_000 });
        let status = serde_json::json!({
            "steering_gate": true, "settled": true, "groups": [{}], "mirror": { "br-ex": { "lag_ms": 12 } },
            "healing": { "br-ex": { "state": "active", "neighbor_repairs": 2, "last_repair_ms": 4_000, "last_repair": {
                "address": "172.18.0.1", "is_egress_ip": false, "new_mac": "52:00:00:00:00:0b", "duration_ms": 1,
            } } },
            "incidents": [{ "what": "172.18.0.9 is claimed in turn by \u{1b}[31m two hosts" }],
        });
        let neighbour = serde_json::json!({
            "bridge": "br-ex", "vlan": 0, "address": "172.18.0.9", "claims": [claim], "is_disputed": true,
            "routers": 4, "others": 0,
        });
        let mut view = View {
            status: serde_json::from_value(status).unwrap(),
            neighbours: vec![serde_json::from_value(neighbour).unwrap()],
            rates: [("br-ex".to_owned(), vec![(0, 1), (1, 8), (2, 3)])].into(),
            now_ms: 5_000,
            ..View::default()
        };
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| view.draw(frame)).unwrap();
        let text = terminal.backend().to_string();
        for part in [
            "steering and mirroring",
            "mirror 12 ms behind",
            "healing br-ex: active; 2 repairs, most recently for 172.18.0.1",
            "00:00:04",
            "52:00:00:00:00:0b",
            "br-ex: 3 received",
            "! incident: 172.18.0.9 is claimed in turn by \\u001b[31m two hosts",
            "!172.18.0.9",
            "4 s ago",
            "disputed",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn dashboard_shows_node_name_send_rate_and_truncation_hints() {
        let incident = serde_json::json!({ "what": "word ".repeat(50) + "end" });
        let status = serde_json::json!({ "node": "worker-7", "incidents": vec![incident; 3] });
        let mut view = View {
            status: serde_json::from_value(status).unwrap(),
            rates: [("br-ex".to_owned(), vec![(0, 0)])].into(),
            ..View::default()
        };
        for (now_ms, requests) in [(0, 5), (2_010, 7)] {
            let neighbour = serde_json::json!({
                "bridge": "br-ex", "vlan": 0, "address": "2001:1db8:aaaa:bbbb:cccc:dddd:eeee:1111",
                "is_disputed": false, "routers": 0, "others": 0,
                "claims": [{ "mac": "52:00:00:00:00:0a", "asked": requests, "answered": 0, "announced": 0, "first_ms": 0, "last_ms": 0 }],
            });
            view.now_ms = now_ms;
            view.neighbours = vec![serde_json::from_value(neighbour).unwrap()];
            view.sample_sent();
        }
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| view.draw(frame)).unwrap();
        let text = terminal.backend().to_string();
        for part in [
            "on worker-7",
            "0 received, 1 sent",
            "word end",
            "shows the rest",
            "more columns",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn dashboard_begins_with_the_statement_and_problems_of_status() {
        let status =
            serde_json::json!({ "version": "1.0.0", "databases": { "OVN_Northbound": {} } });
        let status: AgentStatus = serde_json::from_value(status).unwrap();
        assert_eq!(
            health_lines(&status.health(), 80),
            [
                "NOT OK: database OVN_Northbound is disconnected",
                "agent 1.0.0 (pid 0) is observing",
                "!! problem: database OVN_Northbound is disconnected"
            ]
        );
    }

    #[test]
    fn addresses_are_not_truncated_at_80_columns() {
        let addresses = [
            "2001:1db8:aaaa:bbbb:cccc:dddd:eeee:1111",
            "2001:1db8:aaaa:bbbb:cccc:dddd:eeee:2222",
        ];
        let neighbours = addresses.map(|address| {
            serde_json::json!({
                "bridge": "br-ex", "vlan": 0, "address": address, "source": "52:00:00:00:00:0a",
                "is_disputed": true, "routers": 4, "others": 0,
            })
        });
        let mut view = View {
            neighbours: serde_json::from_value(serde_json::json!(neighbours)).unwrap(),
            ..View::default()
        };
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| view.draw(frame)).unwrap();
        let text = terminal.backend().to_string();
        for address in addresses {
            let line = format!("{address} 52:00:00:00:00:0a 0         disputed");
            assert!(text.contains(&line), "{line}\n{text}");
        }
    }
}
