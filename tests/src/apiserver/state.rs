//! State shared by the server and its connections: objects, faults and recorded requests.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use tokio::sync::watch;

use super::{cluster::Cluster, objects::Objects, store::Store};

/// A recorded request, with the status of its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordedRequest {
    /// The HTTP method. The server accepts only `GET`.
    pub method: String,
    /// The URL path, without the query.
    pub path: String,
    /// The raw query string.
    pub query: String,
    /// The HTTP status, or 0 if no response was sent.
    pub status: u16,
}

/// A fault that replaces the normal response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Responds with this HTTP status.
    Status(u16),
    /// Responds with 503, and a `Retry-After` of this many seconds.
    RetryAfter(u64),
    /// Closes the connection without a response.
    Close,
    /// Closes the connection halfway through the response.
    Truncate,
    /// Sends the response in pieces of this many bytes, 1 ms apart.
    Trickle(usize),
    /// Responds with an empty list.
    Empty,
    /// Sends nothing until the client disconnects.
    Silence,
    /// Accepts a watch, but sends no events.
    SilentWatch,
    /// Sends this text as the body of a list, or as one line of a watch.
    Body(String),
}

/// The type of request that a fault applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// A list request.
    List,
    /// A watch request.
    Watch,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// Notifies connections whenever the state changes.
    pub(super) changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) store: Store,
    pub(super) token: String,
    pub(super) recorded: Vec<RecordedRequest>,
    pub(super) events: Vec<Value>,
    pub(super) objects: Objects,
    pub(super) cluster: Option<Arc<Cluster>>,
    pub(super) faults: Vec<(&'static str, Verb, Fault)>,
    /// Incremented to cut all open connections.
    pub(super) forced_disconnects: u64,
    /// The number of open connections.
    pub(super) connections: usize,
    /// The number of active watches.
    pub(super) watches: usize,
}

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
