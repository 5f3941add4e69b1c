//! The settings of a client.

use std::{sync::Arc, time::Duration};

use neighsteer_common::backoff::Backoff;

use super::{remote::Remote, tls::TlsFiles, wire::monitor::MonitorRequest};

/// What to connect to, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// Servers of the same database, tried in random order.
    pub remotes: Vec<Remote>,
    /// The database's name, such as `Open_vSwitch`.
    pub database: Arc<str>,
    /// Key, certificate and authorities, for `ssl:` remotes.
    pub tls: Option<TlsFiles>,
    /// Whether only the leader of a cluster will do: transactions take one hop less, and locks,
    /// which each server keeps for itself, exclude all other clients. Otherwise any member serves that is
    /// connected to its cluster and not behind. A database of its own is always good enough.
    pub leader_only: bool,
    /// The rows to follow.
    pub monitor: MonitorRequest,
    /// After this long without a message the server gets an echo request; after as long again
    /// the connection is given up. Zero: never. `None`: [`Options::PROBE_INTERVAL`], and
    /// [`Options::LOCAL_PROBE_INTERVAL`] on local sockets.
    pub probe_interval: Option<Duration>,
    /// How long a connection may take to be made.
    pub connect_timeout: Duration,
    /// How long it may take until a connection is made and the rows have come over it, however busy
    /// the server keeps it. Also until a request for other conditions or for a lock is answered.
    pub snapshot_timeout: Duration,
    /// How long a transaction may take until its answer, waiting for its turn included.
    pub transact_timeout: Duration,
    /// A longer message ends the connection, before it takes more memory.
    pub max_message_bytes: usize,
    /// Transactions that may be without an answer; more wait.
    pub max_in_flight: usize,
    /// Sends transactions over a second connection. A server that has committed a transaction sends
    /// the monitors of the same connection what it changed before it answers: with many rows that
    /// doubles the time. Over a connection without a monitor the answer comes at once, and may come
    /// before the changes. The two stand and fall together.
    pub dedicated_writer: bool,
    /// Between rounds of attempts to connect.
    pub backoff: Backoff,
    /// Never called.
    #[deprecated(note = "it is never called: leave it out")]
    pub on_step: fn(usize),
}

impl Options {
    /// The usual silence before a probe.
    pub const PROBE_INTERVAL: Duration = Duration::from_secs(5);
    /// The same on a local socket, which never half-opens: only a server that hangs is silent.
    pub const LOCAL_PROBE_INTERVAL: Duration = Duration::from_secs(60);

    /// The usual options.
    pub fn new(
        remotes: Vec<Remote>,
        database: impl Into<Arc<str>>,
        monitor: MonitorRequest,
    ) -> Self {
        Self {
            remotes,
            database: database.into(),
            tls: None,
            leader_only: false,
            monitor,
            probe_interval: None,
            connect_timeout: Duration::from_secs(5),
            snapshot_timeout: Duration::from_secs(120),
            transact_timeout: Duration::from_secs(30),
            max_message_bytes: 256 * 1024 * 1024,
            max_in_flight: 32,
            dedicated_writer: false,
            backoff: Backoff::default(),
            #[expect(deprecated, reason = "the field stays for callers that set it")]
            on_step: |_| {},
        }
    }
}
