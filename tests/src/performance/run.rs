//! Defines the schema of `run.json`, which stores the results of a benchmark run, and the location
//! of the checked-in copy.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::figure::Figure;

/// The directory containing the checked-in benchmark results.
pub const DOCS_DIR: &str = "docs/reference/performance";

/// The name of the results file.
pub const RUN_FILE: &str = "run.json";

/// The results of a benchmark run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// The machine the benchmarks ran on.
    pub machine: Machine,
    /// Whether this was a quick run, with fewer sizes and rounds.
    pub quick: bool,
    /// The duration in seconds.
    pub seconds: u64,
    /// The successful measurements.
    pub figures: Vec<Figure>,
    /// The measurements that failed.
    pub failures: Vec<Failure>,
    /// Maps each scenario carried over from an earlier run to the machine it was measured on.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier: BTreeMap<String, Machine>,
}

/// The hardware and software used for a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The date of the run, e.g. `2026-12-31`.
    pub date: String,
    /// The neighsteer version that was measured.
    pub version: String,
    /// The commit that was measured.
    pub commit: String,
    /// The CPU model.
    pub processor: String,
    /// The number of CPUs available to the run.
    pub processors: usize,
    /// Total memory in GB.
    pub memory_gb: u64,
    /// The Linux distribution.
    pub system: String,
    /// The kernel version.
    pub kernel: String,
    /// The Open vSwitch version.
    pub open_vswitch: String,
    /// The OVN version.
    pub ovn: String,
    /// The OVN-Kubernetes release that the labs' bridges were modelled on.
    pub ovnkube: String,
    /// CPU usage before the run started, in percent.
    pub busy: f64,
}

impl Machine {
    /// Formats the version and commit that were measured.
    pub(super) fn revision(&self) -> String {
        format!("neighsteer {} (commit {})", self.version, self.commit)
    }
}

/// A measurement that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// The name of the scenario in `SCENARIOS`.
    pub section: String,
    /// The size or step that failed.
    pub what: String,
    /// The error message.
    pub error: String,
}
