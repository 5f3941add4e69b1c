//! Formats verdicts for both `check` and `check --from`. Per-node numbers go in the table so that
//! the messages can be shared between nodes.
//!
//! A verdict says whether a bridge needs steering.

use std::collections::{BTreeMap, BTreeSet};

use neighsteer_contract::{
    need::{Answer, Need, Step},
    resubmits::RESUBMIT_LIMIT,
    text::Text,
    words::count,
};

use super::{cell, section};
use crate::text::names;

pub(super) const COLUMNS: [&str; 9] = [
    "NODE",
    "BRIDGE",
    "NETWORKS",
    "STEP",
    "AT-ONCE",
    "RESUBMITS",
    "ROOM",
    "ERRORS",
    "WARNINGS",
];

/// Explains the columns whose names do not, below the table.
pub(super) const LEGEND: &str = "\
    AT-ONCE: how many addresses can move together before routers miss a MAC; \
    ROOM: how many more networks fit without steering";

/// Formats a subject and its verb, such as `2 of 3 nodes need`.
pub(super) fn share(nodes: usize, total: usize, [singular, plural]: [&str; 2]) -> String {
    let verb = if nodes == 1 || total == 1 {
        singular
    } else {
        plural
    };
    format!("{nodes} of {} {verb}", count(total, "node"))
}

/// Says how many nodes need steering now, and how many soon.
pub(super) fn summary(now: usize, soon: usize, total: usize) -> String {
    let nodes_need = share(now, total, ["needs", "need"]);
    format!("{nodes_need} steering, and {soon} will need it soon")
}

/// Formats the `STEP` column.
pub(super) fn recommendation_cell<T>(need: &Need<T>) -> &'static str {
    match need.answer {
        Answer::Yes => "steer",
        Answer::Soon => "steer-soon",
        Answer::No if need.step == Step::Heal => "heal",
        Answer::No if need.step == Step::Steer => "steer-to-heal",
        Answer::No => "nothing",
        Answer::NoCure => "no-cure",
        Answer::Steered => "steered",
        Answer::Unknown => "unknown",
    }
}

/// Formats the `RESUBMITS` column. A count that reaches the OVS limit is shown as exceeding it.
pub(super) fn resubmits_cell(used: Option<usize>) -> String {
    match used {
        Some(used) if used >= RESUBMIT_LIMIT.into() => format!(">{RESUBMIT_LIMIT}"),
        _ => cell(used),
    }
}

/// Like [`resubmits_cell`], but marks a count below the limit as an estimate.
pub(super) fn estimated_resubmits_cell(used: Option<usize>) -> String {
    match used {
        Some(used) if used < usize::from(RESUBMIT_LIMIT) => format!("~{used}"),
        _ => resubmits_cell(used),
    }
}

/// Returns the recommended action and any caveat, or nothing if no action is needed.
fn messages<T>(need: &Need<T>) -> Vec<&'static str> {
    let recommendation = match need.answer {
        Answer::Yes if need.is_local_gateway || need.meter_rate.is_none() => {
            "steer: gateway routers miss ARP or NDP frames"
        }
        Answer::Yes => {
            "steer: gateway routers miss ARP or NDP frames, so pods lose connectivity in a \
             failover, and first connections can be delayed by 1 to 2 s; beyond the resubmit \
             limit, some networks can be cut off already"
        }
        Answer::Soon => {
            "steer soon: OVN's meter or the resubmit limit leaves little room for more networks \
             (see the ROOM column)"
        }
        Answer::No if need.step == Step::Heal => {
            "heal: gateway routers keep an old MAC if they miss an announcement, for example \
             when more addresses move together than the AT-ONCE column shows"
        }
        Answer::No if need.step == Step::Steer => {
            "steer to heal: gateway routers keep an old MAC if they miss an announcement, and \
             healing alone cannot work, because no eBPF program sees all of the uplink's traffic"
        }
        Answer::NoCure => {
            "localnet ports exceed the resubmit limit, which steering does not fix: spread \
             them over nodes or VLANs"
        }
        Answer::Unknown => "cannot be judged; `-o wide` says why",
        Answer::No | Answer::Steered => return Vec::new(),
    };
    let mut messages = vec![recommendation];
    if need.is_local_gateway {
        messages.push(
            "in local gateway mode, only EgressIP and external gateway traffic needs \
             the routers' MAC bindings",
        );
    }
    messages
}

/// Renders each distinct message once, along with the nodes it applies to. If `is_wide` is set,
/// renders each distinct verdict with its reasons instead.
///
/// `bridges` yields `(node name, bridge name, verdict)`.
pub(super) fn lines<'a, T: std::fmt::Display + 'a>(
    bridges: impl Iterator<Item = (&'a Text, &'a Text, &'a Need<T>)>,
    is_wide: bool,
) -> Vec<String> {
    let mut groups = BTreeMap::<Vec<String>, BTreeSet<_>>::new();
    for (node, bridge, need) in bridges {
        if is_wide {
            let mut lines = vec![format!("{bridge} {}", need.summary)];
            lines.extend(need.reasons.iter().map(|reason| format!("  {reason}")));
            groups.entry(lines).or_default().insert(node);
        } else {
            for message in messages(need) {
                groups
                    .entry(vec![message.to_owned()])
                    .or_default()
                    .insert(node);
            }
        }
    }
    // Reverse alphabetical order puts the steering messages first.
    let lines = groups.into_iter().rev().flat_map(|(mut lines, nodes)| {
        if let Some(first) = lines.first_mut() {
            *first = format!("{}: {first}", names(nodes, is_wide));
        }
        lines
    });
    section("verdicts:", lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn healing_is_not_advised_where_it_needs_steering() {
        let need = Need::<String> {
            answer: Answer::No,
            step: Step::Steer,
            ..Need::default()
        };
        assert_eq!(recommendation_cell(&need), "steer-to-heal");
        assert!(messages(&need)[0].contains("healing alone cannot work"));
    }
}
