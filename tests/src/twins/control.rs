//! The source's baseline in a history in which the agent has changed the followers' requests.
//!
//! The replies to a follower's request also reach the source. They correct its stale row, or give
//! it a proxy's MAC. No limit excuses the source, so the lab without the agent plays the history
//! again with the requests that the followers sent with the agent.

use std::collections::BTreeMap;

use super::history::{History, Networks, SOURCE, Step};
use super::record::Record;

/// How the control differs from the history: followers, by the index of a step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Control {
    /// Followers that needed no request while the source's row was wrong. Their pods send nothing.
    pub(super) silent: BTreeMap<usize, Networks>,
    /// Followers that had no row and sent a request that a proxy answered. Their rows are deleted first.
    pub(super) resolving: BTreeMap<usize, Networks>,
}

impl Control {
    /// Whether the control differs from the history up to this step, for the step's address.
    pub(super) fn affects(&self, history: &History, step: usize) -> bool {
        let mut changed = self.silent.keys().chain(self.resolving.keys());
        let address = |index: usize| history.steps[index].address();
        changed.any(|&index| index <= step && address(index) == address(step))
    }

    pub(super) fn history(&self, history: &History) -> History {
        let mut steps = Vec::new();
        for (index, mut step) in history.steps.iter().cloned().enumerate() {
            if let Step::Ping(address, networks, _) | Step::Talk(address, networks, _) = &mut step {
                if let Some(resolving) = self.resolving.get(&index) {
                    steps.push(Step::Age(*address, resolving.clone()));
                }
                if let Some(silent) = self.silent.get(&index) {
                    networks.retain(|network| !silent.contains(network));
                }
            }
            steps.push(step);
        }
        History { steps, ..*history }
    }

    /// Adds the source's echoes in the affected steps of the `played` control to a record.
    pub(super) fn add_to(&self, without: &mut Record, history: &History, played: &Record) {
        for (index, seen) in without.steps.iter_mut().enumerate() {
            if self.affects(history, index) && seen.echoes.contains_key(&SOURCE) {
                let inserted = self.resolving.range(..=index).count();
                seen.control = played.steps.get(index + inserted).cloned().map(Box::new);
            }
        }
    }
}
