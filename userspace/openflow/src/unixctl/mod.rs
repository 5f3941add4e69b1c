//! A client for the control socket used by `ovs-appctl`. The protocol is JSON-RPC 1.0 with one
//! object per request; see ovs-appctl(8) and unixctl in ovs-vswitchd(8).

#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use neighsteer_common::{
    ids::{Mac, OfPort},
    plain_file,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::ids::Port;

/// The maximum reply size in bytes. The largest reply we measured, a trace of about 4,000 lookups,
/// was under 1 MiB.
const MAX_REPLY_BYTES: usize = 64 * 1024 * 1024;
/// Buffer space reserved for each read, in bytes.
const READ_SIZE: usize = 64 * 1024;
/// The maximum pid file size in bytes.
const MAX_PIDFILE_BYTES: u64 = 64;

/// An error returned by a control socket command.
#[derive(Debug, thiserror::Error)]
pub enum UnixCtlError {
    /// The pid file needed to locate the socket is unreadable or invalid.
    #[error("cannot read {path}: is ovs-vswitchd running, and is this its run directory?")]
    PidFile {
        /// The pid file's path.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The control socket does not exist.
    #[error("no control socket at {socket}: is ovs-vswitchd running?")]
    SocketMissing {
        /// The control socket's path.
        socket: PathBuf,
    },
    /// The connection was refused, denied or lost.
    #[error("cannot talk to the control socket {socket}")]
    Connection {
        /// The control socket's path.
        socket: PathBuf,
        /// The underlying I/O error.
        #[source]
        source: io::Error,
    },
    /// The daemon closed the connection before it replied.
    #[error("{socket} closed the connection before it replied to {command}")]
    Closed {
        /// The control socket's path.
        socket: PathBuf,
        /// The command.
        command: String,
    },
    /// The daemon did not reply in time.
    #[error("{socket} did not reply to {command} within {after:?}")]
    Timeout {
        /// The control socket's path.
        socket: PathBuf,
        /// The command.
        command: String,
        /// The timeout that expired.
        after: Duration,
    },
    /// The daemon's reply is malformed, too large, or for another command.
    #[error("{socket} sent an invalid reply to {command}: {reply}")]
    Malformed {
        /// The control socket's path.
        socket: PathBuf,
        /// The command.
        command: String,
        /// What is wrong with the reply, or the line that cannot be parsed.
        reply: String,
    },
    /// The daemon refused the command.
    #[error("{command} failed: {message}")]
    Command {
        /// The command with its arguments.
        command: String,
        /// The daemon's error.
        message: String,
    },
}

/// One entry of a bridge's MAC learning table (FDB).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FdbEntry {
    /// The port that frames for this MAC are forwarded to, or `None` if it no longer exists.
    pub port: Option<Port>,
    /// The VLAN, 0 for none.
    pub vlan: u16,
    /// The entry's MAC.
    pub mac: Mac,
    /// Whether the entry was added with `fdb/add`, and so does not age out.
    pub is_static: bool,
}

/// A client for a daemon's control socket, like `ovs-appctl`. It holds the path and a timeout, but
/// no connection.
#[derive(Clone, Debug)]
pub struct UnixCtl {
    socket: PathBuf,
    timeout: Duration,
}

/// An open connection to a daemon's control socket, reusable across commands.
#[derive(Debug)]
pub struct UnixCtlSession {
    control: UnixCtl,
    stream: crate::socket::Stream,
    next_id: u64,
}

#[derive(serde::Serialize)]
struct Request<'a> {
    method: &'a str,
    params: &'a [&'a str],
    id: u64,
}

#[derive(serde::Deserialize)]
struct Reply {
    id: Option<u64>,
    result: Option<String>,
    error: Option<String>,
}

impl UnixCtl {
    /// Creates a client for the given control socket. Commands time out after ten seconds by
    /// default.
    #[must_use]
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self {
            socket: socket.into(),
            timeout: Duration::from_secs(10),
        }
    }

    /// Creates a client for the ovs-vswitchd control socket in `rundir`.
    ///
    /// # Errors
    /// See [`UnixCtl::for_daemon`].
    pub fn for_vswitchd(rundir: &Path) -> Result<Self, UnixCtlError> {
        Self::for_daemon(rundir, "ovs-vswitchd")
    }

    /// Creates a client for a daemon's control socket in `rundir`, without connecting. Uses
    /// `<name>.<pid>.ctl`, falling back to `<name>.ctl` if only that exists. `<name>.pid` is
    /// required either way.
    ///
    /// # Errors
    /// Fails if the pid file is unreadable or doesn't contain a number.
    pub fn for_daemon(rundir: &Path, name: &str) -> Result<Self, UnixCtlError> {
        let path = rundir.join(format!("{name}.pid"));
        let pid = plain_file::read_text(&path, MAX_PIDFILE_BYTES)
            .and_then(|content| {
                let pid = content.trim().parse::<u32>();
                pid.map_err(|_| io::Error::other(format!("{content:?} is not a process ID")))
            })
            .map_err(|source| UnixCtlError::PidFile { path, source })?;
        let with_pid = rundir.join(format!("{name}.{pid}.ctl"));
        let without_pid = rundir.join(format!("{name}.ctl"));
        if !with_pid.exists() && without_pid.exists() {
            return Ok(Self::new(without_pid));
        }
        Ok(Self::new(with_pid))
    }

    /// Sets the timeout of each command.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Opens a connection for several commands.
    ///
    /// # Errors
    /// Fails if the socket is missing, or if the connection is refused or times out.
    pub async fn connect(&self) -> Result<UnixCtlSession, UnixCtlError> {
        let connected = timeout(self.timeout, crate::socket::connect(&self.socket)).await;
        let stream = match connected.map_err(|_| self.timeout_error("connect"))? {
            Err(source) if source.kind() == io::ErrorKind::NotFound => {
                let socket = self.socket.clone();
                return Err(UnixCtlError::SocketMissing { socket });
            }
            stream => stream.map_err(|source| self.connection_error(source))?,
        };
        Ok(UnixCtlSession {
            control: self.clone(),
            stream,
            next_id: 0,
        })
    }

    /// Runs a command on a new connection and returns its output.
    ///
    /// # Errors
    /// See [`UnixCtl::connect`] and [`UnixCtlSession::call`].
    pub async fn call(&self, command: &str, arguments: &[&str]) -> Result<String, UnixCtlError> {
        self.connect().await?.call(command, arguments).await
    }

    fn malformed_error(&self, command: &str, reply: impl ToString) -> UnixCtlError {
        UnixCtlError::Malformed {
            socket: self.socket.clone(),
            command: command.to_owned(),
            reply: reply.to_string(),
        }
    }

    fn connection_error(&self, source: io::Error) -> UnixCtlError {
        UnixCtlError::Connection {
            socket: self.socket.clone(),
            source,
        }
    }

    fn timeout_error(&self, command: &str) -> UnixCtlError {
        UnixCtlError::Timeout {
            socket: self.socket.clone(),
            command: command.to_owned(),
            after: self.timeout,
        }
    }
}

impl UnixCtlSession {
    /// Runs a command and returns its output. Any error other than [`UnixCtlError::Command`] leaves
    /// the connection unusable.
    ///
    /// # Errors
    /// Fails if the daemon refuses the command, does not reply in time, or the connection breaks.
    pub async fn call(
        &mut self,
        command: &str,
        arguments: &[&str],
    ) -> Result<String, UnixCtlError> {
        let reply = timeout(self.control.timeout, self.exchange(command, arguments)).await;
        reply.map_err(|_| self.control.timeout_error(command))?
    }

    async fn exchange(
        &mut self,
        command: &str,
        arguments: &[&str],
    ) -> Result<String, UnixCtlError> {
        let id = self.next_id;
        self.next_id = self.next_id.wrapping_add(1);
        let request = Request {
            method: command,
            params: arguments,
            id,
        };
        let request = serde_json::to_vec(&request)
            .map_err(|error| self.control.malformed_error(command, error))?;
        self.stream
            .write_all(&request)
            .await
            .map_err(|source| self.control.connection_error(source))?;

        let reply = self.read_reply(command).await?;
        if reply.id != Some(id) {
            return Err(self
                .control
                .malformed_error(command, "its ID does not match the request's"));
        }
        match reply.error {
            // A command without output replies with an empty string, or with null.
            None => Ok(reply.result.unwrap_or_default()),
            Some(message) => Err(UnixCtlError::Command {
                command: [&[command], arguments].concat().join(" "),
                message: message.trim_end().to_owned(),
            }),
        }
    }

    /// Reads until a whole reply has arrived.
    async fn read_reply(&mut self, command: &str) -> Result<Reply, UnixCtlError> {
        let mut received = Vec::new();
        loop {
            received.reserve(READ_SIZE);
            let read = self.stream.read_buf(&mut received).await;
            let bytes_read = read.map_err(|source| self.control.connection_error(source))?;
            if bytes_read == 0 {
                return Err(UnixCtlError::Closed {
                    socket: self.control.socket.clone(),
                    command: command.to_owned(),
                });
            }
            // Incomplete replies rarely end in `}`, so this avoids most wasted parse attempts.
            if received.trim_ascii_end().ends_with(b"}") {
                match serde_json::from_slice(&received) {
                    Err(error) if error.is_eof() => {}
                    reply => {
                        return reply.map_err(|error| self.control.malformed_error(command, error));
                    }
                }
            }
            if received.len() > MAX_REPLY_BYTES {
                return Err(self
                    .control
                    .malformed_error(command, "it contains more than 64 MiB"));
            }
        }
    }

    /// Adds a static entry with `fdb/add`. The entry survives `fdb/flush` but not a restart. `port`
    /// is a port name. For LOCAL, pass the bridge name, since OVS 3.1 rejects `LOCAL`.
    ///
    /// # Errors
    /// See [`UnixCtlSession::call`].
    pub async fn fdb_add(
        &mut self,
        bridge: &str,
        port: &str,
        vlan: u16,
        mac: Mac,
    ) -> Result<(), UnixCtlError> {
        let vlan = vlan.to_string();
        let mac = mac.to_string();
        self.call("fdb/add", &[bridge, port, &vlan, &mac])
            .await
            .map(drop)
    }

    /// Removes a static entry with `fdb/del` (OVS ≥ 2.17).
    ///
    /// # Errors
    /// Fails if [`UnixCtlSession::call`] fails or the entry doesn't exist.
    pub async fn fdb_del(&mut self, bridge: &str, vlan: u16, mac: Mac) -> Result<(), UnixCtlError> {
        let vlan = vlan.to_string();
        let mac = mac.to_string();
        self.call("fdb/del", &[bridge, &vlan, &mac]).await.map(drop)
    }

    /// Lists a bridge's learnt and static addresses with `fdb/show`.
    ///
    /// # Errors
    /// Fails if [`UnixCtlSession::call`] fails or the output cannot be parsed.
    pub async fn fdb_show(&mut self, bridge: &str) -> Result<Vec<FdbEntry>, UnixCtlError> {
        const COMMAND: &str = "fdb/show";
        let text = self.call(COMMAND, &[bridge]).await?;
        parse_fdb(&text).map_err(|line| self.control.malformed_error(COMMAND, format!("{line:?}")))
    }

    /// `ofproto/trace`: shows which flows match a frame with these fields, for example
    /// `in_port=1,dl_type=0x0806`. No packet data is passed, because the bridge would then learn
    /// the sender and send packet-ins.
    ///
    /// # Errors
    /// Fails if [`UnixCtlSession::call`] fails or ovs-vswitchd doesn't recognise a field or value.
    pub async fn trace(&mut self, bridge: &str, fields: &str) -> Result<String, UnixCtlError> {
        self.call("ofproto/trace", &[bridge, fields]).await
    }
}

/// Parses the output of `fdb/show`. The first line is skipped as the heading.
///
/// # Errors
/// Returns the first line that cannot be parsed.
pub fn parse_fdb(text: &str) -> Result<Vec<FdbEntry>, String> {
    text.lines()
        .skip(1)
        .filter(|line| !line.trim().is_empty())
        .map(|line| parse_fdb_line(line).ok_or_else(|| line.to_owned()))
        .collect()
}

fn parse_fdb_line(line: &str) -> Option<FdbEntry> {
    let mut words = line.split_whitespace();
    let port = match words.next()? {
        "LOCAL" => Some(Port::Local),
        port => OfPort::from_column(port.parse().ok()).map(Port::Number),
    };
    Some(FdbEntry {
        port,
        vlan: words.next()?.parse().ok()?,
        mac: words.next()?.parse().ok()?,
        is_static: words.next()? == "static",
    })
}
