//! Builds the `status` report: the worst node's health, a row for each node, and any problems.

use std::{cmp::Reverse, collections::BTreeMap};

use neighsteer_contract::{
    health::{Health, Level, WAIT_IGNORES_INCIDENTS},
    status::Status,
};
use serde::{Deserialize, Serialize, de::IgnoredAny};

use super::{
    Coverage, Report, cell, group_by_message, section, short_section, table, without_agent,
};
use crate::text::{Text, short_list};

/// Number of columns shown without `-o wide`.
const DEFAULT_COLUMNS: usize = 7;

/// An agent's status, with further fields that show its health.
#[derive(Deserialize)]
pub(crate) struct StatusAnswer {
    #[serde(flatten)]
    pub(crate) status: Status,
    #[serde(default)]
    suspended: BTreeMap<Text, IgnoredAny>,
    reload_error: Option<Text>,
    /// Agents up to 0.6.0 do not send this.
    health: Option<Health>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct StatusReport {
    pub(crate) nodes: BTreeMap<Text, NodeStatus>,
    /// The selected nodes that have no agent; `None` if the nodes cannot be listed.
    pub(crate) without_agent: Option<Vec<Text>>,
    /// What keeps a rollout from being complete. Only `--wait` fails because of it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) rollout: Vec<Text>,
    /// Whether the exit code shows the agents' own health, as with `--wait`.
    #[serde(skip)]
    pub(crate) judges_only_agents: bool,
}

impl StatusReport {
    /// The nodes whose agent does not work as it was told to, whatever is wrong on the network.
    pub(crate) fn unhealthy_nodes(&self) -> impl Iterator<Item = &Text> {
        self.nodes
            .iter()
            .filter(|(_, node)| !node.is_agent_healthy())
            .map(|(name, _)| name)
    }

    fn level(&self, node: &NodeStatus) -> Level {
        if !self.judges_only_agents {
            node.level()
        } else if node.is_agent_healthy() {
            node.level().min(Level::Warning)
        } else {
            Level::NotOk
        }
    }

    fn worst_first(&self) -> Vec<(&Text, &NodeStatus)> {
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.sort_by_key(|(_, node)| {
            let worst = node
                .health
                .as_ref()
                .and_then(|health| health.items.kept.first());
            (Reverse(self.level(node)), worst.map(|item| item.kind))
        });
        nodes
    }

    /// Returns the first line: the statement of the worst node, unless the rollout or a node that
    /// does not answer is worse.
    fn statement(&self, coverage: &Coverage) -> Option<String> {
        let (name, node) = *self.worst_first().first()?;
        let level = self.level(node);
        let rollout = |level| Some(format!("{level}: the rollout is not complete"));
        if self.judges_only_agents && !self.rollout.is_empty() {
            return rollout(Level::NotOk);
        }
        if level != Level::NotOk && !coverage.unanswered.is_empty() {
            let nodes = short_list(coverage.unanswered.keys());
            return Some(format!("{}: no answer from {nodes}", Level::NotOk));
        }
        if level == Level::Ok && !self.rollout.is_empty() {
            return rollout(Level::Warning);
        }
        let summary = match &node.health {
            Some(health) => health.summary.to_string(),
            None => format!("agent {} on {name} is {}", node.version, node.state),
        };
        let ignored = if level < node.level() {
            WAIT_IGNORES_INCIDENTS
        } else {
            ""
        };
        let alike = self
            .nodes
            .values()
            .filter(|node| self.level(node) == level)
            .count();
        let share = match self.nodes.len() + coverage.unanswered.len() {
            1 => String::new(),
            all => format!(" ({level} on {alike} of {all} nodes)"),
        };
        Some(format!("{level}: {summary}{ignored}{share}"))
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct NodeStatus {
    version: Text,
    /// The OVN version, if the agent reports it.
    ovn_version: Option<Text>,
    mode: Text,
    networks: usize,
    state: &'static str,
    /// Whether every bridge is as the agent's settings ask.
    #[serde(skip)]
    is_settled: bool,
    /// Why the agent does not do what it was told. Only `--wait` fails because of it.
    #[serde(skip)]
    warning: Option<Text>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<Health>,
    incidents: usize,
    /// Problems on the node, excluding incidents.
    problems: Vec<Text>,
    /// `false` if the agent is too old to include problems in its JSON and its text output was
    /// unavailable.
    are_problems_known: bool,
    bridges: Vec<Text>,
    pod: Text,
    image: Text,
}

impl NodeStatus {
    pub(crate) fn new(answer: StatusAnswer, pod: Text, image: Text) -> Self {
        let state = state(&answer);
        let warning = warning(&answer);
        let status = answer.status;
        let problems = status
            .problems
            .iter()
            .flat_map(|truncated_list| &truncated_list.kept)
            .filter(|problem| !problem.is_incident);
        Self {
            problems: problems
                .map(|problem| Text::new(problem.to_string()))
                .collect(),
            are_problems_known: status.problems.is_some(),
            networks: status.groups.iter().map(|group| group.networks()).sum(),
            state,
            warning,
            is_settled: status.settled
                && !status
                    .steering
                    .iter()
                    .any(|bridge| bridge.waits_for_manager),
            incidents: status.incidents.len(),
            bridges: status
                .groups
                .iter()
                .map(|group| group.bridge.clone())
                .collect(),
            version: status.version,
            ovn_version: status.ovn_version,
            mode: status.mode,
            pod,
            image,
            health: answer.health,
        }
    }

    const fn has_problems(&self) -> bool {
        !self.problems.is_empty() || !self.are_problems_known
    }

    const fn is_agent_healthy(&self) -> bool {
        self.is_settled && self.warning.is_none() && !self.has_problems()
    }

    const fn level(&self) -> Level {
        match &self.health {
            Some(health) => health.level,
            None if self.incidents > 0 || self.has_problems() => Level::NotOk,
            None if self.warning.is_some() => Level::Warning,
            None => Level::Ok,
        }
    }

    fn warnings(&self) -> impl Iterator<Item = &Text> {
        let items = self.health.iter().flat_map(|health| &health.items.kept);
        items
            .filter(|item| item.kind.level() == Level::Warning)
            .map(|item| &item.text)
            .filter(|text| self.warning.as_ref() != Some(*text))
            .chain(&self.warning)
    }
}

fn warning(answer: &StatusAnswer) -> Option<Text> {
    if let Some(error) = &answer.reload_error {
        return Some(Text::new(format!(
            "the last reload was refused, so the earlier settings apply: {error}"
        )));
    }
    (answer.status.groups.is_empty() && answer.status.skipped.0 > 0)
        .then(|| Text::new("all bridges are left out; `neighsteer status` on the node says why"))
}

/// Returns the value of the STATE column.
fn state(
    StatusAnswer {
        status, suspended, ..
    }: &StatusAnswer,
) -> &'static str {
    let bridges = &status.steering;
    if status.paused {
        "paused"
    } else if !suspended.is_empty() {
        "suspended"
    } else if !bridges.is_empty() && bridges.iter().all(|bridge| bridge.standing_down) {
        "steered-by-other"
    } else if !status.steering_gate {
        // Steering is switched off, but the agent may still correct stale MAC bindings ("healing").
        let is_healing = status
            .healing
            .values()
            .any(|bridge| &*bridge.state == "active");
        if is_healing { "healing" } else { "observing" }
    } else if status.groups.is_empty() {
        "idle"
    } else if bridges.iter().any(|bridge| bridge.waits_for_manager) {
        // The bridge's manager, ovnkube-node, has not installed its own flows yet.
        "waiting"
    } else if status.settled {
        "steering"
    } else {
        "converging"
    }
}

impl Report for StatusReport {
    fn lines(&self, coverage: &Coverage, is_wide: bool) -> Vec<String> {
        let header = [
            "NODE",
            "VERSION",
            "OVN",
            "NETWORKS",
            "STATE",
            "INCIDENTS",
            "PROBLEMS",
            "MODE",
            "BRIDGES",
            "POD",
            "IMAGE",
        ];
        let rows = self.worst_first().into_iter().map(|(node, status)| {
            let problems = if status.are_problems_known {
                Some(status.problems.len())
            } else {
                None
            };
            let bridges = short_list(&status.bridges).replace(", ", ",");
            vec![
                node.to_string(),
                status.version.to_string(),
                cell(status.ovn_version.as_ref()),
                status.networks.to_string(),
                status.state.to_owned(),
                status.incidents.to_string(),
                cell(problems),
                status.mode.to_string(),
                if bridges.is_empty() {
                    "-".to_owned()
                } else {
                    bridges
                },
                status.pod.to_string(),
                status.image.to_string(),
            ]
        });
        let columns = if is_wide {
            header.len()
        } else {
            DEFAULT_COLUMNS
        };
        let mut lines: Vec<_> = self.statement(coverage).into_iter().collect();
        lines.extend(table(&header, columns, rows));
        let problems = self
            .nodes
            .iter()
            .flat_map(|(node, status)| status.problems.iter().map(move |problem| (node, problem)));
        lines.extend(section("problems:", group_by_message(problems, is_wide)));
        let rollout = self.rollout.iter().map(Text::to_string);
        lines.extend(short_section("rollout:", rollout, is_wide));
        let warnings = self
            .nodes
            .iter()
            .flat_map(|(node, status)| status.warnings().map(move |text| (node, text)))
            .filter(|(node, text)| {
                coverage
                    .caveats
                    .get(*node)
                    .is_none_or(|caveats| !caveats.contains(*text))
            });
        lines.extend(section("warnings:", group_by_message(warnings, is_wide)));
        if self.nodes.values().any(|status| status.incidents > 0) {
            lines.push("\n`kubectl neighsteer incidents` lists the incidents".to_owned());
        }
        lines.extend(without_agent(self.without_agent.as_deref(), is_wide));
        lines
    }

    fn has_findings(&self) -> bool {
        (self.judges_only_agents && !self.rollout.is_empty())
            || self
                .nodes
                .values()
                .any(|node| self.level(node) == Level::NotOk)
    }
}
