//! What `status` shows of the eBPF programs.

use neighsteer_ovn::lenient::or_default;
use serde::{Deserialize, Serialize};

use crate::{
    agent::word::{self, Word},
    datapath::Mode,
};

/// The state of the eBPF program on one interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DatapathStatus {
    /// The interface's name.
    pub interface: String,
    /// The direction of the frames that the program counts.
    #[serde(deserialize_with = "word::one")]
    pub direction: Word,
    /// How the program is attached; `None` if it is not.
    #[serde(deserialize_with = "or_default")]
    pub mode: Option<Mode>,
    /// What the program does with frames that every receiver must discard: `off`, `count` or `drop`.
    #[serde(deserialize_with = "word::one")]
    pub validate: Word,
    /// Why the program is not attached.
    pub error: Option<String>,
    /// Warnings from attaching the program, such as frames that its counters miss.
    pub warnings: Vec<String>,
}
