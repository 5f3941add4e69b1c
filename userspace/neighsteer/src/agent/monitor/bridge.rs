//! The monitor's per-bridge state. Each reading of the eBPF counters updates the bridge's
//! neighbours, unanswered requests and carrier status.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_ovn::node_checks::Urgency;

use super::{
    counters::{BridgeReading, Counted, sender_counts},
    frame_log::Events,
};
use crate::{
    datapath::Direction,
    diagnosis::incidents::{
        AgentMode, Attempts, BindingGrowth, Bindings, BlindSpot, Carrier, Destinations, Forwarding,
        HostTraffic, NeighborTable, OwnAddresses, RequestTable, UplinkCounts,
    },
    gateway::{Gateway, NextHops},
    ids::Mac,
    nodes::Inventory,
    rows::Rows,
    time::{Millis, Now},
    topology::BridgeGroup,
};

/// Maximum number of rate samples to keep, which covers one hour of readings.
const MAX_RATES: usize = 1_800;

/// A time series of `(ms since the epoch, incoming ARP and NDP frames per second)`.
pub(super) type Rates = VecDeque<(i64, u64)>;

#[derive(Debug)]
pub(super) struct Bridge {
    pub(super) mode: AgentMode,
    /// The routers' MAC, VLAN, addresses and next hops according to the databases. `gateway` is
    /// rebuilt from this on every reading.
    configured: Gateway,
    /// `configured`, plus the host's addresses, the service addresses and the routes' next hops as
    /// of the last reading.
    pub(super) gateway: Gateway,
    /// The most recently read service addresses.
    services: Arc<BTreeSet<IpAddr>>,
    /// Addresses with unanswered requests. The value is `true` once `services` has been refreshed
    /// after the address was added.
    unanswered: BTreeMap<IpAddr, bool>,
    pub(super) next_hops: NextHops,
    pub(super) neighbors: NeighborTable,
    /// This node's ARP requests and NS; `None` if they or their replies cannot be counted on the
    /// uplink.
    pub(super) requests: Option<RequestTable>,
    pub(super) destinations: Destinations,
    /// Unanswered TCP SYNs and echo requests from `destinations` that cannot be attributed to a
    /// firewall.
    pub(super) attempts: Vec<Attempts>,
    pub(super) blind_spot: Option<BlindSpot>,
    pub(super) carrier: Carrier,
    pub(super) own: OwnAddresses,
    host_traffic: HostTraffic,
    /// Counts merged across the interfaces behind a bond or patch port. Empty for a plain uplink.
    uplink: UplinkCounts,
    /// The totals at the last reading, by interface. Their `senders` and `events` have been moved
    /// out.
    pub(super) counted: BTreeMap<Arc<str>, Counted>,
    pub(super) host: BTreeMap<IpAddr, Mac>,
    pub(super) forwarding: Forwarding,
    pub(super) growth: BindingGrowth,
}

impl Bridge {
    pub(super) fn new(group: &BridgeGroup) -> Self {
        Self {
            mode: AgentMode::default(),
            configured: Gateway::of(group),
            gateway: Gateway::of(group),
            services: Arc::default(),
            unanswered: BTreeMap::new(),
            next_hops: NextHops::default(),
            neighbors: NeighborTable::default(),
            requests: None,
            destinations: Destinations::default(),
            attempts: Vec::new(),
            blind_spot: None,
            carrier: Carrier::default(),
            own: OwnAddresses::default(),
            host_traffic: HostTraffic::default(),
            uplink: UplinkCounts::default(),
            counted: BTreeMap::new(),
            host: BTreeMap::new(),
            forwarding: Forwarding::default(),
            growth: BindingGrowth::default(),
        }
    }

    pub(super) fn configure(
        &mut self,
        group: &BridgeGroup,
        rows: &Rows,
        mode: AgentMode,
        is_local_gateway: bool,
    ) {
        self.configured = Gateway::of(group)
            .with_nat_addresses(rows)
            .with_local_mode(is_local_gateway);
        self.mode = mode;
        self.growth = BindingGrowth::of(group, rows);
    }

    /// Updates the bridge's neighbours, unanswered requests and carrier from a reading taken at
    /// `read_at`, and moves its frame events to `events`. `nodes` has the cluster's nodes and this
    /// node's name.
    pub(super) fn apply(
        &mut self,
        group: &BridgeGroup,
        reading: BridgeReading,
        bindings: Option<Bindings<'_>>,
        nodes: Option<(&Inventory, Option<&Arc<str>>)>,
        events: &mut Events,
        (read_at, now): (Millis, Now),
    ) {
        self.host = reading.host;
        let destinations = if self.blind_spot.is_none() {
            reading.destinations
        } else {
            None
        };
        self.destinations.read(destinations.unwrap_or_default());
        self.gateway = self
            .configured
            .clone()
            .with_service_addresses(Arc::clone(&self.services))
            .with_routes(&self.next_hops)
            .with_host_addresses(reading.host_addresses);
        // Forget all neighbours if no interface could be read.
        if reading.interfaces.is_empty() {
            self.neighbors = NeighborTable::default();
        }

        // Split each interface's reading into events, senders and totals.
        let mut counted = BTreeMap::new();
        let mut senders = Vec::new();
        for (interface, mut new) in reading.interfaces {
            events.record_frames(
                &group.bridge,
                &interface,
                std::mem::take(&mut new.events),
                now,
            );
            let claims = std::mem::take(&mut new.senders).into_iter().map(|sender| {
                let port = if sender.direction == Direction::Ingress {
                    Some(&interface)
                } else {
                    None
                };
                sender_counts(&sender, port)
            });
            senders.push((Arc::clone(&interface), claims.collect()));
            counted.insert(interface, new);
        }
        self.own.interfaces = reading.host_interfaces;
        let host_frames = self
            .host_traffic
            .remove(group, &self.own.interfaces, &mut senders);

        // Sort the senders by direction, and count the frames since the last reading.
        let mut incoming = Vec::new();
        let mut outgoing = Vec::new();
        let mut frames = 0;
        let mut behind_uplink = Vec::new();
        for (interface, senders) in senders {
            let is_uplink = group.counted_interfaces().any(|name| *name == interface);
            if is_uplink && group.uplink_path.is_some() {
                behind_uplink.push((interface, senders));
                continue;
            }
            // Ignore egress on non-uplink ports. Those frames were either counted on ingress or
            // sent by a pod.
            for sender in senders {
                match sender.port {
                    Some(_) => incoming.push(sender),
                    None if is_uplink => outgoing.push(sender),
                    None => {}
                }
            }
            // Counters may reset when a program is reattached.
            let total = counted.get(&interface).map_or(0, Counted::frames);
            let before = self.counted.get(&interface).map_or(total, Counted::frames);
            let new = total.checked_sub(before).unwrap_or(total);
            frames += new.saturating_sub(host_frames.get(&interface).copied().unwrap_or_default());
        }
        let (merged, uplink_frames) = self.uplink.read(group, behind_uplink);
        let senders = incoming.into_iter().chain(merged).chain(outgoing);

        // Without the uplink's senders, every request would look unanswered.
        let is_complete = group
            .counted_interfaces()
            .all(|name| counted.contains_key(name));
        let requested = match reading.requests {
            Some(counts) if is_complete => Some(UplinkCounts::requests(group, counts)),
            _ => None,
        };
        self.neighbors.read_requests(requested.as_deref());
        self.neighbors
            .read(senders, frames + uplink_frames, read_at);
        self.neighbors.follow_repairs(bindings, &self.host, read_at);
        self.own
            .read_identity((group, &self.gateway), nodes, read_at);
        self.own
            .read(&self.neighbors, &self.gateway, group.bridge_mac, read_at);

        // Update the carrier state, then the unanswered requests and connection attempts.
        let last_frame = group
            .counted_interfaces()
            .filter_map(|name| counted.get(name))
            .filter_map(Counted::last_frame)
            .max();
        let last_frame = last_frame.max(self.destinations.last_answered());
        if self.carrier.read(reading.links, last_frame, read_at) {
            self.destinations.ignore_until(read_at);
            self.requests = None;
        }
        match requested {
            Some(counts) => {
                let requests = self.requests.get_or_insert_default();
                requests.read(counts, &self.neighbors, &self.gateway, bindings, read_at);
            }
            None => self.requests = None,
        }
        self.attempts = self
            .destinations
            .evidence(&self.gateway, self.requests.as_ref(), read_at);
        self.counted = counted;
    }

    /// Records the addresses with unanswered requests and returns how urgently the service
    /// addresses need refreshing. A request for a service address must not raise a `no-answer`
    /// incident.
    pub(super) fn note_unanswered(&mut self, addresses: Vec<IpAddr>) -> Option<Urgency> {
        let is_checked = |address| self.unanswered.get(&address) == Some(&true);
        self.unanswered = addresses
            .into_iter()
            .map(|address| (address, is_checked(address)))
            .collect();
        if self.unanswered.is_empty() {
            None
        } else if self.unanswered.values().all(|is_checked| *is_checked) {
            Some(Urgency::Timer)
        } else {
            Some(Urgency::Evidence)
        }
    }

    pub(super) fn set_services(&mut self, addresses: BTreeSet<IpAddr>) {
        self.services = Arc::new(addresses);
        for is_checked in self.unanswered.values_mut() {
            *is_checked = true;
        }
    }

    /// Appends the latest incoming ARP and NDP frame rate to `rates`, keeping at most `MAX_RATES`
    /// samples.
    pub(super) fn record_rate(&self, rates: &mut Rates, now: Now) {
        rates.push_back((now.wall_ms, self.neighbors.rate().frames));
        if rates.len() > MAX_RATES {
            rates.pop_front();
        }
    }
}
