//! Reads and writes of the northbound database that are rare: each has a connection of its own.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::{
    agent::config::Connection,
    ovsdb::{Client, MonitorRequest, Operation, Options, Snapshot, SnapshotError, TransactError},
    rows::Database,
};

/// How long the database may take.
const DATABASE_TIMEOUT: Duration = Duration::from_secs(10);

fn options(connection: &Connection, request: MonitorRequest) -> Options {
    let remotes = connection.northbound.clone();
    Options {
        connect_timeout: DATABASE_TIMEOUT,
        tls: connection.tls.clone(),
        ..Options::new(remotes, Database::Northbound.name(), request)
    }
}

/// Reads rows, all of the same moment.
///
/// # Errors
/// If the database does not answer.
pub(crate) async fn read(
    connection: &Connection,
    request: MonitorRequest,
) -> Result<Snapshot, SnapshotError> {
    Snapshot::fetch_with(options(connection, request)).await
}

/// Runs transactions, one after the other.
///
/// # Errors
/// If the database does not answer, or refuses one: those before it are committed.
pub(crate) async fn write(
    connection: &Connection,
    transactions: impl IntoIterator<Item = &[Operation]>,
) -> Result<(), TransactError> {
    // The driver ends with its client and monitor.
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
