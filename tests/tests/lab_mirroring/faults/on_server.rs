//! A part of the agent that writes rows, its server, another client, and what is in the database.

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

/// How long it may take until all is as it should be.
const CONVERGENCE: Duration = Duration::from_secs(60);
/// Between two looks at the database.
const LOOK: Duration = Duration::from_millis(50);

/// A part of the agent, with the loop that its driver is to it.
pub trait Part: Send + 'static {
    /// One turn of the loop; the error of a connection that was lost in it. Cancel-safe.
    fn step(&mut self) -> impl Future<Output = Option<Arc<SessionError>>> + Send;
}

/// What is under test: a part of the agent, and what it should do.
pub trait Subject {
    type Part: Part;
    type Row;
    type Operation: Debug;

    const DATABASE: &'static str;
    const TABLE: &'static str;

    /// The request for all rows of the table that the part writes.
    fn table() -> TableRequest;
    fn read(uuid: Uuid, row: &Row) -> Self::Row;
    /// A client that only writes.
    async fn writer(remote: Remote) -> Client;

    fn part(&mut self) -> &mut Self::Part;
    /// Whether it waits for nothing.
    fn is_idle(&self) -> bool;
    /// What is still to be written, from nothing but the rows.
    fn left_to_do(&self, rows: &[Self::Row]) -> Vec<Self::Operation>;
    /// What must hold of rows whatever happened.
    fn check(&self, rows: &[Self::Row]);
    fn describe(&self) -> String;
}

/// A part of the agent on one ovsdb-server, or on a cluster of them.
pub struct OnServer<T, S = DatabaseServer> {
    pub server: S,
    /// The remotes that the test reads the database from.
    pub readers: Vec<Remote>,
    /// Another client.
    pub writer: Client,
    /// The connections that were lost so far.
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
    /// Starts a killed server again, and the other client with it.
    pub async fn resurrect(&mut self) {
        self.server.resurrect().unwrap();
        self.writer = T::writer(self.server.remote()).await;
    }
}

/// Three servers, and their remotes: the leader's first, which the test itself writes to and reads from.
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

    /// Another client writes.
    pub async fn write(&self, operations: &[Operation]) -> Vec<OperationResult> {
        self.writer.transact(operations).await.unwrap()
    }

    /// Every row there is, read by a client of its own.
    pub async fn rows(&self) -> Vec<T::Row> {
        let request = MonitorRequest::new().table(T::table());
        let timeout = Duration::from_secs(20);
        let snapshot = Snapshot::fetch(&self.readers, T::DATABASE, request, timeout);
        let snapshot = snapshot.await.unwrap();
        let rows = snapshot.rows(T::TABLE);
        rows.map(|(uuid, row)| T::read(uuid, row)).collect()
    }

    async fn turn(&mut self) {
        if let Some(error) = self.part().step().await {
            println!("disconnected: {error}");
            self.lost += 1;
        }
    }

    /// The agent's loop, for a while.
    pub async fn run_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while timeout_at(end.into(), self.turn()).await.is_ok() {}
    }

    /// The agent's loop, until something holds.
    pub async fn run_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let end = Instant::now() + CONVERGENCE;
        while !holds(self) {
            assert!(Instant::now() < end, "no {what}: {}", self.describe());
            // Some of it comes without a turn.
            let _ = timeout_at((Instant::now() + LOOK).into(), self.turn()).await;
        }
    }

    /// The agent's loop, until the rows in the database leave nothing to be done; those rows.
    pub async fn converge(&mut self) -> Vec<T::Row> {
        let end = Instant::now() + CONVERGENCE;
        loop {
            self.run_for(LOOK).await;
            let mut left = Vec::new();
            if self.is_idle() {
                let rows = self.rows().await;
                left = self.left_to_do(&rows);
                if left.is_empty() {
                    self.check(&rows);
                    return rows;
                }
            }
            assert!(
                Instant::now() < end,
                "{} rows to write, the first {:?}: {}",
                left.len(),
                left.first(),
                self.describe()
            );
        }
    }
}

/// Runs another agent's part in the background, until it is wanted back.
pub fn background<P: Part>(mut part: P) -> (oneshot::Sender<()>, JoinHandle<P>) {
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
