//! A harness that runs one of the agent's row writers against a real database.

use std::{
    fmt::Debug,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, Instant},
};

use neighsteer_ovsdb::{
    client::Client,
    error::SessionError,
    remote::Remote,
    snapshot::Snapshot,
    value::{Row, Uuid},
    wire::{
        monitor::{MonitorRequest, TableRequest},
        operation::Operation,
        outcome::OperationResult,
    },
};
use neighsteer_tests::{cluster::Cluster, database::DatabaseServer, lab::schema::Schema};
use tokio::{sync::oneshot, task::JoinHandle, time::timeout_at};

/// How long to wait for the database to reach the expected state.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the database is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// An agent component whose event loop is driven by the test.
pub trait Component: Send + 'static {
    /// Runs one iteration of the loop. Returns the error if the connection was lost. Cancel-safe.
    fn step(&mut self) -> impl Future<Output = Option<Arc<SessionError>>> + Send;
}

/// The component under test, together with the invariants its rows must satisfy.
pub trait Subject {
    type Component: Component;
    type Row;
    type Operation: Debug;

    const DATABASE: &'static str;
    const TABLE: &'static str;

    /// Returns a request for every row in the table the component writes to.
    fn table_request() -> TableRequest;
    fn parse_row(uuid: Uuid, row: &Row) -> Self::Row;
    /// Connects a write-only client.
    async fn connect_client(remote: Remote) -> Client;

    fn component(&mut self) -> &mut Self::Component;
    /// Returns `true` if the component has no pending work.
    fn is_idle(&self) -> bool;
    /// Computes the outstanding writes from `rows`, independently of the component's internal
    /// state.
    fn missing_writes(&self, rows: &[Self::Row]) -> Vec<Self::Operation>;
    /// Checks the invariants that must hold after convergence.
    fn assert_invariants(&self, rows: &[Self::Row]);
    fn describe(&self) -> String;
}

/// An agent component connected to a standalone or clustered ovsdb-server. It dereferences to
/// the [`Subject`], so tests can use the fields and methods of both.
pub struct Harness<T, S = DatabaseServer> {
    pub server: S,
    /// The remotes that the test reads the database from.
    pub remotes: Vec<Remote>,
    /// The test's own client, used to simulate other programs.
    pub client: Client,
    /// Number of times the component has been disconnected.
    pub disconnects: usize,
    subject: T,
}

impl<T, S> Deref for Harness<T, S> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.subject
    }
}

impl<T, S> DerefMut for Harness<T, S> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.subject
    }
}

impl<T: Subject> Harness<T> {
    /// Restarts a killed server and reconnects the test's client.
    pub async fn restart_server(&mut self) {
        self.server.start_again().unwrap();
        self.client = T::connect_client(self.server.remote()).await;
    }
}

/// Starts three servers. The first remote is the leader, which the test's own clients use.
pub fn start_cluster<T: Subject>(schema: Schema) -> (Cluster, Vec<Remote>) {
    let cluster = Cluster::start(schema, T::DATABASE, 3).unwrap();
    let mut remotes = cluster.remotes();
    remotes.swap(0, cluster.leader().unwrap());
    (cluster, remotes)
}

impl<T: Subject> Harness<T, Cluster> {
    /// Points the test's remotes and client at the current leader.
    pub async fn reconnect_to_leader(&mut self) {
        let leader = self.server.leader().unwrap();
        let remote = self.server.members[leader].remote();
        self.remotes = vec![remote.clone()];
        self.client = T::connect_client(remote).await;
    }
}

impl<T: Subject, S> Harness<T, S> {
    pub fn new(server: S, remotes: Vec<Remote>, client: Client, subject: T) -> Self {
        Self {
            server,
            remotes,
            client,
            disconnects: 0,
            subject,
        }
    }

    /// Commits a transaction with the test's client.
    pub async fn write(&self, operations: &[Operation]) -> Vec<OperationResult> {
        self.client.transact(operations).await.unwrap()
    }

    /// Reads all rows over a new connection.
    pub async fn rows(&self) -> Vec<T::Row> {
        let request = MonitorRequest::new().table(T::table_request());
        let timeout = Duration::from_secs(20);
        let snapshot = Snapshot::fetch(&self.remotes, T::DATABASE, request, timeout)
            .await
            .unwrap();
        snapshot
            .rows(T::TABLE)
            .map(|(uuid, row)| T::parse_row(uuid, row))
            .collect()
    }

    async fn step_component(&mut self) {
        if let Some(error) = self.component().step().await {
            println!("disconnected: {error}");
            self.disconnects += 1;
        }
    }

    /// Runs the agent's loop for `time`.
    pub async fn run_for(&mut self, time: Duration) {
        let deadline = Instant::now() + time;
        loop {
            let timed_out = timeout_at(deadline.into(), self.step_component())
                .await
                .is_err();
            if timed_out {
                return;
            }
        }
    }

    /// Runs the agent's loop until `condition` is true.
    pub async fn run_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        while !condition(self) {
            assert!(
                Instant::now() < deadline,
                "timed out waiting for {what}: {}",
                self.describe()
            );
            // The condition may become true without an event, so poll it too.
            let _ = timeout_at(
                (Instant::now() + POLL_INTERVAL).into(),
                self.step_component(),
            )
            .await;
        }
    }

    /// Runs the agent's loop until no writes are outstanding, then validates and returns the rows.
    pub async fn converge(&mut self) -> Vec<T::Row> {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        loop {
            self.run_for(POLL_INTERVAL).await;
            let mut outstanding = Vec::new();
            if self.is_idle() {
                let rows = self.rows().await;
                outstanding = self.missing_writes(&rows);
                if outstanding.is_empty() {
                    self.assert_invariants(&rows);
                    return rows;
                }
            }
            assert!(
                Instant::now() < deadline,
                "{} writes still outstanding, starting with {:?}: {}",
                outstanding.len(),
                outstanding.first(),
                self.describe()
            );
        }
    }
}

/// Spawns a task that drives a second agent's component. Signalling the returned sender stops the
/// task, which then hands the component back.
pub fn run_in_background<P: Component>(mut component: P) -> (oneshot::Sender<()>, JoinHandle<P>) {
    let (stop, mut stopped) = oneshot::channel();
    let task = tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = &mut stopped => return component,
                _disconnect_error = component.step() => {}
            }
        }
    });
    (stop, task)
}
