//! The problems that `neighsteer audit` can report, and how they are formatted.

use std::{collections::BTreeSet, fmt, net::IpAddr, sync::Arc};

use neighsteer_common::ids::{Mac, OfPort};
use neighsteer_contract::words::names;
use neighsteer_openflow::{
    flow::{Action, Flow},
    ids::Port,
};
use serde::Serialize;

use super::{FollowerNoFlood, TrafficKind, next_tables::action_name};

/// A difference between a bridge and the steering design (OKEP-6691), as `neighsteer audit` reports
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "finding", rename_all = "kebab-case")]
pub enum Finding {
    /// The bridge has gateway routers but was excluded from the topology, so it is neither steered
    /// nor checked.
    #[error("left out: {reason}")]
    LeftOut {
        /// Why the bridge was left out.
        reason: String,
    },
    /// The bridge is not steered (there is no priority 52 flow), so most other checks were skipped.
    #[error("not steered: no flow of priority 52 is installed")]
    NotSteered,
    /// A flow that steering requires is not installed.
    #[error("missing flow: {}", short_flow(flow))]
    MissingFlow {
        /// The flow.
        flow: Flow,
    },
    /// A steering flow does not output to exactly the source's patch port and `NORMAL`.
    #[error(
        "wrong source: the flow outputs to {} instead of {wanted} and NORMAL: {}",
        comma_separated(outputs),
        short_flow(flow)
    )]
    WrongSource {
        /// The installed flow.
        flow: Flow,
        /// The ports that it outputs to.
        outputs: Vec<Arc<str>>,
        /// The source's patch port.
        #[serde(rename = "source")]
        wanted: Arc<str>,
    },
    /// A planned non-steering flow is installed with the wrong actions.
    #[error("wrong actions: expected {wanted} in {}", short_flow(flow))]
    OtherActions {
        /// The installed flow.
        flow: Flow,
        /// The expected actions, in ovs-ofctl syntax.
        wanted: String,
    },
    /// A steering flow is completely shadowed by a higher-priority flow.
    #[error(
        "no frame reaches the steering flow {}: it is shadowed by {}",
        short_flow(flow),
        short_flow(by)
    )]
    Shadowed {
        /// The steering flow.
        flow: Flow,
        /// The flow with the higher priority.
        by: Flow,
    },
    /// One of our flows is no longer needed, for example because its port or service was removed.
    #[error("stray flow: {}", short_flow(flow))]
    StrayFlow {
        /// The installed flow.
        flow: Flow,
    },
    /// A follower's patch port lacks no-flood, so it receives flooded frames.
    #[error("no-flood is not set on {port} ({ofport}): flooded frames reach {router}")]
    FollowerFloods {
        /// The router.
        router: Arc<str>,
        /// The router's patch port.
        port: Arc<str>,
        /// The port's number.
        ofport: OfPort,
    },
    /// The source's patch port has no-flood set, so it misses flooded frames.
    #[error(
        "no-flood is set on {port} ({ofport}): flooded frames do not reach the source {router}"
    )]
    SourceNoFlood {
        /// The router.
        router: Arc<str>,
        /// The router's patch port.
        port: Arc<str>,
        /// The port's number.
        ofport: OfPort,
    },
    /// Followers miss frames that the bridge floods, because their ports have no-flood set.
    #[error(transparent)]
    FollowerNoFlood(FollowerNoFlood),
    /// A secondary localnet patch port has no-flood set.
    #[error("no-flood is set on {port} ({ofport}), the port of a secondary localnet network")]
    SecondaryNoFlood {
        /// The patch port.
        port: Arc<str>,
        /// The port's number.
        ofport: OfPort,
    },
    /// A port is listed in the databases but missing from the bridge.
    #[error("the bridge has no port {port} ({ofport})")]
    PortMissing {
        /// The port.
        port: Arc<str>,
        /// The port's OpenFlow number in the database.
        ofport: OfPort,
    },
    /// The FDB has no static entry for the MAC that the host and the routers share.
    #[error("no static entry maps {mac} in VLAN {vlan} to {port}")]
    FdbMissing {
        /// The shared MAC.
        mac: Mac,
        /// The VLAN, 0 for none.
        vlan: u16,
        /// The port the entry should point to.
        port: Arc<str>,
    },
    /// The static FDB entry for the shared MAC has the wrong port.
    #[error("the static entry for {mac} in VLAN {vlan} points to {leads_to} instead of {port}")]
    FdbElsewhere {
        /// The shared MAC.
        mac: Mac,
        /// The VLAN, 0 for none.
        vlan: u16,
        /// The port the entry should point to.
        port: Arc<str>,
        /// The port the entry actually points to.
        leads_to: Arc<str>,
    },
    /// The bridge's local port and the gateway routers have different MACs.
    #[error("{trouble}; to do: {advice}")]
    OtherAddress {
        /// A description of the mismatch and its impact.
        trouble: String,
        /// How to fix the mismatch.
        advice: String,
    },
    /// A router's external MAC differs from the source's, so the router drops steered frames.
    #[error("{port} of {router} has the MAC {mac}, but the source has {bridge_mac}")]
    MacDiffers {
        /// The router.
        router: Arc<str>,
        /// The router's external port.
        port: Arc<str>,
        /// The port's MAC.
        mac: Mac,
        /// The source router's MAC.
        bridge_mac: Mac,
    },
    /// A flow copies neighbour or multicast traffic to multiple gateway routers.
    #[error(transparent)]
    FanOut(FanOut),
    /// Another program is responsible for mirroring, and a follower's rows are out of sync with the
    /// source.
    #[error(transparent)]
    Rows(RouterRows),
    /// A traced frame missed the source or reached followers, and no other finding explains why.
    /// The frame matched either a flow that outranks the steering flows or a flow with an unknown
    /// action.
    #[error(
        "{frame} from the uplink {} the source and reaches {followers} followers: \
         `neighsteer trace` shows its flows",
        if *is_seen { "reaches" } else { "misses" }
    )]
    WrongReceivers {
        /// The frame.
        frame: TrafficKind,
        /// Whether the source received the frame.
        #[serde(rename = "source")]
        is_seen: bool,
        /// The number of followers that received the frame.
        followers: usize,
    },
    /// Open vSwitch hit its resubmit limit while tracing a frame, and skipped the remaining
    /// actions.
    #[error(
        "{frame} reaches the limit: Open vSwitch drops the rest of its actions after {lookups} \
         resubmits"
    )]
    LookupLimit {
        /// The frame.
        frame: TrafficKind,
        /// The number of lookups performed.
        lookups: usize,
    },
}

/// A flow that copies neighbour or multicast traffic to multiple gateway routers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error(
    "fan-out to {routers} gateway routers of {} from {}; flow: {}",
    comma_separated(traffic),
    format_in_ports(in_ports),
    short_flow(flow)
)]
pub struct FanOut {
    /// The flow.
    pub flow: Flow,
    /// The number of explicit output ports. If the flow uses `ALL` or only floods, this is the
    /// number of router ports instead.
    pub outputs: usize,
    /// The maximum number of gateway routers this flow delivers a single frame to.
    pub routers: usize,
    /// The kinds of traffic for which the flow is not fully shadowed.
    pub traffic: BTreeSet<TrafficKind>,
    /// The ports that traffic arrives on.
    pub in_ports: BTreeSet<Arc<str>>,
}

/// The neighbours for which one follower's MAC binding is missing, expires too early, or has a
/// wrong MAC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{router} {}", self.text())]
pub struct RouterRows {
    /// The router.
    pub(crate) router: Arc<str>,
    /// Neighbours not yet mirrored to this router, although the source row is 1 to 10 s old.
    /// Packets to them may be delayed.
    pub(crate) late: BTreeSet<IpAddr>,
    /// Neighbours still not mirrored after the `late` window. Also includes node addresses that
    /// have a static binding on other followers but not on this one.
    pub(crate) missing: BTreeSet<IpAddr>,
    /// Neighbours whose row has the correct MAC but is about to expire ahead of the source row.
    pub(crate) stale: BTreeSet<IpAddr>,
    /// Neighbours whose MAC differs from the source row. For node addresses without a source row,
    /// the static binding is compared with the most common MAC among the followers.
    pub(crate) wrong: BTreeSet<IpAddr>,
}

impl RouterRows {
    /// Yields each non-empty category as a verb phrase and the affected neighbours.
    pub(super) fn phrases(&self) -> impl Iterator<Item = (&'static str, &BTreeSet<IpAddr>)> {
        let phrases = [
            ("is still waiting for a row for", &self.late),
            ("has no row for", &self.missing),
            ("has an old row for", &self.stale),
            ("has another MAC for", &self.wrong),
        ];
        phrases.into_iter().filter(|(_, ips)| !ips.is_empty())
    }

    pub(super) fn has_problems(&self) -> bool {
        [&self.late, &self.missing, &self.stale, &self.wrong]
            .iter()
            .any(|ips| !ips.is_empty())
    }

    fn text(&self) -> String {
        self.phrases()
            .map(|(phrase, ips)| format!("{phrase} {}", names(ips)))
            .collect::<Vec<_>>()
            .join("; ")
    }
}

/// The resubmit cost of one kind of frame, and the routers it reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Lookups {
    /// The kind of frame.
    pub frame: TrafficKind,
    /// The number of flow table lookups. Open vSwitch stops at
    /// [`RESUBMIT_LIMIT`](super::RESUBMIT_LIMIT).
    pub lookups: usize,
    /// Whether Open vSwitch reached its resubmit limit.
    pub over_limit: bool,
    /// The number of gateway routers that received the frame.
    pub routers: usize,
    /// Whether the source received the frame.
    pub source: bool,
}

/// Formats a list of ingress ports. Multiple patch ports are collapsed into one item, since their
/// names are long.
fn format_in_ports(ports: &BTreeSet<Arc<str>>) -> String {
    let (patches, mut others): (Vec<_>, Vec<_>) = ports
        .iter()
        .map(|port| &**port)
        .partition(|port| port.starts_with("patch-"));
    if patches.len() > 1 {
        others.push("patch ports");
    } else {
        others.extend(patches);
    }
    comma_separated(others)
}

/// Formats a flow, truncating long action lists.
fn short_flow(flow: &Flow) -> String {
    const MAX_ACTIONS_LEN: usize = 60;
    let comma = if flow.matches.is_empty() { "" } else { ", " };
    let is_output = |action: &Action| matches!(action, Action::Output(Port::Number(_)));
    // Collapse each run of three or more outputs into a count.
    let runs = flow
        .actions
        .chunk_by(|one, next| is_output(one) && is_output(next));
    let runs = runs.map(|run| match run {
        [Action::Other(text)] => action_name(text, flow.table),
        _ if run.len() >= 3 => format!("output:({} ports)", run.len()),
        _ => run
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(","),
    });
    let mut actions = runs
        .reduce(|all, run| format!("{all},{run}"))
        .unwrap_or_else(|| "drop".to_owned());

    if actions.len() > MAX_ACTIONS_LEN
        && let Some(start) = actions.get(..actions.floor_char_boundary(MAX_ACTIONS_LEN))
        && let Some((complete_actions, _)) = start.rsplit_once(',')
    {
        actions = format!("{complete_actions},…");
    }
    format!(
        "cookie={}, priority={}, table={}{comma}{}, actions={actions}",
        flow.cookie, flow.priority, flow.table, flow.matches
    )
}

pub(super) fn comma_separated<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() {
        "nothing".to_owned()
    } else {
        items.join(", ")
    }
}
