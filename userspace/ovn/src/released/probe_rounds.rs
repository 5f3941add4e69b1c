//! The round-based algorithm that 0.4.0 used to probe a node, kept for API compatibility. The agent
//! now hands each MAC to the prober instead.

use crate::{ids::Mac, mirroring::statics::Probe};

/// How many rounds a node's MAC must stay silent before another responding MAC may replace it.
const SILENT_ROUNDS: u32 = 3;
/// The number of rounds after which a probe gives up.
const MAX_ROUNDS: u32 = 5;

/// What a probe does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Send a request to each of these MACs, and wait [`Probe::ROUND_MS`].
    Send(Vec<Mac>),
    /// The probe has finished. Holds the MAC that owns the address, or `None` if nothing replied.
    Done(Option<Mac>),
}

impl Probe {
    /// How long each round waits for replies, in milliseconds.
    pub const ROUND_MS: u64 = 60;

    /// Returns the next step, given the number of completed rounds and the MACs that have replied
    /// so far.
    #[must_use]
    pub fn step(&self, rounds: u32, answered: &[Mac]) -> Step {
        // `macs` is in order of preference, so a reply from the first one wins immediately.
        let first_answered = self.macs.iter().position(|mac| answered.contains(mac));
        if first_answered == Some(0)
            || (first_answered.is_some() && rounds >= SILENT_ROUNDS)
            || rounds >= MAX_ROUNDS
        {
            return Step::Done(first_answered.and_then(|at| self.macs.get(at).copied()));
        }

        // Don't probe the new claimant until it is eligible to win, because its reply could write a
        // forged MAC into the source's row.
        let candidates = if rounds + 1 < SILENT_ROUNDS {
            self.holder_count
        } else {
            self.macs.len()
        };
        let silent_count = first_answered.map_or(candidates, |at| at.min(candidates));
        Step::Send(self.macs.iter().take(silent_count).copied().collect())
    }
}
