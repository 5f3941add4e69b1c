//! A client of the control socket that `ovs-appctl` talks to: JSON-RPC 1.0, one object per request
//! (ovs-appctl(8), unixctl in ovs-vswitchd(8)).

#[cfg(test)]
mod proptests;
#[cfg(test)]
mod tests;

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use neighsteer_common::plain_file;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::{Mac, OfPort, Port};

/// The size limit of a reply, in bytes. The longest one measured, a trace of about 4,000 lookups,
/// is below 1 MiB.
const MAX_REPLY_BYTES: usize = 64 << 20;
/// The size limit of a pid file, in bytes.
const MAX_PIDFILE_BYTES: u64 = 64;

/// Why a command to a control socket failed.
#[derive(Debug, thiserror::Error)]
pub enum UnixCtlError {
    /// The pid file that names the socket cannot be read, or holds no number.
    #[error("cannot read {path}: is ovs-vswitchd running, and is this its run directory?")]
    PidFile {
        /// The pid file's path.
        path: PathBuf,
        /// Why the file cannot be used.
        #[source]
        source: io::Error,
    },
    /// The control socket does not exist.
    #[error("no control socket at {socket}: is ovs-vswitchd running?")]
    SocketMissing {
        /// The control socket's path.
        socket: PathBuf,
    },
    /// The connection was refused, not permitted, or broke.
    #[error("cannot talk to the control socket {socket}")]
    Connection {
        /// The control socket's path.
        socket: PathBuf,
        /// The system's error.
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
    /// The port that frames to the MAC go to; `None` if that port no longer exists.
    pub port: Option<Port>,
    /// The VLAN, 0 for none.
    pub vlan: u16,
    /// The entry's MAC.
    pub mac: Mac,
    /// Whether the entry was added with `fdb/add`, and so does not age out.
    pub is_static: bool,
}

/// A client for a daemon's control socket, like `ovs-appctl`. It holds the path and a timeout, but no connection.
#[derive(Clone, Debug)]
pub struct UnixCtl {
    socket: PathBuf,
    timeout: Duration,
}

/// An open connection to a daemon's control socket, for many `ovs-appctl` commands in a row.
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
    /// A client for the control socket at this path. Each command times out after ten seconds.
    #[must_use]
    pub fn new(socket: impl Into<PathBuf>) -> Self {
        Self {
            socket: socket.into(),
            timeout: Duration::from_secs(10),
        }
    }

    /// A client for ovs-vswitchd's control socket in a run directory.
    ///
    /// # Errors
    /// As [`UnixCtl::of_daemon`].
    pub fn of_vswitchd(rundir: &Path) -> Result<Self, UnixCtlError> {
        Self::of_daemon(rundir, "ovs-vswitchd")
    }

    /// A client for a daemon's control socket in a run directory: `<name>.<pid>.ctl`, or `<name>.ctl` if that is the
    /// only socket. `<name>.pid` is needed in both cases. Does not connect.
    ///
    /// # Errors
    /// If the pid file cannot be read or holds no number.
    pub fn of_daemon(rundir: &Path, name: &str) -> Result<Self, UnixCtlError> {
        let path = rundir.join(format!("{name}.pid"));
        let pid = plain_file::read_text(&path, MAX_PIDFILE_BYTES).and_then(|content| {
            let pid = content.trim().parse::<u32>();
            pid.map_err(|_| io::Error::other(format!("{content:?} is not a process ID")))
        });
        let pid = pid.map_err(|source| UnixCtlError::PidFile { path, source })?;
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
    /// If the socket is missing, refuses, or takes too long.
    pub async fn connect(&self) -> Result<UnixCtlSession, UnixCtlError> {
        let connected = timeout(self.timeout, crate::socket::connect(&self.socket)).await;
        let stream = match connected.map_err(|_| self.timed_out("connect"))? {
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

    /// Runs one command on a connection of its own and returns its output.
    ///
    /// # Errors
    /// As [`UnixCtl::connect`] and [`UnixCtlSession::call`].
    pub async fn call(&self, command: &str, arguments: &[&str]) -> Result<String, UnixCtlError> {
        self.connect().await?.call(command, arguments).await
    }

    fn malformed(&self, command: &str, reply: impl ToString) -> UnixCtlError {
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

    fn timed_out(&self, command: &str) -> UnixCtlError {
        UnixCtlError::Timeout {
            socket: self.socket.clone(),
            command: command.to_owned(),
            after: self.timeout,
        }
    }
}

impl UnixCtlSession {
    /// Runs one command and returns its output. After an error other than
    /// [`UnixCtlError::Command`] the connection is of no further use.
    ///
    /// # Errors
    /// If the daemon refuses the command, does not reply in time, or the connection breaks.
    pub async fn call(
        &mut self,
        command: &str,
        arguments: &[&str],
    ) -> Result<String, UnixCtlError> {
        let reply = timeout(self.control.timeout, self.exchange(command, arguments)).await;
        reply.map_err(|_| self.control.timed_out(command))?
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
        let request =
            serde_json::to_vec(&request).map_err(|error| self.control.malformed(command, error))?;
        self.stream
            .write_all(&request)
            .await
            .map_err(|source| self.control.connection_error(source))?;

        let reply = self.reply(command).await?;
        if reply.id != Some(id) {
            return Err(self
                .control
                .malformed(command, "the reply to another command"));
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
    async fn reply(&mut self, command: &str) -> Result<Reply, UnixCtlError> {
        let mut received = Vec::new();
        loop {
            received.reserve(64 << 10);
            let read = self.stream.read_buf(&mut received).await;
            if read.map_err(|source| self.control.connection_error(source))? == 0 {
                return Err(UnixCtlError::Closed {
                    socket: self.control.socket.clone(),
                    command: command.to_owned(),
                });
            }
            // Parse only what ends in `}`: an incomplete reply rarely does.
            if received.trim_ascii_end().ends_with(b"}") {
                match serde_json::from_slice(&received) {
                    Err(error) if error.is_eof() => {}
                    reply => return reply.map_err(|error| self.control.malformed(command, error)),
                }
            }
            if received.len() > MAX_REPLY_BYTES {
                return Err(self.control.malformed(command, "more than 64 MiB"));
            }
        }
    }

    /// `fdb/add`: a static entry, which survives `fdb/flush` but not a restart. `port` is the name
    /// of a port; the bridge's own name stands for LOCAL (`LOCAL` itself fails on OVS 3.1).
    ///
    /// # Errors
    /// As [`UnixCtlSession::call`].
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

    /// `fdb/del`: removes a static entry (OVS ≥ 2.17).
    ///
    /// # Errors
    /// As [`UnixCtlSession::call`]; also if there is no such entry.
    pub async fn fdb_del(&mut self, bridge: &str, vlan: u16, mac: Mac) -> Result<(), UnixCtlError> {
        let vlan = vlan.to_string();
        let mac = mac.to_string();
        self.call("fdb/del", &[bridge, &vlan, &mac]).await.map(drop)
    }

    /// `fdb/show`: the learned and static addresses of a bridge.
    ///
    /// # Errors
    /// As [`UnixCtlSession::call`], and if a line has another shape than expected.
    pub async fn fdb_show(&mut self, bridge: &str) -> Result<Vec<FdbEntry>, UnixCtlError> {
        const COMMAND: &str = "fdb/show";
        let text = self.call(COMMAND, &[bridge]).await?;
        parse_fdb(&text).map_err(|line| self.control.malformed(COMMAND, format!("{line:?}")))
    }

    /// `ofproto/trace`: shows which flows match a frame with these fields, for example
    /// `in_port=1,dl_type=0x0806`. No packet data is passed, because the bridge would then learn
    /// the sender and send packet-ins.
    ///
    /// # Errors
    /// As [`UnixCtlSession::call`]; also if ovs-vswitchd does not know a field or its value.
    pub async fn trace(&mut self, bridge: &str, fields: &str) -> Result<String, UnixCtlError> {
        self.call("ofproto/trace", &[bridge, fields]).await
    }
}

/// Parses the output of `fdb/show`. The first line is skipped as the heading.
///
/// # Errors
/// The first line that cannot be parsed.
pub fn parse_fdb(text: &str) -> Result<Vec<FdbEntry>, String> {
    let lines = text.lines().skip(1).filter(|line| !line.trim().is_empty());
    lines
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
