//! Reads the reports that an uplink's eBPF programs emit when a sender is new or has changed its
//! MAC.
//!
//! Bond members share these maps. With separate maps, we would miss a MAC that changes from A to B
//! on one member and back to A on another, and reports could not be ordered across members.

use std::{
    fmt,
    os::fd::{AsRawFd, RawFd},
    path::{Path, PathBuf},
    time::Duration,
};

use aya::maps::{Array, HashMap, Map, MapData, MapInfo, RingBuf};
use neighsteer_common::{abi, classify::ParsedHeaders, frame::Bytes, reachability};
use nix::time::{ClockId, clock_gettime};

use crate::{error::DatapathError, events::Event, load, pins::Pins, read};

/// The maps shared between bond members. The eBPF programs of earlier releases may lack some or
/// all of them.
pub(crate) const MAPS: [&str; 8] = [
    abi::MAC_CHANGES,
    abi::MAC_LOSSES,
    abi::LAST_MACS,
    reachability::PATHS,
    reachability::PATH_SCOPE,
    reachability::PATH_REPORTS,
    reachability::PROBED,
    reachability::SENT_FRAMES,
];

/// A valid ARP frame, NS or NA received on the uplink from a sender that is new or has changed its
/// MAC.
///
/// The same MAC may be reported again, for example after each attachment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MacChange {
    /// The first [`abi::EVENT_BYTES`] bytes of the Ethernet frame, with any stripped VLAN tag
    /// reinserted.
    pub frame: Vec<u8>,
    /// Time since the frame arrived. It can be long, because reports survive a restart of the
    /// agent.
    pub age: Duration,
    /// Number of frames lost to a full ring buffer since the last report was read. The lost frames
    /// may be newer than this report.
    pub lost: u32,
}

/// Reads an uplink's [`MacChange`] reports. There must be only one reader at a time, because each
/// keeps its own position.
pub struct MacChanges {
    ring: RingBuf<MapData>,
    losses: Array<MapData, u64>,
    /// The pin of [`abi::LAST_MACS`]. Each attachment replaces that map, and keeps the ring buffer.
    last_macs_pin: PathBuf,
}

impl MacChanges {
    /// Opens a reader for the uplink that `interface` belongs to.
    ///
    /// # Errors
    /// If nothing is attached, the program lacks a policy or predates these maps, or a map cannot
    /// be read.
    pub fn open(interface: &str, bpffs: &Path) -> Result<Self, DatapathError> {
        Ok(Self {
            ring: read::open(interface, bpffs, abi::MAC_CHANGES, RingBuf::try_from)?,
            losses: read::open(interface, bpffs, abi::MAC_LOSSES, Array::try_from)?,
            last_macs_pin: Pins::new(bpffs, interface).map(abi::LAST_MACS),
        })
    }

    /// Takes the oldest report. The descriptor becomes readable again only after this has returned
    /// `None`.
    #[expect(
        clippy::should_implement_trait,
        reason = "`None` is not the end: more reports may come"
    )]
    pub fn next(&mut self) -> Option<MacChange> {
        let event = loop {
            if let Some(event) = Event::decode(&self.ring.next()?) {
                break event;
            }
        };
        let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Duration::ZERO, Duration::from);
        Some(MacChange {
            frame: event.wire_bytes(),
            age: now.saturating_sub(Duration::from_nanos(event.at_ns)),
            lost: self.take_losses().unwrap_or(0),
        })
    }

    /// Forgets the sender's MAC so that its next frame is always reported. Call this when
    /// discarding a report. Returns `None` if no MAC was stored for the sender.
    pub fn forget_sender(&mut self, change: &MacChange) -> Option<()> {
        let frame = Bytes::from(&*change.frame);
        let headers = ParsedHeaders::parse(&frame);
        let address = headers.sender(&frame)?.address;
        let vlan = headers.vlan(&frame);
        let key = [&address[..], &vlan.to_ne_bytes()].concat();
        let key: [u8; size_of::<abi::AddressKey>()] = key.try_into().ok()?;

        let mut last_macs = MapData::from_pin(&self.last_macs_pin)
            .and_then(Map::from_map_data)
            .and_then(HashMap::<_, _, u64>::try_from)
            .ok()?;
        last_macs.remove(&key).ok()
    }

    /// The number of lost frames that no reader has seen yet. Marks them as seen.
    fn take_losses(&mut self) -> Option<u32> {
        let no_flags = 0;
        let total = self.losses.get(&abi::MAC_LOSSES_ALL, no_flags).ok()?;
        let seen = self.losses.get(&abi::MAC_LOSSES_READ, no_flags).ok()?;
        let unseen = total.saturating_sub(seen);
        if unseen > 0 {
            self.losses
                .set(abi::MAC_LOSSES_READ, total, no_flags)
                .ok()?;
        }
        Some(u32::try_from(unseen).unwrap_or(u32::MAX))
    }
}

impl AsRawFd for MacChanges {
    fn as_raw_fd(&self) -> RawFd {
        self.ring.as_raw_fd()
    }
}

impl fmt::Debug for MacChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MacChanges").finish_non_exhaustive()
    }
}

/// Kernel IDs of the maps in which an interface reports MAC changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MacChangeMaps {
    /// The ID of the ring buffer [`abi::MAC_CHANGES`].
    pub ring: u32,
    /// The ID of the map [`abi::LAST_MACS`].
    pub last_macs: u32,
}

impl MacChangeMaps {
    /// Reads the IDs from an interface's pins; `None` if a pin is missing.
    #[must_use]
    pub fn for_interface(interface: &str, bpffs: &Path) -> Option<Self> {
        let pins = Pins::new(bpffs, interface);
        let id = |name| MapInfo::from_pin(pins.map(name)).ok().map(|info| info.id());
        Some(Self {
            ring: id(abi::MAC_CHANGES)?,
            last_macs: id(abi::LAST_MACS)?,
        })
    }
}

/// Selects the pinned maps that a new uplink program should reuse. `object` is its ELF file, and
/// `bond` lists the members of the interface's bond, if any.
///
/// Unread reports are kept unless a former bond member still shares the ring buffer. `LAST_MACS` is
/// only ever inherited from the first bond member. Entries left by a previous program may be stale
/// and could mask a change.
pub(crate) fn reusable_maps(
    object: &[u8],
    interface: &str,
    bpffs: &Path,
    bond: &[String],
) -> Vec<(&'static str, PathBuf)> {
    let first_member = bond.first().map_or(interface, String::as_str);
    let Some(maps) = MacChangeMaps::for_interface(first_member, bpffs) else {
        return Vec::new();
    };

    // A former member still runs its program, but its traffic no longer belongs to this uplink.
    let is_former_member = |other: &String| {
        other != interface
            && !bond.contains(other)
            && MacChangeMaps::for_interface(other, bpffs)
                .is_some_and(|other_maps| other_maps.ring == maps.ring)
    };
    let interfaces = crate::other_versions::interfaces_of_every_version(bpffs).unwrap_or_default();

    let names: &[_] = if first_member != interface {
        // Later members share all of the first member's maps.
        &MAPS
    } else if interfaces.iter().any(is_former_member) {
        &[]
    } else {
        &[abi::MAC_CHANGES, abi::MAC_LOSSES]
    };
    let pins = Pins::new(bpffs, first_member);
    let candidates: Vec<_> = names.iter().map(|name| (*name, pins.map(name))).collect();
    let is_compatible = |(name, pin): &(&'static str, PathBuf)| {
        load::check_map_matches_object(object, name, pin).is_ok()
    };
    if candidates.iter().all(is_compatible) {
        candidates
    } else {
        Vec::new()
    }
}
