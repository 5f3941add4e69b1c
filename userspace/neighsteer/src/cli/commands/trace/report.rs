//! Formats the `neighsteer trace` result for a single frame, including the flows it matched and the
//! routers it reached.

use std::{collections::BTreeSet, io, ops::RangeInclusive, sync::Arc};

use neighsteer_diagnosis::audit::{
    Delivery, Disagreement, RESUBMIT_LIMIT, Step, Translation, Visit,
};
use neighsteer_openflow::ids::Cookie;
use serde::Serialize;

use crate::cli::{commands::classify::Classified, output::print::Output};

/// The tables that hold the flows created by our `learn` actions.
const OUR_TABLES: RangeInclusive<u8> = 52..=60;

/// The result of tracing one frame, as serialised by `--output json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Report {
    pub(super) bridge: Arc<str>,
    pub(super) in_port: Arc<str>,
    /// The frame, in hex.
    pub(super) frame: String,
    /// The parts of the frame that have no OpenFlow field, and so were not traced.
    #[serde(rename = "unsaid")]
    pub(super) untraced_parts: Vec<String>,
    pub(super) classifier: Classified,
    /// Ways in which the flows contradict the classifier's decision.
    pub(super) disagreements: Vec<Disagreement>,
    /// The result of `ofproto/trace`: the matched flows and the datapath actions.
    pub(super) translation: Translation,
    /// The routers and networks that receive the frame through patch ports.
    pub(super) seen_by: Vec<Delivery>,
}

impl Report {
    pub(super) fn print(&self, show_all_bridges: bool, output: &mut Output<'_>) -> io::Result<()> {
        // Two hex digits per byte.
        let bytes = self.frame.len() / 2;
        let bridge = &self.bridge;
        let port = &self.in_port;
        let mut line = |title: &str, text: &str| writeln!(output, "{title:<12}{text}");
        line("frame", &format!("{bytes} bytes into {bridge} via {port}"))?;
        if !self.untraced_parts.is_empty() {
            line("not traced", &self.untraced_parts.join("; "))?;
        }
        let Classified { kind, decision, .. } = self.classifier;
        let notes = match self.classifier.notes.as_slice() {
            [] => String::new(),
            notes => format!(" ({})", notes.join(", ")),
        };
        line("classifier", &format!("{kind}: {decision}{notes}"))?;

        let translation = &self.translation;
        // A visit is one pass through a bridge, and a step is one table lookup in it.
        let first_step = translation
            .visits
            .first()
            .and_then(|visit| visit.steps.first());
        let first_flow =
            first_step.map_or_else(|| "no flow table was consulted".to_owned(), summarise_step);
        line("flow table", &first_flow)?;
        // The agent's resolver receives a router's request as a packet-in.
        if translation.ends_at_resolver() {
            line(
                "packet-in",
                "sent only to the agent, which resolves the address and replies to the router",
            )?;
        }
        for disagreement in &self.disagreements {
            line("DISAGREE", &disagreement.to_string())?;
        }
        let resubmits = translation.lookups;
        let limit_note = if translation.over_limit {
            ": over the limit"
        } else {
            ""
        };
        line(
            "resubmits",
            &format!("{resubmits} of {RESUBMIT_LIMIT}{limit_note}"),
        )?;
        for failure in &translation.failures {
            line("failed", failure)?;
        }
        for actions in &translation.datapath_actions {
            line("datapath", actions)?;
        }
        let uses_conntrack = translation
            .datapath_actions
            .iter()
            .any(|action| action.contains("ct(") && action.contains("recirc("));
        if uses_conntrack {
            line("conntrack", "treated as the first packet of its connection")?;
        }

        self.print_receivers(output)?;

        writeln!(output, "flows")?;
        for visit in &translation.visits {
            if show_all_bridges || visit.depth == 0 {
                print_visit(visit, output)?;
            }
        }
        Ok(())
    }

    /// Prints how many gateway routers receive the frame, followed by a line for each delivery.
    fn print_receivers(&self, output: &mut Output<'_>) -> io::Result<()> {
        let routers: BTreeSet<_> = self
            .seen_by
            .iter()
            .filter_map(|delivery| delivery.router.as_ref())
            .collect();
        writeln!(output, "seen by     gateway routers: {}", routers.len())?;
        for delivery in &self.seen_by {
            let router = match &delivery.router {
                Some(router) if delivery.is_source => format!("{router}, the source"),
                Some(router) => router.to_string(),
                None => "not one of the bridge's gateway routers".to_owned(),
            };
            let learns = if delivery.learns {
                ", may learn a binding"
            } else {
                ""
            };
            let cut_off = if delivery.cut_off {
                ", stopped at the resubmit limit"
            } else {
                ""
            };
            let port = &delivery.port;
            let resubmits = delivery.lookups;
            writeln!(
                output,
                "  {router}: via {port}, {resubmits} resubmits{learns}{cut_off}"
            )?;
        }
        Ok(())
    }
}

/// Summarises a matched flow as its priority, cookie and actions.
fn summarise_step(step: &Step) -> String {
    let cookie = format_cookie(step.cookie);
    let actions = format_actions(step);
    match step.priority {
        Some(priority) => format!("priority {priority}, cookie {cookie}: {actions}"),
        None => format!("no flow matches: {actions}"),
    }
}

/// Prints the flows that the frame matched during one pass through a bridge.
fn print_visit(visit: &Visit, output: &mut Output<'_>) -> io::Result<()> {
    let indent = "  ".repeat(visit.depth + 1);
    let via = visit
        .in_port
        .as_deref()
        .map_or_else(String::new, |port| format!(" via {port}"));
    writeln!(output, "{indent}{}{via}", visit.bridge)?;
    for step in &visit.steps {
        // `ofproto/trace` prints "drop" for a resubmit that finds no flow, although the other
        // actions still apply.
        if visit.depth == 0 && OUR_TABLES.contains(&step.table) && step.actions == ["drop"] {
            writeln!(
                output,
                "{indent}  table {} (ours): no further output",
                step.table
            )?;
            continue;
        }
        let matched = match step.matched.as_str() {
            "" => "any",
            matched => matched,
        };
        let priority = step
            .priority
            .map_or("-".to_owned(), |priority| priority.to_string());
        let table = step.table;
        let cookie = format_cookie(step.cookie);
        let actions = format_actions(step);
        writeln!(
            output,
            "{indent}  table {table}, priority {priority}, cookie {cookie}, {matched}: {actions}"
        )?;
    }
    Ok(())
}

fn format_cookie(cookie: Cookie) -> String {
    let ours = if cookie.is_own() { " (ours)" } else { "" };
    format!("{cookie}{ours}")
}

fn format_actions(step: &Step) -> String {
    match step.actions.as_slice() {
        [] => "-".to_owned(),
        actions => actions.join(", "),
    }
}
