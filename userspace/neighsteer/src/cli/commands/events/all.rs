//! Implements `neighsteer events --all`, which reads each frame from the pinned maps and needs no agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    path::Path,
    pin::pin,
    str::FromStr,
    sync::Arc,
    time::{Duration, Instant},
};

use jiff::Timestamp;
use neighsteer_common::{classify::ParsedHeaders, frame::Bytes, ids::Mac};
use neighsteer_datapath::{
    events::Event,
    frames::{self, FrameReader},
    hook::Mode,
    other_programs::foreign_ahead,
    read,
};
use tokio::time::timeout;

use super::{EventsArgs, Printer};
use crate::{
    agent::{errors::format_error_chain, monitor::frame_log::LoggedEvent},
    cli::{output::terminal::print_to_stderr, signals},
};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How often to look for programs that were attached or detached since the start.
const RESCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The address whose frames are wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Address {
    Ip(IpAddr),
    Mac(Mac),
}

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ip = text.parse().map(|ip: IpAddr| Self::Ip(ip.to_canonical()));
        ip.or_else(|_| text.parse().map(Self::Mac))
            .map_err(|_| "expected an IP address or a MAC, such as 172.18.0.1 or 52:54:00:12:34:56")
    }
}

impl Address {
    /// Whether the frame is from, to or about the address.
    fn is_in(self, bytes: &[u8]) -> bool {
        let frame = Bytes::from(bytes);
        let headers = ParsedHeaders::parse(&frame);
        let sender = headers.sender(&frame);
        match self {
            Self::Mac(Mac(mac)) => {
                let mut ethernet = bytes.chunks(mac.len()).take(2);
                ethernet.any(|it| it == mac) || sender.is_some_and(|it| it.mac == mac)
            }
            Self::Ip(ip) => [sender.map(|it| it.address), headers.target_field(&frame)]
                .into_iter()
                .flatten()
                .map(IpAddr::from)
                .chain(
                    headers
                        .ipv6_addresses(&frame)
                        .into_iter()
                        .flatten()
                        .map(IpAddr::V6),
                )
                .any(|it| it.to_canonical() == ip),
        }
    }
}

/// The readers of all interfaces' frames.
#[derive(Debug)]
struct Readers<'a> {
    bpffs: &'a Path,
    /// Each map's interface and reader, by the map's ID.
    by_map: BTreeMap<u32, (Arc<str>, FrameReader)>,
    /// What the user has been told of the interfaces as they are now.
    notes: BTreeSet<String>,
}

impl Readers<'_> {
    /// Follows new, renamed and removed interfaces, and returns the notes that are new.
    fn scan(&mut self, skips_old: bool) -> anyhow::Result<Vec<String>> {
        let mut earlier = mem::take(&mut self.by_map);
        let mut notes = BTreeSet::new();
        for attachment in read::attachments(self.bpffs)? {
            let interface: Arc<str> = attachment.interface.into();
            let Some(id) = frames::map_id(&interface, self.bpffs) else {
                notes.insert(format!(
                    "the program on {interface} is of an earlier release, and records no frames; \
                     upgrade the agent, or run `neighsteer attach` again"
                ));
                // After the next upgrade, the map's old frames must not be printed again.
                self.by_map
                    .extend(earlier.extract_if(.., |_, (name, _)| *name == interface));
                continue;
            };
            let reader = match earlier.remove(&id) {
                Some((_, reader)) => Ok(reader),
                None => FrameReader::open(&interface, self.bpffs, skips_old),
            };
            match reader {
                Ok(reader) => drop(self.by_map.insert(id, (Arc::clone(&interface), reader))),
                Err(error) => drop(notes.insert(format_error_chain(&error))),
            }
            let tc_mode = attachment
                .mode
                .filter(|it| matches!(it, Mode::Tcx | Mode::Clsact));
            for program in tc_mode
                .iter()
                .flat_map(|it| foreign_ahead(&interface, self.bpffs, *it))
            {
                notes.insert(format!(
                    "{program} runs first on {interface}, and may hide frames"
                ));
            }
        }
        let gone = earlier
            .values()
            .map(|(name, _)| format!("{name} is not followed any more"));
        let new_notes = gone.chain(notes.difference(&self.notes).cloned()).collect();
        self.notes = notes;
        Ok(new_notes)
    }

    fn interfaces(&self) -> String {
        let names: Vec<&str> = self.by_map.values().map(|(name, _)| &**name).collect();
        names.join(", ")
    }
}

/// Prints the frames that the maps have with `--recent`, and otherwise follows new ones until SIGTERM or
/// SIGINT arrives or the output is closed.
pub(super) async fn run(args: &EventsArgs, printer: &mut Printer<'_, '_>) -> anyhow::Result<()> {
    let bpffs = &args.bpffs.bpffs;
    let mut stop = pin!(signals::termination_or_stdout_closed()?);
    let mut readers = Readers {
        bpffs,
        by_map: BTreeMap::new(),
        notes: BTreeSet::new(),
    };
    for note in readers.scan(!args.recent)? {
        print_to_stderr(&note);
    }
    anyhow::ensure!(
        !readers.by_map.is_empty(),
        "no program in {} records frames; start the agent, run `neighsteer attach INTERFACE`, or \
         correct --bpffs",
        bpffs.display()
    );
    let mut followed = String::new();
    let boot_ms = Timestamp::now().as_millisecond() - (read::now_ns() / 1_000_000).cast_signed();
    let is_wanted =
        |(_, event): &(u64, Event)| args.address.is_none_or(|it| it.is_in(&event.bytes));
    let mut scanned_at = Instant::now();
    let mut all_missed = 0;
    let mut is_last = args.recent;
    loop {
        let interfaces = readers.interfaces();
        if !args.recent && interfaces != followed && !interfaces.is_empty() {
            print_to_stderr(&format!("following {interfaces}"));
        }
        followed = interfaces;
        let mut events = Vec::new();
        for (interface, reader) in readers.by_map.values_mut() {
            let mut batch = reader.read()?;
            all_missed += batch.missed;
            for (number, mut event) in batch.frames.into_iter().filter(is_wanted) {
                event.lost = mem::take(&mut batch.missed).try_into().unwrap_or(u32::MAX);
                let at_ms = boot_ms + (event.at_ns / 1_000_000).cast_signed();
                events.push(LoggedEvent {
                    number,
                    ..LoggedEvent::from_frame(&event, interface, at_ms)
                });
            }
            if batch.missed > 0 {
                print_to_stderr(&format!("frames missed on {interface}: {}", batch.missed));
            }
        }
        // The sort is stable, and a CPU's clock never goes back.
        events.sort_by_key(|event| event.at_ms);
        for event in &events {
            printer.print(event, event, args.recent)?;
        }
        printer.flush()?;
        if is_last {
            break;
        }
        if scanned_at.elapsed() >= RESCAN_INTERVAL {
            for note in readers.scan(/* skips_old */ false)? {
                print_to_stderr(&note);
            }
            scanned_at = Instant::now();
        }
        // One more reading follows a signal, so that the frames before it are printed.
        is_last = timeout(POLL_INTERVAL, &mut stop).await.is_ok();
    }
    if all_missed > 0 {
        print_to_stderr(&format!(
            "frames missed in all, because they came too fast: {all_missed}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;

    #[test]
    fn address_selects_frames_from_to_and_about_it() {
        let arp_reply = "0242ac12000f52540012345608060001080006040002\
            525400999999ac1200010242ac12000fac120003";
        let advertisement = "0242ac12000f52540012345686dd6000000000183aff\
            fe800000000000000000000000000001fd000018000000000000000000000003\
            8800000060000000fd000018000000000000000000000009";
        for (frame, wanted, unwanted) in [
            (
                arp_reply,
                "172.18.0.1 172.18.0.3 02:42:AC:12:00:0F 52:54:00:99:99:99",
                "172.18.0.15",
            ),
            (
                advertisement,
                "fe80::1 fd00:18::3 fd00:18::9 52:54:00:12:34:56",
                "fd00:18::1",
            ),
        ] {
            let frame = HEXLOWER.decode(frame.as_bytes()).unwrap();
            let is_in = |text: &str| text.parse::<Address>().unwrap().is_in(&frame);
            assert!(wanted.split(' ').all(is_in), "{wanted}");
            assert!(
                !is_in(unwanted) && !is_in("52:54:00:00:00:01"),
                "{unwanted}"
            );
        }
    }
}
