//! `why`: the checks on the pod's node, and whether they fail on other nodes too.

use std::{collections::BTreeMap, net::IpAddr};

use serde::Serialize;

use super::{Coverage, Report, grouped, section};
use crate::{
    answers::{self, Why},
    text::{Text, count},
};

/// How a check came out, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Outcome {
    Note,
    Ok,
    Unknown,
    Wrong,
}

#[derive(Debug, Serialize)]
struct Step {
    part: Text,
    outcome: Outcome,
    found: Text,
    advice: Option<Text>,
}

impl From<answers::Step> for Step {
    fn from(step: answers::Step) -> Self {
        let outcome = match (step.outcome.as_deref(), step.is_right) {
            (Some("note"), _) => Outcome::Note,
            // Release a98ed01 passes this check without a probe, and its chart does not allow one.
            (None, Some(true))
                if *step.part == *"wire" && !step.found.contains(" answers from ") =>
            {
                Outcome::Unknown
            }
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

/// The checks of one node.
#[derive(Debug, Serialize)]
pub(crate) struct Path {
    /// `None` if the agent is too old to name it.
    pub(crate) network: Option<Text>,
    router: Text,
    verdict: Outcome,
    steps: Vec<Step>,
}

impl From<Why> for Path {
    fn from(why: Why) -> Self {
        let steps = Vec::from_iter(why.steps.0.into_iter().map(Step::from));
        let verdict = steps.iter().map(|it| it.outcome.max(Outcome::Ok)).max();
        Self {
            network: why.network,
            router: why.router,
            verdict: verdict.unwrap_or(Outcome::Unknown),
            steps,
        }
    }
}

impl Path {
    /// The step that explains the verdict; if all passed, the reply to the probe.
    fn decisive(&self) -> Option<&Step> {
        let steps = self.steps.iter().filter(|it| it.outcome == self.verdict);
        steps.min_by_key(|it| self.verdict == Outcome::Ok && *it.part != *"wire")
    }

    fn failed_part(&self) -> Option<&str> {
        let step = self.decisive().filter(|it| it.outcome == Outcome::Wrong);
        step.map(|it| &*it.part)
    }

    /// Whether a neighbour replied to this node's probe; `None` if there was no probe.
    fn is_answered(&self) -> Option<bool> {
        let wires = self.steps.iter().filter(|it| *it.part == *"wire");
        match wires.map(|it| it.outcome).max()? {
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
    /// Whether the fault is this node's alone; `None` if the other nodes show nothing about it.
    conclusion: Option<String>,
    #[serde(skip)]
    is_passive: bool,
}

impl WhyReport {
    pub(crate) fn new(
        args: &crate::args::Why,
        (pod, node): (Text, Text),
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
    // A route is the network's, and the others may have checked another network.
    let part = path.failed_part().filter(|it| *it != "route")?;
    let (mut passed, mut failed) = (0, 0);
    for other in others.values() {
        let is_passed = match part {
            "wire" => other.is_answered(),
            // All other checks are about one network's router.
            _ if other.network.is_none() || other.network != path.network => None,
            _ if other.failed_part() == Some(part) => Some(false),
            _ => (other.verdict == Outcome::Ok).then_some(true),
        };
        passed += usize::from(is_passed == Some(true));
        failed += usize::from(is_passed == Some(false));
    }
    let all = count(passed + failed, "other node");
    Some(match (passed, failed) {
        (0, 0) => return None,
        (_, 0) if part == "wire" => format!(
            "the check passes on {passed} of {all}: look at {node}, its cable and its switch port"
        ),
        (_, 0) => format!("the check passes on {passed} of {all}: look at {node}"),
        (0, _) => {
            format!("the check also fails on {failed} of {all}: the fault is not on {node} alone")
        }
        _ => format!(
            "the check also fails on {failed} of {all}: look at what these have in common with {node}"
        ),
    })
}

const fn mark(outcome: Outcome) -> &'static str {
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
        let network = self.path.network.as_ref();
        let network = network
            .map(|it| format!(", network {it},"))
            .unwrap_or_default();
        let mut lines = vec![format!(
            "from the pod {pod} on {node}{network} to {address}"
        )];
        for it in &self.path.steps {
            lines.push(format!(
                "{:<9}{:<12}{}",
                mark(it.outcome),
                it.part,
                it.found
            ));
            let advice = it.advice.iter();
            lines.extend(advice.map(|it| format!("{:<21}to do: {it}", "")));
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
        let others = self.others.iter().map(|(node, it)| {
            let found = it.decisive().map_or("nothing was checked", |it| &it.found);
            let network = it.network.as_deref().unwrap_or("default");
            let text = format!("{} from the network {network}: {found}", mark(it.verdict));
            (node, Text::new(text))
        });
        let others = Vec::from_iter(others);
        let others = grouped(others.iter().map(|it| (it.0, &it.1)), is_wide);
        lines.extend(section("other nodes:", others));
        lines.extend(self.conclusion.clone());
        lines
    }

    fn has_findings(&self) -> bool {
        self.path.verdict == Outcome::Wrong
    }

    /// As `neighsteer why`: only the pod's node counts.
    fn exit_code(&self, _: &Coverage) -> u8 {
        let is_declined = |it: &Step| self.is_passive && *it.part == *"wire";
        let mut unknown = (self.path.steps.iter()).filter(|it| it.outcome == Outcome::Unknown);
        match self.has_findings() {
            true => 1,
            false if self.path.steps.is_empty() || unknown.any(|it| !is_declined(it)) => 2,
            false => 0,
        }
    }
}
