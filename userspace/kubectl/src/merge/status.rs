//! Builds the `status` report: a table with one row per node, followed by any problems.

use std::collections::BTreeMap;

use neighsteer_contract::status::Status;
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
            .filter(|(_, node)| {
                !node.is_settled
                    || node.warning.is_some()
                    || !node.problems.is_empty()
                    || !node.are_problems_known
            })
            .map(|(name, _)| name)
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
        }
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
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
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
        let rows = self.nodes.iter().map(|(node, status)| {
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
        let mut lines = table(&header, columns, rows);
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
            .filter_map(|(node, status)| Some((node, status.warning.as_ref()?)));
        lines.extend(section("warnings:", group_by_message(warnings, is_wide)));
        if self.nodes.values().any(|status| status.incidents > 0) {
            lines.push("\n`kubectl neighsteer incidents` lists the incidents".to_owned());
        }
        lines.extend(without_agent(self.without_agent.as_deref(), is_wide));
        lines
    }

    fn has_findings(&self) -> bool {
        if self.judges_only_agents {
            return !self.rollout.is_empty() || self.unhealthy_nodes().next().is_some();
        }
        self.nodes
            .values()
            .any(|node| node.incidents > 0 || !node.problems.is_empty() || !node.are_problems_known)
    }
}
