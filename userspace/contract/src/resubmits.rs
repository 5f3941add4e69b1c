//! Open vSwitch's limit of resubmits for one frame.

use serde::{Deserialize, Serialize};

/// The most resubmits that Open vSwitch makes for one frame (`MAX_RESUBMITS`). It drops a frame that needs more.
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
    /// The traces do not show what a router costs.
    #[serde(other)]
    Unknown,
}
