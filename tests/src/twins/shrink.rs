//! Shrinks a failing history to a short one that still reproduces the difference.
//!
//! A *history* is a scripted sequence of network events. It fails if there is a *difference*: a lab
//! with the agent does worse than a lab without it.

use super::history::{DEFAULT_THRESHOLD, History, Networks, Owner, Step};

/// Removes and simplifies steps for as long as `reproduces` returns `Some(true)`. Returning `None`
/// signals a timeout and stops the search.
///
/// The last step is kept, since that is where the difference appears.
pub(crate) fn shrink(
    mut history: History,
    mut reproduces: impl FnMut(&History) -> Option<bool>,
) -> History {
    // After a timeout, `history` holds the shortest reproducer so far.
    let _ = reduce(&mut history, &mut reproduces);
    history
}

/// Shrinks `history` in place. Returns `None` if the search timed out.
fn reduce(
    history: &mut History,
    reproduces: &mut impl FnMut(&History) -> Option<bool>,
) -> Option<()> {
    // Each run takes seconds, so never try the same candidate twice.
    let mut rejected = Vec::new();
    // Adopts `candidate` if it still fails. Returns `true` if adopted, or `None` on a timeout.
    let mut try_candidate = |history: &mut History, candidate: History| {
        if candidate == *history || rejected.contains(&candidate) {
            return Some(false);
        }
        let is_reproduced = reproduces(&candidate)?;
        if is_reproduced {
            *history = candidate;
        } else {
            rejected.push(candidate);
        }
        Some(is_reproduced)
    };

    // Try without each address, then with the default age threshold and no waits, and then without
    // a fabric that proxies the hosts.
    for address in history.addresses() {
        let candidate = history.filter_steps(|_, step| step.address() != Some(address));
        if !candidate.addresses().is_empty() {
            try_candidate(history, candidate)?;
        }
    }
    let candidate = History {
        threshold: DEFAULT_THRESHOLD,
        ..history.filter_steps(|_, step| !matches!(step, Step::Wait(_)))
    };
    try_candidate(history, candidate)?;
    let candidate = History {
        has_proxy_fabric: false,
        ..history.clone()
    };
    try_candidate(history, candidate)?;

    // Remove chunks of steps from back to front, halving the chunk length each round.
    let mut chunk_length = (history.steps.len() / 3).max(1);
    loop {
        let steps_before = history.steps.len();
        let mut end = steps_before.saturating_sub(1);
        while end > 0 {
            let removed = end.saturating_sub(chunk_length)..end;
            // Keep at least one agent step, or there can be no difference.
            let first_agent_step = history
                .steps
                .iter()
                .position(|step| matches!(step, Step::Agent(_)));
            let has_later_agent_step = history.steps[end..]
                .iter()
                .any(|step| matches!(step, Step::Agent(_)));
            let should_keep = |index, _: &Step| {
                let is_required = Some(index) == first_agent_step && !has_later_agent_step;
                is_required || !removed.contains(&index)
            };
            try_candidate(history, history.filter_steps(should_keep))?;
            end = removed.start;
        }
        if chunk_length == 1 && history.steps.len() == steps_before {
            break;
        }
        chunk_length = chunk_length.div_ceil(2);
    }

    // Simplify each remaining step until none of its simpler variants fails.
    for index in 0..history.steps.len() {
        'simpler: loop {
            for step in simpler_variants(&history.steps[index]) {
                let mut candidate = history.clone();
                candidate.steps[index] = step;
                if try_candidate(history, candidate)? {
                    continue 'simpler;
                }
            }
            break;
        }
    }
    Some(())
}

/// Returns simpler variants of a step.
fn simpler_variants(step: &Step) -> Vec<Step> {
    let without_one_network = |networks: &Networks| -> Vec<Networks> {
        let without = |excluded| {
            networks
                .iter()
                .copied()
                .filter(|network| network != excluded)
                .collect()
        };
        networks
            .iter()
            .map(without)
            .filter(|networks: &Networks| !networks.is_empty())
            .collect()
    };
    // Reset either the kind of MAC or the reply style to its default.
    let simpler_owners = |owner: Owner| {
        let plain = Owner::with_defaults(owner.host);
        [
            Owner {
                mac: plain.mac,
                ..owner
            },
            Owner {
                reply: plain.reply,
                ..owner
            },
        ]
    };
    match *step {
        Step::Move(address, owner) => simpler_owners(owner)
            .map(|owner| Step::Move(address, owner))
            .into(),
        Step::Share(address, owner) => simpler_owners(owner)
            .map(|owner| Step::Share(address, owner))
            .into(),
        Step::Ping(address, ref networks, connections) => {
            let fewer_connections =
                (1..connections).map(|count| Step::Ping(address, networks.clone(), count));
            let subsets = without_one_network(networks).into_iter();
            fewer_connections
                .chain(subsets.map(|networks| Step::Ping(address, networks, connections)))
                .collect()
        }
        Step::ExpireRows(address, ref networks) => without_one_network(networks)
            .into_iter()
            .map(|networks| Step::ExpireRows(address, networks))
            .collect(),
        Step::PingFor(address, ref networks, _) => vec![Step::Ping(address, networks.clone(), 1)],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a4` is an IPv4 address, `b6` an IPv6 address, and `h1` to `h3` are hosts. `ping a4 0-3 x3`
    /// makes three connections to `a4` from each of the networks 0 to 3.
    const LONG_HISTORY: &str = "threshold 5; move b6 h1; agent start; ping b6 1; move a4 h2; wait 7; age a4 0,1; \
                        move a4 h3 multicast-mac broadcast-replies; replace-flows; send a4 h3 announcement; \
                        agent kill; agent start; ping b6 0; ping a4 0-3 x3";

    /// Stands in for a lab run. The simulated bug needs a started agent, an announced multicast MAC
    /// and a final ping from network 2.
    fn multicast_is_lost(history: &History) -> bool {
        let text = history.to_string();
        let parts = ["agent start", "multicast-mac", "announcement"];
        let last = history.steps.last();
        parts.iter().all(|part| text.contains(part))
            && matches!(last, Some(Step::Ping(_, networks, _)) if networks.contains(&2))
    }

    #[test]
    fn shrinking_removes_irrelevant_steps() {
        let short = shrink(LONG_HISTORY.parse().unwrap(), |history| {
            Some(multicast_is_lost(history))
        });
        assert_eq!(
            short.to_string(),
            "move a4 h3 multicast-mac; send a4 h3 announcement; agent start; ping a4 2"
        );
    }

    #[test]
    fn timeout_returns_shortest_history_so_far() {
        let long: History = LONG_HISTORY.parse().unwrap();
        let mut runs = 0;
        let short = shrink(long.clone(), |history| {
            runs += 1;
            (runs <= 3).then(|| multicast_is_lost(history))
        });
        assert_eq!(runs, 4);
        assert!(multicast_is_lost(&short));
        assert!(short.steps.len() < long.steps.len());
    }
}
