//! A test wrapper around the OVSDB client. It rebuilds the table from monitor events and checks
//! that each update is consistent with the previous ones.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use neighsteer_ovsdb::{
    cache::Change,
    client::{Client, Monitor},
    error::SessionError,
    options::Options,
    pending::Event,
    value::{Row, Uuid},
    wire::{
        monitor::{MonitorRequest, TableRequest},
        operation::Operation,
        outcome::OperationResult,
    },
};
use neighsteer_tests::database::DatabaseServer;
use tokio::{task::JoinHandle, time::timeout};

/// A generous timeout that passing tests should never reach.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);

/// The `timestamp` of a newly inserted binding.
pub(crate) const INITIAL_TIMESTAMP: i64 = 1_700_000_000_000;

/// Returns an unused tunnel key. The schema requires unique keys.
pub(crate) fn next_tunnel_key() -> i64 {
    static NEXT: AtomicI64 = AtomicI64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// A running client, with the state built from its events.
pub(crate) struct Peer {
    pub(crate) client: Client,
    pub(crate) monitor: Monitor,
    pub(crate) driver: JoinHandle<()>,
    /// The table contents, reconstructed from the events received so far.
    pub(crate) rows: BTreeMap<Uuid, Row>,
    /// Number of `Synced` events received. There is one per connection.
    pub(crate) sync_count: usize,
    /// Errors from dropped connections and failed connection attempts.
    pub(crate) errors: Vec<Arc<SessionError>>,
    /// Sequence number of the last condition change acknowledged by the server.
    pub(crate) acked_condition: u64,
}

impl Peer {
    pub(crate) fn connect(options: Options) -> Self {
        let (client, monitor, driver) = Client::connect(options);
        Self {
            client,
            monitor,
            driver: tokio::spawn(driver.run()),
            rows: BTreeMap::new(),
            sync_count: 0,
            errors: Vec::new(),
            acked_condition: 0,
        }
    }

    /// Connects and waits for the first snapshot.
    pub(crate) async fn connect_and_sync(options: Options) -> Self {
        let mut peer = Self::connect(options);
        peer.wait_until(|peer| peer.sync_count > 0).await;
        peer
    }

    /// Applies the next event, and checks each change's old row against `rows`.
    pub(crate) async fn next_event(&mut self) -> Vec<Change> {
        let event = timeout(DEADLINE, self.monitor.next()).await;
        let batch = match event
            .expect("timed out waiting for an event")
            .expect("driver exited")
        {
            Event::Synced(batch) => {
                self.sync_count += 1;
                batch
            }
            Event::Changes(batch) => {
                assert!(
                    self.sync_count > 0,
                    "received changes before the first snapshot"
                );
                batch
            }
            Event::Disconnected { error } => {
                self.errors.push(error);
                return Vec::new();
            }
        };
        self.acked_condition = batch.conditions;
        for change in &batch.changes {
            assert_eq!(self.rows.get(&change.uuid), change.old.as_ref());
            match &change.new {
                Some(row) => self.rows.insert(change.uuid, row.clone()),
                None => self.rows.remove(&change.uuid),
            };
        }
        batch.changes
    }

    /// Applies events until `condition` is true.
    pub(crate) async fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) {
        let wait = timeout(DEADLINE, async {
            while !condition(self) {
                self.next_event().await;
            }
        });
        if wait.await.is_err() {
            panic!(
                "timed out with {} rows cached and these errors: {:?}",
                self.rows.len(),
                self.errors
            );
        }
    }

    /// Returns the values in a string column, sorted and concatenated.
    pub(crate) fn joined_values(&self, column: &str) -> String {
        let mut values: Vec<_> = self
            .rows
            .values()
            .map(|row| row.string(column).unwrap())
            .collect();
        values.sort_unstable();
        values.concat()
    }

    /// Inserts a datapath for bindings to refer to.
    pub(crate) async fn insert_datapath(&self) -> Uuid {
        let insert = Operation::insert("Datapath_Binding").set("tunnel_key", next_tunnel_key());
        let commit = timeout(DEADLINE, async {
            loop {
                match self.client.transact(&[insert.clone().into()]).await {
                    Ok(results) => return results,
                    // The cluster may be in the middle of an election, so retry.
                    Err(error) => assert!(error.changed_nothing(), "{error:?}"),
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        let results = commit.await.expect("timed out waiting for a commit");
        match results[..] {
            [OperationResult::Inserted(uuid)] => uuid,
            _ => panic!("{results:?}"),
        }
    }

    /// Inserts one binding for each port.
    pub(crate) async fn insert_bindings(&self, datapath: Uuid, ports: &[&str]) -> Vec<Uuid> {
        let (uuids, inserts): (Vec<_>, Vec<_>) = ports
            .iter()
            .map(|port| new_binding_insert(datapath, port, "10.0.0.1"))
            .unzip();
        self.client.transact(&inserts).await.unwrap();
        uuids
    }
}

/// Returns a request for all columns of `MAC_Binding`.
pub(crate) fn mac_binding_request() -> TableRequest {
    TableRequest::new(
        "MAC_Binding",
        ["logical_port", "ip", "mac", "datapath", "timestamp"],
    )
}

/// Returns options that monitor the server's `MAC_Binding` table.
pub(crate) fn southbound_options(server: &DatabaseServer) -> Options {
    Options::new(
        vec![server.remote()],
        "OVN_Southbound",
        MonitorRequest::new().table(mac_binding_request()),
    )
}

/// Returns a new binding's UUID and the operation that inserts it.
pub(crate) fn new_binding_insert(datapath: Uuid, port: &str, ip: &str) -> (Uuid, Operation) {
    let uuid = Uuid::random();
    let insert = Operation::insert("MAC_Binding")
        .uuid(uuid)
        .set("logical_port", port)
        .set("ip", ip)
        .set("mac", "02:00:00:00:00:01")
        .set("datapath", datapath)
        .set("timestamp", INITIAL_TIMESTAMP);
    (uuid, insert.into())
}
