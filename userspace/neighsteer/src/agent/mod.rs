//! The agent: everything with a clock, a socket or a file.

pub mod attachments;
pub mod clock;
pub mod config;
pub mod control;
pub mod converge;
pub mod covered;
pub mod database_locks;
pub mod databases;
mod driver;
pub mod dropping;
pub mod host_side;
mod http;
pub mod lock;
pub(crate) mod lookups;
pub mod metrics;
pub mod mirroring;
pub mod mode;
pub mod model;
pub mod neighbours;
pub mod node_bindings;
pub(crate) mod northbound;
mod observing;
mod probes;
pub mod questions;
pub(crate) mod scans;
mod service;
pub mod state;
pub mod static_rows;
pub mod status;
pub mod steering;
mod sysfs;
pub mod watchdog;
mod writing;

use std::fmt::Write as _;

pub use config::{AgentConfig, Connection, MirrorTo, NodeConfig};
pub use driver::run;
pub use mode::{HostConfig, ModeError, NodeMode};
pub use observing::interfaces as observed_interfaces;

/// Waits for a future. Without one, it waits for ever.
async fn if_any<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

/// An error and its causes on one line, each said once.
#[must_use]
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let part = error.to_string();
        if !text.contains(&part) {
            // Writing to a String does not fail.
            let _ = write!(text, ": {part}");
        }
        cause = error.source();
    }
    text
}

/// Ends the agent where a task has panicked that it cannot do without: the next agent has that task again.
fn pass_on_panic(error: tokio::task::JoinError) {
    if let Ok(panic) = error.try_into_panic() {
        std::panic::resume_unwind(panic);
    }
}
