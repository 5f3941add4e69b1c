//! Simulates the mirror, its driver, the server and other database clients in virtual time.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovsdb::value::Uuid;

use super::{
    ROUTER_COUNT,
    server::{Notification, Server},
};
use crate::{
    base::time::{Millis, Now},
    mirroring::{
        mirror::{
            BindingRow, GroupMembers, Member, Mirror, MirrorTo, Mode, RowOperation, RowWrite,
            Settings, recompute,
        },
        writer::FailureKind,
    },
    model::topology::{AgeThreshold, OnLink},
    neighbours::{Decision, View},
};

/// Every router's age threshold.
pub(super) const AGE_THRESHOLD_MS: i64 = 300_000;
const START_WALL_MS: i64 = 1_700_000_000_000;
/// The addresses that steps index into. The first is the next hop, and `fd00::1` appears in two
/// formats.
const ADDRESSES: [&str; 5] = ["192.0.2.1", "192.0.2.2", "fd00::1", "FD00:0::1", "fe80::1"];

/// One event of a generated history. `address` indexes `ADDRESSES`, and `router` is a number below
/// `ROUTER_COUNT`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    /// The source learns a neighbour, or a neighbour's new MAC. A `mac` of 0 is invalid.
    Learn { address: usize, mac: u8 },
    /// The source's row is refreshed.
    RefreshSourceRow { address: usize },
    /// The source's row is deleted.
    DeleteSourceRow { address: usize },
    /// Another client writes a follower's row. A `mac` of 0 means that the MAC is missing.
    ForeignWrite {
        router: usize,
        address: usize,
        mac: u8,
        age_ms: u32,
    },
    /// Another client deletes a follower's row.
    DeleteFollowerRow { router: usize, address: usize },
    /// A router is added, or removed unless it is the source.
    ToggleRouter { router: usize },
    /// Another router becomes the source.
    SetSource { router: usize },
    /// An address is added to or removed from the node addresses.
    ToggleNodeIp { address: usize },
    /// `--mirror` changes. A history begins with the default.
    SetMode {
        setting: MirrorTo,
        has_packet_ins: bool,
    },
    /// A router starts or stops using a neighbour.
    ToggleNeighbourUse { router: usize, address: usize },
    /// A follower sends a request for a neighbour.
    Request { router: usize, address: usize },
    /// Time passes.
    Advance { ms: u32 },
    /// The driver reads up to this many messages from the server.
    Read { messages: usize },
    /// A transaction's outcome is delivered ahead of its row changes.
    DeliverOutcomeEarly,
    /// The driver sends one transaction.
    Send,
    /// The connection drops and a new snapshot is loaded.
    Reconnect { lost_messages: usize },
    /// The next transaction fails: `kind` 0 is an unavailable server, 1 a constraint violation.
    FailNextTransaction { kind: usize },
}

pub(super) struct World {
    pub(super) mirror: Mirror,
    pub(super) server: Server,
    pub(super) settings: Settings,
    pub(super) now: Now,
    router_exists: [bool; ROUTER_COUNT],
    source: usize,
    /// Indices into `ADDRESSES`.
    node_ips: BTreeSet<usize>,
    mode: Mode,
    /// The `(external port, neighbour)` pairs that currently carry traffic.
    pairs_in_use: BTreeSet<(Arc<str>, IpAddr)>,
    /// The driver's cache of the rows it has passed to the mirror.
    cache: BTreeMap<Uuid, BindingRow>,
}

fn port(router: usize) -> String {
    format!("rtoe-GR_{router}")
}

fn datapath(router: usize) -> Uuid {
    Uuid(uuid::Uuid::from_u128((1 << 64) + router as u128))
}

fn mac(number: u8) -> Option<Mac> {
    if number != 0 {
        Some(Mac([2, 0, 0, 0, 0, number]))
    } else {
        None
    }
}

fn on_link_with_next_hops(addresses: &[&str]) -> Arc<OnLink> {
    let networks = ["0.0.0.0/0", "::/0"].map(|address| address.parse().unwrap());
    Arc::new(OnLink::new(
        networks,
        addresses.iter().map(|address| address.parse().unwrap()),
    ))
}

impl World {
    pub(super) fn new(errors_identify_rows: bool) -> Self {
        Self::with_max_neighbours(None, errors_identify_rows)
    }

    /// Creates a world with a limit on mirrored neighbours.
    pub(super) fn with_max_neighbours(
        neighbours: Option<usize>,
        errors_identify_rows: bool,
    ) -> Self {
        let settings = Settings {
            neighbours,
            ..Settings::default()
        };
        let mut world = Self {
            mirror: Mirror::new(settings),
            server: Server {
                errors_identify_rows,
                ..Server::default()
            },
            settings,
            now: Now {
                at: Millis(1_000_000),
                wall_ms: START_WALL_MS,
            },
            router_exists: [true, true, true, false],
            source: 0,
            node_ips: BTreeSet::new(),
            mode: Mode {
                setting: MirrorTo::default(),
                ovn_version: None,
                has_packet_ins: true,
            },
            pairs_in_use: BTreeSet::new(),
            cache: BTreeMap::new(),
        };
        for router in 0..3 {
            world.server.datapaths.insert(datapath(router));
        }
        world.apply_mode_and_members();
        world.mirror.on_synced(world.now);
        world
    }

    pub(super) fn members(&self) -> GroupMembers {
        let member = |router: usize| Member {
            port: port(router).into(),
            datapath: datapath(router),
            age: AgeThreshold::from_option(Some(&"300".into())),
        };
        let routers = (0..ROUTER_COUNT)
            .filter(|router| self.router_exists[*router] && *router != self.source);
        let node_ips = self.node_ips.iter();
        GroupMembers {
            source: self.router_exists[self.source].then(|| member(self.source)),
            followers: routers.map(member).collect(),
            on_link: on_link_with_next_hops(&ADDRESSES[..1]),
            node_ips: Arc::new(
                node_ips
                    .map(|address| ADDRESSES[*address].parse().unwrap())
                    .collect(),
            ),
            recipients: self.mode.setting.recipients(self.mode.has_packet_ins),
            ..GroupMembers::default()
        }
    }

    fn apply_mode_and_members(&mut self) {
        let members = self.members();
        self.mirror.set_mode(self.mode.clone());
        self.mirror.set_group(members, self.now);
    }

    /// Reports the pairs in use, as the shared lookup would.
    pub(super) fn report_neighbours_in_use(&mut self) {
        let pairs_in_use: Vec<_> = self.pairs_in_use.iter().cloned().collect();
        let has_lookup = self.mode.setting == MirrorTo::Auto;
        let reported_pairs = if has_lookup {
            Some(pairs_in_use.as_slice())
        } else {
            None
        };
        self.mirror.set_shared_lookup(reported_pairs, self.now);
    }

    /// Lets a frame confirm the source's MAC for each address whose rows the mirror has left alone.
    pub(super) fn decide_undecided_addresses(&mut self) {
        for ip in self.mirror.undecided_addresses().collect::<Vec<_>>() {
            let decision = self.mirror.row_mac(ip, None).map(Decision::Use);
            self.mirror.follow(ip, decision, self.now);
            self.mirror.follow(ip, None, self.now);
        }
    }

    pub(super) fn advance(&mut self, ms: u64) {
        self.now.at = self.now.at.after(ms);
        self.now.wall_ms += i64::try_from(ms).unwrap();
    }

    pub(super) fn step(&mut self, step: Step) {
        let source = port(self.source);
        let wall_ms = self.now.wall_ms;
        match step {
            Step::Learn {
                address,
                mac: number,
            } => {
                if self.router_exists[self.source] {
                    let mac = mac(number);
                    self.server.put(
                        &source,
                        datapath(self.source),
                        ADDRESSES[address],
                        mac,
                        wall_ms,
                    );
                }
            }
            Step::RefreshSourceRow { address } => self.refresh_source_row(address),
            Step::DeleteSourceRow { address } => {
                if let Some(uuid) = self.server.find(&source, ADDRESSES[address]) {
                    self.server.delete(uuid);
                }
            }
            Step::ForeignWrite {
                router,
                address,
                mac: number,
                age_ms,
            } => {
                if self.router_exists[router] && router != self.source {
                    let timestamp = wall_ms - i64::from(age_ms);
                    self.server.put(
                        &port(router),
                        datapath(router),
                        ADDRESSES[address],
                        mac(number),
                        timestamp,
                    );
                }
            }
            Step::DeleteFollowerRow { router, address } => {
                if router != self.source
                    && let Some(uuid) = self.server.find(&port(router), ADDRESSES[address])
                {
                    self.server.delete(uuid);
                }
            }
            Step::ToggleRouter { router } => self.toggle_router(router),
            Step::SetSource { router } => {
                if self.router_exists[router] {
                    self.source = router;
                    self.apply_mode_and_members();
                }
            }
            Step::ToggleNodeIp { address } => {
                if !self.node_ips.remove(&address) {
                    self.node_ips.insert(address);
                }
                self.apply_mode_and_members();
            }
            Step::ToggleNeighbourUse { router, address } => {
                let pair = (port(router).into(), ADDRESSES[address].parse().unwrap());
                if !self.pairs_in_use.remove(&pair) {
                    self.pairs_in_use.insert(pair);
                }
                self.report_neighbours_in_use();
            }
            Step::SetMode {
                setting,
                has_packet_ins,
            } => {
                self.mode.setting = setting;
                self.mode.has_packet_ins = has_packet_ins;
                self.apply_mode_and_members();
            }
            Step::Request { router, address } => {
                let ip = ADDRESSES[address].parse().unwrap();
                let is_probe = false;
                self.mirror.request(&port(router), ip, is_probe, self.now);
            }
            Step::Advance { ms } => self.advance(ms.into()),
            Step::Read { messages } => {
                for _ in 0..messages {
                    self.deliver_message();
                }
            }
            Step::DeliverOutcomeEarly => {
                let is_outcome =
                    |notification: &Notification| matches!(notification, Notification::Outcome(..));
                let position = self.server.outbox.iter().position(is_outcome);
                if let Some(notification) = position.and_then(|at| self.server.outbox.remove(at)) {
                    self.server.outbox.push_front(notification);
                }
            }
            Step::Send => {
                self.send_batch();
            }
            Step::Reconnect { lost_messages } => self.reconnect(lost_messages),
            Step::FailNextTransaction { kind } => {
                let kinds = [FailureKind::Unavailable, FailureKind::Constraint];
                self.server.next_failure = Some(kinds[kind % 2]);
            }
        }
    }

    /// Refreshes the source's row, as ovn-controller does when it sees traffic.
    pub(super) fn refresh_source_row(&mut self, address: usize) {
        let source = port(self.source);
        let Some(uuid) = self.server.find(&source, ADDRESSES[address]) else {
            return;
        };
        let row = self.server.rows[&uuid].clone();
        self.server.put(
            &source,
            row.datapath,
            ADDRESSES[address],
            row.mac,
            self.now.wall_ms,
        );
    }

    fn toggle_router(&mut self, router: usize) {
        if router == self.source {
            return;
        }
        self.router_exists[router] = !self.router_exists[router];
        if self.router_exists[router] {
            self.server.datapaths.insert(datapath(router));
            // The driver only adds a router to the group after seeing all of its rows.
            while self.deliver_message() {}
        } else {
            self.server.delete_router(&port(router), datapath(router));
        }
        self.apply_mode_and_members();
    }

    /// Delivers one message to the mirror. Returns `false` if there was none.
    pub(super) fn deliver_message(&mut self) -> bool {
        let Some(notification) = self.server.outbox.pop_front() else {
            return false;
        };
        match notification {
            Notification::Row(row) => {
                self.cache.insert(row.uuid, row.clone());
                self.mirror.upsert(&row, self.now);
            }
            Notification::Deleted(uuid) => {
                self.cache.remove(&uuid);
                self.mirror.remove(uuid, self.now);
            }
            Notification::Outcome(id, Ok(missed)) => self.mirror.on_commit(id, &missed, self.now),
            Notification::Outcome(id, Err(failure)) => {
                self.mirror.on_failure(id, &failure, self.now);
            }
        }
        true
    }

    /// Sends the next transaction. Returns whether there was one.
    pub(super) fn send_batch(&mut self) -> bool {
        let Some(batch) = self.mirror.take_batch(self.now) else {
            return false;
        };
        self.server.transact(&batch, self.now.wall_ms);
        true
    }

    /// Reconnects, dropping the last `lost_messages` messages, and then loads a new snapshot.
    fn reconnect(&mut self, lost_messages: usize) {
        let delivered_messages = self.server.outbox.len().saturating_sub(lost_messages);
        for _ in 0..delivered_messages {
            self.deliver_message();
        }
        self.server.outbox.clear();
        self.mirror.on_disconnect();
        let deleted_rows: Vec<Uuid> = self
            .cache
            .keys()
            .filter(|uuid| !self.server.rows.contains_key(uuid))
            .copied()
            .collect();
        for uuid in deleted_rows {
            self.cache.remove(&uuid);
            self.mirror.remove(uuid, self.now);
        }
        for (uuid, row) in &self.server.rows {
            if self.cache.get(uuid) != Some(row) {
                self.cache.insert(*uuid, row.clone());
                self.mirror.upsert(row, self.now);
            }
        }
        self.mirror.on_synced(self.now);
    }

    /// Reads notifications and sends transactions until none is left.
    pub(super) fn run_until_quiet(&mut self) {
        self.server.next_failure = None;
        self.report_neighbours_in_use();
        while self.deliver_message() || self.send_batch() {}
    }

    /// Returns the writes that a full recomputation would produce. Pairs in use are treated like
    /// next hops.
    pub(super) fn recomputed_writes(&self) -> Vec<RowOperation> {
        let recompute_for = |members| {
            recompute(
                self.server.rows.values(),
                &members,
                &self.settings,
                self.now,
            )
        };
        let mut operations = recompute_for(self.members());
        let all_as_next_hops = GroupMembers {
            on_link: on_link_with_next_hops(&ADDRESSES),
            ..self.members()
        };
        for operation in recompute_for(all_as_next_hops) {
            if self.mode.setting == MirrorTo::Auto
                && matches!(operation.write, RowWrite::Insert { .. })
                && self
                    .pairs_in_use
                    .contains(&(operation.port.clone(), operation.ip))
                && self.is_below_row_limit(&operation.port)
                && !operations.contains(&operation)
            {
                operations.push(operation);
            }
        }
        operations
    }

    /// Whether the router is below its row limit. The next hop does not count towards it.
    fn is_below_row_limit(&self, port: &str) -> bool {
        let row_count = self
            .server
            .rows
            .values()
            .filter(|row| &*row.port == port && &*row.ip_text != ADDRESSES[0])
            .count();
        self.settings
            .neighbours
            .is_none_or(|limit| row_count < limit)
    }

    /// Returns the recomputed writes, except for neighbours that the mirror leaves out, such as
    /// those over its limit.
    pub(super) fn writes_for_mirrored_neighbours(&self) -> Vec<RowOperation> {
        let mut operations = self.recomputed_writes();
        operations.retain(|operation| !self.mirror.is_left_out(operation.ip));
        operations
    }

    /// Deletes expired rows, as OVN would.
    pub(super) fn delete_expired_rows(&mut self) {
        let is_expired = |row: &&BindingRow| row.timestamp + AGE_THRESHOLD_MS <= self.now.wall_ms;
        let rows: Vec<Uuid> = self
            .server
            .rows
            .values()
            .filter(is_expired)
            .map(|row| row.uuid)
            .collect();
        for uuid in rows {
            self.server.delete(uuid);
        }
    }
}
