//! `neighsteer top`: the external network on one screen.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    io::IsTerminal as _,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::ensure;
use ratatui::{
    Frame,
    crossterm::event::{self, Event, KeyCode, KeyModifiers},
    layout::{Constraint, Layout},
    style::Style,
    text::Line,
    widgets::{Block, Paragraph, Row, Sparkline, Table, TableState, Wrap},
};

use super::neighbors::{last_seen, or_dash, role_name};
use crate::{
    agent::{
        api::{
            answers::Neighbor,
            socket::{Command, request_as},
            status::AgentStatus,
        },
        clock::Clock,
    },
    cli::{
        args::connection::StateArgs,
        output::{Finding, Output},
    },
    incidents::Incident,
    one_line::on_one_line,
};

/// How often the agent is polled.
const PERIOD: Duration = Duration::from_secs(2);

const HEADER: [&str; 6] = ["address", "mac", "frames", "last seen", "routers", ""];

/// The flags of `neighsteer top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Keys: up and down scroll the neighbours, q ends. 80 columns and 24 lines are enough; colours are not needed.

Example:
  neighsteer top")]
pub(crate) struct TopArgs {
    #[command(flatten)]
    state: StateArgs,
}

/// The data on the screen, from the agent's last answers.
#[derive(Debug, Default)]
struct View {
    status: AgentStatus,
    neighbours: Vec<Neighbor>,
    /// For each bridge, samples of (time in ms, ARP and NDP frames per second), oldest first.
    rates: BTreeMap<String, Vec<(i64, u64)>>,
    now_ms: i64,
    table: TableState,
}

/// Shows the screen until `q` or Ctrl-C, or until the agent stops answering.
pub(crate) async fn run(args: &TopArgs, output: &Output<'_>) -> anyhow::Result<Finding> {
    ensure!(
        std::io::stdout().is_terminal() && !output.is_json(),
        "`top` needs a terminal (in a pod: `kubectl exec -it`); `status`, `neighbors` and `incidents` print the same"
    );
    let mut view = View::default();
    view.update(&args.state.state_dir).await?;
    let mut terminal = ratatui::init();
    let result = async {
        let mut due = Instant::now() + PERIOD;
        loop {
            terminal.draw(|frame| view.draw(frame))?;
            // Nothing else runs in this process, so waiting for a key may block.
            if !event::poll(due.saturating_duration_since(Instant::now()))? {
                view.update(&args.state.state_dir).await?;
                due = Instant::now() + PERIOD;
            } else if let Event::Key(key) = event::read()? {
                match (key.code, key.modifiers.contains(KeyModifiers::CONTROL)) {
                    (KeyCode::Char('q'), _) | (KeyCode::Char('c'), true) => {
                        return Ok(Finding::Clean);
                    }
                    (KeyCode::Down, _) => view.table.select_next(),
                    (KeyCode::Up, _) => view.table.select_previous(),
                    _ => {}
                }
            }
        }
    };
    let result = result.await;
    ratatui::restore();
    result
}

fn frames(neighbour: &Neighbor) -> u64 {
    let claims = neighbour.claims.iter();
    claims
        .map(|claim| claim.asked + claim.answered + claim.announced)
        .sum()
}

/// The width of each column of [`HEADER`] within `room` characters; `None` for a column that does not fit. Columns are
/// dropped before an address is cut, since IPv6 addresses often differ only at their end.
fn widths(longest_address: u16, room: u16) -> [Option<u16>; 6] {
    let address = longest_address.max(15);
    let mut left = room.saturating_sub(address);
    let by_importance = [17, 9, 9, 11, 7].map(|width| {
        left = left.checked_sub(width + 1)?;
        Some(width)
    });
    let [mac, note, frames, last_seen, routers] = by_importance;
    [Some(address), mac, frames, last_seen, routers, note]
}

/// The cells of a row whose columns fit on the screen.
fn shown<T>(cells: [T; 6], widths: [Option<u16>; 6]) -> impl Iterator<Item = T> {
    let cells = cells.into_iter().zip(widths);
    cells.filter_map(|(cell, width)| width.map(|_| cell))
}

impl View {
    async fn update(&mut self, directory: &Path) -> anyhow::Result<()> {
        self.status = request_as(directory, Command::Status).await?;
        self.rates = request_as(directory, Command::Rates).await?;
        self.neighbours = request_as(directory, Command::Neighbours).await?;
        let order = |neighbour: &Neighbor| Reverse((neighbour.is_disputed, frames(neighbour)));
        self.neighbours.sort_by_key(order);
        self.now_ms = Clock::start().now().wall_ms;
        Ok(())
    }

    fn draw(&mut self, frame: &mut Frame<'_>) {
        let incidents =
            u16::try_from(self.status.incidents.len() * 2).map_or(8, |lines| lines.clamp(1, 8));
        let [head, rates, incidents_area, table_area] = Layout::vertical([
            Constraint::Length(1),
            Constraint::Length(4),
            Constraint::Length(incidents + 2),
            Constraint::Min(4),
        ])
        .areas(frame.area());
        frame.render_widget(Paragraph::new(self.head()), head);

        let bridges = &self.rates;
        let areas = Layout::horizontal(bridges.iter().map(|_| Constraint::Fill(1))).split(rates);
        for ((bridge, points), area) in bridges.iter().zip(areas.iter()) {
            let points: Vec<u64> = points.iter().map(|(_, frames)| *frames).collect();
            let width = usize::from(area.width.saturating_sub(2));
            let (_, last) = points.split_at(points.len().saturating_sub(width));
            let now = points.last().copied().unwrap_or_default();
            let title = format!("{}: {now} ARP and NDP frames a second", on_one_line(bridge));
            let block = Block::bordered().title(title);
            frame.render_widget(Sparkline::default().data(last).block(block), *area);
        }

        let line = |incident: &Incident| format!("! {}", on_one_line(&incident.issue.what)).into();
        let lines: Vec<Line<'_>> = match self.status.incidents.as_slice() {
            [] => vec!["none".into()],
            incidents => incidents.iter().map(line).collect(),
        };
        let block = Block::bordered().title(format!("Incidents: {}", self.status.incidents.len()));
        let paragraph = Paragraph::new(lines).wrap(Wrap { trim: true });
        frame.render_widget(paragraph.block(block), incidents_area);

        let rows = Vec::from_iter(self.neighbours.iter().map(|neighbour| self.row(neighbour)));
        let longest = rows.iter().map(|[address, ..]| address.len()).max();
        let longest = u16::try_from(longest.unwrap_or_default()).unwrap_or(u16::MAX);
        let widths = widths(longest, table_area.width.saturating_sub(2));
        let rows = rows.into_iter().map(|cells| Row::new(shown(cells, widths)));
        let header = Row::new(shown(HEADER, widths));
        let widths = widths.into_iter().flatten().map(Constraint::Length);
        let bold = Style::new().bold();
        let table = Table::new(rows, widths)
            .header(header.style(bold))
            .row_highlight_style(Style::new().reversed())
            .block(Block::bordered().title(format!("Neighbours: {}", self.neighbours.len())));
        frame.render_stateful_widget(table, table_area, &mut self.table);
    }

    fn head(&self) -> String {
        let status = &self.status;
        let doing = super::status::activity(status);
        let lag = status
            .mirror
            .values()
            .filter_map(|mirror| mirror.lag_ms)
            .max();
        let lag = lag.map_or_else(String::new, |ms| format!(", mirror {ms} ms behind"));
        format!("neighsteer: {doing}{lag}; q ends")
    }

    fn row(&self, neighbour: &Neighbor) -> [String; 6] {
        let claim = neighbour.claims.first();
        let note = if neighbour.is_disputed {
            "disputed"
        } else {
            neighbour.role.map_or("", role_name)
        };
        [
            neighbour.address.to_string(),
            or_dash(claim.map(|claim| claim.mac).or(neighbour.source)),
            frames(neighbour).to_string(),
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
    fn everything_has_room_on_a_small_terminal_without_colour() {
        let claim = serde_json::json!({ "mac": "52:00:00:00:00:0a", "asked": 1, "answered": 2, "announced": 0, "first_ms": 0, "last_ms": 1_000 });
        let status = serde_json::json!({
            "steering_gate": true, "settled": true, "groups": [{}], "mirror": { "br-ex": { "lag_ms": 12 } },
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
            table: TableState::default(),
        };
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| view.draw(frame)).unwrap();
        let text = terminal.backend().to_string();
        for part in [
            "steering and mirroring, mirror 12 ms behind",
            "br-ex: 3 ARP and NDP frames a second",
            "! 172.18.0.9 is claimed in turn by \\u001b[31m two hosts",
            "172.18.0.9",
            "4 s ago",
            "disputed",
        ] {
            assert!(text.contains(part), "{part}\n{text}");
        }
    }

    #[test]
    fn an_agent_without_a_bridge_is_not_said_to_steer() {
        let mut view = View::default();
        view.status.steering_gate = true;
        assert_eq!(
            view.head(),
            "neighsteer: idle: there is nothing to steer; q ends"
        );
    }

    #[test]
    fn no_address_is_cut_at_80_columns() {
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
