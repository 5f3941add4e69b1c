//! The verdicts in the output of `check`, with and without `--from`. The table has each node's figures, so that the
//! sentences can be the same for all nodes.

use std::collections::{BTreeMap, BTreeSet};

use neighsteer_contract::{
    audit::RESUBMIT_LIMIT,
    need::{Answer, Need, Step},
};

use super::{cell, section};
use crate::text::{Text, names};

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

/// The cell in the column `STEP`.
pub(super) fn step<T>(need: &Need<T>) -> &'static str {
    match need.answer {
        Answer::Yes => "steer",
        Answer::Soon => "steer-soon",
        Answer::No if need.step == Step::Heal => "heal",
        Answer::No => "nothing",
        Answer::NoCure => "no-cure",
        Answer::Steered => "steered",
        Answer::Unknown => "unknown",
    }
}

/// The cell in the column `RESUBMITS`.
pub(super) fn resubmits(used: Option<usize>, is_estimate: bool) -> String {
    match used {
        Some(used) if used >= RESUBMIT_LIMIT.into() => format!(">{RESUBMIT_LIMIT}"),
        Some(used) if is_estimate => format!("~{used}"),
        _ => cell(used),
    }
}

fn sentences<T>(need: &Need<T>) -> Vec<&'static str> {
    let mut sentences = vec![match need.answer {
        Answer::Yes if need.is_local_gateway || need.meter_rate.is_none() => {
            "steer: gateway routers miss ARP or NDP frames"
        }
        Answer::Yes => {
            "steer: gateway routers miss ARP or NDP frames, so pods lose paths in a failover, \
             and first connections can wait 1 to 2 s"
        }
        Answer::Soon => {
            "steer soon: OVN's meter or the resubmit limit leaves little ROOM for more networks"
        }
        Answer::No if need.step == Step::Heal => {
            "heal: gateway routers keep an old MAC if they miss an announcement, as when more \
             than AT-ONCE addresses move"
        }
        Answer::NoCure => {
            "localnet ports exceed the resubmit limit, which steering does not cure: spread \
             them over nodes or VLANs"
        }
        Answer::Unknown => "cannot be judged; `-o wide` says why",
        Answer::No | Answer::Steered => return Vec::new(),
    }];
    if need.is_local_gateway {
        sentences.push(
            "in local gateway mode, only traffic of an EgressIP or to an external gateway needs \
             the routers' MAC bindings",
        );
    }
    sentences
}

/// Each sentence once, with its nodes. With `is_wide`, each distinct verdict with its reasons.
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
            for sentence in sentences(need) {
                groups
                    .entry(vec![sentence.to_owned()])
                    .or_default()
                    .insert(node);
            }
        }
    }
    // In reverse, the sentences about steering come first.
    let lines = groups.into_iter().rev().flat_map(|(mut lines, nodes)| {
        if let Some(first) = lines.first_mut() {
            *first = format!("{}: {first}", names(nodes, is_wide));
        }
        lines
    });
    section("verdicts:", lines)
}
