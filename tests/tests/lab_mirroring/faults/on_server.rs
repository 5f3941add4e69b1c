//! A harness that runs one of the agent's row writers against a real database.

use std::{
    fmt::Debug,
    ops::{Deref, DerefMut},
    sync::Arc,
    time::{Duration, Instant},
};

use neighsteer::ovsdb::{
    Client, MonitorRequest, Operation, OperationResult, Remote, Row, SessionError, Snapshot,
    TableRequest, Uuid,
};
use neighsteer_tests::{cluster::Cluster, database::DatabaseServer, schema::Schema};
use tokio::{sync::oneshot, task::JoinHandle, time::timeout_at};

/// The max time for the database to reach the expected state.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The time between two reads of the database.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A part of the agent whose event loop the test drives.
pub trait Part: Send + 'static {
    /// Runs one iteration of the loop. Returns the error if the connection was lost. Cancel-safe.
    fn step(&mut self) -> impl Future<Output = Option<Arc<SessionError>>> + Send;
}

/// The part of the agent under test, with the rules that its rows must meet.
pub trait Subject {
    type Part: Part;
    type Row;
    type Operation: Debug;

    const DATABASE: &'static str;
    const TABLE: &'static str;

    /// Returns the request for all rows of the table that the part writes.
    fn table() -> TableRequest;
    fn read(uuid: Uuid, row: &Row) -> Self::Row;
    /// Connects a client that only writes.
    async fn writer(remote: Remote) -> Client;

    fn part(&mut self) -> &mut Self::Part;
    /// Returns whether the part has no pending work.
    fn is_idle(&self) -> bool;
    /// Computes the outstanding writes from `rows`, without the part's own state.
    fn missing_writes(&self, rows: &[Self::Row]) -> Vec<Self::Operation>;
    /// Asserts the invariants of the converged rows.
    fn check(&self, rows: &[Self::Row]);
    fn describe(&self) -> String;
}

/// A part of the agent on one ovsdb-server, or on a cluster of them.
pub struct OnServer<T, S = DatabaseServer> {
    pub server: S,
    /// The remotes that the test reads the database from.
    pub readers: Vec<Remote>,
    /// The test's own client, which acts as another program.
    pub writer: Client,
    /// How often the part has lost its connection.
    pub lost: usize,
    subject: T,
}

impl<T, S> Deref for OnServer<T, S> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.subject
    }
}

impl<T, S> DerefMut for OnServer<T, S> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.subject
    }
}

impl<T: Subject> OnServer<T> {
    /// Restarts a killed server and reconnects the test's client.
    pub async fn start_again(&mut self) {
        self.server.start_again().unwrap();
        self.writer = T::writer(self.server.remote()).await;
    }
}

/// Starts three servers. The first remote is the leader, which the test's own clients use.
pub fn cluster<T: Subject>(schema: Schema) -> (Cluster, Vec<Remote>) {
    let cluster = Cluster::start(schema, T::DATABASE, 3).unwrap();
    let mut remotes = cluster.remotes();
    remotes.swap(0, cluster.leader().unwrap());
    (cluster, remotes)
}

impl<T: Subject> OnServer<T, Cluster> {
    /// Reads from and writes to the server that leads now.
    pub async fn follow_the_leader(&mut self) {
        let leader = self.server.leader().unwrap();
        let remote = self.server.members[leader].remote();
        self.readers = vec![remote.clone()];
        self.writer = T::writer(remote).await;
    }
}

impl<T: Subject, S> OnServer<T, S> {
    pub fn new(server: S, readers: Vec<Remote>, writer: Client, subject: T) -> Self {
        Self {
            server,
            readers,
            writer,
            lost: 0,
            subject,
        }
    }

    /// Commits a transaction with the test's client.
    pub async fn write(&self, operations: &[Operation]) -> Vec<OperationResult> {
        self.writer.transact(operations).await.unwrap()
    }

    /// Reads all rows over a new connection.
    pub async fn rows(&self) -> Vec<T::Row> {
        let request = MonitorRequest::new().table(T::table());
        let timeout = Duration::from_secs(20);
        let snapshot = Snapshot::fetch(&self.readers, T::DATABASE, request, timeout);
        let snapshot = snapshot.await.unwrap();
        snapshot
            .rows(T::TABLE)
            .map(|(uuid, row)| T::read(uuid, row))
            .collect()
    }

    async fn turn(&mut self) {
        if let Some(error) = self.part().step().await {
            println!("disconnected: {error}");
            self.lost += 1;
        }
    }

    /// Runs the agent's loop for `time`.
    pub async fn run_for(&mut self, time: Duration) {
        let deadline = Instant::now() + time;
        while timeout_at(deadline.into(), self.turn()).await.is_ok() {}
    }

    /// Runs the agent's loop until `condition` is true.
    pub async fn run_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        while !condition(self) {
            assert!(Instant::now() < deadline, "no {what}: {}", self.describe());
            // The condition may become true without an event, so poll it too.
            let _ = timeout_at((Instant::now() + POLL_INTERVAL).into(), self.turn()).await;
        }
    }

    /// Runs the agent's loop until no write is missing, then checks and returns the rows.
    pub async fn converge(&mut self) -> Vec<T::Row> {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        loop {
            self.run_for(POLL_INTERVAL).await;
            let mut left = Vec::new();
            if self.is_idle() {
                let rows = self.rows().await;
                left = self.missing_writes(&rows);
                if left.is_empty() {
                    self.check(&rows);
                    return rows;
                }
            }
            assert!(
                Instant::now() < deadline,
                "{} rows to write, the first {:?}: {}",
                left.len(),
                left.first(),
                self.describe()
            );
        }
    }
}

/// Runs another agent's part in a task. The sender stops the task, which returns the part.
pub fn run_in_background<P: Part>(mut part: P) -> (oneshot::Sender<()>, JoinHandle<P>) {
    let (stop, mut stopped) = oneshot::channel();
    let task = tokio::spawn(async move {
        loop {
            tokio::select! {
                _ = &mut stopped => return part,
                lost = part.step() => drop(lost),
            }
        }
    });
    (stop, task)
}
