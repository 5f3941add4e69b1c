//! Per-interface eBPF program state, as reported by `neighsteer status`.

use neighsteer_datapath::hook::Mode;
use neighsteer_ovn::base::lenient::or_default;
use serde::{Deserialize, Serialize};

use crate::agent::static_str::{self, StaticStr};

/// The state of the eBPF program on one interface.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DatapathStatus {
    /// The interface's name.
    pub(crate) interface: String,
    /// The direction under which frames that arrive on the interface are counted: `ingress`, or
    /// `egress` for the host's representor on a DPU.
    #[serde(deserialize_with = "static_str::string")]
    pub(crate) direction: StaticStr,
    /// How the program is attached; `None` if it is not.
    #[serde(deserialize_with = "or_default")]
    pub(crate) mode: Option<Mode>,
    /// What this interface's program does with invalid frames: `off`, `count`, or, only on an
    /// uplink, `drop`.
    #[serde(deserialize_with = "static_str::string")]
    pub(crate) validate: StaticStr,
    /// The error from the last attach attempt, or a message that the interface does not exist.
    /// `None` on success.
    pub(crate) error: Option<String>,
    /// Warnings from attaching the program, such as frames that its counters miss.
    pub(crate) warnings: Vec<String>,
    /// Why the interface's packets do not reach the program, if another program hides them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) hidden: Option<String>,
}
