//! A single OpenFlow connection to a bridge's management socket. Echo requests are handled in both
//! directions, but reconnecting is left to the caller.

#[cfg(test)]
mod tests;

use std::{io, path::Path, time::Duration};

use bytes::BytesMut;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, timeout_at},
};

use crate::{
    error::SwitchError,
    pipeline_flow::PipelineEvent,
    wire::{EncodeError, Message, Received, Request, Version},
};

/// Buffer space reserved for each read, in bytes: enough for the longest OpenFlow message.
const READ_SIZE: usize = 64 * 1024;

/// The maximum number of entries in a multipart reply. This is many times the flow count on the
/// largest node, and amounts to a few hundred MB.
const MAX_ENTRIES: usize = 500_000;

/// How long the connection may be idle before we send an echo request.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The bridge's error reply to one request.
pub(crate) struct Rejection {
    /// The transaction ID of the rejected request.
    pub(crate) xid: u32,
    /// The OpenFlow error's name.
    pub(crate) error: String,
}

/// An OpenFlow connection with a negotiated version.
///
/// Cancelling an async method between messages never loses a message.
#[derive(Debug)]
pub(crate) struct Session {
    bridge: String,
    /// The operation to mention in error messages, such as `list the flows`.
    operation: &'static str,
    stream: crate::socket::Stream,
    version: Version,
    incoming: BytesMut,
    /// If set, flow dumps and flow monitor updates are collected here instead of being returned as
    /// messages.
    pub(crate) pipeline_events: Option<Vec<PipelineEvent>>,
    outgoing: BytesMut,
    /// The next transaction ID (xid), which pairs a request with its reply.
    next_xid: u32,
    timeout: Duration,
    deadline: Instant,
    last_received: Instant,
    probe_sent_at: Option<Instant>,
}

impl Session {
    /// Connects and negotiates exactly this version. `timeout` limits the whole operation and, in
    /// [`Session::next_event`], the wait for an echo reply.
    pub(crate) async fn connect(
        rundir: &Path,
        timeout: Duration,
        bridge: &str,
        operation: &'static str,
        version: Version,
    ) -> Result<Self, SwitchError> {
        let socket = rundir.join(format!("{bridge}.mgmt"));
        let bridge = bridge.to_owned();
        let now = Instant::now();
        let deadline = now + timeout;
        let stream = match timeout_at(deadline, crate::socket::connect(&socket)).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(source)) => {
                return Err(match source.kind() {
                    io::ErrorKind::NotFound => SwitchError::SocketMissing { bridge, socket },
                    io::ErrorKind::ConnectionRefused => SwitchError::Refused { bridge, socket },
                    _ => SwitchError::Connection {
                        bridge,
                        operation,
                        source,
                    },
                });
            }
            Err(_) => {
                return Err(SwitchError::Timeout {
                    bridge,
                    operation,
                    after: timeout,
                });
            }
        };

        let mut session = Self {
            bridge,
            operation,
            stream,
            version,
            incoming: BytesMut::new(),
            pipeline_events: None,
            outgoing: BytesMut::new(),
            next_xid: 1,
            timeout,
            deadline,
            last_received: now,
            probe_sent_at: None,
        };
        session.send(Request::Hello)?;
        let version_bit = 1 << version as u32;
        match session.next_before_deadline().await?.message {
            Message::Hello(versions) if versions & version_bit != 0 => Ok(session),
            _ => Err(SwitchError::Version {
                bridge: session.bridge,
                version,
            }),
        }
    }

    /// Resets the deadline for the next operation on this connection.
    pub(crate) fn restart_timeout(&mut self) {
        self.deadline = Instant::now() + self.timeout;
    }

    /// Queues a request and returns its xid. It is written while [`Session::next`] is awaited.
    pub(crate) fn send(&mut self, request: Request<'_>) -> Result<u32, SwitchError> {
        let xid = self.next_xid;
        self.queue(request, xid)?;
        // Skip xid 0, which asynchronous messages use.
        self.next_xid = xid.checked_add(1).unwrap_or(1);
        Ok(xid)
    }

    /// Returns the number of bytes waiting to be written.
    pub(crate) fn backlog(&self) -> usize {
        self.outgoing.len()
    }

    fn queue(&mut self, request: Request<'_>, xid: u32) -> Result<(), SwitchError> {
        request
            .encode(self.version, xid, &mut self.outgoing)
            .map_err(|EncodeError(part)| SwitchError::Unwritable {
                bridge: self.bridge.clone(),
                part,
            })
    }

    /// Waits indefinitely for the next message while flushing queued requests. Echo requests are
    /// answered internally.
    pub(crate) async fn next(&mut self) -> Result<Received, SwitchError> {
        loop {
            // Decode the next buffered message, if it is complete.
            let received = Received::take_with(&mut self.incoming, self.pipeline_events.as_mut())
                .map_err(|source| SwitchError::Malformed {
                bridge: self.bridge.clone(),
                operation: self.operation,
                source,
            })?;
            match received {
                None => self.read_or_write().await?,
                Some(received) => match received.message {
                    Message::EchoRequest(body) => {
                        self.queue(Request::EchoReply(&body), received.xid)?;
                    }
                    Message::EchoReply => {}
                    _ => return Ok(received),
                },
            }
        }
    }

    /// Like [`Session::next`], but fails after the operation's deadline.
    async fn next_before_deadline(&mut self) -> Result<Received, SwitchError> {
        // Check the deadline explicitly, since `timeout_at` never fires while messages keep
        // arriving.
        let is_before_deadline = Instant::now() < self.deadline;
        match timeout_at(self.deadline, self.next()).await {
            Ok(next) if is_before_deadline => next,
            _ => Err(self.timeout_error()),
        }
    }

    /// Like [`Session::next`], but probes an idle connection, and fails if the bridge does not
    /// answer the echo request.
    pub(crate) async fn next_event(&mut self) -> Result<Received, SwitchError> {
        let mut has_polled_again = false;
        loop {
            let wake_at = match self.probe_sent_at {
                Some(sent) => sent + self.timeout,
                None => self.last_received + PROBE_INTERVAL,
            };
            if let Ok(next) = timeout_at(wake_at, self.next()).await {
                return next;
            }
            let is_probe_unanswered = self
                .probe_sent_at
                .is_some_and(|sent| sent >= self.last_received);
            if is_probe_unanswered {
                if has_polled_again {
                    return Err(self.timeout_error());
                }
                // If we haven't been polled for a while, the reply may already be waiting in the
                // socket. Try once more.
                has_polled_again = true;
                tokio::task::yield_now().await;
            } else if self.last_received.elapsed() < PROBE_INTERVAL {
                // A message other than an event arrived meanwhile.
                self.probe_sent_at = None;
            } else {
                self.send(Request::Echo)?;
                self.probe_sent_at = Some(Instant::now());
            }
        }
    }

    /// Sends a request and returns every message up to the end of its reply, including events. Any
    /// OpenFlow error fails the call, even one for an earlier request.
    pub(crate) async fn send_and_collect(
        &mut self,
        request: Request<'_>,
    ) -> Result<Vec<Message>, SwitchError> {
        let xid = self.send(request)?;
        let mut messages = Vec::new();
        let mut entries = 0;
        loop {
            let next = self.next_before_deadline().await?;
            entries += match &next.message {
                // The connection serves a single operation, so any error is fatal to it.
                Message::Error(error) => return Err(self.rejection_error("the request", error)),
                // An empty part takes memory too, so it counts as one entry.
                Message::Flows(flows) => flows.len().max(1),
                Message::Ports(ports) => ports.len().max(1),
                Message::Meters(meters) => meters.len().max(1),
                Message::FlowEvents(events) => events.len().max(1),
                _ => 1,
            };
            let queued_events = self.pipeline_events.as_ref().map_or(0, Vec::len);
            if entries + queued_events > MAX_ENTRIES {
                return Err(SwitchError::Endless {
                    bridge: self.bridge.clone(),
                    operation: self.operation,
                    limit: MAX_ENTRIES,
                });
            }
            messages.push(next.message);
            if next.xid == xid && !next.more {
                return Ok(messages);
            }
            if next.more {
                // Yield so that a multi-megabyte dump doesn't starve other connections.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Sends a request and waits for its reply. Returns the first OpenFlow error received in the
    /// meantime, along with the xid of the failed request.
    pub(crate) async fn send_and_wait(
        &mut self,
        request: Request<'_>,
    ) -> Result<Option<Rejection>, SwitchError> {
        let request_xid = self.send(request)?;
        let mut first_error = None;
        loop {
            let Received { xid, message, .. } = self.next_before_deadline().await?;
            if let Message::Error(error) = message {
                first_error.get_or_insert(Rejection { xid, error });
            }
            if xid == request_xid {
                return Ok(first_error);
            }
        }
    }

    /// Reads or writes, whichever is ready first. Writing without reading could deadlock, because a
    /// switch with a backlog of errors stops reading until we drain them.
    async fn read_or_write(&mut self) -> Result<(), SwitchError> {
        self.incoming.reserve(READ_SIZE);
        let (mut reader, mut writer) = self.stream.split();
        let result = tokio::select! {
            read = reader.read_buf(&mut self.incoming) => match read {
                Ok(0) => Err(io::ErrorKind::BrokenPipe.into()),
                Ok(_) => {
                    self.last_received = Instant::now();
                    Ok(())
                }
                Err(error) => Err(error),
            },
            written = writer.write_buf(&mut self.outgoing), if !self.outgoing.is_empty() => {
                match written {
                    // The bridge may have sent an error before hanging up, so keep reading until
                    // EOF.
                    Err(error) if is_hang_up(&error) => {
                        self.outgoing.clear();
                        Ok(())
                    }
                    written => written.map(drop),
                }
            }
        };

        let bridge = self.bridge.clone();
        let operation = self.operation;
        result.map_err(|source| {
            if is_hang_up(&source) {
                SwitchError::Closed { bridge, operation }
            } else {
                SwitchError::Connection {
                    bridge,
                    operation,
                    source,
                }
            }
        })
    }

    fn timeout_error(&self) -> SwitchError {
        SwitchError::Timeout {
            bridge: self.bridge.clone(),
            operation: self.operation,
            after: self.timeout,
        }
    }

    pub(crate) fn rejection_error(&self, request: impl Into<String>, error: &str) -> SwitchError {
        SwitchError::Rejected {
            bridge: self.bridge.clone(),
            request: request.into(),
            error: error.to_owned(),
        }
    }
}

fn is_hang_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
    )
}
