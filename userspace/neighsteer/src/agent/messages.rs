//! Control socket messages that are handled without waiting for the main loop, so they also work
//! during startup.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Serialize};

/// This process's settings, if it is an agent launched from the command line. They never change,
/// because a reload re-executes the program.
pub(crate) static SETTINGS: OnceLock<Settings> = OnceLock::new();

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Message {
    /// Requests [`SETTINGS`].
    Settings,
    /// Reports a probe sent by `neighsteer why`.
    Probed(Probe),
}

/// The settings the agent was started with.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The working directory, for relative paths.
    pub(crate) directory: PathBuf,
    /// Raw values for each flag, keyed by long name. Defaults are omitted.
    pub(crate) values: BTreeMap<String, Vec<String>>,
}

/// Notifies the agent that `why` has broadcast requests for an address. The eBPF counters cannot
/// distinguish these from unicast requests.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) bridge: Arc<str>,
    pub(crate) address: IpAddr,
    /// Timestamp taken just before the first request, using the eBPF program's clock.
    pub(crate) began_ns: u64,
}
