//! One-shot database reads for short-lived commands.

use std::{collections::HashMap, sync::Arc, time::Duration};

use super::{
    error::SessionError,
    options::Options,
    remote::{ConnectError, Remote, RemoteError},
    replica::{Conditions, Replica},
    value::{Row, Uuid},
    wire::monitor::MonitorRequest,
};

/// A point-in-time copy of the requested tables.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The rows by table name. Every requested table has an entry.
    pub tables: HashMap<Arc<str>, Vec<(Uuid, Row)>>,
}

/// An error fetching a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The list of remotes is empty.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// Every server failed. Holds the last server's error.
    #[error("cannot read database {database} at {remote}")]
    Session {
        /// The database's name.
        database: String,
        /// The last server that was tried.
        remote: Remote,
        /// Why that server failed.
        #[source]
        source: Box<SessionError>,
    },
}

impl Snapshot {
    /// Fetches the tables in `request`, trying each remote in turn. `timeout` limits the total time
    /// spent on each server.
    ///
    /// # Errors
    /// Fails if every server fails, or `remotes` is empty.
    pub async fn fetch(
        remotes: &[Remote],
        database: &str,
        request: MonitorRequest,
        timeout: Duration,
    ) -> Result<Self, SnapshotError> {
        Self::fetch_with(Options {
            connect_timeout: timeout,
            ..Options::new(remotes.to_vec(), database, request)
        })
        .await
    }

    /// Like [`Snapshot::fetch`], with all connection options. `connect_timeout` is the total time
    /// for each server.
    ///
    /// # Errors
    /// Fails if the server list is empty or every server fails.
    pub async fn fetch_with(options: Options) -> Result<Self, SnapshotError> {
        let timeout = options.connect_timeout;
        let mut last_error = SnapshotError::Remote(RemoteError::Empty);
        for remote in &options.remotes {
            let attempt = tokio::time::timeout(timeout, Self::fetch_from(remote, &options));
            let error = match attempt.await {
                Ok(Ok(snapshot)) => return Ok(snapshot),
                Ok(Err(error)) => error,
                Err(_) => ConnectError::TimedOut {
                    remote: remote.clone(),
                    after: timeout,
                }
                .into(),
            };
            last_error = SnapshotError::Session {
                database: options.database.to_string(),
                remote: remote.clone(),
                source: Box::new(error),
            };
        }
        Err(last_error)
    }

    async fn fetch_from(remote: &Remote, options: &Options) -> Result<Self, SessionError> {
        let conditions = Conditions {
            tables: options.monitor.conditions(),
            generation: 0,
        };
        let mut replica = Replica::default();
        // `changes` is discarded: the cache has the same rows.
        let mut changes = Vec::new();
        replica
            .connect_and_sync(remote, options, conditions, &mut changes)
            .await?;
        Ok(Self {
            tables: replica.cache.into_rows().collect(),
        })
    }

    /// Iterates over a table's rows. Yields nothing if the table wasn't requested.
    pub fn rows(&self, table: &str) -> impl Iterator<Item = (Uuid, &Row)> {
        self.tables
            .get(table)
            .into_iter()
            .flatten()
            .map(|(uuid, row)| (*uuid, row))
    }
}
