//! Error types for OVSDB connections and transactions.

use std::{io, sync::Arc, time::Duration};

use super::{
    remote::{ConnectError, Remote},
    tls::TlsError,
    wire::{
        frame::FrameError,
        outcome::{Aborted, OutcomeError, ServerError},
        schema::SchemaError,
    },
};

/// An error that prevented or terminated a connection.
#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    /// The connection could not be made.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The server is reachable but unusable: it is disconnected from its cluster or relay source,
    /// is lagging, or is not the leader when one is required.
    #[error(transparent)]
    Unfit(#[from] UnfitServer),
    /// The server closed the connection.
    #[error("the server closed the connection{}", partial_message_note(*.partial))]
    Closed {
        /// The length of the partially received message, in bytes.
        partial: usize,
    },
    /// A TLS connection ended before the server's first message.
    #[error(transparent)]
    Tls(Box<TlsError>),
    /// Reading from or writing to the socket failed.
    #[error("the connection broke")]
    Io(#[source] io::Error),
    /// The inactivity probe expired: the server did not answer an echo request.
    #[error("the server was silent for {} s and did not answer an echo request", silence.as_secs_f32())]
    Silent {
        /// How long the connection was idle.
        silence: Duration,
    },
    /// A transaction, lock request or condition change timed out, so the client disconnected.
    #[error("a request was not answered within {} s", after.as_secs_f32())]
    Unanswered {
        /// The timeout that expired.
        after: Duration,
    },
    /// The initial rows did not arrive in time.
    #[error("the initial rows did not arrive within {} s", after.as_secs_f32())]
    NoSnapshot {
        /// The timeout that expired.
        after: Duration,
    },
    /// The received bytes cannot be split into JSON objects of an acceptable size.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A received message is not valid JSON-RPC.
    #[error("the server sent a malformed message")]
    Message(#[source] serde_json::Error),
    /// The server sends requests faster than it reads the replies.
    #[error("the server is not reading our replies ({bytes} bytes are queued)")]
    Unread {
        /// The number of reply bytes waiting to be sent.
        bytes: usize,
    },
    /// The server refused a request that sets up the session or changes the monitor's conditions.
    #[error("{method} was refused for database {database}")]
    Refused {
        /// The request's JSON-RPC method.
        method: &'static str,
        /// The database's name.
        database: String,
        /// The server's error.
        #[source]
        error: ServerError,
    },
    /// The schema is malformed, or lacks a monitored table or column.
    #[error(transparent)]
    Schema(#[from] SchemaError),
    /// A monitor update is malformed or inconsistent with the cache.
    #[error("cannot apply an update to database {database}")]
    Update {
        /// The database's name.
        database: String,
        /// What is wrong with the update.
        #[source]
        source: serde_json::Error,
    },
    /// The server canceled the monitor, because the database was converted or removed.
    #[error("the server canceled the monitor")]
    MonitorCanceled,
    /// The caller replaced the list of servers.
    #[error("the database's remotes have changed")]
    RemotesChanged,
}

/// Says how far into a message the connection was closed. Empty if it was closed between messages.
fn partial_message_note(received_bytes: usize) -> String {
    if received_bytes == 0 {
        String::new()
    } else {
        format!(" {received_bytes} bytes into a message")
    }
}

impl SessionError {
    /// Returns a short name for the error kind, for use as a metric label.
    #[must_use]
    pub const fn cause(&self) -> &'static str {
        match self {
            Self::Connect(_) => "not_connected",
            Self::Unfit(_) => "unfit_server",
            Self::Closed { .. } => "closed",
            Self::Tls(_) => "tls",
            Self::Io(_) => "broken",
            Self::Silent { .. } => "silent",
            Self::Unanswered { .. } => "unanswered",
            Self::NoSnapshot { .. } => "no_snapshot",
            Self::Frame(_) | Self::Message(_) | Self::Update { .. } => "malformed",
            Self::Unread { .. } => "unread",
            Self::Refused { .. } => "refused",
            Self::Schema(_) => "schema",
            Self::MonitorCanceled => "monitor_canceled",
            Self::RemotesChanged => "remotes_changed",
        }
    }
}

/// The reason for disconnecting from a server that is still responsive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnfitServer {
    /// The server has lost contact with its cluster or relay source. Its data is stale and it
    /// cannot commit transactions.
    #[error("{remote} is disconnected from the {model} of database {database}")]
    Disconnected {
        /// The server.
        remote: Remote,
        /// The database's name.
        database: Arc<str>,
        /// `cluster` or `relay source`.
        model: &'static str,
    },
    /// The cluster member's log is behind an index that this client has already seen.
    #[error(
        "{remote} is behind: its copy of database {database} is at log index {index}, but the \
         cluster has reached {newest}"
    )]
    Behind {
        /// The server.
        remote: Remote,
        /// The database's name.
        database: Arc<str>,
        /// This member's log index.
        index: i64,
        /// The highest log index seen in the cluster.
        newest: i64,
    },
    /// The member is not the cluster's leader, and `leader_only` is set.
    #[error(
        "{remote} is not the cluster leader for database {database}, but the leader is required"
    )]
    NotLeader {
        /// The server.
        remote: Remote,
        /// The database's name.
        database: Arc<str>,
    },
}

/// Returns a function that wraps a parse error in [`SessionError::Update`] for this database.
pub(crate) fn update_error(database: &str) -> impl Fn(serde_json::Error) -> SessionError {
    |source| SessionError::Update {
        database: database.to_owned(),
        source,
    }
}

/// An error indicating that a transaction failed or that its outcome is unknown.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactError {
    /// There is no connection; nothing was sent.
    #[error("not connected to the database; nothing was sent")]
    NotConnected {
        /// Why the last connection failed; `None` if none has failed yet.
        #[source]
        cause: Option<Arc<SessionError>>,
    },
    /// The connection was lost before the reply arrived; the transaction may have been committed.
    #[error("connection lost before the reply; the transaction may have been committed")]
    ConnectionLost {
        /// Why the connection ended.
        #[source]
        cause: Arc<SessionError>,
    },
    /// The request timed out; the transaction may still be committed.
    #[error("no answer within {} s; the transaction may still be committed", after.as_secs_f32())]
    TimedOut {
        /// The timeout that expired.
        after: Duration,
    },
    /// An operation or the commit failed; nothing was changed.
    #[error(transparent)]
    Aborted(#[from] Aborted),
    /// The lock that was asserted is not held; nothing was changed.
    #[error("lock {lock} is not held; nothing was changed")]
    NotLocked {
        /// The lock's name.
        lock: String,
    },
    /// The server refused the request as a whole; nothing was changed.
    #[error("the server refused the transaction")]
    Refused(#[source] ServerError),
    /// The reply could not be parsed; the transaction may have been committed.
    #[error(transparent)]
    Unreadable(Arc<OutcomeError>),
    /// The client has been shut down; nothing was sent.
    #[error("the database client has been shut down")]
    ShutDown,
}

impl TransactError {
    /// Returns `true` if the transaction definitely had no effect and is therefore safe to retry.
    #[must_use]
    pub const fn changed_nothing(&self) -> bool {
        match self {
            Self::NotConnected { .. }
            | Self::Aborted(_)
            | Self::NotLocked { .. }
            | Self::Refused(_)
            | Self::ShutDown => true,
            Self::ConnectionLost { .. } | Self::TimedOut { .. } | Self::Unreadable(_) => false,
        }
    }
}

/// A condition was set for a table that is not monitored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("table {table} is not monitored")]
pub struct NotMonitored {
    /// The table's name.
    pub table: String,
}
