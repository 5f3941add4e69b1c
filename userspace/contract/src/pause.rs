//! JSON output of `neighsteer pause` and `neighsteer resume`.

use serde::{Deserialize, Serialize};

use crate::{text::Text, words::count};

/// The agent's pause state and its progress in applying it.
#[derive(Debug, Serialize, Deserialize)]
pub struct Pause<T = Text> {
    pub paused: bool,
    /// Whether the command changed `paused`.
    pub changed: bool,
    /// Whether every bridge has converged.
    pub settled: bool,
    /// Number of static node IP bindings the agent still has to delete. 0 if it is configured to
    /// keep them while paused.
    #[serde(default)]
    pub static_bindings_left: usize,
    /// Number of northbound rate limits on scanning networks that the agent still has to delete. 0
    /// unless paused.
    #[serde(default)]
    pub scan_limits_left: usize,
    /// The northbound connection error that is preventing bindings and limits from being deleted.
    /// `None` if the database is connected or not in use.
    pub northbound_error: Option<T>,
    /// An estimate of how many networks get no ARP or NDP replies while the agent is paused.
    #[serde(default)]
    pub networks_cut_off: usize,
}

impl<T> Pause<T> {
    /// Returns a clause about [`Self::networks_cut_off`], or nothing if there are none.
    pub fn cut_off_clause(&self) -> String {
        match self.networks_cut_off {
            0 => String::new(),
            networks => format!(
                "; without steering, about {} beyond the resubmit limit will reach no new neighbour",
                count(networks, "network")
            ),
        }
    }

    /// Returns `true` once the pause or resume has fully taken effect.
    pub const fn is_done(&self) -> bool {
        self.settled && self.static_bindings_left == 0 && self.scan_limits_left == 0
    }
}
