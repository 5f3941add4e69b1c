//! `check --from`: each node's verdict from its databases, what is already wrong, and what files cannot show.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
    sync::Arc,
};

use jiff::Timestamp;
use neighsteer_contract::{
    Mac,
    audit::{Limit, RESUBMIT_LIMIT},
    need::{Answer, Cost, Load, Need},
};
use serde::Serialize;

use super::{Coverage, Report, cell, check::COLUMNS, grouped, section, table};
use crate::{
    files::{
        Found, Node,
        northbound::{Port, Routers},
        southbound::Binding,
        text::Logged,
    },
    text::{Text, count, names},
};

/// The most MACs of one address that are listed.
const MAX_MACS: usize = 8;

#[derive(Default, Serialize)]
pub(crate) struct FilesReport {
    nodes: BTreeMap<Text, NodeReport>,
    /// The lines about the resubmit limit in logs that belong to no judged node.
    other_logs: Vec<Text>,
    /// Why a database, bundle or archive was not read, by its path.
    unread: BTreeMap<Text, Text>,
    #[serde(skip)]
    has_logged_loss: bool,
}

#[derive(Default, Serialize)]
struct NodeReport {
    bridges: Vec<Bridge>,
    errors: Vec<Text>,
    warnings: Vec<Text>,
    /// The addresses on which routers disagree. `errors` has a sentence for each.
    disagreements: Vec<Disagreement>,
    cannot_show: Vec<Text>,
    /// The time of the last change in the node's files, ms since the epoch.
    at_ms: Option<i64>,
}

#[derive(Serialize)]
struct Bridge {
    bridge: Text,
    networks: usize,
    /// The resubmits of the most expensive frame that routers must get, at most the limit; `None` if steered.
    resubmits: Option<usize>,
    is_estimate: bool,
    limit: Limit,
    /// How many more networks fit below the resubmit limit. `need` has the room below all limits.
    room: Option<usize>,
    need: Need<String>,
}

#[derive(Serialize)]
struct Disagreement {
    bridge: Text,
    address: IpAddr,
    is_next_hop: bool,
    /// The MAC that OVN has written last comes first.
    macs: Vec<Holders>,
}

/// The networks that have one MAC for an address.
#[derive(Serialize)]
struct Holders {
    mac: Mac,
    /// When OVN last wrote a row with this MAC, ms since the epoch; 0 if unknown.
    at_ms: i64,
    networks: Vec<Text>,
}

impl Bridge {
    fn new(bridge: Text, networks: usize, routers: &Routers, is_steered: Option<bool>) -> Self {
        let mut load = Load::estimated(networks, routers.meter);
        load.is_steered = is_steered;
        let mut limit = load.frames.map_or(Limit::Unknown, Cost::limit);
        if is_steered == Some(true) {
            // The estimate is that of a copy for each router.
            (load.frames, load.node_request, limit) = (None, None, Limit::Steered);
        }
        let need = load.need();
        Self {
            bridge,
            networks,
            resubmits: (load.frames).map(|cost| cost.resubmits.min(RESUBMIT_LIMIT.into())),
            is_estimate: true,
            limit,
            room: load.frames.and_then(|cost| cost.room),
            need,
        }
    }
}

impl Disagreement {
    /// The MACs that these ports have for an address, if they are several.
    fn macs(ports: &BTreeMap<&str, &Port>, rows: &[Binding]) -> Option<Vec<Holders>> {
        let mut macs = BTreeMap::new();
        for row in rows {
            if let Some(port) = ports.get(&*row.stem) {
                let (at_ms, networks): &mut (i64, BTreeSet<_>) = macs.entry(row.mac).or_default();
                *at_ms = row.at_ms.max(*at_ms);
                networks.insert(Text::new(&port.network));
            }
        }
        let mut macs = Vec::from_iter(macs.into_iter().map(|(mac, (at_ms, networks))| Holders {
            mac,
            at_ms,
            networks: networks.into_iter().collect(),
        }));
        macs.sort_by_key(|holders| Reverse((holders.at_ms, holders.networks.len())));
        (macs.len() > 1).then_some(macs)
    }

    fn sentence(&self, is_wide: bool) -> Text {
        let newest = self.macs.first().map(|holders| holders.at_ms);
        let macs = self
            .macs
            .iter()
            .take(MAX_MACS)
            .enumerate()
            .map(|(place, holders)| {
                let (mac, networks) = (holders.mac, &holders.networks);
                let number = count(networks.len(), "network");
                let is_older = Some(holders.at_ms) < newest;
                let age = if is_older { "the older MAC " } else { "" };
                match place {
                    0 => format!("{mac} on {number}"),
                    _ => format!("{age}{mac} on {number} ({})", names(networks, is_wide)),
                }
            });
        let macs = Vec::from_iter(macs).join("; ");
        let kind = if self.is_next_hop {
            "next hop"
        } else {
            "neighbour"
        };
        let Self {
            bridge, address, ..
        } = self;
        Text::new(format!(
            "{bridge}: routers disagree on the {kind} {address}: {macs}"
        ))
    }
}

/// The bridge of a physical network in `ovn-bridge-mappings`, or else that network's own name.
fn bridge_name<'a>(mappings: Option<&'a Arc<str>>, physical: &'a str) -> &'a str {
    let pairs = mappings.into_iter().flat_map(|pairs| pairs.split(','));
    let mut pairs = pairs.filter_map(|pair| pair.trim().split_once(':'));
    (pairs.find(|(network, _)| *network == physical)).map_or(physical, |(_, bridge)| bridge)
}

impl NodeReport {
    fn new(node: &Node) -> Self {
        let bindings = node.bindings.as_ref().map(|(_, bindings)| bindings);
        let routers = node.routers.as_ref().map(|(_, routers)| routers);
        let mut report = Self {
            at_ms: node.sources().filter_map(|source| source.at_ms).max(),
            ..Self::default()
        };
        let Some(routers) = routers.or(bindings.map(|bindings| &bindings.routers)) else {
            return report;
        };
        let mappings = bindings.and_then(|bindings| match &node.routers {
            Some(_) => bindings.mappings.get(&routers.chassis),
            None => bindings.mappings.values().next(),
        });
        let mut bridges = BTreeMap::<_, Vec<&Port>>::new();
        for (physical, ports) in &routers.ports {
            (bridges.entry(bridge_name(mappings, physical)).or_default()).extend(ports);
        }
        for (name, ports) in bridges {
            let (bridge, is_steered) = (Text::new(name), node.steered.get(name).copied());
            if is_steered.is_none() {
                report.cannot_show(format!(
                    "whether {bridge} is steered already: there is no dump of its flows"
                ));
            }
            (report.bridges).push(Bridge::new(
                bridge.clone(),
                ports.len(),
                routers,
                is_steered,
            ));
            // The same address may be another host's on another VLAN.
            let mut vlans = BTreeMap::<_, BTreeMap<_, _>>::new();
            for port in ports {
                vlans
                    .entry(port.vlan)
                    .or_default()
                    .insert(&*port.stem, port);
            }
            for (address, rows) in bindings.iter().flat_map(|bindings| &bindings.disputes) {
                let macs = vlans
                    .values()
                    .filter_map(|ports| Disagreement::macs(ports, rows));
                report.disagreements.extend(macs.map(|macs| Disagreement {
                    bridge: bridge.clone(),
                    address: *address,
                    is_next_hop: routers.next_hops.contains(address),
                    macs,
                }));
            }
        }
        (report.disagreements).sort_by_key(|found| (!found.is_next_hop, found.address));
        let sentences = report
            .disagreements
            .iter()
            .map(|found| found.sentence(false));
        report.errors = sentences.collect();
        report.add_gaps(node);
        report
    }

    fn cannot_show(&mut self, what: impl AsRef<str>) {
        self.cannot_show.push(Text::new(what));
    }

    fn add_gaps(&mut self, node: &Node) {
        match &node.bindings {
            None => self.warnings.push(Text::new(
                "MAC bindings are not checked, and bridges have their physical networks' names: no southbound database was read",
            )),
            Some((_, bindings)) if bindings.left_out > 0 => self.warnings.push(Text::new(format!(
                "further addresses with several MACs are not listed: {}",
                bindings.left_out
            ))),
            Some(_) => {}
        }
        if node.routers.is_none() {
            self.cannot_show(
                "next hops, networks' names and further bridges: no northbound database was read, so all routers count \
                 for one bridge",
            );
        }
        if self.bridges.iter().any(|bridge| bridge.resubmits.is_some()) {
            self.cannot_show(
                "the real resubmits, which depend on OVN's version and on localnet ports: ~ marks an estimate, and \
                 `neighsteer audit` counts them",
            );
        }
        self.cannot_show(
            "whether pods have lost packets, what has changed since the files were copied, and nodes whose files are missing",
        );
    }

    fn add_log(&mut self, path: &Path, logged: &Logged) {
        let is_expected = self.has(Answer::Yes) || self.has(Answer::Soon);
        let [neighbour, other] = log_sentences(path, logged);
        self.errors.extend(neighbour.map(|sentence| match is_expected {
            true => sentence,
            false => Text::new(format!(
                "{sentence}; today's routers do not explain that: the lines may be older than the verdict, or \
                 localnet ports take the resubmits"
            )),
        }));
        self.warnings.extend(other);
    }

    fn has(&self, answer: Answer) -> bool {
        (self.bridges.iter()).any(|bridge| bridge.need.answer == answer)
    }
}

/// A sentence for the lines about ARP or NDP, and one for those about other frames.
fn log_sentences(path: &Path, logged: &Logged) -> [Option<Text>; 2] {
    let (path, last) = (path.display(), &logged.last);
    [
        (logged.neighbour, "ARP or NDP"),
        (logged.other, "other frames"),
    ]
    .map(|(lines, kind)| {
        (lines > 0).then(|| {
            let lines = count(lines, "line");
            Text::new(format!(
                "{lines} \"over 4096 resubmit actions\" for {kind} in {path}, up to {last}"
            ))
        })
    })
}

impl FilesReport {
    pub(crate) fn new(found: Found) -> (Self, Coverage) {
        let mut report = Self {
            unread: found.unread,
            ..Self::default()
        };
        let mut coverage = Coverage {
            answered: found.nodes.len(),
            ..Coverage::default()
        };
        for (name, node) in found.nodes {
            let cut_off = node
                .sources()
                .filter(|source| source.is_cut_off)
                .map(|source| {
                    let time = source
                        .at_ms
                        .and_then(|ms| Timestamp::from_millisecond(ms).ok());
                    Text::new(format!(
                        "{} is cut off: its last record is dropped, and its rows are those of {}",
                        source.path.display(),
                        cell(time.map(|time| time.strftime("%Y-%m-%d %H:%M:%S UTC")))
                    ))
                });
            coverage.add_caveats(&name, cut_off.chain(node.notes.iter().cloned()));
            report.nodes.insert(name, NodeReport::new(&node));
        }
        for (host, path, logged) in &found.logs {
            report.has_logged_loss |= logged.neighbour > 0;
            if let Some(node) = host.as_ref().and_then(|host| report.nodes.get_mut(host)) {
                node.add_log(path, logged);
                continue;
            }
            let sentences = log_sentences(path, logged).into_iter().flatten();
            report
                .other_logs
                .extend(sentences.map(|sentence| match host {
                    Some(host) => Text::new(format!("{host}: {sentence}")),
                    None => sentence,
                }));
        }
        let logged = BTreeSet::from_iter(found.logs.iter().filter_map(|(host, ..)| host.as_ref()));
        for (_, node) in (report.nodes.iter_mut()).filter(|(name, _)| !logged.contains(name)) {
            node.cannot_show(
                "whether ovs-vswitchd has logged \"over 4096\": no such line was found, but its log may be missing. A \
                 must-gather has only those of the control plane",
            );
        }
        (report, coverage)
    }

    /// The sections that do not depend on any node's verdict.
    pub(crate) fn without_verdicts(&self) -> Vec<String> {
        let unread = self.unread.iter();
        let unread = unread.map(|(path, reason)| format!("{path}: {reason}"));
        let mut lines = section(
            "in other logs:",
            self.other_logs.iter().map(Text::to_string),
        );
        lines.extend(section("not read:", unread));
        lines
    }

    /// Each distinct verdict with its nodes, and its reasons below it. The verdict on the most networks comes first.
    fn verdicts(&self, is_wide: bool) -> impl Iterator<Item = String> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (name, node) in &self.nodes {
            for Bridge { bridge, need, .. } in &node.bridges {
                let key = (Reverse(need.routers), bridge, &need.summary, &*need.reasons);
                groups.entry(key).or_default().push(name);
            }
        }
        groups
            .into_iter()
            .flat_map(move |((_, bridge, summary, reasons), nodes)| {
                let verdict = format!("{}: {bridge} {summary}", names(nodes, is_wide));
                let reasons = reasons.iter().map(|reason| format!("  {reason}"));
                [verdict].into_iter().chain(reasons)
            })
    }

    /// A section with the texts of all nodes; equal texts share a line.
    fn section(
        &self,
        heading: &str,
        is_wide: bool,
        texts: impl Fn(&NodeReport) -> Vec<Text>,
    ) -> Vec<String> {
        let nodes = Vec::from_iter(self.nodes.iter().map(|(name, node)| (name, texts(node))));
        let texts = (nodes.iter()).flat_map(|(name, texts)| texts.iter().map(|text| (*name, text)));
        section(heading, grouped(texts, is_wide))
    }
}

impl Report for FilesReport {
    fn lines(&self, _: &Coverage, is_wide: bool) -> Vec<String> {
        let rows = self.nodes.iter().flat_map(|(name, node)| {
            node.bridges.iter().map(move |bridge| {
                vec![
                    name.to_string(),
                    bridge.bridge.to_string(),
                    bridge.networks.to_string(),
                    bridge.need.answer.to_string(),
                    cell(bridge.resubmits.map(|resubmits| match bridge.limit {
                        Limit::Over => format!("~>{resubmits}"),
                        _ => format!("~{resubmits}"),
                    })),
                    format!("{:?}", bridge.limit).to_lowercase(),
                    cell(bridge.need.room),
                    node.errors.len().to_string(),
                    node.warnings.len().to_string(),
                ]
            })
        });
        let mut lines = table(&COLUMNS, COLUMNS.len(), rows);
        let number = |answer| self.nodes.values().filter(|node| node.has(answer)).count();
        let (now, soon) = (number(Answer::Yes), number(Answer::Soon));
        let all = count(self.nodes.len(), "node");
        let unread = match self.unread.len() {
            0 => String::new(),
            paths => format!("; {} not read", count(paths, "path")),
        };
        lines.push(format!(
            "\n{now} of {all} in need of steering, {soon} soon{unread}"
        ));
        lines.extend(section("verdicts:", self.verdicts(is_wide)));
        lines.extend(self.section("errors:", is_wide, |node| {
            let sentences = node
                .disagreements
                .iter()
                .map(|found| found.sentence(is_wide));
            let others = node.errors.iter().skip(node.disagreements.len()).cloned();
            sentences.chain(others).collect()
        }));
        lines.extend(self.section("warnings:", is_wide, |node| node.warnings.clone()));
        lines.extend(self.without_verdicts());
        lines.extend(self.section("these files cannot show:", is_wide, |node| {
            node.cannot_show.clone()
        }));
        lines
    }

    fn has_findings(&self) -> bool {
        let needs_care = |node: &NodeReport| {
            node.has(Answer::Yes) || node.has(Answer::Soon) || !node.errors.is_empty()
        };
        self.nodes.values().any(needs_care) || self.has_logged_loss || !self.unread.is_empty()
    }
}
