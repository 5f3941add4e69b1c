//! Facts that released agents have only in text for people. No other file reads an agent's sentences.
//!
//! These texts cannot change any more, and today's agents have the facts in their JSON.

use neighsteer_contract::{
    First, Text,
    status::{Problem, Status},
    why::Step,
};

/// The problems in the text that `neighsteer status` of release 0.1.0 or before has printed with this exit code.
pub(crate) fn problems_in_text(status: &Status, text: &str, exit_code: u8) -> First<Problem> {
    let lines = text.lines();
    let mut found: Vec<_> = lines
        .filter_map(|line| line.strip_prefix("problem: "))
        .collect();
    if found.is_empty() && exit_code != 0 {
        found.push("`neighsteer status` fails on this node, and its text is not understood");
    }
    let problems = found.into_iter().map(|found| {
        let mut effects = status.incidents.iter().map(|incident| &*incident.effect);
        Problem {
            found: Text::new(found),
            advice: None,
            is_incident: effects.any(|effect| !effect.is_empty() && found.contains(effect)),
        }
    });
    problems.collect()
}

/// Whether `step` is a `wire` check that release 0.1.0-alpha.2 reports as passed although it sent no probe.
/// That release's chart does not permit probes.
pub(crate) fn is_passed_without_probe(step: &Step) -> bool {
    let is_passed = step.outcome.is_none() && step.is_right == Some(true);
    is_passed && *step.part == *"wire" && !step.found.contains(" answers from ")
}
