//! The rounds in which 0.4.0 probed a node. The agent now passes each MAC to the prober.

use crate::{ids::Mac, mirroring::statics::Probe};

/// After this many probe rounds without a reply from a node's MAC, another MAC that replies may replace it.
const SILENT_ROUNDS: u32 = 3;
/// Rounds after which a probe ends without a result.
const MAX_ROUNDS: u32 = 5;

/// What a probe does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send a request to each of these MACs, and wait [`Probe::ROUND_MS`].
    Send(Vec<Mac>),
    /// The probe has ended, with the MAC that has the address, or with `None` if none has answered.
    Done(Option<Mac>),
}

impl Probe {
    /// How long each round waits for replies, ms.
    pub const ROUND_MS: u64 = 60;

    /// The next step, after `rounds` rounds in which the MACs in `answered` have replied.
    #[must_use]
    pub fn step(&self, rounds: u32, answered: &[Mac]) -> Step {
        let first = self.macs.iter().position(|mac| answered.contains(mac));
        if first == Some(0) || (first.is_some() && rounds >= SILENT_ROUNDS) || rounds >= MAX_ROUNDS
        {
            return Step::Done(first.and_then(|at| self.macs.get(at).copied()));
        }
        // The claimant's reply would put a forged MAC into the source's row: it gets a request only once it may win.
        let candidates = if rounds + 1 < SILENT_ROUNDS {
            self.holders
        } else {
            self.macs.len()
        };
        let silent = first.map_or(candidates, |at| at.min(candidates));
        Step::Send(self.macs.iter().take(silent).copied().collect())
    }
}
