//! Builds the `check --from` report. It derives each node's verdict from its databases, lists
//! existing faults, and notes what can't be determined offline.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use neighsteer_contract::{
    need::{Answer, Cost, Load, Need, NoEvidence},
    resubmits::{Limit, RESUBMIT_LIMIT},
    text::Text,
    words::count,
};
use serde::Serialize;

use super::{
    Coverage, Report, cell,
    disagreements::{Disagreement, cross_node_warnings},
    group_by_message, short_section, table,
    verdicts::{self, COLUMNS},
};
use crate::files::{
    CollectedData, HostLog, Node,
    northbound::{Port, Routers},
    southbound::Bindings,
    text::LogSummary,
};

/// The resubmits for one router that receives and answers a request for the node's address.
const RESUBMITS_PER_ANSWER: usize = 121;

#[derive(Default, Serialize)]
pub(crate) struct FilesReport {
    nodes: BTreeMap<Text, NodeReport>,
    /// Resubmit limit messages from logs that don't belong to any assessed node.
    other_logs: Vec<Text>,
    /// Errors for databases, bundles and archives that could not be read, keyed by path.
    unread: BTreeMap<Text, Text>,
    /// Whether any log shows an ARP or NDP frame hitting the resubmit limit.
    #[serde(skip)]
    has_logged_loss: bool,
}

#[derive(Default, Serialize)]
struct NodeReport {
    bridges: Vec<Bridge>,
    errors: Vec<Text>,
    warnings: Vec<Text>,
    /// Addresses that routers disagree on. Each also has a message in `errors`.
    disagreements: Vec<Disagreement>,
    /// What cannot be determined from the files.
    #[serde(rename = "cannot_show")]
    limitations: Vec<Text>,
    /// Time of the latest change in the node's files, in ms since the epoch.
    at_ms: Option<i64>,
}

#[derive(Serialize)]
struct Bridge {
    bridge: Text,
    networks: usize,
    /// Resubmit count for the most expensive frame that must reach the routers, capped at the
    /// limit. `None` if steered.
    resubmits: Option<usize>,
    is_estimate: bool,
    limit: Limit,
    /// Number of networks that can be added before hitting the resubmit limit. See `need` for the
    /// headroom across all limits.
    #[serde(rename = "room")]
    spare_networks: Option<usize>,
    need: Need<String>,
}

impl Bridge {
    fn new(bridge: Text, load: &Load) -> Self {
        let worst_frame_cost = load.frames;
        let mut need = load.need();
        if load.is_steered != Some(true) {
            // Only the flows show whether every router answers, so this upper estimate stays out
            // of the verdict.
            let resubmits = load.routers.saturating_mul(RESUBMITS_PER_ANSWER);
            need.node_request_resubmits = Some(resubmits.min(RESUBMIT_LIMIT.into()));
        }
        Self {
            bridge,
            networks: load.routers,
            resubmits: worst_frame_cost.map(|cost| cost.resubmits.min(RESUBMIT_LIMIT.into())),
            is_estimate: true,
            limit: match worst_frame_cost.map(Cost::limit) {
                None | Some(Limit::Below) if load.is_steered == Some(true) => Limit::Steered,
                limit => limit.unwrap_or(Limit::Unknown),
            },
            spare_networks: worst_frame_cost.and_then(|cost| cost.spare_routers),
            need,
        }
    }
}

/// Looks up the bridge for a physical network in `ovn-bridge-mappings`, falling back to the network
/// name.
fn bridge_name<'a>(mappings: Option<&'a Arc<str>>, physical_network: &'a str) -> &'a str {
    mappings
        .into_iter()
        .flat_map(|pairs| pairs.split(','))
        .filter_map(|pair| pair.trim().split_once(':'))
        .find(|(network, _)| *network == physical_network)
        .map_or(physical_network, |(_, bridge)| bridge)
}

impl NodeReport {
    fn new(node: &Node, logs: &[(&Path, &LogSummary)]) -> Self {
        let database_problem = node.database_problem();
        let bindings = node.bindings.as_ref().map(|(_, bindings)| bindings);
        let routers = node.routers.as_ref().map(|(_, routers)| routers);
        let mut report = Self {
            at_ms: node
                .sources()
                .filter_map(|source| source.changed_at_ms)
                .max(),
            ..Self::default()
        };
        // Prefer the routers in the northbound database, and fall back to the southbound one.
        let Some(routers) = routers.or(bindings.map(|bindings| &bindings.routers)) else {
            if let Some(problem) = database_problem {
                report.errors.push(Text::new(problem));
            }
            report.add_findings(node);
            report.add_logs(logs);
            return report;
        };

        // Without a northbound database the chassis is unknown, so use the first mappings.
        let mappings = bindings.and_then(|bindings| match &node.routers {
            Some(_) => bindings.mappings_by_chassis.get(&routers.chassis),
            None => bindings.mappings_by_chassis.values().next(),
        });
        let is_partial = database_problem.is_some();
        let bridges = ports_by_bridge(routers, bindings, mappings, is_partial);

        // Find each bridge's MAC conflicts and estimate its load.
        for (name, ports) in bridges {
            let bridge = Text::new(name);
            let is_steered = node.steered_by_bridge.get(name).copied();
            if is_steered.is_none() {
                report.add_limitation(format!(
                    "whether {bridge} is steered already: there is no dump of its flows"
                ));
            }

            // Compare within each VLAN, since an address can belong to different hosts on different
            // VLANs.
            let mut ports_by_vlan = BTreeMap::<_, BTreeMap<_, _>>::new();
            for port in ports {
                let ports_by_prefix = ports_by_vlan.entry(port.vlan).or_default();
                ports_by_prefix.insert(&*port.name_prefix, port);
            }
            // `disputes` holds the rows of each address that has more than one MAC.
            for (address, rows) in bindings.iter().flat_map(|bindings| &bindings.disputes) {
                let conflicts = ports_by_vlan
                    .values()
                    .filter_map(|ports| Disagreement::conflicting_macs(ports, rows));
                report
                    .disagreements
                    .extend(conflicts.map(|macs| Disagreement {
                        bridge: bridge.clone(),
                        address: *address,
                        is_next_hop: routers.next_hops.contains(address),
                        macs,
                    }));
            }

            let port_counts = count_ports(name, &ports_by_vlan, routers, mappings);
            let mut load = Load::estimated(&port_counts, is_steered);
            load.setup = routers.setup;
            load.setup.no_evidence = if node.has_hardware_offload {
                Some(NoEvidence::HardwareOffload)
            } else {
                node.no_evidence.get(name).copied()
            };
            load.is_partial = is_partial;
            load.observed = node.observed.get(name).copied().unwrap_or_default();
            load.observed.stale_macs |= report
                .disagreements
                .iter()
                .any(|disagreement| disagreement.bridge == bridge);
            load.observed.resubmit_limit |=
                logs.iter().any(|(_, summary)| summary.arp_ndp_lines > 0);
            report.bridges.push(Bridge::new(bridge, &load));
        }

        // List next hops first.
        report
            .disagreements
            .sort_by_key(|disagreement| (!disagreement.is_next_hop, disagreement.address));
        let is_wide = false;
        report.errors = report
            .disagreements
            .iter()
            .map(|disagreement| disagreement.message(is_wide))
            .collect();
        if let Some(problem) = database_problem {
            report.errors.push(Text::new(problem));
        }
        report.add_findings(node);
        report.note_missing_data(node);
        report.add_logs(logs);
        report
    }

    fn add_findings(&mut self, node: &Node) {
        for finding in node.findings.iter().flat_map(|(_, findings)| findings) {
            if finding.is_error {
                self.errors.push(finding.message());
            } else {
                self.warnings.push(finding.message());
            }
        }
    }

    /// Adds an item to the list under the heading "these files cannot show:".
    fn add_limitation(&mut self, what: impl AsRef<str>) {
        self.limitations.push(Text::new(what));
    }

    fn note_missing_data(&mut self, node: &Node) {
        if let Some((_, bindings)) = &node.bindings
            && bindings.omitted_disputes > 0
        {
            self.warnings.push(Text::new(format!(
                "the list of addresses with several MACs is truncated ({} omitted)",
                bindings.omitted_disputes
            )));
        }
        // Only OVN's meter limits how many addresses can move at once.
        let is_limited_by_meter = |bridge: &Bridge| bridge.need.addresses_at_once.is_some();
        if let Some((_, routers)) = &node.routers
            && routers.setup.is_meter_assumed
            && self.bridges.iter().any(is_limited_by_meter)
        {
            self.warnings.push(Text::new(
                "its bundle lacks OVN's meter, so the default OVN-Kubernetes rate is assumed",
            ));
        }
        if !self.disagreements.is_empty() {
            self.add_limitation(
                "which MAC is right, because OVN renews wrong rows too: probe the neighbour with \
                 arping or ndisc6",
            );
        }
        if node.routers.is_none() {
            self.add_limitation(
                "next hops, network names and other bridges: no northbound database was \
                 read, so all routers are assumed to share one bridge",
            );
        }
        if self.bridges.iter().any(|bridge| bridge.resubmits.is_some()) {
            self.add_limitation(
                "the exact resubmit count, which depends on the OVN version and the flows: ~ marks \
                 an estimate; run `neighsteer audit` to measure it",
            );
        }
        self.add_limitation(
            "whether pods have lost packets, what has changed since the files were copied, and \
             nodes whose files are missing",
        );
    }

    fn add_logs(&mut self, logs: &[(&Path, &LogSummary)]) {
        for (path, summary) in logs {
            self.add_log(path, summary);
        }
        if logs.is_empty() {
            self.add_limitation(
                "whether ovs-vswitchd has logged \"over 4096\": no such line was found, but its \
                 log may be missing. A must-gather only includes control plane logs",
            );
        }
    }

    fn add_log(&mut self, path: &Path, summary: &LogSummary) {
        // These verdicts predict trouble. `NoCure` means that steering would not fix it.
        let is_explained_by_verdict = self.has_answer(Answer::Yes)
            || self.has_answer(Answer::Soon)
            || self.has_answer(Answer::NoCure);
        let [arp_ndp_message, other_frames_message] = log_messages(path, summary);
        match arp_ndp_message {
            Some(message) if is_explained_by_verdict => self.errors.push(message),
            Some(message) => self.errors.push(Text::new(format!(
                "{message}; the estimate does not explain that: the lines may be older than \
                 the verdict, or about requests for the node's address"
            ))),
            None => {}
        }
        self.warnings.extend(other_frames_message);
    }

    fn has_answer(&self, answer: Answer) -> bool {
        self.bridges
            .iter()
            .any(|bridge| bridge.need.answer == answer)
    }
}

/// Groups the routers' external ports by bridge. `is_partial` is set if the node's databases are
/// incomplete or inconsistent.
fn ports_by_bridge<'a>(
    routers: &'a Routers,
    bindings: Option<&'a Bindings>,
    mappings: Option<&'a Arc<str>>,
    is_partial: bool,
) -> BTreeMap<&'a str, Vec<&'a Port>> {
    let mut bridges = BTreeMap::<_, Vec<&Port>>::new();
    for (physical_network, ports) in &routers.ports {
        bridges
            .entry(bridge_name(mappings, physical_network))
            .or_default()
            .extend(ports);
    }
    if is_partial {
        // The northbound file may be the incomplete one, so add routers that only appear in the
        // southbound database.
        let known_prefixes = routers.port_prefixes();
        for (physical_network, ports) in bindings
            .into_iter()
            .flat_map(|bindings| &bindings.routers.ports)
        {
            let southbound_has_more_routers = ports.len() > known_prefixes.len();
            if !southbound_has_more_routers {
                continue;
            }
            for port in ports
                .iter()
                .filter(|port| !known_prefixes.contains(&*port.name_prefix))
            {
                bridges
                    .entry(bridge_name(mappings, physical_network))
                    .or_default()
                    .push(port);
            }
        }
    }
    bridges
}

/// Returns `(router count, localnet port count)` for each VLAN on `bridge`.
fn count_ports(
    bridge: &str,
    ports_by_vlan: &BTreeMap<Option<u16>, BTreeMap<&str, &Port>>,
    routers: &Routers,
    mappings: Option<&Arc<str>>,
) -> Vec<(usize, usize)> {
    let mut counts_by_vlan: BTreeMap<_, _> = ports_by_vlan
        .iter()
        .map(|(vlan, ports)| (*vlan, (ports.len(), 0)))
        .collect();
    for ((physical_network, vlan), port_count) in &routers.localnet_ports {
        if bridge_name(mappings, physical_network) == bridge {
            let (_, localnet_ports) = counts_by_vlan.entry(*vlan).or_default();
            *localnet_ports += port_count;
        }
    }
    counts_by_vlan.into_values().collect()
}

/// Summarises a log as two optional messages: one for ARP or NDP, and one for other frames.
fn log_messages(path: &Path, summary: &LogSummary) -> [Option<Text>; 2] {
    let path = path.display();
    let last_timestamp = &summary.last_timestamp;
    let message = |lines: usize, kind: &str| {
        if lines == 0 {
            return None;
        }
        let lines = count(lines, "line");
        Some(Text::new(format!(
            "{lines} with \"over 4096 resubmit actions\" for {kind} in {path}, \
             up to {last_timestamp}"
        )))
    };
    [
        message(summary.arp_ndp_lines, "ARP or NDP"),
        message(summary.other_lines, "other frames"),
    ]
}

impl FilesReport {
    pub(crate) fn new(collected: CollectedData) -> (Self, Coverage) {
        let mut report = Self {
            unread: collected.read_errors,
            ..Self::default()
        };
        let mut coverage = Coverage {
            answered: collected.nodes.len(),
            ..Coverage::default()
        };
        let mut logs = BTreeMap::<_, Vec<_>>::new();
        for HostLog {
            host,
            path,
            summary,
        } in &collected.logs
        {
            report.has_logged_loss |= summary.arp_ndp_lines > 0;
            if let Some(node) = host
                .as_ref()
                .filter(|host| collected.nodes.contains_key(host))
            {
                logs.entry(node).or_default().push((&**path, summary));
                continue;
            }
            let messages = log_messages(path, summary).into_iter().flatten();
            report.other_logs.extend(messages.map(|message| match host {
                Some(host) => Text::new(format!("{host}: {message}")),
                None => message,
            }));
        }

        for (name, node) in &collected.nodes {
            coverage.add_caveats(name, node.notes.keys().cloned());
            for source in node.sources().filter(|source| source.is_truncated) {
                let caveat = format!(
                    "{} is cut off: its last record is dropped",
                    source.path.display()
                );
                coverage.add_caveats(name, [Text::new(caveat)]);
            }
            let logs = logs.remove(name).unwrap_or_default();
            report
                .nodes
                .insert(name.clone(), NodeReport::new(node, &logs));
        }
        for (name, warning) in cross_node_warnings(&collected.nodes) {
            if let Some(node) = report.nodes.get_mut(name) {
                node.warnings.push(warning);
            }
        }
        (report, coverage)
    }

    /// Renders the sections that don't depend on a node's verdict.
    pub(crate) fn other_logs_and_unread_sections(&self, is_wide: bool) -> Vec<String> {
        let unread = self
            .unread
            .iter()
            .map(|(path, reason)| format!("{path}: {reason}"));
        let mut lines = short_section(
            "in other logs:",
            self.other_logs.iter().map(Text::to_string),
            is_wide,
        );
        lines.extend(short_section("not read:", unread, is_wide));
        lines
    }

    fn rows(&self) -> Vec<Vec<String>> {
        // A row of `COLUMNS` in which only the name and the counts of findings are known.
        let unknown_row = |name: &str, errors: usize, warnings: usize| {
            let cells = COLUMNS.map(|column| match column {
                "NODE" => name.to_owned(),
                "STEP" => "unknown".to_owned(),
                "ERRORS" => errors.to_string(),
                "WARNINGS" => warnings.to_string(),
                _ => "-".to_owned(),
            });
            cells.to_vec()
        };
        let mut rows = Vec::new();
        for (name, node) in &self.nodes {
            if node.bridges.is_empty() {
                rows.push(unknown_row(name, node.errors.len(), node.warnings.len()));
            }
            for bridge in &node.bridges {
                rows.push(vec![
                    name.to_string(),
                    bridge.bridge.to_string(),
                    bridge.networks.to_string(),
                    verdicts::recommendation_cell(&bridge.need).to_owned(),
                    cell(bridge.need.addresses_at_once),
                    verdicts::estimated_resubmits_cell(bridge.resubmits),
                    cell(bridge.need.spare_networks),
                    node.errors.len().to_string(),
                    node.warnings.len().to_string(),
                ]);
            }
        }
        if !self.unread.is_empty() {
            rows.push(unknown_row("<unread>", self.unread.len(), 0));
        }
        rows
    }

    /// Renders a section with messages from all nodes, merging identical messages into one line.
    fn section(
        &self,
        heading: &str,
        is_wide: bool,
        messages: impl Fn(&NodeReport) -> Vec<Text>,
    ) -> Vec<String> {
        let nodes: Vec<_> = self
            .nodes
            .iter()
            .map(|(name, node)| (name, messages(node)))
            .collect();
        let messages = nodes
            .iter()
            .flat_map(|(name, messages)| messages.iter().map(|text| (*name, text)));
        short_section(heading, group_by_message(messages, is_wide), is_wide)
    }
}

impl Report for FilesReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let visible_columns = COLUMNS.len();
        let mut lines = table(&COLUMNS, visible_columns, self.rows().into_iter());
        lines.push(verdicts::LEGEND.to_owned());
        let count_nodes = |answer| {
            self.nodes
                .values()
                .filter(|node| node.has_answer(answer))
                .count()
        };
        let needing_steering = count_nodes(Answer::Yes);
        let needing_soon = count_nodes(Answer::Soon);
        let is_unknown =
            |node: &&NodeReport| node.bridges.is_empty() || node.has_answer(Answer::Unknown);
        let unassessed_note = match self.nodes.values().filter(is_unknown).count() {
            0 => String::new(),
            nodes => format!("; {nodes} cannot be assessed"),
        };
        let unread_note = match self.unread.len() {
            0 => String::new(),
            paths => format!("; {} cannot be read", count(paths, "path")),
        };
        let summary = verdicts::summary(needing_steering, needing_soon, self.nodes.len());
        lines.push(format!("\n{summary}{unassessed_note}{unread_note}"));
        let bridges = self.nodes.iter().flat_map(|(name, node)| {
            node.bridges
                .iter()
                .map(move |bridge| (name, &bridge.bridge, &bridge.need))
        });
        lines.extend(verdicts::lines(bridges, is_wide));

        let conflicting_nodes = self
            .nodes
            .values()
            .filter(|node| !node.disagreements.is_empty());
        let show_networks = is_wide || conflicting_nodes.count() == 1;
        lines.extend(self.section("errors:", is_wide, |node| {
            let messages = node.disagreements.iter().map(|disagreement| {
                if show_networks {
                    disagreement.message(is_wide)
                } else {
                    disagreement.short_message()
                }
            });
            // `errors` starts with one message per disagreement, which `messages` replaces.
            let others = node.errors.iter().skip(node.disagreements.len()).cloned();
            messages.chain(others).collect()
        }));
        lines.extend(self.section("warnings:", is_wide, |node| node.warnings.clone()));
        lines.extend(self.other_logs_and_unread_sections(is_wide));
        if is_wide {
            lines.extend(self.section("these files cannot show:", is_wide, |node| {
                node.limitations.clone()
            }));
        } else {
            lines.push(
                "\nRESUBMITS is an estimate, and the databases alone do not show whether a node \
                 is already steered or which MAC is right.\n\
                 `-o wide` lists the reasons and everything these files cannot show."
                    .to_owned(),
            );
        }
        lines
    }

    fn has_findings(&self) -> bool {
        let needs_attention = |node: &NodeReport| {
            node.has_answer(Answer::Yes)
                || node.has_answer(Answer::Soon)
                || node
                    .bridges
                    .iter()
                    .any(|bridge| bridge.limit == Limit::Over)
                || !node.errors.is_empty()
        };
        self.nodes.values().any(needs_attention) || self.has_logged_loss || !self.unread.is_empty()
    }
}
