//! Items of earlier releases that the agent no longer uses.

use crate::Cookie;

/// A flow's age and packet counter, without its match and actions.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlowCounter {
    /// The flow's cookie.
    pub cookie: Cookie,
    /// The whole seconds since the flow was added.
    pub seconds: u32,
    /// How many packets have matched the flow.
    pub packets: u64,
}
