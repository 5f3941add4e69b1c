//! Builds the `status` report: the worst node's health, a row for each node, and any problems.

use std::{cmp::Reverse, collections::BTreeMap};

use neighsteer_contract::{
    health::{Health, Level, WAIT_IGNORES_INCIDENTS},
    text::Text,
    words::names as short_list,
};
use serde::Serialize;

use super::{
    Coverage, Report, cell, group_by_message, section, short_section, table, without_agent,
};
use crate::node_health::{NOT_CONVERGED, StatusAnswer, describe};

/// Number of columns shown without `-o wide`.
const DEFAULT_COLUMNS: usize = 7;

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
            .filter(|(_, node)| node.obstacle.is_some())
            .map(|(name, _)| name)
    }

    fn level(&self, node: &NodeStatus) -> Level {
        if !self.judges_only_agents {
            node.health.level
        } else if node.obstacle.is_none() {
            node.health.level.min(Level::Warning)
        } else {
            Level::NotOk
        }
    }

    fn worst_first(&self) -> Vec<(&Text, &NodeStatus)> {
        let mut nodes: Vec<_> = self.nodes.iter().collect();
        nodes.sort_by_key(|(_, node)| {
            let worst = node.health.items.kept.first();
            (Reverse(self.level(node)), worst.map(|item| item.kind))
        });
        nodes
    }

    /// Returns the first line: the statement of the worst node, unless the rollout or a node that
    /// does not answer is worse.
    fn statement(&self, coverage: &Coverage) -> Option<String> {
        let (name, node) = *self.worst_first().first()?;
        let level = self.level(node);
        let unfinished = self.rollout.first();
        let rollout = |level| {
            Some(format!(
                "{level}: the rollout is not complete: {}",
                unfinished?
            ))
        };
        if self.judges_only_agents && unfinished.is_some() {
            return rollout(Level::NotOk);
        }
        if level != Level::NotOk && !coverage.unanswered.is_empty() {
            let nodes = short_list(coverage.unanswered.keys());
            return Some(format!("{}: no answer from {nodes}", Level::NotOk));
        }
        if level == Level::Ok && unfinished.is_some() {
            return rollout(Level::Warning);
        }
        let obstacle = node.obstacle.as_ref().filter(|_| self.judges_only_agents);
        let headline = obstacle.unwrap_or_else(|| node.health.headline());
        let ignored = if level < node.health.level {
            WAIT_IGNORES_INCIDENTS
        } else {
            ""
        };
        let alike = self
            .nodes
            .values()
            .filter(|node| self.level(node) == level)
            .count();
        // The summary of a healthy node has its name.
        let place = match (level, self.nodes.len() + coverage.unanswered.len()) {
            (Level::Ok, 1) => String::new(),
            (Level::Ok, all) => format!(" ({level} on {alike} of {all} nodes)"),
            (_, 1) => format!(" (on {name})"),
            (_, all) => format!(" (on {name}; {level} on {alike} of {all} nodes)"),
        };
        Some(format!("{level}: {headline}{place}{ignored}"))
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
    /// Why the agent does not work as it was told to, which makes `--wait` fail.
    #[serde(skip)]
    obstacle: Option<Text>,
    health: Health,
    incidents: usize,
    /// Problems on the node, excluding incidents.
    problems: Vec<Text>,
    /// `false` for a bundle of 0.1.0, which shows only the main problems.
    are_problems_known: bool,
    bridges: Vec<Text>,
    pod: Text,
    image: Text,
}

impl NodeStatus {
    pub(crate) fn new(name: &Text, answer: StatusAnswer, pod: Text, image: Text) -> Self {
        let state = state(&answer);
        let status = &answer.status;
        let version = status.version.clone();
        let ovn_version = status.ovn_version.clone();
        let mode = status.mode.clone();
        let networks = status.groups.iter().map(|group| group.networks()).sum();
        let bridges = status.groups.iter().map(|it| it.bridge.clone()).collect();
        let incidents = status.incidents.len();
        let are_problems_known = status.problems.is_some();
        let is_settled = status.settled && !status.steering.iter().any(|it| it.waits_for_manager);
        // `problems` is complete even if so many incidents are open that `health` is truncated.
        let problems = answer.problems();
        let obstacle = answer
            .unapplied_settings()
            .or_else(|| problems.first().map(|problem| problem.text.clone()))
            .or_else(|| (!is_settled).then(|| Text::new(NOT_CONVERGED)));

        let summary = Text::new(format!("agent {version} on {name} is {state}"));
        let health = answer.into_health(summary);
        Self {
            version,
            ovn_version,
            mode,
            networks,
            state,
            obstacle,
            health,
            incidents,
            problems: problems.iter().map(describe).collect(),
            are_problems_known,
            bridges,
            pod,
            image,
        }
    }

    fn warnings(&self) -> impl Iterator<Item = &Text> {
        let items = self.health.items.kept.iter();
        items
            .filter(|item| item.kind.level() == Level::Warning)
            .map(|item| &item.text)
    }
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
            let bridges = short_list(&status.bridges).replace(", ", ",");
            vec![
                node.to_string(),
                status.version.to_string(),
                cell(status.ovn_version.as_ref()),
                status.networks.to_string(),
                status.state.to_owned(),
                status.incidents.to_string(),
                status.problems.len().to_string(),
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
