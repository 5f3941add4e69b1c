//! Control socket messages that are handled without waiting for the main loop, so they also work
//! during startup.

use std::{collections::BTreeMap, path::PathBuf, sync::OnceLock};

use serde::{Deserialize, Serialize};

/// This process's settings, if it is an agent launched from the command line. They never change,
/// because a reload re-executes the program.
pub(crate) static SETTINGS: OnceLock<Settings> = OnceLock::new();

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Message {
    /// Requests [`SETTINGS`].
    Settings,
}

/// The settings the agent was started with.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The working directory, for relative paths.
    pub(crate) directory: PathBuf,
    /// Raw values for each flag, keyed by long name. Defaults are omitted.
    pub(crate) values: BTreeMap<String, Vec<String>>,
}
