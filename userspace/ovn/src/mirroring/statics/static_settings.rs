//! The settings and the mode of static bindings.

use serde::{Deserialize, Serialize};

use crate::{mirroring::writer::Retry, model::masquerade::Masquerade};

/// The delays, the transaction size and the excluded addresses for writing static bindings. All times in ms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Changes are written once no further one has come for this long.
    pub gather_ms: u64,
    /// The longest time from the first gathered change to the write.
    pub most_gather_ms: u64,
    /// The most rows in one transaction.
    pub chunk_rows: usize,
    /// How long to wait for the OVSDB monitor to show a commit before its rows are evaluated again. A little is added
    /// for each row.
    pub unseen_ms: u64,
    /// The backoff after the server has refused a write.
    pub retry: Retry,
    /// The gateway's masquerade addresses, whose rows are never touched.
    pub masquerade: Masquerade,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            gather_ms: 1_000,
            most_gather_ms: 5_000,
            chunk_rows: 5_000,
            unseen_ms: 10_000,
            retry: Retry::new(1_000, 300_000),
            masquerade: Masquerade::default(),
        }
    }
}

/// Whether the agent writes all needed static bindings, only maintains the existing ones, or deletes its rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Rows are inserted, corrected and deleted.
    #[default]
    Write,
    /// Existing rows are corrected and deleted, but missing ones are not added. The agent uses this until it knows the
    /// nodes.
    Retain,
    /// All our rows are deleted, except at ports with `Treatment::Paused`.
    Withdraw,
}
