//! Monitors a server's `_Server` database (ovsdb-server(5)) to check that the server is healthy
//! enough to use.

use std::sync::Arc;

use super::{
    cache::Cache,
    error::{SessionError, UnfitServer, update_error},
    options::Options,
    remote::Remote,
    value::Uuid,
    wire::{
        condition::Clause,
        message::serialise_params,
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
        schema,
    },
};

/// The built-in database that holds the status of each database on a server.
pub(crate) const DATABASE: &str = "_Server";
/// The ID of the `_Server` monitor in requests and updates.
const MONITOR_ID: &str = "server";

/// The highest Raft log index that any member of a cluster has reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogPosition {
    /// The cluster's ID. A recreated database has a new ID and starts a new log.
    cluster: Option<Uuid>,
    index: i64,
}

/// Watches our database's row in `_Server` to detect when the server is disconnected from its
/// cluster or relay source, is lagging, or is not the leader when one is required.
#[derive(Debug)]
pub(crate) struct ServerHealth {
    remote: Remote,
    database: Arc<str>,
    leader_only: bool,
    cache: Cache,
    newest: LogPosition,
}

impl ServerHealth {
    /// Creates a health check from the `_Server` schema. If `newest` is set, servers whose log
    /// index is behind it are rejected. Monitoring the index costs one update per transaction.
    ///
    /// # Errors
    /// Fails if the schema is malformed, or lacks the table `Database` or one of its required
    /// columns.
    pub(crate) fn new(
        schema: &[u8],
        remote: &Remote,
        options: &Options,
        newest: Option<LogPosition>,
    ) -> Result<Self, SessionError> {
        let mut table = TableRequest::new("Database", ["name", "model", "connected", "leader"])
            .optional_column("cid");
        if newest.is_some() {
            table = table.optional_column("index");
        }
        let request = MonitorRequest::new().table(table);
        let mut cache = Cache::default();
        cache.set_layouts(schema::layouts(schema, DATABASE, &request)?);
        Ok(Self {
            remote: remote.clone(),
            database: Arc::clone(&options.database),
            leader_only: options.leader_only,
            cache,
            newest: newest.unwrap_or_default(),
        })
    }

    /// Builds the `monitor_cond_since` params that select our database's row.
    pub(crate) fn monitor_params(&self) -> Vec<u8> {
        let name = Clause::equal("name", &*self.database);
        let condition = [MonitorCondition::AnyOf(vec![name])];
        let requests = schema::monitor_requests(self.cache.layouts(), &condition);
        serialise_params(&(DATABASE, MONITOR_ID, requests, Uuid::NIL))
    }

    /// Applies the reply to the request built by [`Self::monitor_params`].
    ///
    /// # Errors
    /// Fails if the result is malformed, or the server is unhealthy.
    pub(crate) fn apply_reply(&mut self, result: &[u8]) -> Result<(), SessionError> {
        self.cache
            .monitor_reply(result, &mut Vec::new())
            .map_err(update_error(DATABASE))?;
        Ok(self.check()?)
    }

    /// Applies an `update3` notification accepted by [`is_server_update`].
    ///
    /// # Errors
    /// Fails if the update is malformed, or the server has become unhealthy.
    pub(crate) fn apply_update(&mut self, params: &[u8]) -> Result<(), SessionError> {
        self.cache
            .update3(params, MONITOR_ID, &mut Vec::new())
            .map_err(update_error(DATABASE))?;
        Ok(self.check()?)
    }

    /// Returns the highest log index seen so far.
    pub(crate) const fn newest_log_position(&self) -> LogPosition {
        self.newest
    }

    /// Fails if the server is unhealthy, and records its log position.
    fn check(&mut self) -> Result<(), UnfitServer> {
        // The cache has one table, and the monitor condition selects at most one row.
        let Some((_, row)) = self.cache.rows(0).next() else {
            // The server lacks the database. Later requests for it will report the error.
            return Ok(());
        };
        let upstream = match row.string("model").as_deref() {
            Ok("clustered") => "cluster",
            Ok("relay") => "relay source",
            // A standalone database cannot be disconnected or behind.
            _ => return Ok(()),
        };

        if row.boolean("connected") == Ok(false) {
            return Err(UnfitServer::Disconnected {
                remote: self.remote.clone(),
                database: Arc::clone(&self.database),
                model: upstream,
            });
        }
        // Log indexes are only comparable within one cluster, whose ID is in `cid`.
        if let (Ok(&[cluster]), Ok(Some(index))) =
            (row.uuids("cid").as_deref(), row.optional_integer("index"))
        {
            if self.newest.cluster == Some(cluster) && index < self.newest.index {
                return Err(UnfitServer::Behind {
                    remote: self.remote.clone(),
                    database: Arc::clone(&self.database),
                    index,
                    newest: self.newest.index,
                });
            }
            self.newest = LogPosition {
                cluster: Some(cluster),
                index,
            };
        }
        if self.leader_only && row.boolean("leader") == Ok(false) {
            return Err(UnfitServer::NotLeader {
                remote: self.remote.clone(),
                database: Arc::clone(&self.database),
            });
        }
        Ok(())
    }
}

/// Returns whether the params of an `update3` belong to the `_Server` monitor. Does not parse the
/// rows.
pub(crate) fn is_server_update(params: &[u8]) -> bool {
    params
        .trim_ascii_start()
        .strip_prefix(b"[")
        .is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"server\""))
}

#[cfg(test)]
mod tests;
