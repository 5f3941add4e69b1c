//! The client's local copy of a database. It persists across connections and is resynchronised on
//! every reconnect.

use super::{
    cache::{Cache, Change},
    connection::Connection,
    error::{SessionError, update_error},
    options::Options,
    remote::Remote,
    served::LogPosition,
    value::Uuid,
    wire::{message::serialise_params, monitor::MonitorCondition, schema},
};

/// The monitor ID used in requests and updates.
pub(crate) const MONITOR_ID: &str = "monitor";

/// The monitor condition for each table, in request order. `generation` is incremented on every
/// change.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) tables: Vec<MonitorCondition>,
    pub(crate) generation: u64,
}

/// The cached rows, plus the state needed to resume monitoring after a reconnect.
#[derive(Debug, Default)]
pub(crate) struct Replica {
    pub(crate) cache: Cache,
    /// The ID of the newest transaction in the cache; nil if a snapshot is needed.
    pub(crate) last_transaction: Uuid,
    /// The conditions that selected the cached rows.
    pub(crate) conditions: Conditions,
    /// The highest log index seen in the cluster. A member that is behind it is rejected.
    pub(crate) newest_log_position: LogPosition,
}

impl Replica {
    /// Connects and brings the cache up to date. Appends the changed rows to `changes`, even if it
    /// fails half-way.
    ///
    /// # Errors
    /// Fails if the connection cannot be made or fails, the server is unhealthy, or its schema or
    /// rows cannot be used.
    pub(crate) async fn connect_and_sync(
        &mut self,
        remote: &Remote,
        options: &Options,
        wanted_conditions: Conditions,
        changes: &mut Vec<Change>,
    ) -> Result<Connection, SessionError> {
        let database = &*options.database;
        let mut connection =
            Connection::open(remote, options, Some(self.newest_log_position)).await?;
        let schema = connection.schema(database).await?;
        let layouts = schema::layouts(&schema, database, &options.monitor)?;
        drop(schema);

        // The monitor can resume only with the same columns and conditions as before.
        let layouts_changed = self.cache.set_layouts(layouts);
        if layouts_changed || self.conditions.tables != wanted_conditions.tables {
            self.last_transaction = Uuid::NIL;
        }
        let requests = schema::monitor_requests(self.cache.layouts(), &wanted_conditions.tables);
        let params = serialise_params(&(database, MONITOR_ID, requests, self.last_transaction));
        let result = connection
            .call("monitor_cond_since", database, &params)
            .await?;

        self.conditions = wanted_conditions;
        // Clear the ID first, so that a partially applied reply forces a new snapshot.
        self.last_transaction = Uuid::NIL;
        self.last_transaction = self
            .cache
            .monitor_reply(&result, changes)
            .map_err(update_error(database))?;
        Ok(connection)
    }

    /// Applies an `update3`. Appends the changed rows to `changes`, even if it fails half-way.
    ///
    /// # Errors
    /// Fails if the update is malformed or inconsistent with the cache, which then needs a new
    /// snapshot.
    pub(crate) fn update(
        &mut self,
        params: &[u8],
        options: &Options,
        changes: &mut Vec<Change>,
    ) -> Result<(), SessionError> {
        // Leave the ID nil on an error, which forces a new snapshot. An update for another monitor
        // yields no ID, so the previous one is restored.
        let last_transaction = std::mem::replace(&mut self.last_transaction, Uuid::NIL);
        let updated = self.cache.update3(params, MONITOR_ID, changes);
        self.last_transaction = updated
            .map_err(update_error(&options.database))?
            .unwrap_or(last_transaction);
        Ok(())
    }
}
