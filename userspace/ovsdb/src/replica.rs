//! What is known of a database across connections, and how a connection brings it up to date.

use super::{
    cache::{Cache, Change},
    connection::Connection,
    error::{SessionError, unreadable},
    options::Options,
    remote::Remote,
    served::Newest,
    value::Uuid,
    wire::{message::write_params, monitor::MonitorCondition, schema},
};

/// The monitor's name on its connection.
pub(crate) const MONITOR: &str = "monitor";

/// Conditions, in the order of the request's tables, with their generation.
#[derive(Clone, Debug, Default)]
pub(crate) struct Conditions {
    pub(crate) tables: Vec<MonitorCondition>,
    pub(crate) generation: u64,
}

/// The rows with what is needed to go on from them.
#[derive(Debug, Default)]
pub(crate) struct Replica {
    pub(crate) cache: Cache,
    /// The newest transaction in the cache; nil if a snapshot is needed.
    pub(crate) last_transaction: Uuid,
    /// Those that chose the rows.
    pub(crate) conditions: Conditions,
    /// How far the cluster's log was seen to reach; a member that is behind is of no use.
    pub(crate) newest: Newest,
}

impl Replica {
    /// Connects and brings the cache up to date; `changes` receives what that changed, also if
    /// it fails half-way.
    ///
    /// # Errors
    /// When the connection could not be made, has ended or must.
    pub(crate) async fn establish(
        &mut self,
        remote: &Remote,
        options: &Options,
        wanted: Conditions,
        changes: &mut Vec<Change>,
    ) -> Result<Connection, SessionError> {
        let database = &*options.database;
        let mut connection = Connection::open(remote, options, Some(self.newest)).await?;
        let schema = connection.schema(database).await?;
        let layouts = schema::layouts(&schema, database, &options.monitor)?;
        drop(schema);
        // Differences are only good for rows of the same columns, chosen by the same conditions.
        if self.cache.set_layouts(layouts) || self.conditions.tables != wanted.tables {
            self.last_transaction = Uuid::NIL;
        }
        let requests = schema::monitor_requests(self.cache.layouts(), &wanted.tables);
        let params = write_params(&(database, MONITOR, requests, self.last_transaction));
        let result = connection.call("monitor_cond_since", database, &params);
        let result = result.await?;
        self.conditions = wanted;
        // After a failure, the cache belongs to no known transaction.
        self.last_transaction = Uuid::NIL;
        let last_transaction = self.cache.monitor_reply(&result, changes);
        self.last_transaction = last_transaction.map_err(unreadable(database))?;
        Ok(connection)
    }

    /// Applies an `update3`; `changes` receives what that changed, also if it fails half-way.
    ///
    /// # Errors
    /// If it cannot be read or does not fit; a snapshot is needed then.
    pub(crate) fn update(
        &mut self,
        params: &[u8],
        options: &Options,
        changes: &mut Vec<Change>,
    ) -> Result<(), SessionError> {
        let last_transaction = std::mem::replace(&mut self.last_transaction, Uuid::NIL);
        let updated = self.cache.update3(params, MONITOR, changes);
        self.last_transaction = updated
            .map_err(unreadable(&options.database))?
            .unwrap_or(last_transaction);
        Ok(())
    }
}
