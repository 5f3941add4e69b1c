//! Shared harness for the incident tests. It simulates a network segment where hosts send frames
//! and the agent periodically reads the counters.

mod bindings;
mod carrier;
mod disputes;
mod findings;
mod identity;
mod list;
mod old_macs;
mod own_node;
mod probes;
mod recorded;
mod replies;
mod resolution;
mod routes;
mod serving;
mod silent;
mod tables;
mod verdicts;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_contract::neighbors::Record;
use neighsteer_ovn::{
    base::time::{Millis, Now},
    fixtures::{Network, Node},
    mirroring::{
        mirror::{BindingRow, GroupMembers, Mirror, Recipients, Settings},
        statics::{BridgeBindings, Strategy},
    },
    model::{
        gateway::Gateway,
        nodes::Inventory,
        routes::NextHops,
        topology::{BridgeGroup, OnLink},
    },
    neighbours::{Path, Traffic},
};

use super::*;
use crate::evidence::{
    ArpResponder, Attempts, BindingTable, Bindings, BlindSpot, Destination, Destinations,
    FdbHistory, FdbSnapshot, HostInterfaces, IpTraffic, NeighborTable, OwnAddresses, RequestCounts,
    RequestTable, SenderCounts, VlanAddress,
};

impl Incidents {
    /// Applies the findings of a round in which every check has run.
    pub(crate) fn update(
        &mut self,
        findings: impl IntoIterator<Item = Finding>,
        now: Now,
    ) -> Vec<Incident> {
        let never_unchecked = |_: &Incident| false;
        self.update_partly(findings, never_unchecked, now)
    }
}

const MAC_A: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
const MAC_B: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);
/// The interval between eBPF counter readings, in ms.
const PERIOD_MS: u64 = 2_000;

// Frame counts for a single frame of each kind, to pass to `Segment::send`.
const REQUEST: [u64; 3] = [1, 0, 0];
const REPLY: [u64; 3] = [0, 1, 0];
const ANNOUNCEMENT: [u64; 3] = [0, 0, 1];

// Router counts for `Segment::add_bindings`. The routers are the source, blue and green, in order.
const SOURCE_ONLY: usize = 1;
const SOURCE_AND_BLUE: usize = 2;
const ALL_ROUTERS: usize = 3;

/// A node with two user-defined networks, and the hosts on its external network.
struct Segment {
    group: BridgeGroup,
    next_hops: NextHops,
    mirror: Mirror,
    neighbours: NeighborTable,
    incidents: Incidents,
    fdb_history: FdbHistory,
    kernel_neighbours: BTreeMap<IpAddr, Mac>,
    /// The simulated eBPF counters for ARP and NDP frames, by sender.
    senders: Vec<SenderCounts>,
    /// The simulated eBPF counters for outgoing requests. Each reading feeds them to `requests`.
    request_counters: BTreeMap<IpAddr, RequestCounts>,
    requests: RequestTable,
    /// The simulated counts of connection attempts.
    attempts: Vec<Attempts>,
    destinations: Destinations,
    /// The simulated IP traffic; `None` if the uplink gives no evidence.
    paths: Option<BTreeMap<Path, Traffic>>,
    own_addresses: OwnAddresses,
    meters: MeterHistory,
    host_addresses: Vec<IpAddr>,
    /// The cluster's nodes, if known.
    inventory: Option<Inventory>,
    /// The MACs in the other nodes' Node objects, and how followers get them.
    node_macs: Option<BridgeBindings>,
    strategy: Option<Strategy>,
    /// How each neighbour had answered ARP, NDP, TCP SYNs and pings at the last reading.
    records: Vec<Neighbor>,
    mode: AgentMode,
    is_local_gateway: bool,
    redirects: Vec<neighsteer_ovn::steering::redirect::Redirect>,
    /// When the agent or ovs-vswitchd last stalled.
    stalled_at: Millis,
    /// The total number of frames at the last reading.
    frames_read: u64,
    /// The time between reading the counters and diagnosing them.
    diagnosis_delay_ms: u64,
    now: Now,
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

impl Segment {
    fn new() -> Self {
        let networks = [
            Network::default_network(),
            Network::user_defined("blue", 6),
            Network::user_defined("green", 7),
        ];
        let topology = Node::new(&networks).topology();
        Self::from_group(topology.group("breth0").unwrap().clone())
    }

    fn from_group(group: BridgeGroup) -> Self {
        let now = Now {
            at: Millis(1_000_000),
            wall_ms: 1_700_000_000_000,
        };
        let mut mirror = Mirror::new(Settings::default());
        let members = GroupMembers {
            // Mirror each binding only to the followers that request it.
            recipients: Recipients::Askers,
            ..GroupMembers::for_group(&group, Arc::default())
        };
        mirror.set_group(members, now);
        mirror.on_synced(now);

        let mut segment = Self {
            group,
            next_hops: NextHops::default(),
            mirror,
            neighbours: NeighborTable::default(),
            incidents: Incidents::default(),
            fdb_history: FdbHistory::default(),
            kernel_neighbours: BTreeMap::new(),
            senders: Vec::new(),
            request_counters: BTreeMap::new(),
            requests: RequestTable::default(),
            attempts: Vec::new(),
            destinations: Destinations::default(),
            paths: None,
            own_addresses: OwnAddresses::default(),
            meters: MeterHistory::default(),
            host_addresses: Vec::new(),
            inventory: None,
            node_macs: None,
            strategy: None,
            records: Vec::new(),
            mode: AgentMode::Steering {
                limits_scans: false,
            },
            is_local_gateway: false,
            redirects: Vec::new(),
            stalled_at: Millis(0),
            frames_read: 0,
            diagnosis_delay_ms: 0,
            now,
        };
        // Take the initial reading, which the agent treats as containing counts of unknown age.
        segment.advance_periods(1);
        segment
    }

    /// Simulates one reply from a host for an address.
    fn reply(&mut self, address: &str, mac: Mac) {
        self.reply_times(address, mac, 1);
    }

    /// Simulates `times` replies from a host for an address.
    fn reply_times(&mut self, address: &str, mac: Mac, times: u64) {
        self.send(ip(address), mac, Some("eth1"), [0, times, 0]);
    }

    /// Records `[requests, replies, announcements]` as received on `port`, or as outgoing if `port`
    /// is `None`.
    fn send(&mut self, address: IpAddr, mac: Mac, port: Option<&str>, frames: [u64; 3]) {
        let vlan = self.group.gateway_vlan.unwrap_or_default();
        let key = VlanAddress { vlan, address };
        let now = self.now.at;
        let index = self
            .senders
            .iter()
            .position(|counts| counts.claimed_address == key && counts.mac == mac)
            .unwrap_or_else(|| {
                self.senders.push(SenderCounts {
                    port: port.map(Into::into),
                    first: now,
                    last: now,
                    ..SenderCounts::new(key, mac)
                });
                self.senders.len() - 1
            });

        let counts = &mut self.senders[index];
        for (total, new) in counts.frames.iter_mut().zip(frames) {
            *total += new;
        }
        counts.last = now;
        let [_, replies, _] = frames;
        if replies > 0 {
            counts.last_answer = Some(now);
        }
    }

    /// Records `[requests, replies, announcements]` as sent out on the uplink.
    fn send_from_node(&mut self, address: IpAddr, mac: Mac, frames: [u64; 3]) {
        self.send(address, mac, None, frames);
    }

    /// Simulates one outgoing request for an address.
    fn request(&mut self, address: IpAddr) {
        self.send_requests(address, 1);
    }

    /// Simulates `times` outgoing requests for an address.
    fn send_requests(&mut self, address: IpAddr, times: u64) {
        let before = self
            .request_counters
            .get(&address)
            .map_or(0, |counts| counts.requests);
        let counts = RequestCounts {
            target: VlanAddress {
                vlan: self.group.gateway_vlan.unwrap_or_default(),
                address,
            },
            requests: before + times,
            last: self.now.at,
        };
        self.request_counters.insert(address, counts);
    }

    /// Simulates the packet-in for a broadcast request from the follower on `port`.
    fn request_packet_in(&mut self, port: &str, address: IpAddr) {
        let is_probe = false;
        self.mirror.request(port, address, is_probe, self.now);
    }

    /// Adds a MAC binding to the first `routers` routers. Returns the rows' UUIDs.
    fn add_bindings(
        &mut self,
        address: &str,
        mac: Mac,
        routers: usize,
    ) -> Vec<neighsteer_ovsdb::value::Uuid> {
        // Derive the UUIDs from the address, so that a later call replaces the same rows.
        let hash = address.bytes().fold(900, |sum: u128, byte| {
            sum.wrapping_mul(31) + u128::from(byte)
        });
        let mut rows = Vec::new();
        for (number, router) in self.group.routers().take(routers).enumerate() {
            let row = BindingRow {
                uuid: neighsteer_ovn::fixtures::uuid(hash.wrapping_mul(1_000) + number as u128),
                port: Arc::clone(&router.external_port),
                datapath: router.datapath.unwrap(),
                ip: ip(address),
                ip_text: address.into(),
                mac: Some(mac),
                timestamp: self.now.wall_ms,
            };
            self.mirror.upsert(&row, self.now);
            rows.push(row.uuid);
        }
        rows
    }

    /// Advances time, taking one reading per period. Returns the incidents that opened or closed.
    fn advance_periods(&mut self, periods: u64) -> Vec<Incident> {
        let mut changes = Vec::new();
        for _ in 0..periods {
            self.now.at = self.now.at.after(PERIOD_MS);
            self.now.wall_ms += i64::try_from(PERIOD_MS).unwrap();

            // Feed the simulated counters to the evidence tables, as the monitor does.
            let total = self
                .senders
                .iter()
                .flat_map(|counts| counts.frames)
                .sum::<u64>();
            let new_frames = total - self.frames_read;
            self.frames_read = total;
            let requested: Vec<_> = self.request_counters.values().copied().collect();
            self.neighbours.update_requests(Some(&requested));
            self.neighbours
                .update(self.senders.iter().cloned(), new_frames, self.now.at);
            self.neighbours.close_repaired_disputes(
                Some(Bindings::from(&self.mirror)),
                &self.kernel_neighbours,
                self.now.at,
            );

            self.now.at = self.now.at.after(self.diagnosis_delay_ms);
            self.now.wall_ms += i64::try_from(self.diagnosis_delay_ms).unwrap();

            let evidence = Evidence {
                mirror: Some(&self.mirror),
                nodes: self.node_macs.as_ref(),
                ..Evidence::new(
                    &self.group,
                    &self.neighbours,
                    &self.fdb_history,
                    &self.kernel_neighbours,
                )
            };
            let gateway = Gateway::for_group(&self.group)
                .with_host_addresses(self.host_addresses.clone())
                .with_routes(&self.next_hops)
                .with_local_mode(self.is_local_gateway);
            let bindings = Some(Bindings::from(&self.mirror).with_redirects(&self.redirects));
            let now = self.now;
            self.requests
                .update(requested, &self.neighbours, &gateway, bindings, now.at);
            let node_name = Arc::from("local-node");
            let nodes = self
                .inventory
                .as_ref()
                .map(|inventory| (inventory, Some(&node_name)));
            self.own_addresses
                .update_identity(&self.group, &gateway, nodes, now.at);
            self.own_addresses.update_conflicts(
                &self.neighbours,
                &gateway,
                self.group.bridge_mac,
                now.at,
            );

            // Run the detectors.
            let mut inspection = Inspection {
                bindings,
                requests: Some(&self.requests),
                attempts: &self.attempts,
                mode: self.mode,
                stalled: self.stalled_at,
                ..Inspection::new(evidence, &gateway, &self.own_addresses, now)
            };
            let read_path =
                |path| Some(self.paths.as_ref()?.get(&path).copied().unwrap_or_default());
            let traffic = IpTraffic::new(&read_path, &self.destinations, &gateway);
            self.records = inspection.records(&self.destinations, &traffic);
            inspection.ignore_nodes_without_static_bindings(self.strategy);
            let mut findings = inspection.diagnose(&traffic);
            findings.extend(self.meters.assess(&[inspection], &findings));
            changes.extend(self.incidents.update(findings, now));
        }
        changes
    }

    fn first_open(&self) -> &Diagnosis {
        &self.incidents.open().next().unwrap().issue
    }

    /// Returns the cause, subject and description of each open incident.
    fn open_incidents(&self) -> Vec<(Cause, &str, &str)> {
        self.incidents
            .open()
            .map(|incident| {
                (
                    incident.issue.cause,
                    &*incident.issue.subject,
                    &*incident.issue.what,
                )
            })
            .collect()
    }
}
