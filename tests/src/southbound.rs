//! Helpers for populating a standalone southbound database with datapaths and MAC bindings, without
//! running OVN.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, bail};
use neighsteer_ovn::mirroring::mirror::{COLUMNS as MAC_BINDING_COLUMNS, TABLE as MAC_BINDING};
use neighsteer_ovsdb::{
    client::{Client, Monitor},
    options::Options,
    pending::Event,
    remote::Remote,
    value::Uuid,
    wire::{
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
        operation::Operation,
        outcome::OperationResult,
    },
};
use tokio::time::timeout;

/// The MAC used in rows created by [`insert`].
pub const NEIGHBOUR_MAC: &str = "02:00:00:00:00:01";

/// Returns client options that monitor only the bindings matching `condition`.
#[must_use]
pub(crate) fn options(remote: Remote, condition: MonitorCondition) -> Options {
    let bindings = TableRequest::new(MAC_BINDING, MAC_BINDING_COLUMNS).filter(condition);
    Options {
        transact_timeout: Duration::from_secs(300),
        ..Options::new(
            vec![remote],
            "OVN_Southbound",
            MonitorRequest::new().table(bindings),
        )
    }
}

/// Timeout for the first snapshot, across all servers.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits for the first snapshot, and returns its number of rows.
///
/// # Errors
/// If no server sends a snapshot.
pub(crate) async fn wait_for_snapshot(monitor: &mut Monitor) -> anyhow::Result<usize> {
    let mut last_error = None;
    let snapshot = timeout(TIMEOUT, async {
        loop {
            match monitor.next().await.context("the client shut down")? {
                Event::Synced(batch) => return anyhow::Ok(batch.changes.len()),
                // Keep waiting: the client tries the next cluster member, which may be the leader.
                Event::Disconnected { error } => last_error = Some(error),
                other => bail!("expected a snapshot, got {other:?}"),
            }
        }
    });
    match snapshot.await {
        Ok(rows) => rows,
        Err(_) => bail!("no snapshot within {TIMEOUT:?}: {last_error:?}"),
    }
}

/// Connects a client that only writes.
///
/// # Errors
/// If the server does not answer.
pub async fn writer(remote: Remote) -> anyhow::Result<Client> {
    let no_rows = MonitorCondition::AnyOf(Vec::new());
    let (client, mut monitor, driver) = Client::connect(options(remote, no_rows));
    tokio::spawn(driver.run());
    wait_for_snapshot(&mut monitor).await?;
    Ok(client)
}

/// Inserts `count` datapaths.
///
/// # Errors
/// If the server refuses them.
pub async fn datapaths(client: &Client, count: usize) -> anyhow::Result<Vec<Uuid>> {
    let inserts: Vec<Operation> = (1..=count)
        .map(|key| {
            let key = i64::try_from(key).unwrap_or(i64::MAX);
            Operation::insert("Datapath_Binding")
                .set("tunnel_key", key)
                .into()
        })
        .collect();
    let results = client.transact(&inserts).await?;
    results
        .into_iter()
        .map(|result| match result {
            OperationResult::Inserted(uuid) => Ok(uuid),
            other => bail!("unexpected insert result: {other:?}"),
        })
        .collect()
}

/// Builds an operation that inserts a MAC binding. `timestamp` is in milliseconds since the epoch.
#[must_use]
pub fn insert(port: &str, datapath: Uuid, ip: &str, timestamp: i64) -> Operation {
    Operation::insert(MAC_BINDING)
        .set("logical_port", port)
        .set("datapath", datapath)
        .set("ip", ip)
        .set("mac", NEIGHBOUR_MAC)
        .set("timestamp", timestamp)
        .into()
}

/// Returns the milliseconds since the epoch.
#[must_use]
pub fn now() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}
