//! The settings of a client.

use std::{sync::Arc, time::Duration};

use neighsteer_common::backoff::Backoff;

use super::{remote::Remote, tls::TlsFiles, wire::monitor::MonitorRequest};

/// What to connect to, and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// Servers of the same database. A `Client` tries them in random order, a `Snapshot` in this order.
    pub remotes: Vec<Remote>,
    /// The database's name, such as `Open_vSwitch`.
    pub database: Arc<str>,
    /// Private key, certificate and CA certificates for `ssl:` remotes.
    pub tls: Option<TlsFiles>,
    /// Whether to use only the leader of a cluster. Transactions then take one hop less, and locks,
    /// which each server keeps for itself, exclude all other such clients. Otherwise, any member is
    /// used that is connected to its cluster and not behind. Has no effect on a standalone
    /// database.
    pub leader_only: bool,
    /// The tables, columns and rows to monitor.
    pub monitor: MonitorRequest,
    /// The inactivity probe: after this long without a message the client sends an echo request,
    /// and after twice this long it disconnects. Zero disables the probe. `None` means
    /// [`Options::PROBE_INTERVAL`], or [`Options::LOCAL_PROBE_INTERVAL`] on Unix sockets.
    pub probe_interval: Option<Duration>,
    /// The timeout for connecting to one server, including the TLS handshake. In `Snapshot::fetch_with`, it covers
    /// reading the rows too.
    pub connect_timeout: Duration,
    /// The timeout for connecting and receiving the initial rows, even if the server keeps sending.
    /// Also the timeout for the reply to a change of conditions or a lock request.
    pub snapshot_timeout: Duration,
    /// The timeout for a transaction's reply, including the time that it waits to be sent. If a sent transaction has no
    /// reply after twice this time, the client reconnects.
    pub transact_timeout: Duration,
    /// The size limit of a received message. A longer one ends the connection.
    pub max_message_bytes: usize,
    /// How many transactions may await their reply at once. Further ones wait to be sent.
    pub max_in_flight: usize,
    /// Whether to send transactions over a second connection. On a connection with a monitor, the
    /// server sends a transaction's changes before its reply, which doubles the latency with many
    /// rows. On the second connection the reply comes at once, possibly before the changes. If
    /// either connection fails, both are closed.
    pub dedicated_writer: bool,
    /// The delay after all remotes have failed, before they are tried again.
    pub backoff: Backoff,
    /// Unused: the client never calls this function. The field exists for compatibility with earlier releases.
    #[deprecated(note = "it is never called: leave it out")]
    pub on_step: fn(usize),
}

impl Options {
    /// The default inactivity probe interval for TCP and TLS.
    pub const PROBE_INTERVAL: Duration = Duration::from_secs(5);
    /// The default inactivity probe interval for Unix sockets. It is longer because they are never
    /// half-open: only a server that hangs is silent.
    pub const LOCAL_PROBE_INTERVAL: Duration = Duration::from_secs(60);

    /// Options with default timeouts and limits, and without TLS files.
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
