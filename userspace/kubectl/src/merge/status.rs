//! `status`: a line for each node.

use std::collections::BTreeMap;

use serde::Serialize;

use super::{Coverage, Report, cell, grouped, section, table, without_agent};
use crate::{
    answers::Status,
    text::{Text, names},
};

/// The most problems that are kept of a node.
const MAX_PROBLEMS: usize = 50;

#[derive(Debug, Default, Serialize)]
pub(crate) struct StatusReport {
    pub(crate) nodes: BTreeMap<Text, NodeStatus>,
    /// `None` if the nodes cannot be listed.
    pub(crate) without_agent: Option<Vec<Text>>,
}

#[derive(Debug, Serialize)]
pub(crate) struct NodeStatus {
    version: Text,
    /// `None` if the agent is too old to report it.
    ovn_version: Option<Text>,
    mode: Text,
    networks: usize,
    state: &'static str,
    incidents: usize,
    /// Without the incidents.
    problems: Vec<Text>,
    bridges: Vec<Text>,
    pod: Text,
    image: Text,
}

impl NodeStatus {
    /// `text` is the output of `neighsteer status`. Only that lists the problems, as this release of the agent defines them.
    pub(crate) fn new(status: Status, text: &str, pod: Text, image: Text) -> Self {
        let problems = text.lines().filter_map(|it| it.strip_prefix("problem: "));
        let problems = problems.map(Text::new).filter(|problem| {
            let mut incidents = status.incidents.iter();
            !incidents.any(|it| !it.effect.is_empty() && problem.contains(&*it.effect))
        });
        Self {
            problems: problems.take(MAX_PROBLEMS).collect(),
            networks: status.groups.iter().map(|it| it.networks()).sum(),
            state: state(&status),
            incidents: status.incidents.len(),
            bridges: status.groups.iter().map(|it| it.bridge.clone()).collect(),
            version: status.version,
            ovn_version: status.ovn_version,
            mode: status.mode,
            pod,
            image,
        }
    }
}

fn state(status: &Status) -> &'static str {
    let bridges = &status.steering;
    if status.paused {
        "paused"
    } else if !bridges.is_empty() && bridges.iter().all(|it| it.standing_down) {
        "steered-by-other"
    } else if !status.steering_gate {
        "observing"
    } else if status.groups.is_empty() {
        "idle"
    } else if bridges.iter().any(|it| it.waits_for_manager) {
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
        let rows = self.nodes.iter().map(|(node, it)| {
            vec![
                node.to_string(),
                it.version.to_string(),
                cell(it.ovn_version.as_ref()),
                it.networks.to_string(),
                it.state.to_owned(),
                it.incidents.to_string(),
                it.problems.len().to_string(),
                it.mode.to_string(),
                cell(
                    Some(names(&it.bridges, false).replace(", ", ",")).filter(|it| !it.is_empty()),
                ),
                it.pod.to_string(),
                it.image.to_string(),
            ]
        });
        let mut lines = table(&header, if is_wide { header.len() } else { 7 }, rows);
        let nodes = self.nodes.iter();
        let problems = nodes.flat_map(|(node, it)| it.problems.iter().map(move |it| (node, it)));
        lines.extend(section("problems:", grouped(problems, is_wide)));
        if self.nodes.values().any(|it| it.incidents > 0) {
            lines.push("\n`kubectl neighsteer incidents` lists the incidents".to_owned());
        }
        lines.extend(without_agent(self.without_agent.as_deref(), is_wide));
        lines
    }

    fn has_findings(&self) -> bool {
        let mut nodes = self.nodes.values();
        nodes.any(|it| it.incidents > 0 || !it.problems.is_empty())
    }
}
