//! The schema of `run.json`, and where the committed run is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::figure::Figure;

/// The folder of the committed run.
pub const FOLDER: &str = "docs/reference/performance";

/// The run's file in a folder.
pub const DATA: &str = "run.json";

/// One run, with all that it measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// The machine that was used.
    pub machine: Machine,
    /// Whether it used fewer sizes and rounds.
    pub quick: bool,
    /// The duration in seconds.
    pub seconds: u64,
    /// What was measured.
    pub figures: Vec<Figure>,
    /// What could not be measured.
    pub failures: Vec<Failure>,
    /// The scenarios whose figures were kept from an earlier run, with what that ran on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier: BTreeMap<String, Machine>,
}

/// The hardware and software of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The day, as 2026-12-31.
    pub date: String,
    /// The version that was measured; none in old runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The commit that was measured.
    pub commit: String,
    /// The processor's model.
    pub processor: String,
    /// How many processors the run could use.
    pub processors: usize,
    /// Memory, GB.
    pub memory_gb: u64,
    /// The distribution.
    pub system: String,
    /// The kernel's release.
    pub kernel: String,
    /// Open vSwitch's release.
    pub open_vswitch: String,
    /// OVN's release.
    pub ovn: String,
    /// The release of OVN-Kubernetes whose bridge the labs had.
    #[serde(default = "master")]
    pub ovnkube: String,
    /// How busy the processors were before the run began, %.
    pub busy: f64,
}

impl Machine {
    /// The code that was measured.
    pub(super) fn code(&self) -> String {
        match &self.version {
            Some(version) => format!("neighsteer {version} (commit {})", self.commit),
            None => format!("commit {}", self.commit),
        }
    }
}

/// The default of [`Machine::ovnkube`] for runs without that field.
fn master() -> String {
    "master".to_owned()
}

/// What could not be measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The scenario, by its name in `SCENARIOS`.
    pub section: String,
    /// At which size, or which part of it.
    pub what: String,
    /// The error message.
    pub error: String,
}
