#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod cache;
mod client;
mod connection;
pub mod details;
mod driver;
mod error;
mod lock;
mod pending;
mod remote;
mod replica;
mod served;
mod session;
mod snapshot;
mod tls;
pub mod value;
pub mod wire;

pub use cache::Change;
pub use client::{Client, Monitor, Options};
pub use driver::Driver;
pub use error::{NotMonitored, SessionError, TransactError};
pub use lock::{Lock, LockNameError, LockState};
pub use neighsteer_common::backoff::Backoff;
pub use pending::{Batch, Event};
pub use remote::{ConnectError, Remote, RemoteError};
pub use served::UnfitServer;
pub use snapshot::{Snapshot, SnapshotError};
pub use tls::{TlsError, TlsFiles};
pub use value::{Atom, Datum, Row, RowError, Uuid};
pub use wire::{
    condition::{Clause, Function},
    monitor::{MonitorCondition, MonitorRequest, TableRequest},
    operation::{Mutator, Operation},
    outcome::{Aborted, ErrorKind, OperationResult, Outcome, ServerError},
};
