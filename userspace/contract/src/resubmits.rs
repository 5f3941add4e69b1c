//! Defines Open vSwitch's per-frame resubmit limit and classifies how close a bridge is to it.

use serde::{Deserialize, Serialize};

/// Maximum number of resubmits per frame (`MAX_RESUBMITS` in Open vSwitch). Frames that need more
/// are dropped.
pub const RESUBMIT_LIMIT: u16 = 4_096;

/// Where a bridge stands relative to the resubmit limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Limit {
    Over,
    Near,
    Below,
    /// The bridge is steered, and no traced frame reaches more than one router.
    Steered,
    /// The per-router cost could not be determined from the traces.
    #[serde(other)]
    Unknown,
}
