//! What text files add: the log of ovs-vswitchd, and the flows of a bridge.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read},
};

use memchr::memmem::Finder;
use neighsteer_openflow::Flow;
use neighsteer_ovn::plan::is_steering;

use crate::text::Text;

/// A longer line is searched in pieces.
const MAX_LINE_BYTES: u64 = 1 << 20;
/// The most hosts of one journal: twice the nodes that Kubernetes supports.
const MAX_HOSTS: usize = 10_000;
const OVER_LIMIT: &str = "over 4096 resubmit actions on bridge";

/// The lines about the resubmit limit that one host has in one file.
#[derive(Default)]
pub(crate) struct Logged {
    /// The lines about an ARP or NDP frame.
    pub(crate) neighbour: usize,
    /// The lines about any other frame.
    pub(crate) other: usize,
    /// The time of the last line, as the log has it.
    pub(crate) last: Text,
}

/// Calls `take` with each line that contains `text`.
fn each_line_with(file: impl Read, text: &str, mut take: impl FnMut(&str)) -> io::Result<()> {
    let mut file = BufReader::new(file);
    let finder = Finder::new(text);
    let mut line = Vec::new();
    while file
        .by_ref()
        .take(MAX_LINE_BYTES)
        .read_until(b'\n', &mut line)?
        > 0
    {
        // UTF-16 without a byte order mark.
        if line.iter().take(4).any(|byte| *byte == 0) {
            line.retain(|byte| *byte != 0);
        }
        if finder.find(&line).is_some() {
            take(&String::from_utf8_lossy(&line));
        }
        line.clear();
    }
    Ok(())
}

/// Adds the lines about the resubmit limit to `hosts`. Only a journal names the host.
pub(super) fn read_log(
    file: impl Read,
    hosts: &mut BTreeMap<Option<Text>, Logged>,
) -> io::Result<()> {
    each_line_with(file, OVER_LIMIT, |line| {
        let journal = line.split_once(" ovs-vswitchd[");
        let (time, host) = match journal.and_then(|(start, _)| start.rsplit_once(' ')) {
            Some((time, host)) => (time, Some(Text::new(host))),
            None => (line.split_once('|').map_or("", |(time, _)| time), None),
        };
        let host =
            host.filter(|host| hosts.len() < MAX_HOSTS || hosts.contains_key(&Some(host.clone())));
        let logged = hosts.entry(host).or_default();
        let frame = line.split_once("while processing ").unwrap_or_default().1;
        let is_neighbour = |field| {
            matches!(
                field,
                "arp" | "icmp_type=133" | "icmp_type=134" | "icmp_type=135" | "icmp_type=136"
            )
        };
        if frame.trim_end().split(',').any(is_neighbour) {
            logged.neighbour += 1;
        } else {
            logged.other += 1;
        }
        logged.last = Text::new(time.trim());
    })
}

/// Whether a dump of a bridge's flows has a steering flow; `None` if it has no flow, as after an error of `ovs-ofctl`.
pub(super) fn is_steered(dump: impl Read) -> io::Result<Option<bool>> {
    let mut is_steered = None;
    each_line_with(dump, "actions=", |line| {
        let flow = line.trim().parse::<Flow>().ok();
        is_steered = is_steered.max(flow.map(|flow| is_steering(&flow)));
    })?;
    Ok(is_steered)
}

/// Whether a Node object is that of a Windows node, which runs no OVN.
pub(super) fn is_windows_node(object: impl Read) -> bool {
    let mut is_windows = false;
    each_line_with(object, "kubernetes.io/os: windows", |_| is_windows = true).ok();
    is_windows
}
