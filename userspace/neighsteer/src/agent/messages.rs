//! The messages of the control socket that need no answer from the main loop, and so work while the agent starts.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use serde::{Deserialize, Serialize};

/// The settings of this process, if it is an agent that the command line has started. A reload starts a new program.
pub(crate) static SETTINGS: OnceLock<Settings> = OnceLock::new();

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Message {
    /// Requests [`SETTINGS`].
    Settings,
    Probed(Probe),
}

/// The settings that an agent was given.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The working directory, for relative paths.
    pub(crate) directory: PathBuf,
    /// Each flag's values as command-line text, by its long name. Defaults are left out.
    pub(crate) values: BTreeMap<String, Vec<String>>,
}

/// `why` has sent requests for an address to all hosts. The eBPF program counts them, but like unicast requests.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) bridge: Arc<str>,
    pub(crate) address: IpAddr,
    /// The time before the first request, on the eBPF program's clock.
    pub(crate) began_ns: u64,
}
