//! A bounded table that records which MACs claim which IP addresses, built from periodic readings
//! of the eBPF program's ARP and NDP counters.
//!
//! A MAC "claims" an address by sending ARP or NDP as its owner. A "reading" is one poll of the
//! eBPF counters, normally every 2 s.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::base::time::Millis;

use super::{
    Bindings, FdbKey, Neighbour, RequestCounts, SenderCounts, VlanAddress, claim::RECENT_MS,
    reply_balance::OpenRequests,
};

/// Maximum number of neighbours. When it is exceeded, the shortest-lived ones are evicted.
pub(crate) const MAX_NEIGHBOURS: usize = 10_000;
/// Two frames from one MAC within this many ms are considered simultaneous. The window spans at
/// most two FDB reads, so at most two of them see a host on both ports after it has moved once.
const SIMULTANEOUS_MS: u64 = 4_000;
/// How many VLANs are searched for an address.
const MAX_SEARCHED_VLANS: usize = 64;

/// The rate of incoming ARP and NDP frames between the last two readings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameRate {
    /// ARP and NDP frames per second.
    pub frames: u64,
    /// The busiest MAC and its rate in frames per second.
    pub busiest_sender: Option<(Mac, u64)>,
}

/// The neighbours on one bridge's external network. The table stays bounded regardless of what
/// hosts send.
#[derive(Clone, Debug, Default)]
pub struct NeighborTable {
    neighbours: BTreeMap<VlanAddress, Neighbour>,
    requests: OpenRequests,
    read_at: Option<Millis>,
    rate: FrameRate,
    /// The estimated number of solicited replies per second at the last reading.
    solicited_rate: u64,
    /// The previous two values of `solicited_rate`, newest first.
    previous_solicited_rates: [u64; 2],
    /// Every VLAN on which ARP or NDP has been seen, in either direction. Holds at most 4,096 IDs.
    vlans: BTreeSet<u16>,
}

impl NeighborTable {
    /// Stores the outgoing request counts for the next [`update`](Self::update). Pass `None` if
    /// they are unavailable. Replies from varying MACs are then treated as a dispute, unless they
    /// are the virtual MACs of load-sharing routers.
    pub fn update_requests(&mut self, counts: Option<&[RequestCounts]>) {
        self.requests.update(counts, self.read_at);
    }

    /// Updates the table from one reading of the eBPF maps. `frames` is the number of incoming ARP
    /// and NDP frames since the last reading.
    pub fn update(
        &mut self,
        senders: impl IntoIterator<Item = SenderCounts>,
        frames: u64,
        now: Millis,
    ) {
        let previous_reading = self.read_at.replace(now);
        let mut frames_by_mac = BTreeMap::<Mac, u64>::new();
        let mut active: BTreeSet<_> = self.requests.addresses_with_early_replies().collect();
        let mut requests_out = 0;
        let mut replies_in = 0;

        // Skip senders that have been idle since the last reading. They are either already in the
        // table or were evicted.
        for sender in senders {
            if previous_reading.is_some_and(|read_at| sender.last < read_at) {
                continue;
            }
            let key = sender.claimed_address;
            self.vlans.insert(key.vlan);
            let neighbour = self.neighbours.entry(key).or_default();
            let [requests, replies, announcements] =
                neighbour.record_sender(&sender, previous_reading);
            // Only incoming frames have a port.
            match sender.port {
                Some(_) => replies_in += replies,
                None => requests_out += requests,
            }
            let new_frames = requests + replies + announcements;
            if new_frames > 0 {
                active.insert(key);
                if sender.port.is_some() {
                    *frames_by_mac.entry(sender.mac).or_default() += new_frames;
                }
            }
        }

        for key in active {
            if let Some(neighbour) = self.neighbours.get_mut(&key) {
                // Every unconfigured host sends from the unspecified address, so that is not a
                // dispute. Treat it like a first reading, in which no dispute is ever opened.
                let previous_reading = if key.address.is_unspecified() {
                    None
                } else {
                    previous_reading
                };
                let replies = self.requests.match_replies(key, &neighbour.claims, now);
                neighbour.detect_changes(replies, previous_reading, now);
            }
        }

        // Rounds to the nearest whole rate. The first reading has no interval, and gives 0.
        let per_second = |frames: u64| {
            let Some(read_at) = previous_reading else {
                return 0;
            };
            let ms = now.since(read_at).max(1);
            frames.saturating_mul(1_000).saturating_add(ms / 2) / ms
        };
        let busiest = frames_by_mac.into_iter().max_by_key(|(_, frames)| *frames);
        self.rate = FrameRate {
            frames: per_second(frames),
            busiest_sender: busiest.map(|(mac, frames)| (mac, per_second(frames))),
        };
        self.previous_solicited_rates = [self.solicited_rate, self.previous_solicited_rates[0]];
        self.solicited_rate = per_second(requests_out.min(replies_in));
        self.evict_excess();
    }

    /// When the eBPF maps were last read. The table lacks any later frame.
    pub(crate) const fn read_at(&self) -> Option<Millis> {
        self.read_at
    }

    /// Closes disputes where at most one host replied to a broadcast request.
    pub fn close_repaired_disputes(
        &mut self,
        bindings: Option<Bindings<'_>>,
        kernel_neighbours: &BTreeMap<IpAddr, Mac>,
        now: Millis,
    ) {
        let rows = LazyCell::new(|| bindings.map(Bindings::index));
        let neighbours = self.neighbours.iter_mut();
        for (key, neighbour) in neighbours.filter(|(_, neighbour)| neighbour.is_disputed(now)) {
            let address = key.address;
            let may_have_row = rows
                .as_ref()
                .is_none_or(|rows| !rows.macs(address).is_empty());
            // If the kernel has an entry, the last request may have been its unicast probe, which
            // proves nothing. `kernel_neighbours` omits stale entries, but includes them again
            // once the kernel probes them.
            let is_in_kernel_table = kernel_neighbours.contains_key(&address);
            let request = if is_in_kernel_table {
                None
            } else {
                self.requests.last_sent(*key)
            };
            let node_may_know_mac = may_have_row || is_in_kernel_table;
            neighbour.check_repair(node_may_know_mac, request, now);
        }
    }

    /// Shrinks the table to 90% of `MAX_NEIGHBOURS` once it exceeds the limit. The shortest-lived
    /// neighbours (first frame to last) are evicted first, so spoofed entries cannot displace real
    /// ones.
    fn evict_excess(&mut self) {
        if self.neighbours.len() <= MAX_NEIGHBOURS {
            return;
        }
        let mut by_lifetime: Vec<_> = self
            .neighbours
            .iter()
            .map(|(key, neighbour)| (neighbour.lifetime_ms(), neighbour.last_seen(), *key))
            .collect();
        by_lifetime.sort_unstable();
        // Leave some headroom to avoid sorting on every reading.
        let excess = by_lifetime.len() - MAX_NEIGHBOURS * 9 / 10;
        for (_, _, key) in by_lifetime.iter().take(excess) {
            self.neighbours.remove(key);
        }
    }

    /// The neighbours by VLAN and address.
    pub fn neighbours(&self) -> impl Iterator<Item = (&VlanAddress, &Neighbour)> {
        self.neighbours.iter()
    }

    /// The number of neighbours with a MAC that was first seen at `since` or later.
    pub(crate) fn new_since(&self, since: Millis) -> usize {
        let is_new =
            |neighbour: &&Neighbour| neighbour.claims.iter().any(|claim| claim.first >= since);
        self.neighbours.values().filter(is_new).count()
    }

    /// The neighbour at an address, if a frame has claimed that address.
    #[must_use]
    pub fn get(&self, key: VlanAddress) -> Option<&Neighbour> {
        self.neighbours.get(&key)
    }

    /// Returns the source MAC and last-seen time for ARP and NDP received in the last 10 s,
    /// excluding proxied claims. Only frames that the bridge learns from count: OVN-Kubernetes
    /// forwards unicast NDP, and ARP requests for a Service's address, without using `NORMAL`.
    pub(crate) fn learnable_macs(&self, now: Millis) -> impl Iterator<Item = (FdbKey, Millis)> {
        let received = self
            .neighbours
            .values()
            .flat_map(|neighbour| &neighbour.claims)
            .filter(|claim| !claim.is_proxied && claim.is_incoming());
        received.filter_map(move |claim| {
            let last = if claim.claimed().address.is_ipv4() {
                claim.last_answer.max(claim.last_announcement)?
            } else {
                claim.last_announcement?
            };
            if now.since(last) < RECENT_MS {
                Some(((claim.claimed().vlan, claim.mac), last))
            } else {
                None
            }
        })
    }

    /// Finds addresses whose most recent incoming MAC was seen on two ports within the last 4 s.
    /// Yields the MAC, both ports, and the earlier of the two last-seen times.
    pub(crate) fn macs_on_two_ports(
        &self,
        now: Millis,
    ) -> impl Iterator<Item = (FdbKey, [&Arc<str>; 2], Millis)> {
        self.neighbours.iter().filter_map(move |(key, neighbour)| {
            let mut recent = neighbour
                .claims
                .iter()
                .filter(|claim| !claim.is_proxied)
                .filter(|claim| now.since(claim.last) < SIMULTANEOUS_MS)
                .filter_map(|claim| Some((claim.mac, claim.port.as_ref()?, claim.last)));
            let (mac, port, last) = recent.next()?;
            let (_, other_port, other_last) = recent
                .find(|(other_mac, other_port, _)| *other_mac == mac && *other_port != port)?;
            Some(((key.vlan, mac), [port, other_port], last.min(other_last)))
        })
    }

    /// The rate of incoming ARP and NDP frames at the last reading.
    #[must_use]
    pub const fn frame_rate(&self) -> FrameRate {
        self.rate
    }

    /// Estimates solicited replies per second as the minimum of the outgoing request rate and the
    /// incoming reply rate.
    pub(crate) const fn solicited_rate(&self) -> u64 {
        self.solicited_rate
    }

    /// The lowest value of [`solicited_rate`](Self::solicited_rate) in the last three readings.
    pub(crate) fn sustained_solicited_rate(&self) -> u64 {
        self.previous_solicited_rates
            .into_iter()
            .fold(self.solicited_rate, u64::min)
    }

    /// The VLANs on which incoming frames have claimed an address within the last 10 s. Only the 64
    /// lowest VLANs seen are searched, since hosts can forge thousands.
    pub(crate) fn vlans_claiming(&self, address: IpAddr, now: Millis) -> Vec<u16> {
        let has_recent_claim = |vlan: &u16| {
            let neighbour = self.get(VlanAddress {
                vlan: *vlan,
                address,
            });
            neighbour.is_some_and(|neighbour| {
                neighbour
                    .claims
                    .iter()
                    .any(|claim| claim.is_incoming() && claim.is_recent(now))
            })
        };
        self.vlans
            .iter()
            .copied()
            .take(MAX_SEARCHED_VLANS)
            .filter(has_recent_claim)
            .collect()
    }
}
