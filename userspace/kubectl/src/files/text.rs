//! Scans text files line by line: ovs-vswitchd logs for resubmit limit errors, flow dumps for
//! steering flows, and Node objects for the OS label.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read},
};

use memchr::memmem::Finder;
use neighsteer_common::plain_file::text::NotText;
use neighsteer_contract::text::Text;
use neighsteer_openflow::flow::Flow;
use neighsteer_ovn::steering::plan::is_steering;

/// Lines longer than this are searched in chunks.
const MAX_LINE_BYTES: u64 = 1 << 20;
/// Maximum number of hosts tracked per journal. This is twice the node count Kubernetes supports.
const MAX_HOSTS: usize = 10_000;
const RESUBMIT_LIMIT_MESSAGE: &str = "over 4096 resubmit actions on bridge";

/// Summary of the resubmit limit messages logged by one host in one file.
#[derive(Default)]
pub(crate) struct LogSummary {
    /// Number of messages about ARP or NDP frames.
    pub(crate) arp_ndp_lines: usize,
    /// Number of messages about other frames.
    pub(crate) other_lines: usize,
    /// Timestamp of the last message, exactly as it appears in the log.
    pub(crate) last_timestamp: Text,
}

/// Returns `true` if the start of a file has a NUL between other bytes. Text may have NULs at its
/// ends: log rotation leaves them at the start, and an interrupted copy at the end.
pub(super) fn is_binary(head: &[u8]) -> bool {
    let mut pieces = head
        .split(|byte| *byte == 0)
        .filter(|piece| !piece.is_empty());
    pieces.nth(1).is_some()
}

/// Returns `true` if a search has failed with [`NotText`].
pub(super) fn is_not_text(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<NotText>())
}

/// Calls `on_line` with each line that contains `text`.
///
/// # Errors
/// [`NotText`] if a line has `text` with NULs between its characters, as in UTF-16 without a byte
/// order mark. Skipping that line could give an all-clear.
fn each_line_with(file: impl Read, text: &str, mut on_line: impl FnMut(&str)) -> io::Result<()> {
    let mut file = BufReader::new(file);
    let finder = Finder::new(text);
    let mut line = Vec::new();
    while file
        .by_ref()
        .take(MAX_LINE_BYTES)
        .read_until(b'\n', &mut line)?
        > 0
    {
        if finder.find(&line).is_some() {
            // Log rotation can leave NULs in front of a line.
            on_line(String::from_utf8_lossy(&line).trim_start_matches('\0'));
        } else if line.contains(&0) {
            line.retain(|byte| *byte != 0);
            if finder.find(&line).is_some() {
                return Err(NotText.into());
            }
        }
        line.clear();
    }
    Ok(())
}

/// Tallies resubmit limit messages in `hosts`. Only journal lines include a hostname.
pub(super) fn tally_log_messages(
    file: impl Read,
    hosts: &mut BTreeMap<Option<Text>, LogSummary>,
) -> io::Result<()> {
    each_line_with(file, RESUBMIT_LIMIT_MESSAGE, |line| {
        // The journal writes `TIME HOST ovs-vswitchd[PID]: ...`, and the log file `TIME|...`.
        let journal = line.split_once(" ovs-vswitchd[");
        let (time, host) = match journal.and_then(|(start, _)| start.rsplit_once(' ')) {
            Some((time, host)) => (time, Some(Text::new(host))),
            None => (line.split_once('|').map_or("", |(time, _)| time), None),
        };
        // Beyond the limit, messages from new hosts are counted without a hostname.
        let host =
            host.filter(|host| hosts.len() < MAX_HOSTS || hosts.contains_key(&Some(host.clone())));
        let summary = hosts.entry(host).or_default();
        let (_, frame) = line.split_once("while processing ").unwrap_or_default();
        // ICMPv6 types 133 to 136 are router and neighbour solicitations and advertisements.
        let is_arp_or_ndp = |field| {
            matches!(
                field,
                "arp" | "icmp_type=133" | "icmp_type=134" | "icmp_type=135" | "icmp_type=136"
            )
        };
        if frame.trim_end().split(',').any(is_arp_or_ndp) {
            summary.arp_ndp_lines += 1;
        } else {
            summary.other_lines += 1;
        }
        summary.last_timestamp = Text::new(time.trim());
    })
}

/// Checks whether a flow dump contains a steering flow. Returns `None` if it contains no flows at
/// all, for example because `ovs-ofctl` failed.
pub(super) fn is_steered(dump: impl Read) -> io::Result<Option<bool>> {
    let mut is_steered = None;
    each_line_with(dump, "actions=", |line| {
        if let Ok(flow) = line.trim().parse::<Flow>() {
            is_steered = Some(is_steering(&flow) || is_steered == Some(true));
        }
    })?;
    Ok(is_steered)
}

/// Returns `true` if the object describes a Windows node. These don't run OVN.
pub(super) fn is_windows_node(object: impl Read) -> bool {
    let mut is_windows = false;
    // After a read error, go by the lines read so far.
    each_line_with(object, "kubernetes.io/os: windows", |_| is_windows = true).ok();
    is_windows
}
