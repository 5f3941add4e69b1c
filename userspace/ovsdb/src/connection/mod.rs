//! A single JSON-RPC connection to a server. Handles framing, echo requests and inactivity probes,
//! and fails if the `_Server` database shows that the server is unhealthy.

use std::{io, time::Duration};

use bytes::{Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf},
    time::{Instant, sleep_until, timeout},
};

use super::{
    error::SessionError,
    options::Options,
    remote::{ConnectError, Remote, Transport},
    served::{DATABASE as SERVER_DATABASE, LogPosition, ServerHealth, is_server_update},
    tls::TlsError,
    wire::{
        frame::Framer,
        message::{Incoming, serialise_params, write_refusal, write_reply, write_request},
    },
};

/// Buffer space reserved for each read.
const READ_BYTES: usize = 64 * 1024;
/// The maximum number of reply bytes to queue for a server that isn't reading them. Exceeding it
/// fails the connection.
const MAX_UNREAD_BYTES: usize = 1024 * 1024;
/// The ID of our echo requests. Other requests are numbered from 1.
const ECHO_ID: u64 = 0;

/// A JSON-RPC connection. It holds all buffers itself, which makes [`Connection::next`]
/// cancel-safe.
pub(crate) struct Connection {
    reader: ReadHalf<Box<dyn Transport>>,
    writer: WriteHalf<Box<dyn Transport>>,
    framer: Framer,
    /// Tracks the server's health through its `_Server` database. `None` until monitoring starts,
    /// or if that database is inaccessible or missing (before OVS 2.9).
    health: Option<ServerHealth>,
    input: BytesMut,
    output: BytesMut,
    /// An upper bound on the bytes in `output` that are replies to the server's requests.
    queued_reply_bytes: usize,
    last_request_id: u64,
    probe: Option<Probe>,
    /// Whether `writer` may still hold buffered data, as it can with TLS.
    unflushed: bool,
    /// Set on a TLS connection until the first byte arrives. An error during that time may mean
    /// that the server rejected our certificate.
    tls_unconfirmed: bool,
}

/// The state of the inactivity probe (ovsdb-server(7)).
struct Probe {
    interval: Duration,
    /// When to send an echo request or, if one was sent, to give up.
    deadline: Instant,
    /// Whether an echo was sent since the last bytes were received.
    echo_sent: bool,
}

impl Connection {
    /// Connects and starts to monitor the server's `_Server` database. If `min_position` is given,
    /// a cluster member whose log index is behind it is rejected.
    ///
    /// # Errors
    /// Fails if the connection cannot be made or fails, or the server is unhealthy.
    pub(crate) async fn open(
        remote: &Remote,
        options: &Options,
        min_position: Option<LogPosition>,
    ) -> Result<Self, SessionError> {
        let stream = timeout(
            options.connect_timeout,
            remote.connect(options.tls.as_ref()),
        )
        .await
        .map_err(|_| ConnectError::TimedOut {
            remote: remote.clone(),
            after: options.connect_timeout,
        })??;
        let interval = options.probe_interval.unwrap_or(match remote {
            Remote::Unix(_) => Options::LOCAL_PROBE_INTERVAL,
            _ => Options::PROBE_INTERVAL,
        });
        let probe_interval = if interval.is_zero() {
            None
        } else {
            Some(interval)
        };
        let mut connection = Self::new(
            stream,
            options.max_message_bytes,
            probe_interval,
            remote.is_tls(),
        );

        let schema = match connection.schema(SERVER_DATABASE).await {
            Err(SessionError::Refused { error, .. }) => {
                tracing::debug!(%remote, %error, "access to the _Server database was refused");
                return Ok(connection);
            }
            schema => schema?,
        };
        let mut health = ServerHealth::new(&schema, remote, options, min_position)?;
        // Make the server cancel monitors on a schema change instead of closing the connection.
        connection.request("set_db_change_aware", b"[true]");
        let params = health.monitor_params();
        let reply = connection
            .call("monitor_cond_since", SERVER_DATABASE, &params)
            .await?;
        health.apply_reply(&reply)?;
        connection.health = Some(health);
        Ok(connection)
    }

    /// Wraps a connected stream. Without a probe interval, an idle connection never times out.
    fn new(
        stream: Box<dyn Transport>,
        max_message_bytes: usize,
        probe_interval: Option<Duration>,
        is_tls: bool,
    ) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self {
            reader,
            writer,
            framer: Framer::new(max_message_bytes),
            health: None,
            input: BytesMut::new(),
            output: BytesMut::new(),
            queued_reply_bytes: 0,
            last_request_id: 0,
            probe: probe_interval.map(|interval| Probe {
                interval,
                deadline: Instant::now() + interval,
                echo_sent: false,
            }),
            unflushed: false,
            tls_unconfirmed: is_tls,
        }
    }

    /// Queues a request and returns its id; it is sent while [`Connection::next`] is awaited.
    pub(crate) fn request(&mut self, method: &str, params: &[u8]) -> u64 {
        self.last_request_id += 1;
        write_request(&mut self.output, self.last_request_id, method, params);
        self.last_request_id
    }

    /// Sends a request about a database and waits for its reply. Other messages are discarded
    /// meanwhile, so nothing else may be in flight.
    ///
    /// # Errors
    /// Fails if the server refuses the request, or the connection fails.
    pub(crate) async fn call(
        &mut self,
        method: &'static str,
        database: &str,
        params: &[u8],
    ) -> Result<Bytes, SessionError> {
        let request_id = self.request(method, params);
        loop {
            match self.next().await? {
                Incoming::Reply { id, result } if id == request_id => {
                    return result.map_err(|error| SessionError::Refused {
                        method,
                        database: database.to_owned(),
                        error,
                    });
                }
                other => tracing::debug!(?other, "ignoring a message while waiting for a reply"),
            }
        }
    }

    /// Fetches a database's schema. As for [`Connection::call`], nothing else may be in flight.
    pub(crate) async fn schema(&mut self, database: &str) -> Result<Bytes, SessionError> {
        let params = serialise_params(&[database]);
        self.call("get_schema", database, &params).await
    }

    /// Returns the highest cluster log index seen so far.
    pub(crate) fn newest_log_position(&self) -> LogPosition {
        self.health
            .as_ref()
            .map(ServerHealth::newest_log_position)
            .unwrap_or_default()
    }

    /// Waits for the next reply or notification. Echoes and `_Server` updates are handled
    /// internally. Cancel-safe.
    ///
    /// # Errors
    /// Fails if the connection fails, or the server becomes unhealthy.
    pub(crate) async fn next(&mut self) -> Result<Incoming, SessionError> {
        loop {
            while let Some(frame) = self.framer.take(&mut self.input)? {
                let incoming = Incoming::parse(&frame).map_err(SessionError::Message)?;
                if let Some(message) = self.handle_internal(incoming)? {
                    return Ok(message);
                }
            }
            self.drive_io().await?;
        }
    }

    /// Answers server requests, applies `_Server` updates and drops echo replies. Any other message
    /// is returned to the caller.
    fn handle_internal(&mut self, message: Incoming) -> Result<Option<Incoming>, SessionError> {
        if let Incoming::Notification { method, params } = &message
            && method == "update3"
            && is_server_update(params)
            && let Some(health) = &mut self.health
        {
            health.apply_update(params)?;
            return Ok(None);
        }
        match message {
            Incoming::Request { id, method, params } => {
                let before = self.output.len();
                if method == "echo" {
                    write_reply(&mut self.output, &id, &params);
                } else {
                    write_refusal(&mut self.output, &id);
                }
                self.queued_reply_bytes += self.output.len() - before;
                if self.queued_reply_bytes > MAX_UNREAD_BYTES {
                    return Err(SessionError::Unread {
                        bytes: self.queued_reply_bytes,
                    });
                }
                Ok(None)
            }
            // The reply to our echo request, whose arrival has already reset the probe.
            Incoming::Reply { id: ECHO_ID, .. } => Ok(None),
            message => Ok(Some(message)),
        }
    }

    /// Performs a single read or write, or queues an echo request if the inactivity deadline passes
    /// first. Fails if the connection is closed or the previous echo request was never answered.
    async fn drive_io(&mut self) -> Result<(), SessionError> {
        let spare_bytes = self.input.capacity() - self.input.len();
        if spare_bytes < READ_BYTES / 2 {
            self.input.reserve(READ_BYTES);
        }
        let deadline = self.probe.as_ref().map(|probe| probe.deadline);
        tokio::select! {
            // Prefer writing, since our output is finite whereas a busy server could keep us
            // reading forever. Check the probe last, so that data waiting in the socket resets it
            // no matter how late we are polled.
            biased;
            written = write_or_flush(&mut self.writer, &mut self.output),
                if self.unflushed || !self.output.is_empty() =>
            {
                self.unflushed = match written {
                    Ok(flushed) => !flushed,
                    Err(error) => return Err(self.io_error(error)),
                };
                if self.output.is_empty() {
                    self.queued_reply_bytes = 0;
                    // Free the memory that a large request left behind.
                    if self.output.capacity() > READ_BYTES {
                        self.output = BytesMut::new();
                    }
                }
            }
            read = self.reader.read_buf(&mut self.input) => {
                match read {
                    Ok(0) => return Err(self.closed_error()),
                    Ok(_) => self.tls_unconfirmed = false,
                    // ovsdb-server closes TLS connections without `close_notify`.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                        return Err(self.closed_error());
                    }
                    Err(error) => return Err(self.io_error(error)),
                }
                if let Some(probe) = &mut self.probe {
                    probe.echo_sent = false;
                    probe.deadline = Instant::now() + probe.interval;
                }
            }
            () = sleep_until_deadline(deadline), if deadline.is_some() => self.on_probe_deadline()?,
        }
        Ok(())
    }

    fn closed_error(&self) -> SessionError {
        if self.tls_unconfirmed {
            return SessionError::Tls(Box::new(TlsError::Dropped(None)));
        }
        SessionError::Closed {
            partial: self.input.len(),
        }
    }

    fn io_error(&self, error: io::Error) -> SessionError {
        if self.tls_unconfirmed {
            return SessionError::Tls(Box::new(TlsError::from_first_read(error)));
        }
        SessionError::Io(error)
    }

    fn on_probe_deadline(&mut self) -> Result<(), SessionError> {
        let Some(probe) = &mut self.probe else {
            return Ok(());
        };
        if probe.echo_sent {
            return Err(SessionError::Silent {
                // One interval before the echo request, and one after it.
                silence: probe.interval * 2,
            });
        }
        probe.echo_sent = true;
        probe.deadline = Instant::now() + probe.interval;
        write_request(&mut self.output, ECHO_ID, "echo", b"[]");
        Ok(())
    }
}

/// Writes part of `output` or, if it is empty, flushes `writer`. Returns whether it flushed.
/// Cancel-safe.
async fn write_or_flush(
    writer: &mut WriteHalf<Box<dyn Transport>>,
    output: &mut BytesMut,
) -> io::Result<bool> {
    if output.is_empty() {
        writer.flush().await?;
        return Ok(true);
    }
    writer.write_buf(output).await?;
    Ok(false)
}

/// Sleeps until `deadline`, or forever if it is `None`.
pub(super) async fn sleep_until_deadline(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
