//! One-off access to the northbound database. Each call opens a new connection, so this is meant
//! for infrequent operations.

use std::time::Duration;

use neighsteer_ovn::model::rows::monitored::Database;
use neighsteer_ovsdb::{
    client::Client,
    error::TransactError,
    options::Options,
    snapshot::{Snapshot, SnapshotError},
    wire::{monitor::MonitorRequest, operation::Operation},
};
use tokio::time::{Instant, sleep};

use crate::agent::config::Connection;

/// Per-server timeout for reads, and connection timeout for writes.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

fn options(connection: &Connection, request: MonitorRequest) -> Options {
    let remotes = connection.northbound.clone();
    Options {
        connect_timeout: DATABASE_TIMEOUT,
        tls: connection.tls.clone(),
        ..Options::new(remotes, Database::Northbound.name(), request)
    }
}

/// Reads one consistent snapshot of the northbound database.
///
/// # Errors
/// If the database does not answer.
pub(crate) async fn read(
    connection: &Connection,
    request: MonitorRequest,
) -> Result<Snapshot, SnapshotError> {
    Snapshot::fetch_with(options(connection, request)).await
}

/// Runs transactions on the northbound database, in order.
///
/// # Errors
/// If the database does not respond or rejects a transaction. Earlier transactions are not rolled
/// back.
pub(crate) async fn write(
    connection: &Connection,
    transactions: impl IntoIterator<Item = &[Operation]>,
) -> Result<(), TransactError> {
    // The driver exits when `client` and `_monitor` are dropped.
    let (client, _monitor, driver) = Client::connect(options(connection, MonitorRequest::new()));
    tokio::spawn(driver.run());
    let deadline = Instant::now() + DATABASE_TIMEOUT;
    for operations in transactions {
        while let Err(error) = client.transact(operations).await {
            if !matches!(error, TransactError::NotConnected { .. }) || Instant::now() >= deadline {
                return Err(error);
            }
            sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}
