//! Compatibility with older agents, which report some information only as human-readable text. All
//! parsing of that text is confined to this module.
//!
//! Matching on the wording is safe because those releases are frozen and current agents provide the
//! same information as JSON.

use neighsteer_contract::{
    lists::TruncatedList,
    status::{Problem, Status},
    text::Text,
    why::Step,
};

/// Extracts problems from the text output and exit code of `neighsteer status` in 0.1.0 and
/// earlier.
pub(crate) fn problems_in_text(
    status: &Status,
    text: &str,
    exit_code: u8,
) -> TruncatedList<Problem> {
    let mut messages: Vec<_> = text
        .lines()
        .filter_map(|line| line.strip_prefix("problem: "))
        .collect();
    if messages.is_empty() && exit_code != 0 {
        messages.push("`neighsteer status` fails on this node, and its output could not be parsed");
    }
    messages
        .into_iter()
        .map(|message| {
            let mut effects = status.incidents.iter().map(|incident| &*incident.effect);
            Problem {
                found: Text::new(message),
                advice: None,
                is_incident: effects.any(|effect| !effect.is_empty() && message.contains(effect)),
            }
        })
        .collect()
}

/// Detects a `wire` check that 0.1.0-alpha.2 reported as passing without actually sending a probe.
/// The chart for that release doesn't permit probes.
pub(crate) fn is_passed_without_probe(step: &Step) -> bool {
    let is_passed = step.outcome.is_none() && step.is_right == Some(true);
    is_passed && *step.part == *"wire" && !step.found.contains(" answers from ")
}
