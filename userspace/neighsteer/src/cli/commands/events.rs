//! Implements `neighsteer events`, which streams ARP and NDP events from the running agent and can
//! save the frames as pcapng.

use std::{fs::File, io::BufWriter, path::PathBuf, pin::pin, time::Duration};

use anyhow::Context as _;
use jiff::Timestamp;
use tokio::time::timeout;

use super::classify::addresses::Addresses;
use crate::{
    agent::{
        api::socket::{Command, request_as},
        monitor::frame_log::LoggedEvent,
    },
    cli::{
        args::connection::StateArgs,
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
It keeps the last 2,000 events.

Examples:
  neighsteer events
  neighsteer events --recent
  neighsteer events --write segment.pcapng          for Wireshark and tcpdump")]
pub(crate) struct EventsArgs {
    /// Print only the events that the agent has kept, and do not wait for more
    #[arg(long)]
    recent: bool,
    /// Also write the frames to this pcapng file, each with its verdict as a comment
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    #[command(flatten)]
    state: StateArgs,
}

/// Prints the agent's buffered events. Unless `--recent` is set, then follows new events until
/// SIGTERM or SIGINT arrives or the output is closed.
pub(crate) async fn run(args: &EventsArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let create_pcapng = |path: &PathBuf| {
        File::create(path)
            .and_then(|file| Pcapng::new(BufWriter::new(file)))
            .with_context(|| format!("cannot write {}", path.display()))
    };
    let mut file = args.write.as_ref().map(create_pcapng).transpose()?;
    let mut stop = pin!(signals::termination_or_stdout_closed()?);
    // Events are numbered, and each poll fetches those after the last one that was printed.
    let mut last_number = 0;
    loop {
        let events: Vec<Answer<LoggedEvent>> =
            request_as(&args.state.state_dir, Command::Events(last_number)).await?;
        for event in &events {
            last_number = event.number;
            let text = describe(event);
            output.record(event, |output| writeln!(output, "{text}"))?;
            if let Some(file) = &mut file {
                write_frame(file, event).context("cannot write the frames")?;
            }
        }
        output.writer.flush()?;
        if let Some(file) = &mut file {
            file.flush().context("cannot write the frames")?;
        }
        if args.recent && last_number == 0 {
            print_to_stderr("the agent has not seen any ARP/NDP events yet");
        }
        if args.recent {
            return Ok(Finding::Clean);
        }
        let stop_requested = timeout(POLL_INTERVAL, &mut stop).await.is_ok();
        if stop_requested {
            return Ok(Finding::Clean);
        }
    }
}

/// Writes an event's frame to a pcapng file, using its description as the packet comment. Events
/// without a frame are skipped.
pub(super) fn write_frame(
    file: &mut Pcapng<impl std::io::Write>,
    event: &LoggedEvent,
) -> std::io::Result<()> {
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
    let digits = event.frame.as_bytes().chunks_exact(2);
    let parse_hex_byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    digits.map_while(parse_hex_byte).collect()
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
    let addresses = Addresses::from_frame(&frame_bytes(event));
    if !addresses.is_empty() {
        line += &format!(": {addresses}");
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
