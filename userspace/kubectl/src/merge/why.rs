//! Builds the `why` report, which shows the checks run on the pod's node and whether other nodes
//! see the same failure.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_contract::why::{self as contract, Outcome, Why};
use serde::Serialize;

use super::{Coverage, Report, group_by_message, section};
use crate::{
    older_agents::is_passed_without_probe,
    text::{Text, count},
};

/// A check, normalised for display. The outcome is inferred if the agent is too old to report one.
#[derive(Debug, Serialize)]
struct Step {
    part: Text,
    outcome: Outcome,
    found: Text,
    advice: Option<Text>,
}

impl From<contract::Step> for Step {
    fn from(step: contract::Step) -> Self {
        let outcome = match (step.outcome, step.is_right) {
            (Some(outcome), _) => outcome,
            _ if is_passed_without_probe(&step) => Outcome::Unknown,
            (_, Some(true)) => Outcome::Ok,
            (_, Some(false)) => Outcome::Wrong,
            (_, None) => Outcome::Unknown,
        };
        Self {
            part: step.part,
            outcome,
            found: step.found,
            advice: step.advice,
        }
    }
}

/// The result of `neighsteer why` on one node. The verdict is the worst outcome among its checks.
#[derive(Debug, Serialize)]
pub(crate) struct Path {
    /// The network that was checked. Not reported by older agents.
    pub(crate) network: Option<Text>,
    router: Text,
    verdict: Outcome,
    steps: Vec<Step>,
}

impl From<Why> for Path {
    fn from(why: Why) -> Self {
        let steps: Vec<_> = why.steps.0.into_iter().map(Step::from).collect();
        // Outcomes are ordered by severity. A note is treated as a pass.
        let verdict = steps.iter().map(|step| step.outcome.max(Outcome::Ok)).max();
        Self {
            network: why.network,
            router: why.router,
            verdict: verdict.unwrap_or(Outcome::Unknown),
            steps,
        }
    }
}

impl Path {
    /// Returns the first step that determines the verdict. If everything passed, the `wire` (probe)
    /// step is preferred.
    fn deciding_step(&self) -> Option<&Step> {
        let mut candidates = self
            .steps
            .iter()
            .filter(|step| step.outcome == self.verdict);
        if self.verdict == Outcome::Ok
            && let Some(probe) = candidates.clone().find(|step| *step.part == *"wire")
        {
            return Some(probe);
        }
        candidates.next()
    }

    fn failed_part(&self) -> Option<&str> {
        self.deciding_step()
            .filter(|step| step.outcome == Outcome::Wrong)
            .map(|step| &*step.part)
    }

    /// Returns whether the `wire` steps (ARP or NS probes) all passed, or `None` if that is
    /// unknown.
    fn probes_passed(&self) -> Option<bool> {
        let wires = self.steps.iter().filter(|step| *step.part == *"wire");
        match wires.map(|step| step.outcome).max()? {
            Outcome::Ok => Some(true),
            Outcome::Wrong => Some(false),
            Outcome::Note | Outcome::Unknown => None,
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct WhyReport {
    pod: Text,
    node: Text,
    address: IpAddr,
    #[serde(flatten)]
    path: Path,
    others: BTreeMap<Text, Path>,
    /// Summarises whether the failing check also fails on other nodes. `None` if nothing failed,
    /// the failure is in `route` or `incident`, or no other node has a comparable result.
    conclusion: Option<String>,
    #[serde(skip)]
    is_passive: bool,
}

impl WhyReport {
    pub(crate) fn new(
        args: &crate::args::Why,
        pod: Text,
        node: Text,
        path: Path,
        others: BTreeMap<Text, Path>,
    ) -> Self {
        Self {
            conclusion: conclusion(&node, &path, &others),
            pod,
            node,
            address: args.address,
            path,
            others,
            is_passive: args.passive,
        }
    }
}

fn conclusion(node: &Text, path: &Path, others: &BTreeMap<Text, Path>) -> Option<String> {
    // These two can't be compared across nodes. Routes are per network, and other nodes may have
    // checked a different one. Incidents are per node, so they may be unrelated, or absent simply
    // because no pod there is sending traffic.
    let part = path
        .failed_part()
        .filter(|part| !["route", "incident"].contains(part))?;
    let mut passed = 0;
    let mut failed = 0;
    for other in others.values() {
        let is_passed = match part {
            "wire" => other.probes_passed(),
            // The remaining checks are specific to one network's router.
            _ if other.network.is_none() || other.network != path.network => None,
            _ if other.failed_part() == Some(part) => Some(false),
            _ if other.verdict == Outcome::Ok => Some(true),
            _ => None,
        };
        match is_passed {
            Some(true) => passed += 1,
            Some(false) => failed += 1,
            None => {}
        }
    }
    let all = count(passed + failed, "other node");
    Some(match (passed, failed) {
        (0, 0) => return None,
        (_, 0) if part == "wire" => format!(
            "the check passes on {passed} of {all}: look at {node}, its cable and its switch port"
        ),
        (_, 0) => format!(
            "the check passes on {passed} of {all}: of the checked nodes, only {node} is affected"
        ),
        (0, _) => {
            format!("the check also fails on {failed} of {all}: the fault is not on {node} alone")
        }
        _ => format!(
            "the check also fails on {failed} of {all}: look at what these have in common with {node}"
        ),
    })
}

const fn outcome_label(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Note => "note",
        Outcome::Ok => "ok",
        Outcome::Unknown => "unknown",
        Outcome::Wrong => "WRONG",
    }
}

impl Report for WhyReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let Self {
            pod, node, address, ..
        } = self;
        let network = self
            .path
            .network
            .as_ref()
            .map(|network| format!(", network {network},"))
            .unwrap_or_default();
        let mut lines = vec![format!(
            "from the pod {pod} on {node}{network} to {address}"
        )];
        for step in &self.path.steps {
            lines.push(format!(
                "{:<9}{:<12}{}",
                outcome_label(step.outcome),
                step.part,
                step.found
            ));
            let advice = step.advice.iter();
            lines.extend(advice.map(|advice| format!("{:<21}to do: {advice}", "")));
        }
        match self.path.verdict {
            Outcome::Ok => {
                lines.push("no check failed; the path beyond a next hop is not checked".to_owned())
            }
            Outcome::Unknown => lines.push(format!(
                "no check failed, but whether {address} is reached is unknown"
            )),
            Outcome::Note | Outcome::Wrong => {}
        }

        let others: Vec<_> = self
            .others
            .iter()
            .map(|(node, path)| {
                let found = path
                    .deciding_step()
                    .map_or("nothing was checked", |step| &step.found);
                let network = path.network.as_deref().unwrap_or("default");
                let text = format!(
                    "{} from the network {network}: {found}",
                    outcome_label(path.verdict)
                );
                (node, Text::new(text))
            })
            .collect();
        let others = group_by_message(others.iter().map(|(node, text)| (*node, text)), is_wide);
        lines.extend(section("other nodes:", others));
        lines.extend(self.conclusion.clone());
        lines
    }

    fn has_findings(&self) -> bool {
        self.path.verdict == Outcome::Wrong
    }

    /// Matches the exit code of `neighsteer why` on the pod's node. Other nodes don't affect it.
    fn exit_code(&self, _: &Coverage) -> u8 {
        let is_skipped_probe = |step: &Step| self.is_passive && *step.part == *"wire";
        let mut unknown = self
            .path
            .steps
            .iter()
            .filter(|step| step.outcome == Outcome::Unknown);
        if self.has_findings() {
            1
        } else if self.path.steps.is_empty() || unknown.any(|step| !is_skipped_probe(step)) {
            2
        } else {
            0
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incident_failures_are_not_compared_across_nodes() {
        let failed_at = |part: &str| Path {
            network: Some(Text::new("blue")),
            router: Text::new("GR_blue"),
            verdict: Outcome::Wrong,
            steps: vec![Step {
                part: Text::new(part),
                outcome: Outcome::Wrong,
                found: Text::new("-"),
                advice: None,
            }],
        };
        for (part, is_compared) in [("binding", true), ("incident", false)] {
            let others = [(Text::new("worker-2"), failed_at(part))].into();
            let conclusion = conclusion(&Text::new("worker-1"), &failed_at(part), &others);
            assert_eq!(conclusion.is_some(), is_compared, "{conclusion:?}");
        }
    }
}
