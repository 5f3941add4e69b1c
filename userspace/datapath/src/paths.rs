//! Userspace access to an uplink's reachability maps. Healing (the repair of stale MAC bindings)
//! uses these to learn about unanswered traffic and replies to its probes.
//!
//! A path is an IP address and MAC whose traffic the eBPF program tracks.

use std::{
    collections::BTreeMap,
    fmt,
    hash::{BuildHasher as _, RandomState},
    net::{IpAddr, Ipv6Addr},
    os::fd::{AsRawFd, RawFd},
    path::Path,
};

use aya::maps::{Array, HashMap, MapData, RingBuf};
use neighsteer_common::{
    ids::Mac,
    reachability::{self as abi, PathKey, PathSet, PathSlot, Report, Scope, SentFrames, Subnet},
};

use crate::{
    error::{DatapathError, cannot},
    events::take,
    read,
};

/// The flags argument of a plain BPF map lookup or update.
const NO_FLAGS: u64 = 0;

/// A report from the eBPF program. An unspecified neighbour address represents all off-link
/// destinations in that family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathReport {
    /// Traffic sent to this address and MAC is unanswered.
    Unanswered(IpAddr, Mac),
    /// Traffic from this local address is unanswered. The second field is the neighbour that the
    /// latest packet was sent to.
    UnansweredSource(IpAddr, (IpAddr, Mac)),
    /// A reply mapped a probed address to this MAC.
    Reply(IpAddr, Mac),
    /// The same, but the reply is an NA without the Override flag.
    ReplyWithoutOverride(IpAddr, Mac),
    /// An announcement mapped a probed address to this MAC.
    Announcement(IpAddr, Mac),
    /// A request for the node's address mapped a probed address to this MAC.
    RequestForNode(IpAddr, Mac),
}

/// Handles to an uplink's reachability maps. There must be only one reader at a time.
pub struct Paths {
    reports: RingBuf<MapData>,
    /// A hash table of the tracked paths.
    buckets: Array<MapData, PathSet>,
    /// A single entry that configures which traffic is tracked.
    scope: Array<MapData, Scope>,
    /// The MAC being probed for each address.
    probed: HashMap<MapData, [u8; 16], u64>,
    /// The ARP and NDP frames that have left. `None` with the program of 0.5.0.
    sent_frames: Option<Array<MapData, SentFrames>>,
    /// A local copy of what has been written to `probed`.
    written: BTreeMap<IpAddr, u64>,
    /// Seeds the hash that assigns a path to a bucket.
    seed: u64,
}

impl Paths {
    /// Opens the maps of the uplink that `interface` belongs to.
    ///
    /// # Errors
    /// If nothing is attached, the program lacks a policy or predates these maps, or a map cannot
    /// be read.
    pub fn open(interface: &str, bpffs: &Path) -> Result<Self, DatapathError> {
        let mut paths = Self {
            reports: read::open(interface, bpffs, abi::PATH_REPORTS, TryFrom::try_from)?,
            buckets: read::open(interface, bpffs, abi::PATHS, TryFrom::try_from)?,
            scope: read::open(interface, bpffs, abi::PATH_SCOPE, TryFrom::try_from)?,
            probed: read::open(interface, bpffs, abi::PROBED, TryFrom::try_from)?,
            sent_frames: read::open(interface, bpffs, abi::SENT_FRAMES, TryFrom::try_from).ok(),
            written: BTreeMap::new(),
            // Never zero, which would disable tracking.
            seed: RandomState::new().hash_one(interface) | 1,
        };
        let stale_keys: Vec<_> = paths.probed.keys().flatten().collect();
        for key in stale_keys {
            paths
                .probed
                .remove(&key)
                .map_err(cannot("clear the probed addresses"))?;
        }
        Ok(paths)
    }

    /// Enables tracking of EgressIPs and, if `with_neighbours` is set, neighbours. `subnets` holds
    /// the node address and prefix length for each family.
    ///
    /// # Errors
    /// If the map cannot be written.
    pub fn track(
        &mut self,
        subnets: &[(IpAddr, u8)],
        with_neighbours: bool,
    ) -> Result<(), DatapathError> {
        let scope = Scope {
            seed: self.seed,
            has_neighbours: with_neighbours.into(),
            ipv4: subnet_for_family(subnets, IpAddr::is_ipv4),
            ipv6: subnet_for_family(subnets, IpAddr::is_ipv6),
        };
        let index = 0;
        self.scope
            .set(index, scope, NO_FLAGS)
            .map_err(cannot("write the node's subnets to the eBPF program"))
    }

    /// Replaces the set of addresses whose replies are reported. Each address maps to the MAC being
    /// probed. A probe of a MAC for which `is_replaced` is true does not count as a request.
    ///
    /// # Errors
    /// If the map cannot be written.
    pub fn set_probed(
        &mut self,
        probed: &BTreeMap<IpAddr, Mac>,
        is_replaced: impl Fn(IpAddr, Mac) -> bool,
    ) -> Result<(), DatapathError> {
        let write_error = || cannot("write the probed addresses to the eBPF program");
        for (ip, _) in self
            .written
            .extract_if(.., |ip, _| !probed.contains_key(ip))
        {
            self.probed.remove(&octets(ip)).map_err(write_error())?;
        }
        for (&ip, &mac) in probed {
            let flag = if is_replaced(ip, mac) {
                abi::REPLACED
            } else {
                0
            };
            let value = mac_to_u64(mac) | flag;
            if self.written.get(&ip) != Some(&value) {
                self.probed
                    .insert(octets(ip), value, NO_FLAGS)
                    .map_err(write_error())?;
                self.written.insert(ip, value);
            }
        }
        Ok(())
    }

    /// Returns the traffic state for a path (see [`PathKey::new`]), or `None` if it is not being
    /// tracked.
    #[must_use]
    pub fn slot(&self, ip: IpAddr, mac: Mac) -> Option<PathSlot> {
        let key = PathKey::new(self.seed, abi::address(octets(ip)), mac_to_u64(mac));
        let mut bucket = self.buckets.get(&key.set, NO_FLAGS).ok()?;
        bucket.find(key.id).copied()
    }

    /// Returns how many ARP frames, or NDP frames if `family_of` is IPv6, have left by the uplink,
    /// as `(tick, count)` in no particular order. Empty if the map cannot be read.
    ///
    /// Every tick of the last 17 s that had a frame is listed, and older ticks may be.
    #[must_use]
    pub fn sent_frames(&self, family_of: IpAddr) -> Vec<(u32, u32)> {
        let index = match family_of {
            IpAddr::V4(_) => abi::SENT_ARP,
            IpAddr::V6(_) => abi::SENT_NDP,
        };
        self.sent_frames
            .iter()
            .filter_map(|map| map.get(&index, NO_FLAGS).ok())
            .flat_map(|frames| frames.slots)
            .filter(|slot| slot.count > 0)
            .map(|slot| (slot.tick, slot.count))
            .collect()
    }

    /// Takes the oldest report. The descriptor becomes readable again only after this has returned
    /// `None`.
    pub fn next_report(&mut self) -> Option<PathReport> {
        loop {
            if let Some(report) = decode(&self.reports.next()?) {
                return Some(report);
            }
        }
    }
}

/// Converts the first subnet of an address family to the layout that the eBPF program uses.
fn subnet_for_family(subnets: &[(IpAddr, u8)], is_in_family: fn(&IpAddr) -> bool) -> Subnet {
    // A family without a subnet gets `::/128`, so that no neighbour is on-link.
    let fallback = (IpAddr::V6(Ipv6Addr::UNSPECIFIED), 128);
    let (ip, prefix_len) = subnets
        .iter()
        .find(|(ip, _)| is_in_family(ip))
        .copied()
        .unwrap_or(fallback);
    let address_bits: u8 = if ip.is_ipv4() { 32 } else { 128 };
    let host_bits = address_bits.saturating_sub(prefix_len);
    let mask = u128::MAX.unbounded_shl(host_bits.into());
    Subnet {
        node: abi::address(octets(ip)),
        mask: abi::address(mask.to_be_bytes()),
    }
}

/// Decodes the bytes of a [`Report`].
fn decode(mut bytes: &[u8]) -> Option<PathReport> {
    let remote = Ipv6Addr::from(take::<16>(&mut bytes)?).to_canonical();
    let local = Ipv6Addr::from(take::<16>(&mut bytes)?).to_canonical();
    // The MAC is padded to eight bytes.
    let [mac @ .., _, _] = take::<8>(&mut bytes)?;
    let mac = Mac(mac);
    match u64::from_ne_bytes(take(&mut bytes)?) {
        Report::UNANSWERED => Some(PathReport::Unanswered(remote, mac)),
        Report::UNANSWERED_SOURCE => Some(PathReport::UnansweredSource(local, (remote, mac))),
        Report::REPLY => Some(PathReport::Reply(remote, mac)),
        Report::REPLY_WITHOUT_OVERRIDE => Some(PathReport::ReplyWithoutOverride(remote, mac)),
        Report::REQUEST_FOR_NODE => Some(PathReport::RequestForNode(remote, mac)),
        Report::ANNOUNCEMENT => Some(PathReport::Announcement(remote, mac)),
        _ => None,
    }
}

const fn octets(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

const fn mac_to_u64(Mac([a, b, c, d, e, f]): Mac) -> u64 {
    u64::from_le_bytes([a, b, c, d, e, f, 0, 0])
}

impl AsRawFd for Paths {
    fn as_raw_fd(&self) -> RawFd {
        self.reports.as_raw_fd()
    }
}

impl fmt::Debug for Paths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Paths").finish_non_exhaustive()
    }
}
