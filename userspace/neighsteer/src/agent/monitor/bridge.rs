//! The monitor's per-bridge state. Each reading of the eBPF counters updates the bridge's
//! neighbours, unanswered requests and carrier status.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::{abi::Direction, ids::Mac};
use neighsteer_diagnosis::{
    evidence::{
        Attempts, Bindings, BlindSpot, Destinations, FdbHistory, HostTraffic, NeighborTable,
        OwnAddresses, RequestTable, SenderCounts, UplinkCounts,
    },
    incidents::{AgentMode, BindingGrowth, Carrier},
    node_checks::Urgency,
};
use neighsteer_ovn::{
    base::time::{Millis, Now},
    model::{
        gateway::Gateway, nodes::Inventory, routes::NextHops, rows::Rows, topology::BridgeGroup,
    },
};

use super::{
    counters::{BridgeReading, InterfaceCounts, sender_counts},
    frame_log::EventLog,
};

/// Maximum number of rate samples to keep, which covers one hour of readings.
const MAX_RATES: usize = 1_800;

/// A time series of `(ms since the epoch, incoming ARP and NDP frames per second)`.
pub(super) type Rates = VecDeque<(i64, u64)>;

/// When a reading was taken, and when it is being applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadingTime {
    pub(super) read_at: Millis,
    pub(super) now: Now,
}

/// Whether the service addresses have been refreshed since a request first went unanswered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServiceCheck {
    Pending,
    Done,
}

/// The ARP and NDP traffic on all of a bridge's interfaces.
struct MergedTraffic {
    senders: Vec<SenderCounts>,
    /// The number of frames received since the last reading.
    new_frames: u64,
}

/// Moves the senders out of `counts`. Senders of incoming frames get `interface` as their port.
fn take_senders(interface: &Arc<str>, counts: &mut InterfaceCounts) -> Vec<SenderCounts> {
    std::mem::take(&mut counts.senders)
        .into_iter()
        .map(|sender| {
            let is_incoming = sender.direction == Direction::Ingress;
            let port = if is_incoming { Some(interface) } else { None };
            sender_counts(&sender, port)
        })
        .collect()
}

/// The evidence collected for one bridge, from which its incidents are diagnosed.
#[derive(Debug)]
pub(super) struct Bridge {
    pub(super) mode: AgentMode,
    /// The routers' MAC, VLAN, addresses and next hops according to the databases. `gateway` is
    /// rebuilt from this on every reading.
    configured_gateway: Gateway,
    /// `configured_gateway`, plus the host's addresses, the service addresses and the routes' next
    /// hops as of the last reading.
    pub(super) gateway: Gateway,
    /// The most recently read service addresses.
    service_addresses: Arc<BTreeSet<IpAddr>>,
    /// Addresses with unanswered requests. These may turn out to belong to a service.
    unanswered_addresses: BTreeMap<IpAddr, ServiceCheck>,
    pub(super) next_hops: NextHops,
    pub(super) neighbours: NeighborTable,
    /// This node's ARP requests and NS; `None` if they or their replies cannot be counted on the
    /// uplink.
    pub(super) requests: Option<RequestTable>,
    /// The outgoing TCP SYNs and pings, by destination.
    pub(super) destinations: Destinations,
    /// Unanswered TCP SYNs and echo requests from `destinations` that cannot be attributed to a
    /// firewall.
    pub(super) attempts: Vec<Attempts>,
    /// The addresses that healing probes at another MAC than the routers'.
    pub(super) asked_at_other_mac: Vec<IpAddr>,
    /// Why the eBPF program misses some of the uplink's traffic, if it does.
    pub(super) blind_spot: Option<BlindSpot>,
    /// Whether another program may have hidden the latest answers.
    pub(super) has_missed_packets: bool,
    pub(super) carrier: Carrier,
    pub(super) own_addresses: OwnAddresses,
    /// Filters out frames that belong to the host's other interfaces.
    host_traffic: HostTraffic,
    /// Counts merged across the interfaces behind a bond or patch port. Empty for a plain uplink.
    uplink_counts: UplinkCounts,
    /// The totals at the last reading, by interface. Their `senders` and `events` have been moved
    /// out.
    pub(super) interface_counts: BTreeMap<Arc<str>, InterfaceCounts>,
    /// The kernel's resolved neighbours on the bridge's own interface.
    pub(super) kernel_neighbours: BTreeMap<IpAddr, Mac>,
    /// The history of the bridge's forwarding table (FDB).
    pub(super) fdb_history: FdbHistory,
    pub(super) binding_growth: BindingGrowth,
}

impl Bridge {
    pub(super) fn new(group: &BridgeGroup) -> Self {
        Self {
            mode: AgentMode::default(),
            configured_gateway: Gateway::for_group(group),
            gateway: Gateway::for_group(group),
            service_addresses: Arc::default(),
            unanswered_addresses: BTreeMap::new(),
            next_hops: NextHops::default(),
            neighbours: NeighborTable::default(),
            requests: None,
            destinations: Destinations::default(),
            attempts: Vec::new(),
            asked_at_other_mac: Vec::new(),
            blind_spot: None,
            has_missed_packets: false,
            carrier: Carrier::default(),
            own_addresses: OwnAddresses::default(),
            host_traffic: HostTraffic::default(),
            uplink_counts: UplinkCounts::default(),
            interface_counts: BTreeMap::new(),
            kernel_neighbours: BTreeMap::new(),
            fdb_history: FdbHistory::default(),
            binding_growth: BindingGrowth::default(),
        }
    }

    pub(super) fn configure(
        &mut self,
        group: &BridgeGroup,
        rows: &Rows,
        mode: AgentMode,
        is_local_gateway: bool,
    ) {
        self.configured_gateway = Gateway::for_group(group)
            .with_nat_addresses(rows)
            .with_local_mode(is_local_gateway);
        self.mode = mode;
        self.binding_growth = BindingGrowth::detect(group, rows);
    }

    /// Updates the bridge's neighbours, unanswered requests and carrier from a reading taken at
    /// `read_at`, and moves its frame events to `events`. `nodes` has the cluster's nodes and this
    /// node's name.
    pub(super) fn apply_reading(
        &mut self,
        group: &BridgeGroup,
        reading: BridgeReading,
        bindings: Option<Bindings<'_>>,
        nodes: Option<(&Inventory, Option<&Arc<str>>)>,
        events: &mut EventLog,
        time: ReadingTime,
    ) {
        let ReadingTime { read_at, now } = time;
        self.kernel_neighbours = reading.kernel_neighbours;
        // Attempts whose answers were hidden must be known, so that they are ignored later too.
        let destinations = if matches!(self.blind_spot, None | Some(BlindSpot::OtherProgram)) {
            reading.destinations
        } else {
            None
        };
        self.destinations.update(destinations.unwrap_or_default());
        self.gateway = self
            .configured_gateway
            .clone()
            .with_service_addresses(Arc::clone(&self.service_addresses))
            .with_routes(&self.next_hops)
            .with_host_addresses(reading.host_addresses);
        // Forget all neighbours if no interface could be read.
        if reading.interfaces.is_empty() {
            self.neighbours = NeighborTable::default();
        }

        let mut interface_counts = BTreeMap::new();
        let mut senders_by_interface = Vec::new();
        for (interface, mut counts) in reading.interfaces {
            let frame_events = std::mem::take(&mut counts.events);
            events.record_frames(&group.bridge, &interface, frame_events, now);
            let senders = take_senders(&interface, &mut counts);
            senders_by_interface.push((Arc::clone(&interface), senders));
            interface_counts.insert(interface, counts);
        }
        self.own_addresses.interfaces = reading.host_interfaces;
        // Remove the host's own traffic from the senders, and note its frame count per interface.
        let host_frame_counts = self.host_traffic.remove(
            group,
            &self.own_addresses.interfaces,
            &mut senders_by_interface,
        );

        let traffic = self.merge_traffic(
            group,
            senders_by_interface,
            &interface_counts,
            &host_frame_counts,
        );

        // Without the uplink's senders, every request would look unanswered.
        let has_all_uplink_counts = group
            .counted_interfaces()
            .all(|name| interface_counts.contains_key(name));
        let request_counts = match reading.requests {
            Some(counts) if has_all_uplink_counts => {
                Some(UplinkCounts::merge_requests(group, counts))
            }
            _ => None,
        };
        self.neighbours.update_requests(request_counts.as_deref());
        self.neighbours
            .update(traffic.senders, traffic.new_frames, read_at);
        // Stop reporting address conflicts that have been repaired.
        self.neighbours
            .close_repaired_disputes(bindings, &self.kernel_neighbours, read_at);
        self.own_addresses
            .update_identity(group, &self.gateway, nodes, read_at);
        self.own_addresses.update_conflicts(
            &self.neighbours,
            &self.gateway,
            group.bridge_mac,
            read_at,
        );

        // Update the carrier state, then the unanswered requests and connection attempts.
        let last_frame_at = group
            .counted_interfaces()
            .filter_map(|name| interface_counts.get(name))
            .filter_map(InterfaceCounts::last_frame)
            .max();
        let last_received_at = last_frame_at.max(self.destinations.last_answered());
        // Requests sent without a carrier must not be blamed on the neighbours.
        let carrier_was_lost = self
            .carrier
            .update(reading.links, last_received_at, read_at);
        if carrier_was_lost || self.has_missed_packets {
            self.destinations.ignore_until(read_at);
            self.requests = None;
        }
        match request_counts {
            Some(counts) => {
                let requests = self.requests.get_or_insert_default();
                requests.update(counts, &self.neighbours, &self.gateway, bindings, read_at);
            }
            None => self.requests = None,
        }
        self.attempts = self
            .destinations
            .evidence(&self.gateway, self.requests.as_ref(), read_at);
        self.interface_counts = interface_counts;
    }

    /// Merges the senders of all interfaces into one list, and counts the frames since the last
    /// reading. `host_frames` is the number of frames on each interface that belong to the host.
    fn merge_traffic(
        &mut self,
        group: &BridgeGroup,
        senders_by_interface: Vec<(Arc<str>, Vec<SenderCounts>)>,
        interface_counts: &BTreeMap<Arc<str>, InterfaceCounts>,
        host_frames: &BTreeMap<Arc<str>, u64>,
    ) -> MergedTraffic {
        let mut incoming = Vec::new();
        let mut outgoing = Vec::new();
        let mut frames = 0;
        let mut uplink_member_senders = Vec::new();
        for (interface, senders) in senders_by_interface {
            let is_uplink = group.counted_interfaces().any(|name| *name == interface);
            // Interfaces behind a bond or patch port are merged into one uplink below.
            if is_uplink && group.uplink_path.is_some() {
                uplink_member_senders.push((interface, senders));
                continue;
            }
            // Ignore egress on non-uplink ports. Those frames were either counted on ingress or
            // sent by a pod.
            for sender in senders {
                let is_incoming = sender.port.is_some();
                if is_incoming {
                    incoming.push(sender);
                } else if is_uplink {
                    outgoing.push(sender);
                }
            }
            // Counters may reset when a program is reattached.
            let total = interface_counts
                .get(&interface)
                .map_or(0, InterfaceCounts::frames);
            let previous_total = self
                .interface_counts
                .get(&interface)
                .map_or(total, InterfaceCounts::frames);
            let new_frames = total.checked_sub(previous_total).unwrap_or(total);
            let ignored_frames = host_frames.get(&interface).copied().unwrap_or_default();
            frames += new_frames.saturating_sub(ignored_frames);
        }
        let (uplink_senders, uplink_frames) = self
            .uplink_counts
            .merge_senders(group, uplink_member_senders);
        let senders = incoming.into_iter().chain(uplink_senders).chain(outgoing);
        MergedTraffic {
            senders: senders.collect(),
            new_frames: frames + uplink_frames,
        }
    }

    /// Records the addresses with unanswered requests and returns how urgently the service
    /// addresses need refreshing. A request for a service address must not raise a `no-answer`
    /// incident.
    pub(super) fn track_unanswered(&mut self, addresses: Vec<IpAddr>) -> Option<Urgency> {
        let previous = std::mem::take(&mut self.unanswered_addresses);
        let check_for = |address| *previous.get(&address).unwrap_or(&ServiceCheck::Pending);
        self.unanswered_addresses = addresses
            .into_iter()
            .map(|address| (address, check_for(address)))
            .collect();
        if self.unanswered_addresses.is_empty() {
            None
        } else if self
            .unanswered_addresses
            .values()
            .all(|check| *check == ServiceCheck::Done)
        {
            // Every address has been checked, so the periodic refresh is enough.
            Some(Urgency::Timer)
        } else {
            // An unchecked address justifies an early refresh.
            Some(Urgency::Evidence)
        }
    }

    pub(super) fn set_services(&mut self, addresses: BTreeSet<IpAddr>) {
        self.service_addresses = Arc::new(addresses);
        for check in self.unanswered_addresses.values_mut() {
            *check = ServiceCheck::Done;
        }
    }

    /// Appends the latest incoming ARP and NDP frame rate to `rates`, keeping at most `MAX_RATES`
    /// samples.
    pub(super) fn record_rate(&self, rates: &mut Rates, now: Now) {
        rates.push_back((now.wall_ms, self.neighbours.frame_rate().frames));
        if rates.len() > MAX_RATES {
            rates.pop_front();
        }
    }
}
