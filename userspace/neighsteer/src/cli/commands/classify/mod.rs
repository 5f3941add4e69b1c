//! Implements `neighsteer classify`, which reads a packet capture and prints the classifier's
//! verdict for each frame.

pub(super) mod addresses;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tool_tests;

use std::{
    io::{self, Read},
    path::PathBuf,
};

use anyhow::Context as _;
use neighsteer_common::{
    classify::classify,
    frame::Bytes,
    ids::Mac,
    policy::Policy,
    verdict::{Notes, Verdict},
};
use serde::Serialize;

use self::addresses::Addresses;
use crate::cli::{
    args::policy::PolicyArgs,
    capture::read::{self, Capture, CaptureError, CapturedFrame},
    output::{Finding, print::Output, terminal::print_to_stderr},
};

/// Size in bytes of the longest fixed NDP header (Redirect).
const MAX_NDP_HEADER: usize = 40;

/// The flags of `neighsteer classify`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Reads pcap and pcapng, also with gzip; the hex dumps of tcpdump -xx, Wireshark, xxd, hexdump -C \
and od -tx1; and one frame in hex on each line. Frames that were captured on `any` have no \
destination MAC, so they get no decision.

Examples:
  tcpdump -i eth0 -Uw - 'arp or icmp6' | neighsteer classify --bridge-mac 02:42:ac:12:00:03
  neighsteer classify --bridge-mac 02:42:ac:12:00:03 --vlan 5 --output json node.pcapng
  echo ffffffffffff0242ac1200630806 | neighsteer classify")]
pub(crate) struct ClassifyArgs {
    /// The capture. `-` is the standard input [default: -]
    file: Option<PathBuf>,
    #[command(flatten)]
    policy: PolicyArgs,
}

/// A classifier verdict in printable form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Classified {
    pub(crate) kind: &'static str,
    pub(crate) decision: &'static str,
    pub(crate) notes: Vec<&'static str>,
}

impl From<Verdict> for Classified {
    fn from(verdict: Verdict) -> Self {
        Self {
            kind: verdict.kind.name(),
            decision: verdict.decision.name(),
            notes: verdict.notes.names().collect(),
        }
    }
}

/// The output of `classify` for one frame.
#[derive(Serialize)]
struct Line {
    index: u64,
    #[serde(flatten)]
    classified: Classified,
    /// The frame's length on the wire, in bytes.
    length: usize,
    /// How many bytes were captured. Only these are classified.
    captured: usize,
    /// The capture time as an RFC 3339 UTC timestamp, or `None` for input without timestamps, such
    /// as a hex dump.
    time: Option<String>,
    source: Option<Mac>,
    destination: Option<Mac>,
    #[serde(flatten)]
    addresses: Addresses,
}

/// Prints a verdict for each frame. Returns [`Finding::Found`] if any frame was unreadable.
pub(crate) fn run(args: &ClassifyArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let input = read::open(args.file.as_deref())?;
    let summary = print_all(args.policy.policy().as_ref(), input, output)
        .map_err(|error| read::name_file(error, args.file.as_deref()))?;
    anyhow::ensure!(
        summary.frames > 0,
        "no frame was read: the input has no hex dump and no captured frame"
    );
    if let Some(error) = &summary.error {
        print_to_stderr(&format!("error: {error}"));
    }
    Ok(Finding::found_if(summary.error.is_some()))
}

/// The result of reading a whole capture.
#[derive(Debug, PartialEq, Eq)]
struct Summary {
    /// The number of frames, including unreadable ones.
    frames: u64,
    /// An error message, if any frames were unreadable.
    error: Option<String>,
}

/// Prints each frame as soon as it is read.
fn print_all(
    policy: Option<&Policy>,
    input: impl Read,
    output: &mut Output<'_>,
) -> anyhow::Result<Summary> {
    let mut index = 0;
    let mut unreadable = 0;
    let mut first_failure = None;
    let mut capture = Capture::new(input)?;
    loop {
        let frame = match capture.next_frame() {
            Ok(None) => break,
            Ok(Some(frame)) => frame,
            Err(CaptureError::Frame(problem)) => {
                index += 1;
                unreadable += 1;
                if first_failure.is_none() {
                    first_failure = Some((index, problem));
                }
                continue;
            }
            Err(error) if index == 0 => return Err(error.into()),
            Err(error) => {
                return Err(error).with_context(|| format!("stopped after frame {index}"));
            }
        };
        index += 1;
        let verdict = verdict(&frame, policy);
        let line = Line {
            index,
            classified: verdict.into(),
            length: frame.length,
            captured: frame.bytes.len(),
            time: frame.time.map(|time| format!("{time:.6}")),
            source: frame.source,
            destination: frame.destination,
            addresses: Addresses::from_frame(&frame.bytes),
        };
        // Omit the node name, since the capture could have been taken anywhere.
        output
            .record_with_node_field(None, &line, |output| {
                print(&line, verdict, frame.is_cut, output)
            })
            .context("cannot write the verdicts")?;
    }

    let error_message = first_failure.map(|(first, problem)| {
        format!(
            "{unreadable} of {index} frames cannot be read, starting with frame {first}: {problem}"
        )
    });
    Ok(Summary {
        frames: index,
        error: error_message,
    })
}

/// Classifies a frame, suppressing notes that are only artefacts of truncation or a cooked header.
/// Cooked frames (captured on `any`) ignore `policy` and are left undecided.
pub(super) fn verdict(frame: &CapturedFrame, policy: Option<&Policy>) -> Verdict {
    let policy = if frame.is_cooked { None } else { policy };
    let mut verdict = classify(&Bytes::from(&*frame.bytes), policy);
    if frame.is_cooked && frame.source.is_none() {
        remove_notes(&mut verdict, Notes::ODD_SENDER | Notes::SENDER_MAC_DIFFERS);
    }
    if frame.is_cut && verdict.notes.contains(Notes::TOO_SHORT) {
        // Pad the frame and classify it again. If it is still too short, the frame itself is at
        // fault rather than the capture.
        let missing = match frame.length.saturating_sub(frame.bytes.len()) {
            // The capture does not record the original length.
            0 => MAX_NDP_HEADER,
            missing => missing.min(MAX_NDP_HEADER),
        };
        let padded = [&*frame.bytes, &vec![0; missing]].concat();
        let notes = classify(&Bytes::from(&*padded), None).notes;
        if !notes.contains(Notes::TOO_SHORT) {
            remove_notes(&mut verdict, Notes::TOO_SHORT);
        }
    }
    verdict
}

fn remove_notes(verdict: &mut Verdict, notes: Notes) {
    verdict.notes.0 &= !notes.0;
}

fn print(
    line: &Line,
    verdict: Verdict,
    is_truncated: bool,
    output: &mut Output<'_>,
) -> io::Result<()> {
    let index = line.index;
    let kind = verdict.kind;
    let decision = verdict.decision;
    let notes = if verdict.notes.is_empty() {
        "-".to_owned()
    } else {
        verdict.notes.to_string()
    };
    let mut details = vec![notes];
    if let Some(time) = &line.time {
        details.push(time.clone());
    }
    if let Some(source) = line.source {
        details.push(match line.destination {
            Some(destination) => format!("{source} > {destination}"),
            None => format!("{source} > ?"),
        });
    }
    if !line.addresses.is_empty() {
        details.push(line.addresses.to_string());
    }
    let captured = line.captured;
    let length = line.length;
    if captured < length {
        details.push(format!("({captured} of {length} bytes captured)"));
    } else if is_truncated {
        details.push(format!("(only {captured} bytes captured)"));
    }
    let details = details.join("  ");
    writeln!(output, "{index:>6}  {kind:<22}  {decision:<9}  {details}")
}
