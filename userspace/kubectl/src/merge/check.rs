//! Builds the `check` report for a live cluster, showing which nodes need steering and any problems
//! that would prevent it.

use std::collections::BTreeMap;

use neighsteer_contract::{
    audit::Audit,
    doctor::{Check, Verdict},
    dry_run::DryRun,
    lists::Count,
    need::{Answer, Need},
    resubmits::{Limit, RESUBMIT_LIMIT},
    text::Text,
    words::count,
};
use serde::Serialize;

use super::{
    Coverage, Report, cell, group_by_message, short_section, table,
    verdicts::{self, COLUMNS},
    without_agent,
};
use crate::node_health::StatusAnswer;

/// Per-node cap, applied separately to errors and warnings.
const MAX_FINDINGS: usize = 50;

#[derive(Debug, Default, Serialize)]
pub(crate) struct CheckReport {
    pub(crate) nodes: BTreeMap<Text, NodeCheck>,
    /// The selected nodes that have no agent; `None` if the nodes cannot be listed.
    pub(crate) without_agent: Option<Vec<Text>>,
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct NodeCheck {
    bridges: Vec<Bridge>,
    /// Flow changes and row writes that steering would make, or `None` if there was no dry run.
    writes: Option<Writes>,
    errors: Vec<Text>,
    warnings: Vec<Text>,
    /// Entries in `warnings` that just repeat the verdict.
    #[serde(skip)]
    verdict_warnings: Vec<Text>,
}

#[derive(Debug, Serialize)]
struct Writes {
    flows: usize,
    rows: usize,
}

#[derive(Debug, Serialize)]
struct Bridge {
    bridge: Text,
    networks: Option<usize>,
    /// Resubmit count for the most expensive frame, or `None` if no frame was traced.
    resubmits: Option<u32>,
    /// How close the bridge is to the resubmit limit.
    limit: Limit,
    /// Number of networks that can be added before hitting the resubmit limit. `None` if unknown or
    /// if the bridge is steered.
    #[serde(rename = "room")]
    spare_networks: Option<usize>,
    /// The overall verdict.
    need: Option<Need>,
}

impl Bridge {
    fn new(audit: &Audit, networks: Option<usize>) -> Self {
        let verdict = audit.verdict.as_ref();
        // Each traced frame reports its resubmit count as `lookups`.
        let traced = audit.lookups.iter().map(|frame| frame.lookups).max();
        let judged = verdict.and_then(|verdict| verdict.resubmits?.try_into().ok());
        Self {
            bridge: audit.bridge.clone(),
            networks,
            resubmits: traced.max(judged),
            limit: verdict.map_or(Limit::Unknown, |verdict| verdict.limit),
            spare_networks: verdict.and_then(|verdict| verdict.spare_networks),
            need: verdict.and_then(|verdict| verdict.need.clone()),
        }
    }

    /// Returns whether the bridge needs steering.
    fn steering_verdict(&self) -> Option<Answer> {
        self.need.as_ref().map(|need| need.answer)
    }
}

impl NodeCheck {
    pub(crate) fn add_error(&mut self, text: impl AsRef<str>) {
        if self.errors.len() < MAX_FINDINGS {
            self.errors.push(Text::new(text));
        }
    }

    fn add_warning(&mut self, text: impl AsRef<str>) {
        if self.warnings.len() < MAX_FINDINGS {
            self.warnings.push(Text::new(text));
        }
    }

    /// Adds the agent's findings, as a bundle has them, and what else `doctor` has found.
    pub(crate) fn add_findings(&mut self, doctor: &[Check], answer: Option<StatusAnswer>) {
        let has_status = answer.is_some();
        let findings = answer.map(StatusAnswer::into_findings).unwrap_or_default();
        let is_repeated = |check: &&Check| {
            // An incident's numbers change, so its text may differ between the two commands.
            let is_from_agent = &*check.check == "agent" && check.verdict == Verdict::Warning;
            (has_status && is_from_agent)
                || findings.iter().any(|finding| {
                    finding.item.is_same_as(&check.found)
                        && (finding.is_error || check.verdict != Verdict::Error)
                })
        };
        for finding in &findings {
            if finding.is_error {
                self.add_error(&*finding.message());
            } else {
                self.add_warning(&*finding.message());
            }
        }
        for check in doctor.iter().filter(|check| !is_repeated(check)) {
            match check.verdict {
                Verdict::Error => self.add_error(format!("doctor: {check}")),
                Verdict::Warning => {
                    let text = format!("doctor: {check}");
                    let name = &check.check;
                    let repeats_verdict =
                        name.starts_with("verdict on ") || name.starts_with("resubmits on ");
                    if repeats_verdict {
                        self.verdict_warnings.push(Text::new(&text));
                    }
                    self.add_warning(text);
                }
                Verdict::Ok => {}
            }
        }
    }

    /// `networks` has the number of networks on each bridge.
    pub(crate) fn add_audit(&mut self, audits: &[Audit], networks: &BTreeMap<Text, usize>) {
        let bridge = |audit: &Audit| Bridge::new(audit, networks.get(&audit.bridge).copied());
        self.bridges.extend(audits.iter().map(bridge));
    }

    pub(crate) fn add_dry_run(&mut self, run: &DryRun) {
        let flows = run.bridges.iter().map(|bridge| {
            let Count(added) = bridge.add_flows;
            let Count(deleted) = bridge.delete_flows;
            added.saturating_add(deleted)
        });
        let Count(binding_rows) = run.bindings;
        let Count(static_rows) = run
            .nodes
            .as_ref()
            .map_or(Count(0), |nodes| nodes.static_rows);
        self.writes = Some(Writes {
            flows: flows.fold(0, usize::saturating_add),
            rows: binding_rows.saturating_add(static_rows),
        });

        let mut warn = |text: &str| self.add_warning(format!("dry run: {text}"));
        if run.paused {
            warn("the agent is paused, and will not steer until you run `neighsteer resume`");
        }
        for bridge in run.bridges.iter() {
            let mut warn_for_bridge =
                |text: &str| warn(&format!("bridge {}: {text}", bridge.bridge));
            if bridge.standing_down {
                warn_for_bridge("another program steers it, so the agent would leave it alone");
            }
            if bridge.waits_for_manager {
                warn_for_bridge("the agent would wait for the flows of ovnkube-node");
            }
            if bridge.neighbours_left_out > 0 {
                let neighbours = count(bridge.neighbours_left_out, "neighbour");
                warn_for_bridge(&format!(
                    "{neighbours} would not be mirrored: see --mirror-neighbours"
                ));
            }
        }
        let Count(skipped_count) = run.left_out;
        if skipped_count > 0 {
            let objects = count(skipped_count, "object");
            warn(&format!(
                "{objects} would be left out: see `neighsteer topology`"
            ));
        }
        for warning in run.nodes.iter().flat_map(|nodes| &nodes.warnings.kept) {
            warn(warning);
        }
    }

    /// Returns the warnings not already covered by the table and verdicts.
    fn other_warnings(&self) -> impl Iterator<Item = &Text> {
        let has_verdict = self
            .bridges
            .iter()
            .any(|bridge| matches!(bridge.steering_verdict(), Some(Answer::Yes | Answer::Soon)));
        let repeats_verdict =
            move |warning: &Text| has_verdict && self.verdict_warnings.contains(warning);
        self.warnings
            .iter()
            .filter(move |warning| !repeats_verdict(warning))
    }

    fn has_bridge_with_limit(&self, limit: Limit) -> bool {
        self.bridges.iter().any(|bridge| bridge.limit == limit)
    }

    fn row(&self, node: &Text, bridge: Option<&Bridge>) -> Vec<String> {
        let need = bridge.and_then(|bridge| bridge.need.as_ref());
        let resubmits = bridge.and_then(|bridge| match bridge.limit {
            Limit::Over => Some(RESUBMIT_LIMIT.into()),
            _ => bridge.resubmits?.try_into().ok(),
        });
        let writes = self.writes.as_ref();
        vec![
            node.to_string(),
            cell(bridge.map(|bridge| &bridge.bridge)),
            cell(bridge.and_then(|bridge| bridge.networks)),
            cell(need.map(verdicts::recommendation_cell)),
            cell(need.and_then(|need| need.addresses_at_once)),
            verdicts::resubmits_cell(resubmits),
            cell(need.and_then(|need| need.spare_networks)),
            self.errors.len().to_string(),
            self.other_warnings().count().to_string(),
            cell(writes.map(|writes| writes.flows)),
            cell(writes.map(|writes| writes.rows)),
        ]
    }
}

impl CheckReport {
    /// Formats the summary line showing how many nodes need steering.
    fn summary_line(&self, total: usize) -> String {
        let count_nodes = |answer| {
            let has_answer = |check: &&NodeCheck| {
                check
                    .bridges
                    .iter()
                    .any(|bridge| bridge.steering_verdict() == Some(answer))
            };
            self.nodes.values().filter(has_answer).count()
        };
        verdicts::summary(count_nodes(Answer::Yes), count_nodes(Answer::Soon), total)
    }
}

impl Report for CheckReport {
    fn lines(&self, coverage: &Coverage, is_wide: bool) -> Vec<String> {
        let header = [&COLUMNS[..], &["FLOWS", "ROWS"]].concat();
        let mut rows = Vec::new();
        for (node, check) in &self.nodes {
            if check.bridges.is_empty() {
                rows.push(check.row(node, None));
            }
            for bridge in &check.bridges {
                rows.push(check.row(node, Some(bridge)));
            }
        }
        let mut lines = table(&header, header.len(), rows.into_iter());
        lines.push(verdicts::LEGEND.to_owned());

        let count_nodes = |limit| {
            self.nodes
                .values()
                .filter(|check| check.has_bridge_with_limit(limit))
                .count()
        };
        let over_limit = count_nodes(Limit::Over);
        let near_limit = count_nodes(Limit::Near);
        let total = coverage.answered;
        lines.push(format!("\n{}", self.summary_line(total)));
        lines.push(format!(
            "{} over the limit of 4,096 resubmits, and {near_limit} {} near it",
            verdicts::share(over_limit, total, ["is", "are"]),
            if near_limit == 1 { "is" } else { "are" }
        ));
        let bridges = self.nodes.iter().flat_map(|(node, check)| {
            check
                .bridges
                .iter()
                .filter_map(move |bridge| Some((node, &bridge.bridge, bridge.need.as_ref()?)))
        });
        lines.extend(verdicts::lines(bridges, is_wide));

        let errors = self
            .nodes
            .iter()
            .flat_map(|(node, check)| check.errors.iter().map(move |error| (node, error)));
        lines.extend(short_section(
            "errors:",
            group_by_message(errors, is_wide),
            is_wide,
        ));
        let warnings = self
            .nodes
            .iter()
            .flat_map(|(node, check)| check.other_warnings().map(move |warning| (node, warning)));
        lines.extend(short_section(
            "warnings:",
            group_by_message(warnings, is_wide),
            is_wide,
        ));
        lines.extend(without_agent(self.without_agent.as_deref(), is_wide));
        lines
    }

    fn has_findings(&self) -> bool {
        self.nodes.values().any(|check| {
            check.has_bridge_with_limit(Limit::Over)
                || check.has_bridge_with_limit(Limit::Near)
                || !check.errors.is_empty()
        })
    }
}
