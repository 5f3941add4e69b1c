//! Reads counters, neighbour statistics and attachment state from the objects pinned in bpffs.

use std::{
    cmp::Reverse,
    net::{IpAddr, Ipv6Addr},
    path::Path,
    time::Duration,
};

use aya::{
    Pod,
    maps::{HashMap, IterableMap, Map, MapData, MapError, PerCpuHashMap, PerCpuValues},
    programs::{TcAttachType, links::LinkType},
};
use neighsteer_common::{
    abi::{
        self, CheckCounts, CheckKey, CounterKey, CounterValue, Direction, NeighbourCounts,
        NeighbourKey, RequestCounts, RequestKey,
    },
    check::Check,
    ids::Mac,
    verdict::{Decision, Kind},
};
use nix::{
    net::if_::if_nametoindex,
    time::{ClockId, clock_gettime},
};
use serde::{Serialize, Serializer};

use super::{
    error::{DatapathError, cannot, cannot_list},
    hook::Mode,
    links, load,
    netlink::{self, filter},
    owners::{self, PinDirectory},
    pins::{self, Pins},
};

/// One counter, summed over the CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Counter {
    /// Index of the interface that received or sent the frames.
    pub interface_index: u32,
    /// Whether the frames entered or left the node.
    #[serde(serialize_with = "as_text")]
    pub direction: Direction,
    /// The ARP or NDP message type.
    #[serde(serialize_with = "as_text")]
    pub kind: Kind,
    /// What the flow table does with the frames.
    #[serde(serialize_with = "as_text")]
    pub decision: Decision,
    /// Number of frames.
    pub packets: u64,
    /// Total bytes, including Ethernet headers.
    pub bytes: u64,
    /// When the last frame was seen, in ns since boot (excluding suspend), at kernel tick
    /// resolution.
    pub last_seen_ns: u64,
}

/// How many frames failed one check, summed over the CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CheckCounter {
    /// Index of the interface that received or sent the frames.
    pub interface_index: u32,
    /// Whether the frames entered or left the node.
    #[serde(serialize_with = "as_text")]
    pub direction: Direction,
    /// The check that the frames failed.
    #[serde(serialize_with = "as_text")]
    pub check: Check,
    /// Whether every receiver must discard such frames.
    pub invalid: bool,
    /// Number of frames.
    pub packets: u64,
}

/// The counts of failed checks on one interface.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Checks {
    /// One counter for each check that a frame has failed, sorted by interface index, direction and
    /// check.
    pub failed: Vec<CheckCounter>,
    /// Number of invalid frames that the program has dropped.
    pub dropped: u64,
}

fn as_text<S: Serializer>(value: &impl ToString, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&value.to_string())
}

/// Reads an interface's counters, sorted by interface index, direction, kind and decision. Includes
/// counters left by a previous interface with the same name.
///
/// # Errors
/// If nothing is attached, or its map cannot be read.
pub fn counters(interface: &str, bpffs: &Path) -> Result<Vec<Counter>, DatapathError> {
    let entries = read_map_entries(interface, bpffs, abi::COUNTERS)?;
    let mut counters: Vec<Counter> = entries
        .iter()
        .filter_map(|(key, values)| sum_over_cpus(*key, values))
        .collect();
    counters.sort_by_key(|counter| {
        (
            counter.interface_index,
            counter.direction,
            counter.kind,
            counter.decision,
        )
    });
    Ok(counters)
}

/// Sums a counter across CPUs. Returns `None` if the key contains an unknown value from a newer
/// version.
fn sum_over_cpus(key: CounterKey, values: &[CounterValue]) -> Option<Counter> {
    Some(Counter {
        interface_index: key.interface_index,
        direction: Direction::from_number(key.direction)?,
        kind: Kind::from_number(key.kind)?,
        decision: Decision::from_number(key.decision)?,
        packets: values.iter().map(|value| value.packets).sum(),
        bytes: values.iter().map(|value| value.bytes).sum(),
        last_seen_ns: values
            .iter()
            .map(|value| value.last_seen_ns)
            .max()
            .unwrap_or(0),
    })
}

/// Reads the per-check failure counts for an interface.
///
/// # Errors
/// If nothing is attached, or its map cannot be read.
pub fn checks(interface: &str, bpffs: &Path) -> Result<Checks, DatapathError> {
    let mut failed = Vec::new();
    let mut dropped = 0;
    for (key, values) in read_map_entries::<CheckKey, CheckCounts>(interface, bpffs, abi::CHECKS)? {
        // Skip unknown directions written by a newer version.
        let Some(direction) = Direction::from_number(key.direction) else {
            continue;
        };
        let mut sum = CheckCounts::default();
        for value in values.iter() {
            sum.add(value);
        }
        dropped += sum.dropped;
        let counters = Check::ALL.map(|check| CheckCounter {
            interface_index: key.interface_index,
            direction,
            check,
            invalid: check.failure_invalidates_frame(),
            packets: sum.failed(check),
        });
        failed.extend(counters.into_iter().filter(|counter| counter.packets > 0));
    }
    // The sort is stable, so the checks of one key keep their order.
    failed.sort_by_key(|counter| (counter.interface_index, counter.direction));
    Ok(Checks { failed, dropped })
}

/// An IP-to-MAC binding claimed by ARP or NDP frames, with its frame counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Sender {
    /// Whether the sender's frames entered or left the node.
    #[serde(serialize_with = "as_text")]
    pub direction: Direction,
    /// The VLAN ID, 0 for none.
    pub vlan: u16,
    /// The sender's IP address; unspecified if the sender has none yet.
    pub address: IpAddr,
    /// The MAC address that the frames claim for `address`.
    pub mac: Mac,
    /// Whether the frames' Ethernet source differs from `mac`, as with VRRP or proxy ARP.
    pub is_proxied: bool,
    /// Number of ARP requests (including probes), NS and RS.
    pub asked: u64,
    /// Number of unicast ARP replies, NAs and RAs.
    pub answered: u64,
    /// Number of gratuitous ARP frames, and of broadcast or multicast ARP replies, NAs and RAs.
    pub announced: u64,
    /// When the sender was first seen, comparable with [`now_ns`].
    pub first_seen_ns: u64,
    /// When the sender was last seen, comparable with [`now_ns`].
    pub last_seen_ns: u64,
    /// When the last unicast ARP reply, NA or RA was seen, comparable with [`now_ns`]. Zero if
    /// there was none.
    pub last_answer_ns: u64,
}

impl Sender {
    /// Frame counts, as `[requests, unicast replies, announcements]`.
    #[must_use]
    pub const fn frames_by_role(&self) -> [u64; 3] {
        [self.asked, self.answered, self.announced]
    }
}

/// Lists the senders of valid ARP and NDP frames on an interface, in arbitrary order. These are at
/// most the [`abi::NEIGHBOURS_MAX_ENTRIES`] most recently seen, and an eviction during the read can
/// cause duplicates.
///
/// # Errors
/// If nothing is attached, or its map cannot be read.
pub fn senders(interface: &str, bpffs: &Path) -> Result<Vec<Sender>, DatapathError> {
    let entries: Vec<(NeighbourKey, _)> = read_most_recent(
        interface,
        bpffs,
        abi::NEIGHBOURS,
        abi::NEIGHBOURS_MAX_ENTRIES,
        |counts: &NeighbourCounts| counts.last_seen_ns,
    )?;
    // The map outlives an interface that is recreated under the same name.
    let index = if_nametoindex(interface).unwrap_or_default();
    let entries = entries
        .into_iter()
        .filter(|(key, _)| key.interface_index == index);
    let senders = entries.filter_map(|(key, counts)| {
        Some(Sender {
            direction: Direction::from_number(key.direction)?,
            vlan: key.vlan,
            address: Ipv6Addr::from(key.address).to_canonical(),
            mac: Mac(key.mac),
            is_proxied: key.proxied != 0,
            asked: counts.asked,
            answered: counts.answered,
            announced: counts.announced,
            first_seen_ns: counts.first_seen_ns,
            last_seen_ns: counts.last_seen_ns,
            last_answer_ns: counts.last_answer_ns,
        })
    });
    Ok(senders.collect())
}

/// The ARP requests or NS that this node has sent for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentRequests {
    /// The VLAN ID, 0 for none.
    pub vlan: u16,
    /// The requested address.
    pub address: IpAddr,
    /// Number of requests sent.
    pub requests: u64,
    /// When the last request was sent, comparable with [`now_ns`].
    pub last_seen_ns: u64,
}

/// Lists the last [`abi::REQUESTS_MAX_ENTRIES`] addresses that the bridge MAC tried to resolve on
/// an interface, in arbitrary order. Always empty with XDP, which does not see egress traffic.
///
/// # Errors
/// If nothing is attached, the attached program predates this map, or the map cannot be read.
pub fn sent_requests(interface: &str, bpffs: &Path) -> Result<Vec<SentRequests>, DatapathError> {
    let entries: Vec<(RequestKey, _)> = read_most_recent(
        interface,
        bpffs,
        abi::REQUESTS,
        abi::REQUESTS_MAX_ENTRIES,
        |counts: &RequestCounts| counts.last_seen_ns,
    )?;
    let index = if_nametoindex(interface).unwrap_or_default();
    // Filter by index for the same reason as in `senders`.
    let entries = entries
        .into_iter()
        .filter(|(key, _)| key.interface_index == index);
    let requested = entries.map(|(key, counts)| SentRequests {
        vlan: key.vlan,
        address: Ipv6Addr::from(key.target).to_canonical(),
        requests: counts.requests,
        last_seen_ns: counts.last_seen_ns,
    });
    Ok(requested.collect())
}

/// Reads the `limit` most recently seen entries of a pinned LRU map. The limit keeps the callers'
/// work the same on a server with many CPUs, whose maps are larger.
fn read_most_recent<K: Pod, V: Pod>(
    interface: &str,
    bpffs: &Path,
    name: &'static str,
    limit: usize,
    last_seen_ns: impl Fn(&V) -> u64,
) -> Result<Vec<(K, V)>, DatapathError> {
    let map: HashMap<_, K, V> = open(interface, bpffs, name, TryFrom::try_from)?;
    let size = IterableMap::map(&map)
        .info()
        .map_or(limit, |info| info.max_entries() as usize);
    // If an entry is evicted during the read, the kernel restarts the iteration. `take` bounds
    // that.
    let mut entries: Vec<_> = map.iter().take(2 * size).flatten().collect();
    if size > limit && entries.len() > limit {
        entries.select_nth_unstable_by_key(limit, |(_, value)| Reverse(last_seen_ns(value)));
        entries.truncate(limit);
    }
    Ok(entries)
}

/// Reads all entries from a pinned per-CPU hash map.
fn read_map_entries<K: Pod, V: Pod>(
    interface: &str,
    bpffs: &Path,
    name: &'static str,
) -> Result<Vec<(K, PerCpuValues<V>)>, DatapathError> {
    open(interface, bpffs, name, |map| {
        PerCpuHashMap::<_, K, V>::try_from(map)?.iter().collect()
    })
}

/// Opens a pinned map of an interface, and converts it with `convert`.
pub(crate) fn open<T>(
    interface: &str,
    bpffs: &Path,
    name: &'static str,
    convert: impl FnOnce(Map) -> Result<T, MapError>,
) -> Result<T, DatapathError> {
    crate::requirements::check_capabilities()?;
    let path = Pins::new(bpffs, interface).map(name);
    let action = format!("read the map {}", path.display());
    if !path.try_exists().map_err(cannot(&action))? {
        let interface = interface.to_owned();
        return Err(DatapathError::NotAttached { interface, path });
    }
    load::check_map_matches_embedded_object(name, &path)?;
    MapData::from_pin(path)
        .and_then(Map::from_map_data)
        .and_then(convert)
        .map_err(cannot(&action))
}

/// Reads the clock used by the eBPF programs, in ns since boot, excluding time spent suspended.
/// Before Linux 5.11 they read the precise clock, which is a few milliseconds ahead of this one.
#[must_use]
pub fn now_ns() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE).map_or(Duration::ZERO, Duration::from);
    u64::try_from(now.as_nanos()).unwrap_or(0)
}

/// Whether the kernel still has the attachment that an interface's pins describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The program is attached to the interface that the pins are named after.
    Attached,
    /// The interface that the pins are named after is gone, or does not run the program.
    Stale,
}

/// The attachment that the pins of one interface describe.
#[derive(Clone, Debug, Serialize)]
pub struct Attachment {
    /// The interface that the pins are named after. It may be gone or renamed.
    pub interface: String,
    /// Whether the program is still attached to `interface`.
    pub state: State,
    /// How the program runs; `None` if `state` is `Stale`, even if it runs on a renamed interface.
    pub mode: Option<Mode>,
    /// The program's ID; `None` if `state` is `Stale`.
    pub program_id: Option<u32>,
    /// The interface's current name, if it was renamed after attaching.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renamed: Option<String>,
}

/// The pinned attachments of our ABI version, sorted by interface. Skips a directory that has
/// neither a program nor a link, or has a temporary name during a rename.
///
/// # Errors
/// If the pins cannot be listed.
pub fn attachments(bpffs: &Path) -> Result<Vec<Attachment>, DatapathError> {
    let mut directories =
        owners::list_directories(bpffs, &pins::current_version()).map_err(cannot_list(bpffs))?;
    directories.retain(|entry| !entry.is_temporary);
    if !directories.is_empty() {
        crate::requirements::check_capabilities()?;
    }
    directories.retain(|entry| {
        entry.pins.program().exists() || entry.pins.link(TcAttachType::Ingress).exists()
    });
    let attachments = directories.into_iter().map(|entry| {
        let running_program = running_program(&entry);
        Attachment {
            state: match running_program {
                Some(_) => State::Attached,
                None => State::Stale,
            },
            mode: running_program.map(|program| program.mode),
            program_id: running_program.map(|program| program.id),
            renamed: entry
                .attached_to
                .filter(|attached_to| *attached_to != entry.name),
            interface: entry.name,
        }
    });
    Ok(attachments.collect())
}

#[derive(Clone, Copy)]
struct RunningProgram {
    mode: Mode,
    id: u32,
}

/// The mode and ID of our program on the interface that a directory is named after; `None` if it
/// does not run there.
fn running_program(directory: &PinDirectory) -> Option<RunningProgram> {
    let interface_index = if_nametoindex(&*directory.name).ok()?;
    if let Some(link) = links::open_ingress(&directory.pins)
        && link.is_attached_to(interface_index)
    {
        let mode = match link.link_type? {
            LinkType::Tcx => Mode::Tcx,
            _ => {
                let (mode, _program_ids) = netlink::xdp(interface_index).ok().flatten()?;
                mode
            }
        };
        return Some(RunningProgram {
            mode,
            id: link.program_id,
        });
    }
    let program_id = filter::program_id(interface_index, TcAttachType::Ingress);
    Some(RunningProgram {
        mode: Mode::Clsact,
        id: program_id.ok().flatten()?,
    })
}
