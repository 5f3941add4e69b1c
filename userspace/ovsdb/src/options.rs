//! Client configuration: servers, TLS, timeouts and limits.

use std::{sync::Arc, time::Duration};

use neighsteer_common::backoff::Backoff;

use super::{remote::Remote, tls::TlsFiles, wire::monitor::MonitorRequest};

/// Options for connecting to and monitoring a database.
#[derive(Clone, Debug)]
pub struct Options {
    /// The servers hosting the database. `Client` tries them in random order, while `Snapshot`
    /// tries them in the order given.
    pub remotes: Vec<Remote>,
    /// The database's name, such as `Open_vSwitch`.
    pub database: Arc<str>,
    /// Private key, certificate and CA certificates for `ssl:` remotes.
    pub tls: Option<TlsFiles>,
    /// Whether to connect only to the cluster leader. This saves a hop per transaction and, because
    /// locks are local to each server, makes them exclusive among all leader-only clients. If
    /// unset, any connected, up-to-date member may be used. Has no effect on a standalone database.
    pub leader_only: bool,
    /// The tables, columns and rows to monitor.
    pub monitor: MonitorRequest,
    /// The inactivity probe: after this long without a message the client sends an echo request,
    /// and after twice this long it disconnects. Zero disables the probe. `None` means
    /// [`Options::PROBE_INTERVAL`], or [`Options::LOCAL_PROBE_INTERVAL`] on Unix sockets.
    pub probe_interval: Option<Duration>,
    /// The timeout for connecting to one server, including the TLS handshake. In
    /// `Snapshot::fetch_with`, it covers reading the rows too.
    pub connect_timeout: Duration,
    /// The timeout for connecting and receiving the initial rows, which applies even if data is
    /// still arriving. Also used for condition changes and lock requests.
    pub snapshot_timeout: Duration,
    /// The transaction timeout, including time spent in the queue. The client reconnects if a sent
    /// transaction is still unanswered after twice this long.
    pub transact_timeout: Duration,
    /// The maximum size of an incoming message. Exceeding it closes the connection.
    pub max_message_bytes: usize,
    /// The maximum number of transactions in flight. Any others are queued.
    pub max_in_flight: usize,
    /// Whether to send transactions over a second connection. On a connection with a monitor, the
    /// server sends a transaction's changes before its reply, which doubles the latency with many
    /// rows. On the second connection the reply comes at once, possibly before the changes. If
    /// either connection fails, both are closed.
    pub dedicated_writer: bool,
    /// The delay after all remotes have failed, before they are tried again.
    pub backoff: Backoff,
}

impl Options {
    /// The default inactivity probe interval for TCP and TLS.
    pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(5);
    /// The default inactivity probe interval for Unix sockets. It can be longer because they are
    /// never half-open, so the probe only needs to detect a hung server.
    pub(crate) const LOCAL_PROBE_INTERVAL: Duration = Duration::from_secs(60);

    /// Creates options with the default timeouts and limits, and no TLS files.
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
        }
    }
}
