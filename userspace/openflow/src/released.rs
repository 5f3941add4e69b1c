//! Public items that the agent no longer uses, kept for compatibility with earlier releases.

use crate::Cookie;

/// A flow's age and packet counter, without its match and actions.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowCounter {
    /// The flow's cookie.
    pub cookie: Cookie,
    /// The flow's age in whole seconds.
    pub seconds: u32,
    /// How many packets have matched the flow.
    pub packets: u64,
}
