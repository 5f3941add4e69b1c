//! `neighsteer pause` and `neighsteer resume`.

use serde::{Deserialize, Serialize};

use crate::Text;

/// The output of `pause` or `resume`: whether the agent is paused, and how far the change has taken effect.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pause<T = Text> {
    pub paused: bool,
    /// Whether the command changed `paused`.
    pub changed: bool,
    /// Whether every bridge has converged.
    pub settled: bool,
    /// How many of our static bindings of node IPs the pause has yet to delete; 0 if the agent is set to keep them.
    #[serde(default)]
    pub static_bindings_left: usize,
    /// How many of our northbound rate limits for scanning networks the pause has yet to delete; 0 unless paused.
    #[serde(default)]
    pub scan_limits_left: usize,
    /// Why the northbound database is disconnected, so that no binding or limit can be deleted. `None` if it is
    /// connected, or the agent does not use it.
    pub northbound_error: Option<T>,
}

impl<T> Pause<T> {
    /// Whether the pause or its end has taken full effect.
    pub const fn is_done(&self) -> bool {
        self.settled && self.static_bindings_left == 0 && self.scan_limits_left == 0
    }
}
