//! The schema of `run.json`, and where the committed run is.

use serde::{Deserialize, Serialize};

use super::figure::Figure;

/// The folder of the committed run.
pub const FOLDER: &str = "docs/reference/performance";

/// The run's file in a folder.
pub const DATA: &str = "run.json";

/// One run, with all that it measured.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Run {
    /// What it ran on.
    pub machine: Machine,
    /// Whether it used fewer sizes and rounds.
    pub quick: bool,
    /// How long it took, s.
    pub seconds: u64,
    /// What was measured.
    pub figures: Vec<Figure>,
    /// What could not be measured.
    pub failures: Vec<Failure>,
}

/// What a run ran on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Machine {
    /// The day, as 2026-12-31.
    pub date: String,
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

/// The bridge of a run that names none.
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
    /// Why.
    pub error: String,
}
