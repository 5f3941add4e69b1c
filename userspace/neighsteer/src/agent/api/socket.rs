//! Server and client for the agent's control socket. Each connection carries one request and one
//! response, both single lines of JSON. Commands run in the driver, the agent's event loop.

use std::{
    fs, io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use neighsteer_diagnosis::incidents::Incident;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{UnixListener, UnixStream},
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::agent::{
    errors::format_error_chain,
    messages::{Message, SETTINGS},
    process::{
        lock::{LockError, NodeLock, is_full},
        systemd::Heartbeat,
        watchdog::Activity,
    },
};

/// Maximum request size.
const MAX_REQUEST_BYTES: u64 = 4096;
/// Request read timeout, which stops idle clients from holding up others.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Response timeout, including the time the client takes to read it.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of concurrent clients. Any others wait in the listen backlog.
const MAX_CLIENTS: usize = 128;
/// How many commands may be queued for the agent's event loop.
const MAX_CALLS: usize = 16;
/// Delay before retrying a write when the file system is full.
const DISK_FULL_RETRY: Duration = Duration::from_secs(2);

/// A command that a client sends to the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    /// Get the agent's status.
    Status,
    /// Remove our flows, port flags, FDB entries, static bindings and scan limits, and stop
    /// mirroring until resumed.
    Pause,
    /// Resume steering and mirroring, provided the feature gates are on.
    Resume,
    /// For each bridge, list the node addresses that aren't mirrored and the ones routers resolve
    /// themselves.
    Nodes,
    /// List all neighbours.
    Neighbours,
    /// List open and recently resolved incidents.
    Incidents,
    /// Get the metrics as text.
    Metrics,
    /// Get the incoming ARP and NDP frame rates for the last hour.
    Rates,
    /// List ARP, NDP and redirect events after the given sequence number. Only the last 2,000 are
    /// retained.
    Events(u64),
    /// Get the node name.
    NodeName,
}

/// Response to [`Command::Pause`] and [`Command::Resume`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PauseAnswer {
    pub(crate) paused: bool,
    pub(crate) changed: bool,
    /// Set if the change couldn't be saved to the state file. It still applies until the agent
    /// restarts.
    pub(crate) warning: Option<String>,
}

/// Response to [`Command::Incidents`].
pub(crate) type IncidentsAnswer = neighsteer_contract::incidents::Incidents<Arc<str>, Incident>;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    command: Command,
}

/// A command queued for the driver, along with its response channel. The response is an arbitrary
/// JSON value, or an object with an `error` field on failure.
#[derive(Debug)]
pub(crate) struct Call {
    command: Command,
    reply_to: oneshot::Sender<serde_json::Value>,
}

impl Call {
    /// Runs `execute` and sends back the result. Does nothing if the caller has stopped waiting.
    pub(crate) fn answer(self, execute: impl FnOnce(Command) -> anyhow::Result<serde_json::Value>) {
        if !self.reply_to.is_closed() {
            let _activity = Activity::begin("answering a command");
            let value = execute(self.command).unwrap_or_else(
                |error| serde_json::json!({ "error": format_error_chain(&*error) }),
            );
            // The client may have disconnected, which is fine.
            drop(self.reply_to.send(value));
        }
    }
}

/// A handle that socket and HTTP clients use to send commands to the driver (the agent's event
/// loop).
#[derive(Clone, Debug)]
pub(crate) struct Caller(mpsc::Sender<Call>);

impl Caller {
    /// Runs a command in the driver with a timeout. An `error` field in the response is converted
    /// to `Err`.
    pub(crate) async fn call(&self, command: Command) -> anyhow::Result<serde_json::Value> {
        let value = timeout(TIMEOUT, self.send(command))
            .await
            .context("the agent is busy")??;
        match value.get("error").and_then(serde_json::Value::as_str) {
            Some(error) => anyhow::bail!("{error}"),
            None => Ok(value),
        }
    }

    /// Returns `true` if the driver responds in time, even with an error. An agent that is still
    /// waiting for a database is therefore considered alive.
    pub(crate) async fn is_alive(&self) -> bool {
        let answer = timeout(TIMEOUT, self.send(Command::Status)).await;
        matches!(answer, Ok(Ok(_)))
    }

    /// Runs a command in the driver without a timeout and returns the raw response, including any
    /// `error` field.
    async fn send(&self, command: Command) -> io::Result<serde_json::Value> {
        let stopping = || io::Error::other("the agent is stopping");
        let (reply_to, receiver) = oneshot::channel();
        let call = Call { command, reply_to };
        self.0.send(call).await.map_err(|_| stopping())?;
        receiver.await.map_err(|_| stopping())
    }
}

/// An error from sending a command to the control socket.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// Connecting failed for a reason other than permissions, usually because no agent is
    /// listening.
    #[error("no agent answers on {path}: {source}; start `neighsteer agent`, or correct --state-dir", path = .path.display())]
    Connect {
        /// The socket's path.
        path: PathBuf,
        /// Why connecting failed.
        source: io::Error,
    },
    /// The user doesn't have permission to connect to the socket.
    #[error("cannot connect to the agent on {path}: {source}; run this as root or as the agent's user", path = .path.display())]
    Denied {
        /// The socket's path.
        path: PathBuf,
        /// The underlying OS error.
        source: io::Error,
    },
    /// The agent reports that the command failed.
    #[error("the agent on {path} did not run the command: {reason}", path = .path.display())]
    Refused {
        /// The socket's path.
        path: PathBuf,
        /// The agent's error message.
        reason: String,
    },
    /// The connection was lost, the request timed out, or this version can't parse the response.
    #[error("the agent on {path} did not send a valid response ({source}); \
             it may be hung or running an incompatible version", path = .path.display())]
    Answer {
        /// The socket's path.
        path: PathBuf,
        /// The I/O or parse error.
        source: io::Error,
    },
}

/// Resources held by a running agent: the node locks, the command listeners and the heartbeat.
#[derive(Debug)]
pub(crate) struct Control {
    calls: mpsc::Receiver<Call>,
    caller: Caller,
    /// Listener tasks. It is an error for any of them to exit.
    listeners: JoinSet<()>,
    pub(crate) heartbeat: Heartbeat,
    _lock: NodeLock,
}

impl Control {
    /// Acquires the node locks and starts listening on the control socket.
    ///
    /// If the file system is full, this waits until the locks can be acquired, then keeps trying to
    /// create the socket in the background.
    ///
    /// # Errors
    /// Fails if another agent is running, or if the locks or socket cannot be created.
    pub(crate) async fn start(
        state_directory: &Path,
        ovs_run_directory: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let mut warned = false;
        let mut heartbeat = Heartbeat::new();
        let lock = loop {
            heartbeat.feed();
            match NodeLock::acquire(state_directory, ovs_run_directory) {
                Err(LockError::Io { path, source }) if is_full(&source) => {
                    if !warned {
                        let path = path.display();
                        tracing::warn!(%path, error = %source, "the file system is full: the agent will start once there is free space");
                    }
                    warned = true;
                    sleep(DISK_FULL_RETRY).await;
                }
                result => break result?,
            }
        };
        let path = socket_path(state_directory);
        let mut listener = match listen(&path) {
            Err(error) if is_full(&error) => {
                tracing::warn!(%error, "the file system is full: `neighsteer status`, `pause` and `resume` will not work until there is free space");
                None
            }
            result => Some(result.with_context(|| format!("cannot listen on {}", path.display()))?),
        };

        let (sender, calls) = mpsc::channel(MAX_CALLS);
        let caller = Caller(sender);
        let socket_caller = caller.clone();
        let mut listeners = JoinSet::new();
        listeners.spawn(async move {
            // There is no socket yet if the file system was full.
            while listener.is_none() {
                sleep(DISK_FULL_RETRY).await;
                listener = listen(&path).ok();
            }
            if let Some(listener) = listener {
                serve(listener, socket_caller).await;
            }
        });
        Ok(Self {
            calls,
            caller,
            listeners,
            heartbeat,
            _lock: lock,
        })
    }

    /// Spawns an additional listener task, passing it a [`Caller`] for submitting commands.
    pub(crate) fn listen<F>(&mut self, task: impl FnOnce(Caller) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.listeners.spawn(task(self.caller.clone()));
    }

    /// Waits for the next command while keeping the watchdogs fed. Fails if a listener exits.
    /// Cancel-safe.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Call> {
        loop {
            tokio::select! {
                biased;
                () = self.heartbeat.tick() => {}
                ended = self.listeners.join_next() => anyhow::bail!("a listener task has exited: {ended:?}"),
                Some(call) = self.calls.recv() => return Ok(call),
            }
        }
    }

    /// Rejects every command with a "still starting" error. Only returns if a listener exits.
    pub(crate) async fn reject_while_starting(&mut self) -> anyhow::Error {
        let why = "it is starting and waiting for a database or the kernel (see its log)";
        loop {
            match self.next().await {
                Ok(call) => call.answer(|_| anyhow::bail!(why)),
                Err(error) => return error,
            }
        }
    }
}

/// Returns the socket path within the state directory.
fn socket_path(state_directory: &Path) -> PathBuf {
    state_directory.join("agent.sock")
}

/// Binds the socket, replacing any stale one from a previous agent. The caller must hold the node
/// lock.
fn listen(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => UnixListener::bind(path),
    }
}

/// Accepts connections and forwards each command to the driver.
async fn serve(listener: UnixListener, caller: Caller) {
    let slots = Arc::new(Semaphore::new(MAX_CLIENTS));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => {
                let handler = timeout(
                    REQUEST_TIMEOUT + TIMEOUT,
                    serve_client(stream, caller.clone()),
                );
                tokio::spawn(async move {
                    let _slot = slot;
                    if let Err(error) = handler
                        .await
                        .unwrap_or_else(|timed_out| Err(timed_out.into()))
                    {
                        tracing::debug!(%error, "control client disconnected before the response was sent");
                    }
                });
            }
            Err(error) => {
                // `accept` failed, for example for lack of file descriptors. Back off and retry.
                tracing::warn!(%error, "control socket cannot accept a connection");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn serve_client(stream: UnixStream, caller: Caller) -> io::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut line = String::new();
    let mut reader = BufReader::new(reader.take(MAX_REQUEST_BYTES));
    timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await??;
    let value = match serde_json::from_str::<Request>(&line) {
        // A command whose client has timed out must not take effect later.
        Ok(_) if is_closed(writer.as_ref())? => return Err(io::ErrorKind::BrokenPipe.into()),
        Ok(Request { command }) => caller.send(command).await?,
        // The line is not a command, but it may be a message that bypasses the driver's queue.
        Err(error) => match serde_json::from_str(&line) {
            Ok(Message::Settings) => serde_json::to_value(SETTINGS.get())?,
            Err(_) => serde_json::json!({ "error": error.to_string() }),
        },
    };
    writer.write_all(&to_json_line(&value)?).await?;
    writer.shutdown().await
}

fn to_json_line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok((serde_json::to_string(value)? + "\n").into_bytes())
}

/// Returns `true` if the peer has fully closed the connection. A half-closed client is still
/// waiting for its response.
fn is_closed(stream: &UnixStream) -> io::Result<bool> {
    let mut poll_fds = [PollFd::new(stream.as_fd(), PollFlags::empty())];
    poll(&mut poll_fds, PollTimeout::ZERO)?;
    let events = poll_fds.first().and_then(PollFd::revents);
    Ok(events.is_some_and(|events| events.contains(PollFlags::POLLHUP)))
}

/// Sends a command to the agent using `state_directory` and returns the response.
///
/// # Errors
/// Fails if no agent responds, the response isn't JSON, or the agent reports an error.
pub async fn request(
    state_directory: &Path,
    command: Command,
) -> Result<serde_json::Value, ControlError> {
    request_as(state_directory, command).await
}

/// Like [`request`], but deserialises the response as `T`.
pub(crate) async fn request_as<T: DeserializeOwned>(
    state_directory: &Path,
    command: Command,
) -> Result<T, ControlError> {
    send(state_directory, &Request { command }).await
}

/// Sends a request or [`Message`] and deserialises the response as `T`.
pub(crate) async fn send<T: DeserializeOwned>(
    state_directory: &Path,
    request: &(impl Serialize + Sync),
) -> Result<T, ControlError> {
    let path = socket_path(state_directory);
    let mut stream = match UnixStream::connect(&path).await {
        Ok(stream) => stream,
        Err(source) if source.kind() == io::ErrorKind::PermissionDenied => {
            return Err(ControlError::Denied { path, source });
        }
        Err(source) => return Err(ControlError::Connect { path, source }),
    };

    let exchange = async {
        stream.write_all(&to_json_line(request)?).await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        Ok(serde_json::from_slice::<serde_json::Value>(&answer)?)
    };
    let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in 5 s"));
    let response = match timeout(TIMEOUT, exchange).await.unwrap_or_else(timed_out) {
        Ok(response) => response,
        Err(source) => return Err(ControlError::Answer { path, source }),
    };
    if let Some(reason) = response.get("error").and_then(serde_json::Value::as_str) {
        let reason = reason.to_owned();
        return Err(ControlError::Refused { path, reason });
    }
    T::deserialize(response).map_err(|error| ControlError::Answer {
        path,
        source: error.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_requests_are_rejected() {
        let read = |text| serde_json::from_str::<Request>(text);
        assert_eq!(
            read(r#"{"command":"pause"}"#).unwrap().command,
            Command::Pause
        );
        for invalid in [
            r#"{"command":"status","bridge":"br-ex"}"#,
            r#"{"command":"stop"}"#,
            "{}",
        ] {
            read(invalid).unwrap_err();
        }
    }

    #[tokio::test]
    async fn command_from_disconnected_client_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let listener = listen(&socket_path(directory.path())).unwrap();
        let send = async |command: &str| {
            let path = socket_path(directory.path());
            let mut stream = UnixStream::connect(path).await.unwrap();
            stream.write_all(command.as_bytes()).await.unwrap();
            stream
        };
        // This client disconnects before the server reads its command.
        drop(send("{\"command\":\"pause\"}\n").await);
        // A client that half-closes, as `nc -U` does at EOF, should still receive a response.
        let mut half_closed_client = send("{\"command\":\"resume\"}\n").await;
        half_closed_client.shutdown().await.unwrap();
        let (calls, mut receiver) = mpsc::channel::<Call>(2);
        let server = tokio::spawn(serve(listener, Caller(calls)));
        let first = receiver.recv().await.unwrap();
        assert_eq!(first.command, Command::Resume);
        first.reply_to.send(serde_json::json!({})).unwrap();
        let mut answer = String::new();
        half_closed_client
            .read_to_string(&mut answer)
            .await
            .unwrap();
        assert_eq!(answer, "{}\n");
        assert!(receiver.try_recv().is_err());
        server.abort();
    }

    #[tokio::test]
    async fn idle_clients_do_not_block_commands() {
        let directory = tempfile::tempdir().unwrap();
        let listener = listen(&socket_path(directory.path())).unwrap();
        let (calls, mut receiver) = mpsc::channel::<Call>(1);
        let server = tokio::spawn(serve(listener, Caller(calls)));
        let responder = tokio::spawn(async move {
            let call = receiver.recv().await.unwrap();
            call.reply_to
                .send(serde_json::json!({ "paused": true }))
                .unwrap();
        });
        let mut idle = Vec::new();
        for _ in 0..MAX_CLIENTS {
            idle.push(
                UnixStream::connect(socket_path(directory.path()))
                    .await
                    .unwrap(),
            );
        }
        let answer = request(directory.path(), Command::Pause).await.unwrap();
        assert_eq!(answer["paused"], true);
        responder.await.unwrap();
        server.abort();
    }
}
