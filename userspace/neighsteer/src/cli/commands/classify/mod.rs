//! `neighsteer classify`: one verdict for each frame of a capture.

#[cfg(test)]
mod tests;

use std::{
    io::{self, Read},
    path::PathBuf,
};

use anyhow::Context as _;
use neighsteer_common::{Bytes, Policy, Verdict, classify};
use serde::Serialize;

use crate::cli::{
    args::policy::PolicyArgs,
    capture::read::{self, Capture, CaptureError},
    output::{Finding, Output, terminal::say},
};

/// The flags of `neighsteer classify`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tcpdump -i eth0 -w - 'arp or icmp6' | neighsteer classify --bridge-mac 02:42:ac:12:00:03
  neighsteer classify --bridge-mac 02:42:ac:12:00:03 --vlan 5 --output json node.pcapng
  echo ffffffffffff0242ac1200630806 | neighsteer classify")]
pub(crate) struct ClassifyArgs {
    /// The capture. `-` is the standard input [default: -]
    file: Option<PathBuf>,
    #[command(flatten)]
    policy: PolicyArgs,
}

/// What the classifier says of a frame.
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

/// A frame's line of JSON.
#[derive(Serialize)]
struct Line {
    index: u64,
    #[serde(flatten)]
    classified: Classified,
    /// Bytes on the wire.
    length: usize,
    /// Bytes in the capture. The verdict is about these.
    captured: usize,
}

/// Prints a verdict for each frame; [`Finding::Found`] where a frame cannot be read.
pub(crate) fn run(args: &ClassifyArgs, output: &mut Output<'_>) -> anyhow::Result<Finding> {
    let input = read::open(args.file.as_deref())?;
    let (_, unread) = print_all(args.policy.policy().as_ref(), input, output)?;
    if let Some(unread) = &unread {
        say(&format!("error: {unread}"));
    }
    Ok(Finding::if_any(unread.is_some()))
}

/// Prints a line for each frame that can be read, as soon as it is read. Returns the number of frames, and what
/// is wrong with the others.
fn print_all(
    policy: Option<&Policy>,
    input: impl Read,
    output: &mut Output<'_>,
) -> anyhow::Result<(u64, Option<String>)> {
    let (mut index, mut unread, mut first) = (0, 0, None);
    let mut capture = Capture::new(input)?;
    loop {
        let frame = match capture.next_frame() {
            Ok(None) => break,
            Ok(Some(frame)) => frame,
            Err(CaptureError::Frame(problem)) => {
                index += 1;
                unread += 1;
                first.get_or_insert((index, problem));
                continue;
            }
            Err(error) => {
                return Err(error).with_context(|| format!("stopped after {index} frames"));
            }
        };
        index += 1;
        let verdict = classify(&Bytes::from(frame.bytes), policy);
        let line = Line {
            index,
            classified: verdict.into(),
            length: frame.length,
            captured: frame.bytes.len(),
        };
        let printed = output.record(&line, |output| print(&line, verdict, output));
        printed.context("cannot write the verdicts")?;
    }
    let unread = first.map(|(first, problem)| {
        format!(
            "{unread} of {index} frames cannot be read, the first of them frame {first}: {problem}"
        )
    });
    Ok((index, unread))
}

fn print(line: &Line, verdict: Verdict, output: &mut Output<'_>) -> io::Result<()> {
    let (index, kind, decision) = (line.index, verdict.kind, verdict.decision);
    let mut notes = match verdict.notes.is_empty() {
        true => "-".to_owned(),
        false => verdict.notes.to_string(),
    };
    if line.captured < line.length {
        notes += &format!("  ({} of {} bytes captured)", line.captured, line.length);
    }
    writeln!(output, "{index:>6}  {kind:<22}  {decision:<9}  {notes}")
}
