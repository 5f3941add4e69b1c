//! Builds the `why` report, which shows the checks run on the pod's node and whether other nodes
//! see the same failure.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_contract::{
    text::Text,
    why::{self as contract, Outcome, Why},
    words::count,
};
use serde::Serialize;

use super::{Coverage, Report, group_by_message, section};

/// Name of the step that probes the neighbour on the physical network.
const PROBE_STEP: &str = "wire";

/// A check, normalised for display.
#[derive(Debug, Serialize)]
struct Step {
    /// The part of the path that was checked, such as `route`, `binding` or `wire`.
    part: Text,
    outcome: Outcome,
    /// A sentence that describes the result.
    found: Text,
    advice: Option<Text>,
}

impl From<contract::Step> for Step {
    fn from(step: contract::Step) -> Self {
        Self {
            part: step.part,
            outcome: step.outcome.unwrap_or(Outcome::Unknown),
            found: step.found,
            advice: step.advice,
        }
    }
}

/// The result of `neighsteer why` on one node. The verdict is the worst outcome among its checks.
#[derive(Debug, Serialize)]
pub(crate) struct PathDiagnosis {
    /// The network that was checked.
    pub(crate) network: Option<Text>,
    router: Text,
    verdict: Outcome,
    steps: Vec<Step>,
}

impl From<Why> for PathDiagnosis {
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

impl PathDiagnosis {
    /// Returns the first step that determines the verdict. If everything passed, the `wire` (probe)
    /// step is preferred.
    fn deciding_step(&self) -> Option<&Step> {
        let mut candidates = self
            .steps
            .iter()
            .filter(|step| step.outcome == self.verdict);
        if self.verdict == Outcome::Ok
            && let Some(probe) = candidates.clone().find(|step| *step.part == *PROBE_STEP)
        {
            return Some(probe);
        }
        candidates.next()
    }

    /// Describes the verdict and the step that determined it in one line.
    fn summary(&self) -> Text {
        let result = self
            .deciding_step()
            .map_or("nothing was checked", |step| &step.found);
        let network = self.network.as_deref().unwrap_or("default");
        let verdict = outcome_label(self.verdict);
        Text::new(format!("{verdict} from the network {network}: {result}"))
    }

    fn failed_part(&self) -> Option<&str> {
        self.deciding_step()
            .filter(|step| step.outcome == Outcome::Wrong)
            .map(|step| &*step.part)
    }

    /// Returns the worst outcome among the ARP or NS probes.
    fn probe_outcome(&self) -> Outcome {
        let probes = self.steps.iter().filter(|step| *step.part == *PROBE_STEP);
        probes
            .map(|step| step.outcome)
            .max()
            .unwrap_or(Outcome::Unknown)
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct WhyReport {
    pod: Text,
    node: Text,
    address: IpAddr,
    #[serde(flatten)]
    path: PathDiagnosis,
    /// The results on the nodes that were checked for comparison.
    others: BTreeMap<Text, PathDiagnosis>,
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
        path: PathDiagnosis,
        others: BTreeMap<Text, PathDiagnosis>,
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

/// Summarises whether the check that failed on `node` also fails on the other nodes.
fn conclusion(
    node: &Text,
    path: &PathDiagnosis,
    others: &BTreeMap<Text, PathDiagnosis>,
) -> Option<String> {
    // `route` and `incident` can't be compared across nodes. Routes are per network, and other
    // nodes may have checked a different one. Incidents are per node, so they may be unrelated, or
    // absent simply because no pod there is sending traffic.
    let part = path
        .failed_part()
        .filter(|part| !["route", "incident"].contains(part))?;
    let mut passed = 0;
    let mut failed = 0;
    for other in others.values() {
        // Apart from the probe, every check is specific to one network's router.
        let is_same_network = other.network.is_some() && other.network == path.network;
        let outcome = if part == PROBE_STEP {
            other.probe_outcome()
        } else if is_same_network && other.failed_part() == Some(part) {
            Outcome::Wrong
        } else if is_same_network && other.verdict == Outcome::Ok {
            Outcome::Ok
        } else {
            Outcome::Unknown
        };
        match outcome {
            Outcome::Ok => passed += 1,
            Outcome::Wrong => failed += 1,
            Outcome::Note | Outcome::Unknown => {}
        }
    }
    let compared_nodes = count(passed + failed, "other node");
    let passes = format!("the check passes on {passed} of {compared_nodes}");
    let also_fails = format!("the check also fails on {failed} of {compared_nodes}");
    Some(match (passed, failed) {
        (0, 0) => return None,
        (_, 0) if part == PROBE_STEP => {
            format!(
                "{passes}: look at {node}, its cable and its switch port, and at the MAC that it has for the address"
            )
        }
        (_, 0) => format!("{passes}: of the checked nodes, only {node} is affected"),
        (0, _) => format!("{also_fails}: the fault is not limited to {node}"),
        _ => format!("{also_fails}: look at what those nodes have in common with {node}"),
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
        let network_clause = self
            .path
            .network
            .as_ref()
            .map(|network| format!(", network {network},"))
            .unwrap_or_default();
        let mut lines = vec![format!(
            "from the pod {pod} on {node}{network_clause} to {address}"
        )];
        for step in &self.path.steps {
            lines.push(format!(
                "{:<9}{:<12}{}",
                outcome_label(step.outcome),
                step.part,
                step.found
            ));
            if let Some(advice) = &step.advice {
                // Indent past the outcome and part columns.
                lines.push(format!("{:<21}to do: {advice}", ""));
            }
        }
        match self.path.verdict {
            Outcome::Ok => {
                lines.push("no check failed; the path beyond a next hop is not checked".to_owned())
            }
            Outcome::Unknown => lines.push(format!(
                "no check failed, but it is unknown whether {address} is reachable"
            )),
            Outcome::Note | Outcome::Wrong => {}
        }

        let others: Vec<_> = self
            .others
            .iter()
            .map(|(node, path)| (node, path.summary()))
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
        let is_skipped_probe = |step: &Step| self.is_passive && *step.part == *PROBE_STEP;
        let mut unknown_steps = self
            .path
            .steps
            .iter()
            .filter(|step| step.outcome == Outcome::Unknown);
        if self.has_findings() {
            1
        } else if self.path.steps.is_empty() || unknown_steps.any(|step| !is_skipped_probe(step)) {
            // The result is inconclusive.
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
        let failed_at = |part: &str| PathDiagnosis {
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
