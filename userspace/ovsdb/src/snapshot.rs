//! Reads a database once, for commands that do not keep running.

use std::{collections::HashMap, sync::Arc, time::Duration};

use super::{
    error::SessionError,
    options::Options,
    remote::{ConnectError, Remote, RemoteError},
    replica::{Conditions, Replica},
    value::{Row, Uuid},
    wire::monitor::MonitorRequest,
};

/// The rows of some tables at one moment.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    /// The rows by table name. Every requested table has an entry.
    pub tables: HashMap<Arc<str>, Vec<(Uuid, Row)>>,
}

/// Why no snapshot could be read.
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
    /// Reads the tables of `request` from the first of `remotes` that succeeds. `timeout` is the
    /// total time for each server.
    ///
    /// # Errors
    /// If every server fails, or `remotes` is empty.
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
    /// If every server fails, or there is none.
    pub async fn fetch_with(options: Options) -> Result<Self, SnapshotError> {
        let timeout = options.connect_timeout;
        let mut last_error = SnapshotError::Remote(RemoteError::Empty);
        for remote in &options.remotes {
            let fetched = tokio::time::timeout(timeout, Self::fetch_from(remote, &options));
            let error = match fetched.await {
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
            .establish(remote, options, conditions, &mut changes)
            .await?;
        Ok(Self {
            tables: replica.cache.into_rows().collect(),
        })
    }

    /// The rows of a table; none if it was not requested.
    pub fn rows(&self, table: &str) -> impl Iterator<Item = (Uuid, &Row)> {
        self.tables
            .get(table)
            .into_iter()
            .flatten()
            .map(|(uuid, row)| (*uuid, row))
    }
}
