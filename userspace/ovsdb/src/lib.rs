#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod cache;
mod client;
mod connection;
pub mod details;
mod driver;
mod error;
pub mod file;
mod lock;
mod lock_state;
mod options;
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
pub use client::{Client, Monitor};
pub use driver::Driver;
pub use error::{NotMonitored, SessionError, TransactError, UnfitServer};
pub use lock::{Lock, LockNameError};
pub use lock_state::LockState;
pub use neighsteer_common::backoff::Backoff;
pub use options::Options;
pub use pending::{Batch, Event};
pub use remote::{ConnectError, Remote, RemoteError};
pub use snapshot::{Snapshot, SnapshotError};
pub use tls::{TlsError, TlsFiles};
pub use value::{Atom, Datum, Row, RowError, Uuid};
pub use wire::{
    condition::{Clause, Function},
    monitor::{MonitorCondition, MonitorRequest, TableRequest},
    operation::{Mutator, Operation},
    outcome::{Aborted, ErrorKind, OperationResult, Outcome, ServerError},
};
