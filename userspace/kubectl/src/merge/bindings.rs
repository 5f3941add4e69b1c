//! Builds the `bindings` report, which shows how many follower rows are out of sync with the source
//! on each bridge.
//!
//! The source is the gateway router that learns MACs from the network. Its `MAC_Binding` rows are
//! copied to the bridge's other gateway routers, the followers.

use std::collections::BTreeMap;

use neighsteer_contract::{bindings::Bindings, text::Text};
use serde::Serialize;

use super::{Coverage, Report, section, table};
use crate::text::names;

/// Number of columns shown without `-o wide`.
const DEFAULT_COLUMNS: usize = 9;

#[derive(Debug, Default, Serialize)]
pub(crate) struct BindingsReport {
    nodes: BTreeMap<Text, NodeBindings>,
}

#[derive(Debug, Serialize)]
struct NodeBindings {
    /// Whether `neighsteer bindings` exited with a non-zero code. Rows still in flight are not
    /// considered faults.
    has_fault: bool,
    bridges: Vec<Bindings>,
}

impl BindingsReport {
    pub(crate) fn add(&mut self, node: &Text, bridges: Vec<Bindings>, exit_code: u8) {
        let has_fault = exit_code != 0;
        self.nodes
            .insert(node.clone(), NodeBindings { has_fault, bridges });
    }
}

impl Report for BindingsReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let header = [
            "NODE",
            "BRIDGE",
            "BINDINGS",
            "FOLLOWERS",
            "RIGHT",
            "MISSING",
            "STALE",
            "WRONG",
            "SHARED",
            "EXPIRING",
            "OTHER-DATAPATH",
        ];
        let rows = self.nodes.iter().flat_map(|(node, result)| {
            result.bridges.iter().map(move |bridge| {
                let totals = &bridge.total;
                let states = [
                    totals.right,
                    totals.missing,
                    totals.stale,
                    totals.wrong,
                    totals.shared,
                    totals.expiring,
                    totals.other_datapath,
                ];
                let binding_count = bridge.bindings.0;
                let follower_count = bridge.followers.0;
                let mut cells = vec![node.to_string(), bridge.bridge.to_string()];
                cells.extend([binding_count, follower_count].map(|count| count.to_string()));
                cells.extend(states.map(|count| count.to_string()));
                cells
            })
        });
        let columns = if is_wide {
            header.len()
        } else {
            DEFAULT_COLUMNS
        };
        let mut lines = table(&header, columns, rows);

        let faulty: Vec<_> = self
            .nodes
            .iter()
            .filter(|(_, result)| result.has_fault)
            .map(|(node, _)| node)
            .collect();
        if !faulty.is_empty() {
            let heading =
                "nodes whose rows differ; `neighsteer bindings` in the agent's pod lists the rows:";
            lines.extend(section(heading, std::iter::once(names(faulty, is_wide))));
        }
        lines
    }

    fn has_findings(&self) -> bool {
        self.nodes.values().any(|result| result.has_fault)
    }
}
