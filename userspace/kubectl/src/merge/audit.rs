//! Builds the `audit` report, which lists each bridge and groups identical findings across nodes.

use std::collections::BTreeMap;

use neighsteer_contract::{
    audit::Audit,
    need::{Answer, Need},
    text::Text,
};
use serde::Serialize;

use super::{Coverage, Report, cell, group_by_message, section, table};

#[derive(Debug, Default, Serialize)]
pub(crate) struct AuditReport {
    nodes: BTreeMap<Text, NodeAudit>,
}

#[derive(Debug, Serialize)]
struct NodeAudit {
    /// Whether `neighsteer audit` exited with a non-zero code. Flooding frames to every router is
    /// not considered a fault if the agent is only observing.
    has_fault: bool,
    bridges: Vec<Bridge>,
}

#[derive(Debug, Serialize)]
struct Bridge {
    bridge: Text,
    steered: bool,
    /// Resubmit count for the most expensive frame, or `None` if no frame was traced.
    resubmits: Option<u32>,
    /// The findings, truncated. `findings_left_out` is the number omitted.
    findings: Vec<Text>,
    findings_left_out: usize,
    /// Whether the bridge needs steering.
    need: Option<Need>,
}

/// The report section that lists a bridge's findings.
#[derive(PartialEq, Eq)]
enum FindingGroup {
    Fault,
    AgentOnlyObserves,
    WithinResubmitLimit,
}

impl FindingGroup {
    const fn for_bridge(audit: &NodeAudit, bridge: &Bridge) -> Self {
        if audit.has_fault {
            Self::Fault
        } else if bridge.steered {
            Self::WithinResubmitLimit
        } else {
            Self::AgentOnlyObserves
        }
    }
}

impl From<Audit> for Bridge {
    fn from(audit: Audit) -> Self {
        Self {
            bridge: audit.bridge,
            steered: audit.steered,
            // Each traced frame reports its resubmit count as `lookups`.
            resubmits: audit.lookups.iter().map(|frame| frame.lookups).max(),
            findings_left_out: audit.findings.left_out,
            need: audit.verdict.and_then(|verdict| verdict.need),
            findings: audit.descriptions.unwrap_or_default().kept,
        }
    }
}

impl AuditReport {
    pub(crate) fn add(&mut self, node: &Text, audits: Vec<Audit>, exit_code: u8) {
        let audit = NodeAudit {
            has_fault: exit_code != 0,
            bridges: audits.into_iter().map(Bridge::from).collect(),
        };
        self.nodes.insert(node.clone(), audit);
    }

    fn bridges(&self) -> impl Iterator<Item = (&Text, &NodeAudit, &Bridge)> {
        self.nodes.iter().flat_map(|(node, audit)| {
            audit
                .bridges
                .iter()
                .map(move |bridge| (node, audit, bridge))
        })
    }
}

impl Report for AuditReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let header = ["NODE", "BRIDGE", "STEERED", "RESUBMITS", "FINDINGS"];
        let rows = self.bridges().map(|(node, _, bridge)| {
            vec![
                node.to_string(),
                bridge.bridge.to_string(),
                (if bridge.steered { "yes" } else { "no" }).to_owned(),
                cell(bridge.resubmits),
                (bridge.findings.len() + bridge.findings_left_out).to_string(),
            ]
        });
        let visible_columns = header.len();
        let mut lines = table(&header, visible_columns, rows);

        let mut verdicts = Vec::new();
        for (node, _, Bridge { bridge, need, .. }) in self.bridges() {
            if let Some(need) = need.as_ref().filter(|need| need.answer != Answer::Steered) {
                verdicts.push((node, Text::new(format!("{bridge} {}", need.summary))));
            }
        }
        let verdicts = verdicts.iter().map(|(node, text)| (*node, text));
        lines.extend(section("verdicts:", group_by_message(verdicts, is_wide)));

        for (group, heading) in [
            (FindingGroup::Fault, "findings:"),
            (
                FindingGroup::AgentOnlyObserves,
                "no fault yet, because these agents heal or only observe:",
            ),
            (
                FindingGroup::WithinResubmitLimit,
                "no fault yet, because no frame exceeds the limit:",
            ),
        ] {
            let mut messages = Vec::new();
            for (node, audit, bridge) in self.bridges() {
                if FindingGroup::for_bridge(audit, bridge) != group {
                    continue;
                }
                for finding in &bridge.findings {
                    messages.push((node, Text::new(format!("{}: {finding}", bridge.bridge))));
                }
            }
            messages.sort();
            messages.dedup();
            let messages = messages.iter().map(|(node, text)| (*node, text));
            lines.extend(section(heading, group_by_message(messages, is_wide)));
        }
        lines
    }

    fn has_findings(&self) -> bool {
        self.nodes.values().any(|audit| audit.has_fault)
    }
}
