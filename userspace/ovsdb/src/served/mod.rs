//! What a server says of a database that it serves: the database `_Server` (ovsdb-server(5)).

use std::sync::Arc;

use super::{
    cache::Cache,
    error::{SessionError, UnfitServer, unreadable},
    options::Options,
    remote::Remote,
    value::Uuid,
    wire::{
        condition::Clause,
        message::write_params,
        monitor::{MonitorCondition, MonitorRequest, TableRequest},
        schema,
    },
};

/// The database that servers have of themselves.
pub(crate) const DATABASE: &str = "_Server";
/// The name of its monitor on a connection.
const MONITOR: &str = "server";

/// The newest place in a cluster's log that any member has shown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Newest {
    /// A recreated database starts a new log.
    cluster: Option<Uuid>,
    index: i64,
}

/// What a server says of itself, kept up to date.
#[derive(Debug)]
pub(crate) struct Served {
    remote: Remote,
    database: Arc<str>,
    leader_only: bool,
    cache: Cache,
    newest: Newest,
}

impl Served {
    /// Reads what `get_schema` says of `_Server`. If `newest` is given, the server's place in the log is
    /// followed, which changes with every transaction, and one that is behind is of no use.
    ///
    /// # Errors
    /// If it is not as any server has it.
    pub(crate) fn new(
        schema: &[u8],
        remote: &Remote,
        options: &Options,
        newest: Option<Newest>,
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

    /// The params of the `monitor_cond_since` that follows the one row.
    pub(crate) fn monitor_params(&self) -> Vec<u8> {
        let name = Clause::equal("name", &*self.database);
        let condition = [MonitorCondition::AnyOf(vec![name])];
        let requests = schema::monitor_requests(self.cache.layouts(), &condition);
        write_params(&(DATABASE, MONITOR, requests, Uuid::NIL))
    }

    /// Takes the answer to it.
    ///
    /// # Errors
    /// If it cannot be read, or the server is of no use.
    pub(crate) fn reply(&mut self, result: &[u8]) -> Result<(), SessionError> {
        let reply = self.cache.monitor_reply(result, &mut Vec::new());
        reply.map_err(unreadable(DATABASE))?;
        Ok(self.check()?)
    }

    /// Takes the params of an `update3` that [`concerns_server`].
    ///
    /// # Errors
    /// If it cannot be read, or the server has ceased to be of use.
    pub(crate) fn update(&mut self, params: &[u8]) -> Result<(), SessionError> {
        let update = self.cache.update3(params, MONITOR, &mut Vec::new());
        update.map_err(unreadable(DATABASE))?;
        Ok(self.check()?)
    }

    /// The newest place in the log that was seen so far.
    pub(crate) const fn newest(&self) -> Newest {
        self.newest
    }

    fn check(&mut self) -> Result<(), UnfitServer> {
        // A database that is not served at all shows in the replies to its own requests.
        let Some((_, row)) = self.cache.rows(0).next() else {
            return Ok(());
        };
        let model = match row.string("model").as_deref() {
            Ok("clustered") => "cluster",
            Ok("relay") => "relay source",
            // A standalone database is all there is of it.
            _ => return Ok(()),
        };
        let named = || (self.remote.clone(), Arc::clone(&self.database));
        if row.boolean("connected") == Ok(false) {
            let (remote, database) = named();
            return Err(UnfitServer::Disconnected {
                remote,
                database,
                model,
            });
        }
        if let (Ok(&[cluster]), Ok(Some(index))) =
            (row.uuids("cid").as_deref(), row.optional_integer("index"))
        {
            if self.newest.cluster == Some(cluster) && index < self.newest.index {
                let (remote, database) = named();
                return Err(UnfitServer::Behind {
                    remote,
                    database,
                    index,
                    newest: self.newest.index,
                });
            }
            self.newest = Newest {
                cluster: Some(cluster),
                index,
            };
        }
        if self.leader_only && row.boolean("leader") == Ok(false) {
            let (remote, database) = named();
            return Err(UnfitServer::NotLeader { remote, database });
        }
        Ok(())
    }
}

/// Whether the params of an `update3` belong to the monitor of `_Server`; decides without reading the
/// rows.
pub(crate) fn concerns_server(params: &[u8]) -> bool {
    params
        .trim_ascii_start()
        .strip_prefix(b"[")
        .is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\"server\""))
}

#[cfg(test)]
mod tests;
