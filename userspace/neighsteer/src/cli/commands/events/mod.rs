//! Implements `neighsteer events`, which streams ARP and NDP events from the running agent, or with
//! `--all` each frame from the eBPF maps. It can save the frames as pcapng.

mod all;

use std::{
    fs::File,
    io::{self, BufWriter, IsTerminal as _, Write},
    path::{Path, PathBuf},
    pin::pin,
    time::Duration,
};

use anyhow::Context as _;
use data_encoding::HEXLOWER;
use jiff::Timestamp;
use neighsteer_common::{classify::ParsedHeaders, frame::Bytes, ids::Mac};
use serde::Serialize;
use tokio::time::timeout;

use super::{classify::addresses::Addresses, datapath::format_age_ms};
use crate::{
    agent::{
        api::socket::{Command, request_as},
        monitor::frame_log::LoggedEvent,
    },
    cli::{
        args::{connection::StateArgs, policy::BpffsArgs},
        capture::write::Pcapng,
        client::answer::Answer,
        output::{Finding, print::Output, terminal::print_to_stderr},
        signals,
    },
};

/// How often the agent is polled. The agent collects new frames every two seconds.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The flags of `neighsteer events`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The agent records an event when it first sees a host with a given address and MAC, when a frame \
fails a check, when it repairs a stale MAC, and when a redirect starts or ends after a failover. \
It keeps the last 2,000 events, which are replayed first.

With --all, the command reads each frame from the eBPF program, and needs no agent. The program \
keeps the last 4,096 frames of each interface. A decision such as steer-arp says what the steering \
flows do with the frame, or would do.

Examples:
  neighsteer events
  neighsteer events --recent
  neighsteer events --all 172.18.0.1                each frame from, to or about this address
  neighsteer events --all --write segment.pcapng    for Wireshark and tcpdump")]
pub(crate) struct EventsArgs {
    /// Show each ARP and NDP frame instead of the agent's events
    #[arg(long)]
    all: bool,
    /// With --all, show only the frames with this IP address or MAC
    #[arg(requires = "all")]
    address: Option<all::Address>,
    /// Print only what has been kept, and do not wait for more
    #[arg(long)]
    recent: bool,
    /// Also write the frames to this pcapng file, each with its line as a comment. With -, write only that to standard output
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    #[command(flatten)]
    state: StateArgs,
    #[command(flatten)]
    bpffs: BpffsArgs,
}

/// Prints events, and writes their frames to the file of `--write`.
struct Printer<'a, 'b> {
    output: &'a mut Output<'b>,
    path: Option<&'a Path>,
    file: Option<Pcapng<Box<dyn Write>>>,
}

/// An event in the JSON output.
#[derive(Serialize)]
struct Line<'a, T> {
    #[serde(flatten)]
    event: &'a T,
    #[serde(flatten)]
    addresses: Addresses,
    destination_mac: Option<Mac>,
    vlan: u16,
    replayed: bool,
}

impl Printer<'_, '_> {
    /// Creates the file at its first use, so that a command that cannot start leaves an old file alone.
    fn file(&mut self) -> anyhow::Result<Option<&mut Pcapng<Box<dyn Write>>>> {
        if let (Some(path), None) = (self.path, &self.file) {
            let context = || format!("cannot write {}", path.display());
            let writer: Box<dyn Write> = if path == "-" {
                anyhow::ensure!(
                    !io::stdout().is_terminal(),
                    "--write - does not write to a terminal; pipe it into a program"
                );
                Box::new(io::stdout())
            } else {
                Box::new(BufWriter::new(File::create(path).with_context(context)?))
            };
            self.file = Some(Pcapng::new(writer).with_context(context)?);
        }
        Ok(self.file.as_mut())
    }

    /// `json` is `event`, or the agent's own form of it.
    fn print(
        &mut self,
        event: &LoggedEvent,
        json: &impl Serialize,
        is_replayed: bool,
    ) -> anyhow::Result<()> {
        if let Some(file) = self.file()? {
            write_frame(file, event).context("cannot write the frames")?;
        }
        if self.path == Some(Path::new("-")) {
            return Ok(());
        }
        let bytes = frame_bytes(event);
        let line = Line {
            event: json,
            addresses: Addresses::from_frame(&bytes),
            destination_mac: bytes.first_chunk().copied().map(Mac),
            vlan: vlan(&bytes),
            replayed: is_replayed,
        };
        self.output.record(&line, |output| {
            let text = describe(event);
            if is_replayed {
                let age = format_age_ms(Timestamp::now().as_millisecond(), event.at_ms);
                writeln!(output, "{text} [replayed, {age}]")
            } else {
                writeln!(output, "{text}")
            }
        })?;
        Ok(())
    }

    fn flush(&mut self) -> anyhow::Result<()> {
        self.output.writer.flush()?;
        let flushed = self.file()?.map(Pcapng::flush);
        flushed.unwrap_or(Ok(())).context("cannot write the frames")
    }
}

/// Runs the command.
pub(crate) async fn run(args: &EventsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let mut printer = Printer {
        output,
        path: args.write.as_deref(),
        file: None,
    };
    if args.all {
        all::run(args, &mut printer).await?;
    } else {
        follow_agent(args, &mut printer).await?;
    }
    Ok(Finding::Clean)
}

/// Prints the agent's buffered events. Unless `--recent` is set, then follows new events until
/// SIGTERM or SIGINT arrives or the output is closed.
async fn follow_agent(args: &EventsArgs, printer: &mut Printer<'_, '_>) -> anyhow::Result<()> {
    let started_ms = Timestamp::now().as_millisecond();
    let mut stop = pin!(signals::termination_or_stdout_closed()?);
    // Events are numbered, and each poll fetches those after the last one that was printed.
    let mut last_number = 0;
    loop {
        let events: Vec<Answer<LoggedEvent>> =
            request_as(&args.state.state_dir, Command::Events(last_number))
                .await
                .map_err(|error| anyhow::anyhow!("{error}; `neighsteer events --all` shows each frame wherever the eBPF program is attached"))?;
        for event in &events {
            last_number = event.number;
            printer.print(event, event, event.at_ms < started_ms)?;
        }
        printer.flush()?;
        if args.recent && last_number == 0 {
            print_to_stderr("the agent has not seen any ARP/NDP events yet");
        }
        if args.recent || timeout(POLL_INTERVAL, &mut stop).await.is_ok() {
            return Ok(());
        }
    }
}

/// Writes an event's frame to a pcapng file, using its description as the packet comment. Events
/// without a frame are skipped.
pub(super) fn write_frame(file: &mut Pcapng<impl Write>, event: &LoggedEvent) -> io::Result<()> {
    if event.redirect.is_some() || event.repair.is_some() {
        return Ok(());
    }
    let bytes = frame_bytes(event);
    let text = describe(event);
    let at_ms = u64::try_from(event.at_ms).unwrap_or_default();
    let is_egress = event.direction == "egress";
    file.frame(at_ms, &bytes, event.length.into(), is_egress, &text)
}

/// Decodes the event's frame from hex.
fn frame_bytes(event: &LoggedEvent) -> Vec<u8> {
    HEXLOWER.decode(event.frame.as_bytes()).unwrap_or_default()
}

/// Returns the frame's outermost VLAN ID, or 0.
fn vlan(frame: &[u8]) -> u16 {
    let frame = Bytes::from(frame);
    ParsedHeaders::parse(&frame).vlan(&frame)
}

/// Describes the event in one line.
fn describe(event: &LoggedEvent) -> String {
    let time = Timestamp::from_millisecond(event.at_ms)
        .map(|at| at.strftime("%H:%M:%S%.3f").to_string())
        .unwrap_or_default();
    if let Some(redirect) = &event.redirect {
        return format!("{time} on {} {}: {redirect}", event.bridge, event.kind);
    }
    if let Some(repair) = &event.repair {
        return format!("{time} on {} repair: {repair}", event.bridge);
    }

    let interface = &event.interface;
    let kind = event.kind;
    let decision = event.decision;
    let direction_label = match event.direction {
        "egress" => "sent on",
        _ => "received on",
    };
    let mut line = format!("{time} {direction_label} {interface} {kind}");
    let bytes = frame_bytes(event);
    if let vlan @ 1.. = vlan(&bytes) {
        line += &format!(" in VLAN {vlan}");
    }
    let addresses = Addresses::from_frame(&bytes);
    if !addresses.is_empty() {
        line += &format!(": {addresses}");
    } else if let Some(source) = bytes.get(6..).and_then(<[u8]>::first_chunk) {
        line += &format!(": from {}", Mac(*source));
    }
    // Only incoming frames have a decision.
    if decision != "undecided" {
        line += &format!("; {decision}");
    }
    if !event.notes.is_empty() {
        line += &format!(" ({})", event.notes.join(", "));
    }
    match event.lost {
        0 => {}
        1 => line += "; 1 earlier frame was lost",
        lost => line += &format!("; {lost} earlier frames were lost"),
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_includes_addresses_decision_and_lost_frames() {
        let event = serde_json::json!({
            "at_ms": 3_723_004, "interface": "eth1", "kind": "arp-reply",
            "decision": "steer-arp", "lost": 2, "notes": ["odd-sender"],
            "frame": "0242ac12000f5254001234560806000108000604000252540012345\
                6ac1200010242ac12000fac120003",
        });
        let event: LoggedEvent = serde_json::from_value(event).unwrap();
        let line = describe(&event);
        assert_eq!(frame_bytes(&event).len(), 42);
        assert_eq!(
            line,
            "01:02:03.004 received on eth1 arp-reply: 172.18.0.1 is at 52:54:00:12:34:56; \
             steer-arp (odd-sender); 2 earlier frames were lost"
        );
    }
}
