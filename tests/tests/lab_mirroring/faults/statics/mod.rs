//! Fault injection tests for the static binding writer, and the fixture they share. The tests also
//! verify that rows are never inserted for a deleted port.

mod batching;
mod clusters;
mod concurrent_clients;
mod guards;
mod history;
mod servers;
mod state_file;
mod two_agents;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::mirroring::{
    statics::{
        BridgeBindings, COLUMNS as STATIC_MAC_BINDING_COLUMNS, Mode, Owner, RowOperation, Settings,
        StaticRow, Status, TABLE as STATIC_MAC_BINDING, Target, Treatment, WantedBinding,
        WantedBindings, recompute,
    },
    writer::Retry,
};
use neighsteer_ovsdb::{
    client::Client,
    error::SessionError,
    lock_state::LockState,
    remote::Remote,
    value::{Row, Uuid},
    wire::monitor::TableRequest,
};
use neighsteer_tests::{
    database::DatabaseServer,
    mirroring::{BRIDGE, SOURCE},
    northbound::{self, Gateway},
    static_rows::StaticWriter,
};
use tempfile::TempDir;

use self::history::{History, changes, history};
use crate::faults::on_server::{self, Component, Subject};

pub const LOCK: &str = "neighsteer_static_test";
/// Ports the agent does not manage: a gateway router port on another chassis and a hybrid overlay
/// port.
const FOREIGN_PORTS: [&str; 2] = ["rtoe-GR_net1_elsewhere", "rtos-node"];

/// Returns settings with small transactions and short retry delays, to keep the tests fast.
pub fn settings() -> Settings {
    Settings {
        debounce_ms: 100,
        max_delay_ms: 500,
        report_wait_ms: 1_000,
        chunk_rows: 100,
        retry: Retry::new(100, 500),
        ..Settings::default()
    }
}

/// Returns settings with a batching window long enough to span several test steps, even on a busy
/// machine.
pub fn long_window_settings() -> Settings {
    Settings {
        debounce_ms: 2_000,
        max_delay_ms: 10_000,
        ..settings()
    }
}

/// Returns a node's address: IPv4 for even numbers, IPv6 for odd ones.
pub fn node_ip(node: u16) -> IpAddr {
    let [high, low] = node.to_be_bytes();
    if node.is_multiple_of(2) {
        Ipv4Addr::new(172, 18, high, low).into()
    } else {
        Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, node).into()
    }
}

/// Selects one of a node's possible MACs. Every node starts with version 0.
#[derive(Clone, Copy)]
pub struct MacVersion(pub u8);

/// Returns a MAC that is unique for each `node` and `version`.
pub fn node_mac(node: u16, MacVersion(version): MacVersion) -> Mac {
    let [high, low] = node.to_be_bytes();
    Mac([2, 0, 0, version, high, low])
}

/// The writer under test, with its inputs.
pub struct Statics {
    pub gateways: Vec<Gateway>,
    /// The router ports as the writer knows them, in the same order as `gateways`.
    pub targets: Vec<Target>,
    /// The addresses of the other nodes. Every follower router needs a row for each.
    pub nodes: BTreeMap<IpAddr, Mac>,
    pub mode: Mode,
    pub settings: Settings,
    /// Wraps the state machine that decides which rows to write.
    pub writer: StaticWriter,
    /// The state directory where the writer records its ports.
    pub state: TempDir,
    /// The initial foreign rows, which must not change.
    foreign_rows: BTreeMap<Uuid, StaticRow>,
}

pub type StaticsHarness<S = DatabaseServer> = on_server::Harness<Statics, S>;

impl StaticsHarness {
    /// Starts a server with `followers` routers, and a writer that has no plan yet.
    pub async fn start(followers: usize, nodes: u16) -> Self {
        Self::start_with(followers, nodes, settings()).await
    }

    pub async fn start_with(followers: usize, nodes: u16, settings: Settings) -> Self {
        let server = DatabaseServer::start(DatabaseServer::NORTHBOUND).unwrap();
        let remotes = vec![server.remote()];
        StaticsHarness::with_server(server, remotes, followers, nodes, settings).await
    }

    /// Returns all committed transactions.
    pub fn history(&self) -> History {
        history(&self.server)
    }

    /// Waits for convergence, then checks that no row was ever inserted for a missing port.
    pub async fn converge_and_check_history(&mut self) {
        self.converge().await;
        self.history().assert_ports_existed(&self.gateways);
    }
}

impl<S> StaticsHarness<S> {
    pub async fn with_server(
        server: S,
        remotes: Vec<Remote>,
        followers: usize,
        nodes: u16,
        settings: Settings,
    ) -> Self {
        let client = Statics::connect_client(remotes[0].clone()).await;
        let gateways = northbound::create_gateways(&client, followers)
            .await
            .unwrap();
        let state = tempfile::tempdir().unwrap();
        let writer = StaticWriter::start(LOCK, remotes.clone(), state.path(), settings.clone());
        let target = |gateway: &Gateway| Target {
            port: Arc::clone(&gateway.port),
            port_row: Some(gateway.port_row),
            bridge: Some(BRIDGE.into()),
            treatment: Treatment::Follower,
        };
        let statics = Statics {
            targets: gateways.iter().map(target).collect(),
            gateways,
            nodes: (1..=nodes)
                .map(|node| (node_ip(node), node_mac(node, MacVersion(0))))
                .collect(),
            mode: Mode::Write,
            settings,
            writer: writer.await.unwrap(),
            state,
            foreign_rows: BTreeMap::new(),
        };
        let mut harness = Self::new(server, remotes, client, statics);
        harness.write_foreign_rows().await;
        harness
    }

    /// Inserts OVN-Kubernetes' rows for masquerade addresses, and rows on other ports. Unlike our
    /// rows, some of them have `override_dynamic_mac` off.
    async fn write_foreign_rows(&mut self) {
        let mut inserts = Vec::new();
        for gateway in &self.gateways {
            for ip in ["169.254.0.2", "169.254.0.4", "fd69::2", "fd69::4"] {
                let override_dynamic_mac = ip != "fd69::4";
                inserts.push(northbound::insert_static_binding(
                    &gateway.port,
                    ip,
                    "0a:58:a9:fe:00:02",
                    override_dynamic_mac,
                ));
            }
        }
        let override_dynamic_mac = false;
        let unknown_node = 9_999;
        for port in FOREIGN_PORTS.iter().chain([&SOURCE]) {
            for node in [1, 2, unknown_node] {
                let ip = node_ip(node).to_string();
                inserts.push(northbound::insert_static_binding(
                    port,
                    &ip,
                    "0a:58:00:00:00:01",
                    override_dynamic_mac,
                ));
            }
        }
        self.write(&inserts).await;
        let rows = self.rows().await;
        self.foreign_rows = rows.into_iter().map(|row| (row.uuid, row)).collect();
    }

    /// Starts a second writer for the same chassis.
    pub async fn start_second_writer(&self, state: &TempDir) -> StaticWriter {
        let mut second_writer = StaticWriter::start(
            LOCK,
            self.remotes.clone(),
            state.path(),
            self.settings.clone(),
        )
        .await
        .unwrap();
        second_writer
            .rows
            .plan(self.targets.clone(), Some(&self.wanted()), self.mode);
        second_writer
    }

    /// Deletes a gateway router from the database without notifying the writer.
    pub async fn delete_router(&self, gateway_index: usize) {
        self.write(&[northbound::delete_gateway(&self.gateways[gateway_index])])
            .await;
    }

    /// Waits until a transaction is due. The writer is not polled once it has a deadline, so it
    /// will not see later updates.
    pub async fn wait_until_due(&mut self) {
        let next_deadline = |harness: &Self| harness.writer.rows.next_deadline();
        self.run_until("a write to be scheduled", |harness| {
            next_deadline(harness).is_some()
        })
        .await;
        tokio::time::sleep_until(next_deadline(self).unwrap().into()).await;
    }

    /// Runs the agent's loop until it has committed `transactions` transactions in total.
    pub async fn run_until_transactions_committed(&mut self, transactions: u64) {
        self.run_until("the transactions to be committed", |harness| {
            harness.status().counters.transactions >= transactions
        })
        .await;
    }
}

impl Statics {
    /// Returns the desired bindings for all nodes.
    fn wanted(&self) -> WantedBindings {
        let bridge = BridgeBindings {
            bindings: self
                .nodes
                .iter()
                .map(|(ip, mac)| (*ip, WantedBinding::Binding(*mac)))
                .collect(),
            ..BridgeBindings::default()
        };
        WantedBindings {
            bridges: [(BRIDGE.into(), bridge)].into(),
            warnings: BTreeSet::new(),
        }
    }

    /// Returns the port, IP and MAC of each row that the writer should own after convergence.
    fn expected_bindings(&self, added_rows: &[StaticRow]) -> BTreeSet<(Arc<str>, IpAddr, Mac)> {
        let mut expected = BTreeSet::new();
        if self.mode == Mode::Write {
            for target in &self.targets {
                if target.treatment != Treatment::Follower {
                    continue;
                }
                for (ip, mac) in &self.nodes {
                    expected.insert((Arc::clone(&target.port), *ip, *mac));
                }
            }
        }

        for row in added_rows {
            // Rows written by the test's client are preserved and take precedence over ours.
            if row.owner == Owner::Foreign {
                expected.retain(|(port, ip, _)| *port != row.port || Some(*ip) != row.ip);
            }
        }
        expected
    }

    /// Passes the current desired state to the writer.
    pub fn submit_desired_state(&mut self) {
        // Keep a deleted port only while the writer still has it on record.
        let remembered = self.writer.rows.remembered_ports();
        let mut targets = self.targets.clone();
        targets.retain(|target| {
            target.treatment != Treatment::Gone || remembered.contains(&target.port)
        });
        let wanted = self.wanted();
        self.writer.rows.plan(targets, Some(&wanted), self.mode);
    }

    /// Changes a node's MAC and replans.
    pub fn set_node_mac(&mut self, node: u16, version: MacVersion) {
        self.nodes.insert(node_ip(node), node_mac(node, version));
        self.submit_desired_state();
    }

    /// Notifies the writer that a gateway router has been deleted.
    pub fn notify_router_deleted(&mut self, gateway_index: usize) {
        let target = &mut self.targets[gateway_index];
        target.port_row = None;
        target.bridge = None;
        target.treatment = Treatment::Gone;
        self.submit_desired_state();
    }

    pub fn status(&self) -> Status {
        self.writer.rows.status()
    }

    pub fn lock_state(&self) -> LockState {
        self.writer.rows.lock_state()
    }

    /// Returns the rows on `port`, excluding the initial foreign rows.
    pub fn rows_on_port<'a>(&self, rows: &'a [StaticRow], port: &str) -> Vec<&'a StaticRow> {
        rows.iter()
            .filter(|row| &*row.port == port)
            .filter(|row| !self.foreign_rows.contains_key(&row.uuid))
            .collect()
    }
}

impl Component for StaticWriter {
    async fn step(&mut self) -> Option<Arc<SessionError>> {
        self.handle_next_event().await.unwrap()
    }
}

impl Subject for Statics {
    type Component = StaticWriter;
    type Row = StaticRow;
    type Operation = RowOperation;

    const DATABASE: &'static str = "OVN_Northbound";
    const TABLE: &'static str = STATIC_MAC_BINDING;

    fn table_request() -> TableRequest {
        TableRequest::new(STATIC_MAC_BINDING, STATIC_MAC_BINDING_COLUMNS)
    }

    fn parse_row(uuid: Uuid, row: &Row) -> StaticRow {
        StaticRow::parse(uuid, row).unwrap()
    }

    async fn connect_client(remote: Remote) -> Client {
        northbound::writer(remote).await.unwrap()
    }

    fn component(&mut self) -> &mut StaticWriter {
        &mut self.writer
    }

    fn is_idle(&self) -> bool {
        self.writer.rows.is_idle()
    }

    fn missing_writes(&self, rows: &[StaticRow]) -> Vec<RowOperation> {
        let wanted = self.wanted();
        let masquerade = &self.settings.masquerade;
        recompute(rows, &self.targets, Some(&wanted), self.mode, masquerade)
    }

    fn assert_invariants(&self, rows: &[StaticRow]) {
        let (initial_rows, added_rows): (Vec<_>, Vec<_>) = rows
            .iter()
            .cloned()
            .partition(|row| self.foreign_rows.contains_key(&row.uuid));
        assert_eq!(
            initial_rows.len(),
            self.foreign_rows.len(),
            "a foreign row was deleted"
        );
        for row in initial_rows {
            assert_eq!(self.foreign_rows[&row.uuid], row);
        }

        let expected = self.expected_bindings(&added_rows);
        let mut found = BTreeSet::new();
        for row in added_rows
            .into_iter()
            .filter(|row| row.owner == Owner::Ours)
        {
            assert!(row.override_dynamic_mac, "{row:?}");
            let binding = (row.port, row.ip.unwrap(), row.mac.unwrap());
            assert!(
                found.insert(binding.clone()),
                "duplicate binding: {binding:?}"
            );
        }
        assert_eq!(found.len(), expected.len());
        assert_eq!(found, expected);
    }

    fn describe(&self) -> String {
        format!("{:?}", self.status())
    }
}
