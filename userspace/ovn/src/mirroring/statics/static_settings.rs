//! Configures how static bindings are written: batching, retries and the operating mode.

use serde::{Deserialize, Serialize};

use crate::{mirroring::writer::Retry, model::masquerade::Masquerade};

/// Settings for writing static bindings. All times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Changes are written after this long without further changes.
    pub debounce_ms: u64,
    /// Maximum time that a change may be delayed by batching.
    pub max_delay_ms: u64,
    /// Maximum number of rows per transaction.
    pub chunk_rows: usize,
    /// How long to wait for the OVSDB monitor to report a commit before re-evaluating its rows. A
    /// small per-row allowance is added.
    pub report_wait_ms: u64,
    /// The backoff after the server has refused a write.
    pub retry: Retry,
    /// The gateway's masquerade addresses, whose rows are never touched.
    pub masquerade: Masquerade,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            debounce_ms: 1_000,
            max_delay_ms: 5_000,
            chunk_rows: 5_000,
            report_wait_ms: 10_000,
            retry: Retry::new(1_000, 300_000),
            masquerade: Masquerade::default(),
        }
    }
}

/// Whether the agent writes all needed static bindings, only maintains the existing ones, or
/// deletes its rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Rows are inserted, corrected and deleted.
    #[default]
    Write,
    /// Existing rows are corrected and deleted, but missing ones are not added. Used until the
    /// nodes have been loaded.
    Retain,
    /// All our rows are deleted, except at ports with `Treatment::Paused`.
    Withdraw,
}
