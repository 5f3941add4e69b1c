//! The agent's control socket and its client: one JSON line in, one JSON line out.

use std::{
    fs, io,
    os::fd::AsFd as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{UnixListener, UnixStream},
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    agent::{
        errors::chain,
        messages::{Message, Probe, SETTINGS},
        process::{
            lock::{LockError, NodeLock, is_full},
            systemd::Heartbeat,
            watchdog::Activity,
        },
    },
    diagnosis::incidents::Incident,
};

/// The size limit of a client's request.
const MAX_REQUEST_BYTES: u64 = 4096;
/// How long a client may take to send its request, so that an idle one does not hold up others.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the agent may take to answer, including the time for the client to read the answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The most clients that are served at once; further clients wait in the listen queue.
const MAX_CLIENTS: usize = 128;
/// How many commands may be queued for the agent's event loop.
const MAX_CALLS: usize = 16;
/// The wait before a write to a full file system is retried.
const DISK_FULL_RETRY: Duration = Duration::from_secs(2);

/// A command that a client sends to the agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Command {
    /// The agent's status.
    Status,
    /// Remove our flows, port flags, FDB entries, static bindings and scan limits, and mirror nothing until resumed.
    Pause,
    /// End a pause: steer and mirror again if the feature gates are on.
    Resume,
    /// The nodes' addresses that are not mirrored, and those that routers resolve themselves, by bridge.
    Nodes,
    /// All neighbours.
    Neighbours,
    /// The open incidents, and the most recently ended ones.
    Incidents,
    /// The metrics, as text.
    Metrics,
    /// The rate of incoming ARP and NDP frames over the last hour.
    Rates,
    /// Those of the last 2,000 ARP, NDP and redirect events whose sequence number is above the given one.
    Events(u64),
    /// Only the node's name.
    NodeName,
}

/// The answer to [`Command::Pause`] and [`Command::Resume`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PauseAnswer {
    pub(crate) paused: bool,
    pub(crate) changed: bool,
    /// Why the pause or resume could not be saved in the state file. It still applies until the agent restarts.
    pub(crate) warning: Option<String>,
}

/// The answer to [`Command::Incidents`].
pub(crate) type IncidentsAnswer = neighsteer_contract::incidents::Incidents<Arc<str>, Incident>;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    command: Command,
}

/// A command on its way to the driver, and the channel for its answer: any JSON value, or an object with `error` if
/// the command failed.
#[derive(Debug)]
pub(crate) struct Call {
    command: Command,
    answer: oneshot::Sender<serde_json::Value>,
}

impl Call {
    /// Answers with the result of `execute`. If no task waits for the answer any more, `execute` does not run.
    pub(crate) fn answer(self, execute: impl FnOnce(Command) -> anyhow::Result<serde_json::Value>) {
        if !self.answer.is_closed() {
            let _activity = Activity::begin("answering a command");
            let value = execute(self.command)
                .unwrap_or_else(|error| serde_json::json!({ "error": chain(&*error) }));
            // A client that has gone away needs no answer.
            drop(self.answer.send(value));
        }
    }
}

/// Sends commands to the driver (the agent's event loop), for clients of the socket and of the HTTP ports.
#[derive(Clone, Debug)]
pub(crate) struct Caller(mpsc::Sender<Call>);

impl Caller {
    /// Runs a command in the driver, with a timeout. An `error` in the answer becomes an `Err`.
    pub(crate) async fn call(&self, command: Command) -> anyhow::Result<serde_json::Value> {
        let value = timeout(TIMEOUT, self.send(command)).await;
        let value = value.context("the agent is busy")??;
        match value.get("error").and_then(serde_json::Value::as_str) {
            Some(error) => anyhow::bail!("{error}"),
            None => Ok(value),
        }
    }

    /// Whether the driver responds in time. An error response counts, so an agent that still waits
    /// for a database is alive.
    pub(crate) async fn is_alive(&self) -> bool {
        let answer = timeout(TIMEOUT, self.send(Command::Status)).await;
        matches!(answer, Ok(Ok(_)))
    }

    /// Runs a command in the driver, without a timeout. An `error` stays part of the answer.
    async fn send(&self, command: Command) -> io::Result<serde_json::Value> {
        let stopping = || io::Error::other("the agent is stopping");
        let (answer, receiver) = oneshot::channel();
        let call = Call { command, answer };
        self.0.send(call).await.map_err(|_| stopping())?;
        receiver.await.map_err(|_| stopping())
    }
}

/// Why a command sent to the agent's control socket failed.
#[derive(Debug, thiserror::Error)]
pub enum ControlError {
    /// Connecting failed for another reason than permissions, usually because no agent listens.
    #[error("no agent answers on {path}: {source}; start `neighsteer agent`, or correct --state-dir", path = .path.display())]
    Connect {
        /// The socket's path.
        path: PathBuf,
        /// Why connecting failed.
        source: io::Error,
    },
    /// This user has no permission to connect to the socket.
    #[error("cannot connect to the agent on {path}: {source}; run this as root or as the agent's user", path = .path.display())]
    Denied {
        /// The socket's path.
        path: PathBuf,
        /// The system's error.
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
    /// The connection broke, no answer arrived in time, or this version cannot parse the answer.
    #[error("the agent on {path} sent no readable answer ({source}); it may hang, or be of an incompatible version", path = .path.display())]
    Answer {
        /// The socket's path.
        path: PathBuf,
        /// The I/O or parse error.
        source: io::Error,
    },
}

/// What a running agent holds: the node's locks, the listeners for commands, and the heartbeat.
#[derive(Debug)]
pub(crate) struct Control {
    calls: mpsc::Receiver<Call>,
    /// The probes that `why` has reported.
    pub(crate) probes: mpsc::Receiver<Probe>,
    caller: Caller,
    /// The tasks that listen for clients. It is an error if one ends.
    serving: JoinSet<()>,
    pub(crate) heartbeat: Heartbeat,
    _lock: NodeLock,
}

impl Control {
    /// Takes the node's locks, and listens on the control socket. If the file system is full, waits
    /// until the locks can be taken, and keeps trying to create the socket in the background.
    ///
    /// # Errors
    /// If another agent runs, or the locks or the socket cannot be created.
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
                        tracing::warn!(%path, error = %source, "the file system is full: the agent starts when there is free space");
                    }
                    warned = true;
                    sleep(DISK_FULL_RETRY).await;
                }
                lock => break lock?,
            }
        };
        let path = socket_path(state_directory);
        let mut listener = match listen(&path) {
            Err(error) if is_full(&error) => {
                tracing::warn!(%error, "the file system is full: `neighsteer status`, `pause` and `resume` do not work until there is free space");
                None
            }
            listener => {
                Some(listener.with_context(|| format!("cannot listen on {}", path.display()))?)
            }
        };

        let (sender, calls) = mpsc::channel(MAX_CALLS);
        let caller = Caller(sender);
        let socket_caller = caller.clone();
        let (probe_sender, probes) = mpsc::channel(MAX_CALLS);
        let mut serving = JoinSet::new();
        serving.spawn(async move {
            while listener.is_none() {
                sleep(DISK_FULL_RETRY).await;
                listener = listen(&path).ok();
            }
            if let Some(listener) = listener {
                serve(listener, socket_caller, probe_sender).await;
            }
        });
        Ok(Self {
            calls,
            probes,
            caller,
            serving,
            heartbeat,
            _lock: lock,
        })
    }

    /// Spawns another listener task, and gives it a [`Caller`] for its clients' commands.
    pub(crate) fn listen<F>(&mut self, task: impl FnOnce(Caller) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.serving.spawn(task(self.caller.clone()));
    }

    /// Waits for the next command, and feeds the watchdogs meanwhile. Fails if a listener has
    /// ended. Cancel-safe.
    pub(crate) async fn next(&mut self) -> anyhow::Result<Call> {
        loop {
            tokio::select! {
                biased;
                () = self.heartbeat.tick() => {}
                ended = self.serving.join_next() => anyhow::bail!("a task that listens for clients has ended: {ended:?}"),
                Some(call) = self.calls.recv() => return Ok(call),
            }
        }
    }

    /// Answers every command with the error that the agent is still starting. Returns only if a
    /// listener has ended.
    pub(crate) async fn reject_while_starting(&mut self) -> anyhow::Error {
        let why = "it is starting, and waits for a database or for the kernel (see its log)";
        loop {
            match self.next().await {
                Ok(call) => call.answer(|_| anyhow::bail!(why)),
                Err(error) => return error,
            }
        }
    }
}

/// The socket's path below the state directory.
fn socket_path(state_directory: &Path) -> PathBuf {
    state_directory.join("agent.sock")
}

/// Binds the socket, replacing one that an earlier agent left. The caller must hold the node's lock.
fn listen(path: &Path) -> io::Result<UnixListener> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => UnixListener::bind(path),
    }
}

/// Accepts the socket's clients, and passes each command to the driver.
async fn serve(listener: UnixListener, caller: Caller, probe_sender: mpsc::Sender<Probe>) {
    let slots = Arc::new(Semaphore::new(MAX_CLIENTS));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        match listener.accept().await {
            Ok((stream, _)) => {
                let answered = timeout(
                    REQUEST_TIMEOUT + TIMEOUT,
                    answer(stream, caller.clone(), probe_sender.clone()),
                );
                tokio::spawn(async move {
                    let _slot = slot;
                    if let Err(error) = answered
                        .await
                        .unwrap_or_else(|timed_out| Err(timed_out.into()))
                    {
                        tracing::debug!(%error, "control client left without an answer");
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "control socket refused a client");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

async fn answer(
    stream: UnixStream,
    caller: Caller,
    probe_sender: mpsc::Sender<Probe>,
) -> io::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut line = String::new();
    let mut reader = BufReader::new(reader.take(MAX_REQUEST_BYTES));
    timeout(REQUEST_TIMEOUT, reader.read_line(&mut line)).await??;
    let value = match serde_json::from_str::<Request>(&line) {
        // A command whose client has timed out must not take effect later.
        Ok(_) if is_closed(writer.as_ref())? => return Err(io::ErrorKind::BrokenPipe.into()),
        Ok(Request { command }) => caller.send(command).await?,
        Err(error) => match serde_json::from_str(&line) {
            Ok(Message::Settings) => serde_json::to_value(SETTINGS.get())?,
            Ok(Message::Probed(probe)) => probe_sender.try_send(probe).is_ok().into(),
            Err(_) => serde_json::json!({ "error": error.to_string() }),
        },
    };
    writer.write_all(&as_line(&value)?).await?;
    writer.shutdown().await
}

fn as_line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    Ok((serde_json::to_string(value)? + "\n").into_bytes())
}

/// Whether the other end is closed. A client that has only closed its writing side still waits for its
/// answer.
fn is_closed(stream: &UnixStream) -> io::Result<bool> {
    let mut polled = [PollFd::new(stream.as_fd(), PollFlags::empty())];
    poll(&mut polled, PollTimeout::ZERO)?;
    let events = polled.first().and_then(PollFd::revents);
    Ok(events.is_some_and(|events| events.contains(PollFlags::POLLHUP)))
}

/// Sends a command to the agent that uses this state directory, and returns its answer.
///
/// # Errors
/// If no agent answers, the answer is not JSON, or the agent reports an error.
pub async fn request(
    state_directory: &Path,
    command: Command,
) -> Result<serde_json::Value, ControlError> {
    request_as(state_directory, command).await
}

/// Like [`request`], and reads the answer as a `T`.
pub(crate) async fn request_as<T: DeserializeOwned>(
    state_directory: &Path,
    command: Command,
) -> Result<T, ControlError> {
    send(state_directory, &Request { command }).await
}

/// Sends a request or a [`Message`], and reads the answer as a `T`.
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
        stream.write_all(&as_line(request)?).await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        Ok(serde_json::from_slice::<serde_json::Value>(&answer)?)
    };
    let timed_out = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "no answer in 5 s"));
    match timeout(TIMEOUT, exchange).await.unwrap_or_else(timed_out) {
        Ok(value) => match value.get("error").and_then(serde_json::Value::as_str) {
            Some(reason) => Err(ControlError::Refused {
                path,
                reason: reason.to_owned(),
            }),
            None => T::deserialize(value).map_err(|error| ControlError::Answer {
                path,
                source: error.into(),
            }),
        },
        Err(source) => Err(ControlError::Answer { path, source }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_with_more_than_its_command_is_refused() {
        let read = |text| serde_json::from_str::<Request>(text);
        assert_eq!(
            read(r#"{"command":"pause"}"#).unwrap().command,
            Command::Pause
        );
        for wrong in [
            r#"{"command":"status","bridge":"br-ex"}"#,
            r#"{"command":"stop"}"#,
            "{}",
        ] {
            read(wrong).unwrap_err();
        }
    }

    #[tokio::test]
    async fn the_command_of_a_client_that_has_disconnected_is_not_run() {
        let directory = tempfile::tempdir().unwrap();
        let listener = listen(&socket_path(directory.path())).unwrap();
        let send = async |command: &str| {
            let path = socket_path(directory.path());
            let mut stream = UnixStream::connect(path).await.unwrap();
            stream.write_all(command.as_bytes()).await.unwrap();
            stream
        };
        drop(send("{\"command\":\"pause\"}\n").await);
        // A client that writes no more, as `nc -U` at the end of its input, still waits for the answer.
        let mut waiting = send("{\"command\":\"resume\"}\n").await;
        waiting.shutdown().await.unwrap();
        let (calls, mut receiver) = mpsc::channel::<Call>(2);
        let serving = tokio::spawn(serve(listener, Caller(calls), mpsc::channel(1).0));
        let first = receiver.recv().await.unwrap();
        assert_eq!(first.command, Command::Resume);
        first.answer.send(serde_json::json!({})).unwrap();
        let mut answer = String::new();
        waiting.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "{}\n");
        assert!(receiver.try_recv().is_err());
        serving.abort();
    }

    #[tokio::test]
    async fn idle_clients_do_not_hold_up_one_that_sends_a_command() {
        let directory = tempfile::tempdir().unwrap();
        let listener = listen(&socket_path(directory.path())).unwrap();
        let (calls, mut receiver) = mpsc::channel::<Call>(1);
        let serving = tokio::spawn(serve(listener, Caller(calls), mpsc::channel(1).0));
        let answering = tokio::spawn(async move {
            let call = receiver.recv().await.unwrap();
            call.answer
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
        answering.await.unwrap();
        serving.abort();
    }
}
