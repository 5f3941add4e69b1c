//! What the server and its connections share: objects, faults and the record of requests.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde_json::Value;
use tokio::sync::watch;

use super::{cluster::Cluster, objects::Objects, store::Store};

/// What a request was, and how it was answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recorded {
    /// `GET`, if all is well.
    pub method: String,
    /// Without the query.
    pub path: String,
    /// As it was sent.
    pub query: String,
    /// The HTTP status; 0 = it was left without an answer.
    pub status: u16,
}

/// What a server does instead of answering as it should.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// This HTTP status.
    Status(u16),
    /// 503, with a `Retry-After` of so many seconds.
    Later(u64),
    /// The connection is closed before the answer.
    Close,
    /// The answer breaks off in its middle.
    Truncate,
    /// The answer comes in pieces of so many bytes, with a pause of 1 ms between.
    Trickle(usize),
    /// There is no object, says the list.
    Empty,
    /// Nothing is said until the client goes.
    Silence,
    /// A watch begins, and nothing is said in it until the client goes.
    Mute,
    /// This is the answer's body, or one line of the watch's.
    Say(String),
}

/// Which requests a fault is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Lists.
    List,
    /// Watches.
    Watch,
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// Changes whenever the state does.
    pub(super) changes: watch::Sender<u64>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) store: Store,
    pub(super) token: String,
    pub(super) recorded: Vec<Recorded>,
    pub(super) events: Vec<Value>,
    pub(super) objects: Objects,
    pub(super) cluster: Option<Arc<Cluster>>,
    pub(super) faults: Vec<(&'static str, Verb, Fault)>,
    /// Connections of former ones are cut.
    pub(super) epoch: u64,
    /// Connections that stand.
    pub(super) connections: usize,
    /// Watches that go on.
    pub(super) watches: usize,
}

impl Shared {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
