//! The agent: everything with a clock, a socket or a file.

pub mod api;
pub mod bindings;
pub mod clock;
pub mod config;
pub mod db;
pub mod dpu;
mod driver;
pub mod ebpf;
pub mod mode;
pub mod model;
pub mod monitor;
pub mod process;
pub mod state;
pub mod steering;

use std::fmt::Write as _;

pub use config::{AgentConfig, Connection, MirrorTo, NodeConfig};
pub use dpu::host_agent::interfaces as observed_interfaces;
pub use driver::run;
pub use mode::{HostConfig, ModeError, NodeMode};

pub use crate::released::agent::*;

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
