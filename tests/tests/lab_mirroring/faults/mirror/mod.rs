//! Fault injection tests for the mirror, and the fixture they share. The mirror runs in its default
//! mode, and every follower is treated as actively using every neighbour.
//!
//! The mirror copies MAC binding rows from one router (the *source*) to the others (*followers*).

mod clocks;
mod clusters;
mod concurrent_clients;
mod networks;
mod servers;
mod two_agents;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use neighsteer::agent::clock::Clock;
use neighsteer_common::backoff::Backoff;
use neighsteer_ovn::{
    mirroring::{
        mirror::{
            BindingRow, COLUMNS as MAC_BINDING_COLUMNS, GroupMembers, RowOperation, Settings,
            Status, TABLE as MAC_BINDING, recompute,
        },
        writer::Retry,
    },
    model::topology::BridgeGroup,
    neighbours::Decision,
};
use neighsteer_ovsdb::{
    client::Client,
    error::SessionError,
    options::Options,
    remote::Remote,
    value::{Row, Uuid},
    wire::{condition::Clause, monitor::TableRequest, operation::Operation},
};
use neighsteer_tests::{
    database::DatabaseServer,
    mirroring::{BRIDGE, LoopEvent, Mirroring, SOURCE, follower_port, group},
    southbound::{self, now},
};

use crate::faults::on_server::{self, Component, Subject};

/// MAC binding age threshold, in seconds.
pub const AGE_THRESHOLD: &str = "300";
/// One hour in milliseconds.
pub const HOUR_MS: i64 = 3_600_000;
/// Lets a mirror write without holding an OVSDB lock.
const NO_LOCK: Option<&str> = None;

/// Returns settings with short retry delays, to keep the tests fast.
pub fn settings() -> Settings {
    Settings {
        correction_ms: 200,
        retry: Retry::new(100, 1_000),
        // The backoff for mirroring a flapping MAC.
        flap_backoff: Retry::new(100, 1_000),
        compare_ms: 1_000,
        ..Settings::default()
    }
}

/// The mirror under test, with its routers, settings and clock.
pub struct Mirror {
    /// Router datapaths. The source is at index 0, and the rest are followers.
    pub datapaths: Vec<Uuid>,
    pub group: BridgeGroup,
    /// The running mirror and its database connection.
    pub mirroring: Mirroring,
    pub settings: Settings,
    /// Offset added to the node's clock, in milliseconds.
    clock_offset_ms: Arc<AtomicI64>,
}

pub type MirrorHarness<S = DatabaseServer> = on_server::Harness<Mirror, S>;

impl MirrorHarness {
    /// Starts a server and a mirror with `followers` followers.
    pub async fn start(followers: usize) -> Self {
        let server = DatabaseServer::start(DatabaseServer::SOUTHBOUND).unwrap();
        let remotes = vec![server.remote()];
        MirrorHarness::with_server(server, remotes, followers).await
    }

    /// Replaces the mirror with a fresh one to simulate an agent crash.
    pub async fn restart_mirror(&mut self) {
        self.mirroring = self.start_extra_mirror(NO_LOCK).await;
    }
}

impl<S> MirrorHarness<S> {
    pub async fn with_server(server: S, remotes: Vec<Remote>, followers: usize) -> Self {
        let writer = Mirror::connect_client(remotes[0].clone()).await;
        let datapaths = southbound::datapaths(&writer, followers + 1).await.unwrap();
        let group = group(&datapaths, AGE_THRESHOLD).unwrap();
        let clock_offset_ms = Arc::default();
        let settings = settings();
        let mirror = Mirror {
            mirroring: start_mirroring(
                NO_LOCK,
                remotes.clone(),
                &group,
                &clock_offset_ms,
                settings,
            )
            .await,
            datapaths,
            group,
            settings,
            clock_offset_ms,
        };
        let mut harness = Self::new(server, remotes, writer, mirror);
        harness.converge().await;
        harness
    }

    /// Starts a second mirror for the same routers. `lock` names the OVSDB lock it needs, if any.
    pub async fn start_extra_mirror(&self, lock: Option<&str>) -> Mirroring {
        let remotes = self.remotes.clone();
        start_mirroring(
            lock,
            remotes,
            &self.group,
            &self.clock_offset_ms,
            self.settings,
        )
        .await
    }

    /// Lets a frame confirm the MAC that the source has got for `ip` during a fault. Without one,
    /// the mirror leaves rows alone that disagree when it starts or reconnects.
    pub async fn confirm_source_mac(&mut self, ip: &str, mac: &str) {
        let (ip, mac) = (ip.parse().unwrap(), mac.parse().unwrap());
        self.run_until("the source's new MAC", |harness| {
            let mirror = harness.mirroring.mirrors.for_bridge(BRIDGE).unwrap();
            harness.status().synced && mirror.bindings(ip).source == Some(mac)
        })
        .await;
        let now = Clock::shifted(Arc::clone(&self.clock_offset_ms)).now();
        let mirror = self.mirroring.mirrors.for_bridge_mut(BRIDGE).unwrap();
        mirror.follow(ip, Some(Decision::Use(mac)), now);
        mirror.follow(ip, None, now);
    }

    /// Simulates the source learning `ips` by inserting a freshly timestamped row for each.
    pub async fn insert_source_bindings(&self, ips: &[&str]) {
        let datapath = self.datapaths[0];
        let inserts: Vec<Operation> = ips
            .iter()
            .map(|ip| southbound::insert(SOURCE, datapath, ip, now()))
            .collect();
        self.write(&inserts).await;
    }
}

impl Mirror {
    pub fn status(&self) -> Status {
        self.mirroring.status().unwrap()
    }

    /// Notifies the mirror of changes to `self.group`.
    pub fn apply_group_changes(&mut self) {
        self.mirroring.regroup(&self.group);
    }

    /// Steps the node's clock.
    pub fn step_clock(&self, ms: i64) {
        self.clock_offset_ms.fetch_add(ms, Ordering::Relaxed);
    }
}

impl Component for Mirroring {
    async fn step(&mut self) -> Option<Arc<SessionError>> {
        match self.handle_next_event().await.unwrap() {
            LoopEvent::Disconnected(error) => Some(error),
            _ => None,
        }
    }
}

impl Subject for Mirror {
    type Component = Mirroring;
    type Row = BindingRow;
    type Operation = RowOperation;

    const DATABASE: &'static str = "OVN_Southbound";
    const TABLE: &'static str = MAC_BINDING;

    fn table_request() -> TableRequest {
        TableRequest::new(MAC_BINDING, MAC_BINDING_COLUMNS)
    }

    fn parse_row(uuid: Uuid, row: &Row) -> BindingRow {
        BindingRow::parse(uuid, row).unwrap()
    }

    async fn connect_client(remote: Remote) -> Client {
        southbound::writer(remote).await.unwrap()
    }

    fn component(&mut self) -> &mut Mirroring {
        &mut self.mirroring
    }

    fn is_idle(&self) -> bool {
        let status = self.status();
        status.synced && status.in_flight == 0
    }

    fn missing_writes(&self, rows: &[BindingRow]) -> Vec<RowOperation> {
        let no_node_ips = Arc::default();
        let members = GroupMembers::for_group(&self.group, no_node_ips);
        let clock = Clock::shifted(Arc::clone(&self.clock_offset_ms));
        recompute(rows, &members, &self.settings, clock.now())
    }

    fn assert_invariants(&self, rows: &[BindingRow]) {
        let mut source_macs = BTreeMap::new();
        for row in rows.iter().filter(|row| &*row.port == SOURCE) {
            source_macs.insert(row.ip, row.mac);
        }
        for follower in &self.group.followers {
            for (ip, mac) in &source_macs {
                let macs: Vec<_> = rows
                    .iter()
                    .filter(|row| row.port == follower.external_port && row.ip == *ip)
                    .map(|row| row.mac)
                    .collect();
                assert_eq!(macs, [*mac], "{ip} on {}", follower.external_port);
            }
        }
        // The server and the test share a clock, so no timestamp may be in the future.
        let future_row = rows.iter().find(|row| row.timestamp > now() + 1_000);
        assert_eq!(future_row, None);
    }

    fn describe(&self) -> String {
        format!("{:?}", self.status())
    }
}

async fn start_mirroring(
    lock: Option<&str>,
    remotes: Vec<Remote>,
    group: &BridgeGroup,
    clock_offset_ms: &Arc<AtomicI64>,
    settings: Settings,
) -> Mirroring {
    let clock = Clock::shifted(Arc::clone(clock_offset_ms));
    let adjust_options = |options| Options {
        transact_timeout: Duration::from_secs(30),
        leader_only: true,
        probe_interval: Some(Duration::from_secs(2)),
        backoff: Backoff {
            longest: Duration::from_millis(500),
            ..Backoff::default()
        },
        ..options
    };
    Mirroring::start(lock, remotes, group, clock, settings, adjust_options)
        .await
        .unwrap()
}

/// Builds an operation that deletes the binding for `ip` on `port`.
pub fn delete_binding(port: &str, ip: &str) -> Operation {
    Operation::delete(MAC_BINDING)
        .filter(Clause::equal("logical_port", port))
        .filter(Clause::equal("ip", ip))
        .into()
}

/// Builds an operation that sets a new MAC on the source's row for `ip` and refreshes its
/// timestamp.
pub fn update_source_mac(ip: &str, mac: &str) -> Operation {
    Operation::update(MAC_BINDING)
        .filter(Clause::equal("logical_port", SOURCE))
        .filter(Clause::equal("ip", ip))
        .set("mac", mac)
        .set("timestamp", now())
        .into()
}

/// Returns the followers' rows for `ip`.
pub fn follower_rows<'a>(
    rows: &'a [BindingRow],
    followers: usize,
    ip: &str,
) -> Vec<&'a BindingRow> {
    let ip: std::net::IpAddr = ip.parse().unwrap();
    let ports: Vec<String> = (1..=followers).map(follower_port).collect();
    let is_match = |row: &&BindingRow| row.ip == ip && ports.iter().any(|port| **port == *row.port);
    rows.iter().filter(is_match).collect()
}
