//! Control runs, which check whether the agent is to blame for packet loss on the default network
//! or the host. What is said here of the source also holds for the host.
//!
//! A *history* is a scripted sequence of network events, and the *baseline* lab plays it without
//! the agent. The *source* is the default network's gateway router, the *followers* are the UDNs'
//! routers, and a *row* is a router's MAC binding.
//!
//! The agent changes which ARP and NDP requests the followers send. The replies also reach the
//! source, where they can fix a stale row or install a proxy's MAC, so the source may behave
//! differently too. Few known limitations in `excuse.rs` apply to the source. To compare it
//! fairly, the baseline lab replays the history, modified so that the followers send the same
//! requests as they did with the agent. That replay is the *control run*.

use std::collections::BTreeMap;

use super::history::{History, Networks, Step, is_follower};
use super::record::Record;

/// The followers that behave differently in the control run, keyed by step index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Control {
    /// Followers that did not need to send a request while the source's row or the host's entry
    /// was wrong, and no agent ran to heal it. Their pods stay silent in the control run.
    pub(super) skipped_requests: BTreeMap<usize, Networks>,
    /// Followers that had no row and sent a request that a proxy answered. Their rows are deleted
    /// first.
    pub(super) extra_requests: BTreeMap<usize, Networks>,
}

impl Control {
    /// Whether the control run modifies this step, or an earlier step for the same address.
    pub(super) fn affects(&self, history: &History, step_index: usize) -> bool {
        let mut changed_steps = self
            .skipped_requests
            .keys()
            .chain(self.extra_requests.keys());
        let address_at = |index: usize| history.steps[index].address();
        changed_steps
            .any(|&index| index <= step_index && address_at(index) == address_at(step_index))
    }

    /// Returns the variant of `history` that the control run plays.
    pub(super) fn modified_history(&self, history: &History) -> History {
        let mut steps = Vec::new();
        for (index, mut step) in history.steps.iter().cloned().enumerate() {
            if let Step::Ping(address, networks, _)
            | Step::PingFor(address, networks, _)
            | Step::Query(address, networks, _) = &mut step
            {
                if let Some(resolving) = self.extra_requests.get(&index) {
                    steps.push(Step::ExpireRows(*address, resolving.clone()));
                }
                if let Some(silent) = self.skipped_requests.get(&index) {
                    networks.retain(|network| !silent.contains(network));
                }
            }
            steps.push(step);
        }
        History { steps, ..*history }
    }

    /// Attaches the control run's results to each affected step of `baseline` in which the source
    /// or the host pinged.
    pub(super) fn attach_results(
        &self,
        baseline: &mut Record,
        history: &History,
        control_record: &Record,
    ) {
        for (index, observation) in baseline.steps.iter_mut().enumerate() {
            let only_followers_pinged = observation.echoes.keys().copied().all(is_follower);
            if self.affects(history, index) && !only_followers_pinged {
                // Each entry in `extra_requests` added a `Step::ExpireRows`, which shifts the later steps.
                let inserted_steps = self.extra_requests.range(..=index).count();
                observation.control = control_record
                    .steps
                    .get(index + inserted_steps)
                    .cloned()
                    .map(Box::new);
            }
        }
    }
}
