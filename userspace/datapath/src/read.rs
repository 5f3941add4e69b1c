//! Reads counters and attachments back.

use std::{
    net::{IpAddr, Ipv6Addr},
    path::Path,
    time::Duration,
};

use aya::{
    Pod,
    maps::{Array, HashMap, Map, MapData, MapError, PerCpuHashMap, PerCpuValues},
    programs::{TcAttachType, links::LinkType},
};
use neighsteer_common::{
    Check, Decision, Kind,
    abi::{
        self, CheckCounts, CheckKey, CounterKey, CounterValue, Direction, NeighbourCounts,
        NeighbourKey, RequestCounts, RequestKey,
    },
    ids::Mac,
};
use nix::{
    net::if_::if_nametoindex,
    time::{ClockId, clock_gettime},
};
use serde::{Serialize, Serializer};

use super::{
    attach::Mode,
    error::{DatapathError, cannot, cannot_list},
    links, load,
    netlink::{self, filter},
    owners::{self, Found},
    pins::{self, Pins},
};

/// One counter, summed over the CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Counter {
    /// Index of the interface that the frames came from.
    pub interface_index: u32,
    /// Which way they went.
    #[serde(serialize_with = "as_text")]
    pub direction: Direction,
    /// What they were.
    #[serde(serialize_with = "as_text")]
    pub kind: Kind,
    /// What was decided.
    #[serde(serialize_with = "as_text")]
    pub decision: Decision,
    /// How many.
    pub packets: u64,
    /// Their bytes, from the Ethernet header on.
    pub bytes: u64,
    /// When the last one was seen: ns since boot, time asleep not counted, to the kernel's tick.
    pub last_seen_ns: u64,
}

/// How many frames failed one check, summed over the CPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CheckCounter {
    /// Index of the interface that the frames came from.
    pub interface_index: u32,
    /// Which way they went.
    #[serde(serialize_with = "as_text")]
    pub direction: Direction,
    /// What they failed.
    #[serde(serialize_with = "as_text")]
    pub check: Check,
    /// Whether every receiver must discard such frames.
    pub invalid: bool,
    /// How many.
    pub packets: u64,
}

/// What an interface's frames failed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Checks {
    /// By interface index, direction and check; only checks that a frame has failed.
    pub failed: Vec<CheckCounter>,
    /// Frames that were dropped.
    pub dropped: u64,
}

fn as_text<S: Serializer>(value: &impl ToString, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&value.to_string())
}

/// The counters of an interface, sorted by direction, kind and decision.
///
/// # Errors
/// If nothing is attached, or its map cannot be read.
pub fn counters(interface: &str, bpffs: &Path) -> Result<Vec<Counter>, DatapathError> {
    let entries = entries(interface, bpffs, abi::COUNTERS)?;
    let counters = entries.iter().filter_map(|(key, values)| sum(*key, values));
    let mut counters: Vec<Counter> = counters.collect();
    counters.sort_by_key(|it| (it.interface_index, it.direction, it.kind, it.decision));
    Ok(counters)
}

/// A counter; `None` for one with a number that a later version counted here.
fn sum(key: CounterKey, values: &[CounterValue]) -> Option<Counter> {
    Some(Counter {
        interface_index: key.interface_index,
        direction: Direction::from_number(key.direction)?,
        kind: Kind::from_number(key.kind)?,
        decision: Decision::from_number(key.decision)?,
        packets: values.iter().map(|value| value.packets).sum(),
        bytes: values.iter().map(|value| value.bytes).sum(),
        last_seen_ns: values.iter().map(|it| it.last_seen_ns).max().unwrap_or(0),
    })
}

/// How many frames of an interface failed which check.
///
/// # Errors
/// If nothing is attached, or its map cannot be read.
pub fn checks(interface: &str, bpffs: &Path) -> Result<Checks, DatapathError> {
    let mut failed = Vec::new();
    let mut dropped = 0;
    for (key, values) in entries::<CheckKey, CheckCounts>(interface, bpffs, abi::CHECKS)? {
        // A later version may have counted here what this one does not know.
        let Some(direction) = Direction::from_number(key.direction) else {
            continue;
        };
        let mut sum = CheckCounts::default();
        values.iter().for_each(|value| sum.add(value));
        dropped += sum.dropped;
        let counters = Check::ALL.map(|check| CheckCounter {
            interface_index: key.interface_index,
            direction,
            check,
            invalid: check.is_of_invalid_frames(),
            packets: sum.failed(check),
        });
        failed.extend(counters.into_iter().filter(|it| it.packets > 0));
    }
    // Stable: those of one key keep their order.
    failed.sort_by_key(|it| (it.interface_index, it.direction));
    Ok(Checks { failed, dropped })
}

/// A neighbour as frames claim it, and what it has sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Sender {
    /// Which way its frames went.
    #[serde(serialize_with = "as_text")]
    pub direction: Direction,
    /// The VLAN ID, 0 for none.
    pub vlan: u16,
    /// The address; unspecified if it has none yet.
    pub address: IpAddr,
    /// The MAC address.
    pub mac: Mac,
    /// Whether its frames come from another MAC address.
    pub is_proxied: bool,
    /// ARP requests and neighbour solicitations.
    pub asked: u64,
    /// Frames that answered one host.
    pub answered: u64,
    /// Frames that announced the address to all.
    pub announced: u64,
    /// When the first one was seen, as [`Counter::last_seen_ns`].
    pub first_seen_ns: u64,
    /// When the last one was seen.
    pub last_seen_ns: u64,
    /// When it last answered one host; 0 for never.
    pub last_answer_ns: u64,
}

/// Who has sent ARP and NDP by an interface, in no order. Of more than
/// [`abi::NEIGHBOURS_MAX_ENTRIES`] those that were not seen for longest are forgotten.
///
/// # Errors
/// If nothing is attached, or its map cannot be read.
pub fn senders(interface: &str, bpffs: &Path) -> Result<Vec<Sender>, DatapathError> {
    let map: HashMap<_, NeighbourKey, NeighbourCounts> =
        open(interface, bpffs, abi::NEIGHBOURS, TryFrom::try_from)?;
    // The map outlives an interface that is recreated under the same name.
    let index = if_nametoindex(interface).unwrap_or_default();
    // If an entry goes while it is read, the kernel starts at the first one again.
    let entries = map.iter().take(2 * abi::NEIGHBOURS_MAX_ENTRIES).flatten();
    let entries = entries.filter(|(key, _)| key.interface_index == index);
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
pub struct Requested {
    /// The VLAN ID, 0 for none.
    pub vlan: u16,
    /// The target.
    pub address: IpAddr,
    /// How many have left.
    pub requests: u64,
    /// When the last one did, as [`Counter::last_seen_ns`].
    pub last_seen_ns: u64,
}

/// The last [`abi::REQUESTS_MAX_ENTRIES`] addresses for which requests with the bridge's MAC have left by an
/// interface, in no order. Empty with XDP, which sees nothing leave.
///
/// # Errors
/// If nothing is attached, the program is of a release without this map, or the map cannot be read.
pub fn requested(interface: &str, bpffs: &Path) -> Result<Vec<Requested>, DatapathError> {
    let map: HashMap<_, RequestKey, RequestCounts> =
        open(interface, bpffs, abi::REQUESTS, TryFrom::try_from)?;
    let index = if_nametoindex(interface).unwrap_or_default();
    // The same two precautions as in `senders`.
    let entries = map.iter().take(2 * abi::REQUESTS_MAX_ENTRIES).flatten();
    let entries = entries.filter(|(key, _)| key.interface_index == index);
    let requested = entries.map(|(key, counts)| Requested {
        vlan: key.vlan,
        address: Ipv6Addr::from(key.target).to_canonical(),
        requests: counts.requests,
        last_seen_ns: counts.last_seen_ns,
    });
    Ok(requested.collect())
}

/// The addresses whose last TCP SYNs or echo requests have no answer. With each comes the time of the first attempt
/// since the last packet from [`abi::Attempts::answered_by`], if there is one. Empty with XDP.
///
/// # Errors
/// If nothing is attached, the program is of a release without these maps, or they cannot be read.
pub fn unanswered(
    interface: &str,
    bpffs: &Path,
) -> Result<Vec<(abi::Attempts, Option<u64>)>, DatapathError> {
    let attempts: Array<_, abi::Attempts> =
        open(interface, bpffs, abi::ATTEMPTS, TryFrom::try_from)?;
    let silent: Array<_, u64> = open(interface, bpffs, abi::SILENT, TryFrom::try_from)?;
    let waiting = attempts.iter().flatten().filter(|it| it.count > 0);
    let with_silence = waiting.map(|it| {
        let since = silent.get(&abi::silent_slot(it.answered_by), 0).ok();
        (it, since.filter(|ns| *ns > 0 && it.answered_by != [0; 6]))
    });
    Ok(with_silence.collect())
}

/// Those of `macs` from which an ARP reply or NA for `address` has come in by an interface since `since_ns`
/// ([`now_ns`]). It looks up only their entries.
///
/// # Errors
/// If nothing is attached, or its map cannot be read.
pub fn answered(
    interface: &str,
    bpffs: &Path,
    (vlan, address): (u16, IpAddr),
    macs: &[Mac],
    since_ns: u64,
) -> Result<Vec<Mac>, DatapathError> {
    let map: HashMap<_, NeighbourKey, NeighbourCounts> =
        open(interface, bpffs, abi::NEIGHBOURS, TryFrom::try_from)?;
    let interface_index = if_nametoindex(interface).unwrap_or_default();
    let address = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    let has_answered = |mac: &Mac| {
        [0, 1].into_iter().any(|proxied| {
            let key = NeighbourKey {
                interface_index,
                vlan,
                mac: mac.0,
                address: address.octets(),
                direction: Direction::Ingress as u8,
                proxied,
                reserved: [0; 2],
            };
            map.get(&key, 0)
                .is_ok_and(|it| it.last_answer_ns >= since_ns)
        })
    };
    Ok(macs.iter().copied().filter(has_answered).collect())
}

/// The keys of a pinned map of an interface, with a value for each CPU.
fn entries<K: Pod, V: Pod>(
    interface: &str,
    bpffs: &Path,
    name: &'static str,
) -> Result<Vec<(K, PerCpuValues<V>)>, DatapathError> {
    open(interface, bpffs, name, |map| {
        PerCpuHashMap::<_, K, V>::try_from(map)?.iter().collect()
    })
}

/// Opens a pinned map of an interface, and returns what `take` makes of it.
pub(crate) fn open<T>(
    interface: &str,
    bpffs: &Path,
    name: &'static str,
    take: impl FnOnce(Map) -> Result<T, MapError>,
) -> Result<T, DatapathError> {
    load::check_capabilities()?;
    let path = Pins::new(bpffs, interface).map(name);
    let action = format!("read the map {}", path.display());
    if !path.try_exists().map_err(cannot(&action))? {
        let interface = interface.to_owned();
        return Err(DatapathError::NotAttached { interface, path });
    }
    load::check_own_shape(name, &path)?;
    let map = MapData::from_pin(path).and_then(Map::from_map_data);
    map.and_then(take).map_err(cannot(&action))
}

/// The clock of [`Counter::last_seen_ns`]: ns since boot, time asleep not counted.
#[must_use]
pub fn now_ns() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE).map_or(Duration::ZERO, Duration::from);
    u64::try_from(now.as_nanos()).unwrap_or(0)
}

/// Whether the kernel still has the attachment that an interface's pins describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The program is attached to the interface of that name.
    Attached,
    /// There is no interface of that name, or none that the program is attached to.
    Stale,
}

/// The attachment that the pins of one interface describe.
#[derive(Clone, Debug, Serialize)]
pub struct Attachment {
    /// The interface.
    pub interface: String,
    /// Whether it is attached.
    pub state: State,
    /// How the program runs, if it does.
    pub mode: Option<Mode>,
    /// The program's ID, if it runs.
    pub program_id: Option<u32>,
    /// The present name of the interface that runs the program, if it was renamed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub renamed: Option<String>,
}

/// The attachments that are pinned in a bpffs, by interface. A directory with neither a program nor a link
/// is none.
///
/// # Errors
/// If the pins cannot be listed.
pub fn attachments(bpffs: &Path) -> Result<Vec<Attachment>, DatapathError> {
    let mut found = owners::survey(bpffs, &pins::own_version()).map_err(cannot_list(bpffs))?;
    found.retain(|it| !it.is_aside);
    if !found.is_empty() {
        load::check_capabilities()?;
    }
    found.retain(|it| it.pins.program().exists() || it.pins.link(TcAttachType::Ingress).exists());
    let attachments = found.into_iter().map(|it| {
        let running = running(&it);
        Attachment {
            state: match running {
                Some(_) => State::Attached,
                None => State::Stale,
            },
            mode: running.map(|(mode, _)| mode),
            program_id: running.map(|(_, program_id)| program_id),
            renamed: it.on.filter(|on| *on != it.name),
            interface: it.name,
        }
    });
    Ok(attachments.collect())
}

/// How our program runs on the interface that a directory is called after, and its ID.
fn running(found: &Found) -> Option<(Mode, u32)> {
    let interface_index = if_nametoindex(&*found.name).ok()?;
    if let Some(link) = links::ingress(&found.pins)
        && link.is_on(interface_index)
    {
        let mode = match link.link_type? {
            LinkType::Tcx => Mode::Tcx,
            _ => netlink::xdp(interface_index).ok()??.0,
        };
        return Some((mode, link.program_id));
    }
    let program_id = filter::program_id(interface_index, TcAttachType::Ingress);
    Some((Mode::Clsact, program_id.ok()??))
}
