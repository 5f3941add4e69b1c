//! What an audit can find.

use std::{collections::BTreeSet, fmt, net::IpAddr, sync::Arc};

use serde::Serialize;

use super::{TrafficKind, next_tables::action_name};
use crate::{
    base::text::names,
    ids::{Mac, OfPort},
    openflow::{Action, Flow, Port},
};

/// A difference between a bridge and the steering design (OKEP-6691), as `neighsteer audit` reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(tag = "finding", rename_all = "kebab-case")]
pub enum Finding {
    /// The bridge has gateway routers and was left out: it is not steered, and no rule was checked.
    #[error("left out: {reason}")]
    LeftOut {
        /// Why the bridge was left out.
        reason: String,
    },
    /// The bridge has no flow of priority 52: it is not steered, and few other rules were checked.
    #[error("not steered: no flow of priority 52 is installed")]
    NotSteered,
    /// A flow of the design is not installed.
    #[error("missing flow: {}", brief(flow))]
    MissingFlow {
        /// The flow.
        flow: Flow,
    },
    /// A steering flow outputs to something else than the source's patch port and `NORMAL`.
    #[error(
        "wrong source: the flow outputs to {} instead of {wanted} and NORMAL: {}",
        list(outputs),
        brief(flow)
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
    /// A planned flow that is no steering flow is installed with wrong actions.
    #[error("wrong actions: {wanted} is expected of {}", brief(flow))]
    OtherActions {
        /// The installed flow.
        flow: Flow,
        /// The right actions, as ovs-ofctl writes them.
        wanted: String,
    },
    /// A steering flow that no frame reaches: one flow of a higher priority takes them all.
    #[error(
        "no frame reaches the steering flow {}: it is below {}",
        brief(flow),
        brief(by)
    )]
    Shadowed {
        /// The steering flow.
        flow: Flow,
        /// The flow with the higher priority.
        by: Flow,
    },
    /// A flow of ours that is not wanted, for example of a port or a service that has gone.
    #[error("stray flow: {}", brief(flow))]
    StrayFlow {
        /// The installed flow.
        flow: Flow,
    },
    /// A follower's patch port without no-flood: flooded frames reach the follower.
    #[error("no-flood is not set on {port} ({ofport}): flooded frames reach {router}")]
    FollowerFloods {
        /// The router.
        router: Arc<str>,
        /// The router's patch port.
        port: Arc<str>,
        /// The port's number.
        ofport: OfPort,
    },
    /// The source's patch port with no-flood: flooded frames do not reach the source.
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
    /// The patch port of a secondary localnet network with no-flood.
    #[error("no-flood is set on {port} ({ofport}), the port of a secondary localnet network")]
    SecondaryNoFlood {
        /// The patch port.
        port: Arc<str>,
        /// The port's number.
        ofport: OfPort,
    },
    /// A port that the databases name and the bridge does not have.
    #[error("the bridge has no port {port} ({ofport})")]
    PortMissing {
        /// The port.
        port: Arc<str>,
        /// The port's OpenFlow number in the database.
        ofport: OfPort,
    },
    /// The FDB has no static entry for the MAC that the host and the routers share.
    #[error("no static entry {mac} in VLAN {vlan} to {port}")]
    FdbMissing {
        /// The shared MAC.
        mac: Mac,
        /// The VLAN, 0 for none.
        vlan: u16,
        /// The port that the entry should lead to.
        port: Arc<str>,
    },
    /// The static FDB entry for the shared MAC has the wrong port.
    #[error("the static entry {mac} in VLAN {vlan} leads to {leads_to}, not to {port}")]
    FdbElsewhere {
        /// The shared MAC.
        mac: Mac,
        /// The VLAN, 0 for none.
        vlan: u16,
        /// The port that the entry should lead to.
        port: Arc<str>,
        /// The port that the entry leads to.
        leads_to: Arc<str>,
    },
    /// The bridge's own port has another MAC than the gateway routers.
    #[error("{trouble}; to do: {advice}")]
    OtherAddress {
        /// A sentence that describes the difference and its effect.
        trouble: String,
        /// How to repair the difference.
        advice: String,
    },
    /// A router's external port has another MAC than the source, so the router drops steered frames.
    #[error("{port} of {router} has the MAC {mac}, the source has {bridge_mac}")]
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
    /// A flow that hands neighbour or multicast traffic to several gateway routers.
    #[error(transparent)]
    FanOut(FanOut),
    /// Another program mirrors, and a follower's rows are not what the source knows.
    #[error(transparent)]
    Rows(RouterRows),
    /// A traced frame misses the source or reaches followers, and no other finding explains that. A flow above the
    /// steering flows takes the frame, or a flow with an unknown action.
    #[error("{frame} by the uplink {} the source and reaches {followers} followers: `neighsteer trace` shows its flows", if *is_seen { "reaches" } else { "misses" })]
    WrongReceivers {
        /// The frame.
        frame: TrafficKind,
        /// Whether the source router gets the frame.
        #[serde(rename = "source")]
        is_seen: bool,
        /// The number of followers that get the frame.
        followers: usize,
    },
    /// Open vSwitch reaches its resubmit limit in the trace of a frame, and skips the remaining actions.
    #[error(
        "{frame} reaches the limit: Open vSwitch drops the rest of its actions after {lookups} \
         resubmits"
    )]
    LookupLimit {
        /// The frame.
        frame: TrafficKind,
        /// How many lookups there were.
        lookups: usize,
    },
}

/// A flow that hands neighbour or multicast traffic to several gateway routers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[error(
    "fan-out to {routers} gateway routers of {} from {}; flow: {}",
    list(traffic),
    senders(in_ports),
    brief(flow)
)]
pub struct FanOut {
    /// The flow.
    pub flow: Flow,
    /// The number of ports that the flow names in output actions; for `ALL` or only a flood, the number of routers' ports.
    pub outputs: usize,
    /// The highest number of gateway routers that get one frame by this flow.
    pub routers: usize,
    /// The kinds of traffic that reach the flow, because no flow of a higher priority takes all their frames.
    pub traffic: BTreeSet<TrafficKind>,
    /// The ports by which that traffic comes in.
    pub in_ports: BTreeSet<Arc<str>>,
}

/// The neighbours for which one follower's MAC binding is missing, expires too early, or has a wrong MAC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, thiserror::Error)]
#[error("{router} {}", self.text())]
pub struct RouterRows {
    /// The router.
    pub router: Arc<str>,
    /// Neighbours without a row on this router, whose source row has a timestamp 1 to 10 s old. Packets may wait.
    pub late: BTreeSet<IpAddr>,
    /// Neighbours without a row on this router, whose source row is older than for `late`; and node addresses for which
    /// only other followers have a static binding.
    pub missing: BTreeSet<IpAddr>,
    /// Neighbours whose row has the right MAC, but expires soon and before the source's.
    pub stale: BTreeSet<IpAddr>,
    /// Neighbours whose row has another MAC than the source's. If the source has no row for a node's address, a static
    /// row is compared with those of most followers.
    pub wrong: BTreeSet<IpAddr>,
}

impl RouterRows {
    /// A verb phrase for each kind of wrong rows that the router has, with the affected neighbours.
    pub(super) fn kinds(&self) -> impl Iterator<Item = (&'static str, &BTreeSet<IpAddr>)> {
        let kinds = [
            ("waits for", &self.late),
            ("lacks", &self.missing),
            ("has an old row for", &self.stale),
            ("has another MAC for", &self.wrong),
        ];
        kinds.into_iter().filter(|(_, ips)| !ips.is_empty())
    }

    fn text(&self) -> String {
        let kinds = self.kinds();
        let kinds = kinds.map(|(kind, ips)| format!("{kind} {}", names(ips)));
        kinds.collect::<Vec<_>>().join("; ")
    }
}

/// How many resubmits one kind of frame takes, and which routers get the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Lookups {
    /// The kind of frame.
    pub frame: TrafficKind,
    /// The number of flow table lookups. Open vSwitch stops at [`RESUBMIT_LIMIT`](super::RESUBMIT_LIMIT).
    pub lookups: usize,
    /// Whether Open vSwitch reached its resubmit limit.
    pub over_limit: bool,
    /// The number of gateway routers that get the frame.
    pub routers: usize,
    /// Whether the source router gets the frame.
    pub source: bool,
}

/// Lists ingress ports. Several patch ports are summed up: their names are long, and one follower stands for all.
fn senders(ports: &BTreeSet<Arc<str>>) -> String {
    let (patches, mut others): (Vec<_>, Vec<_>) = ports
        .iter()
        .map(|port| &**port)
        .partition(|port| port.starts_with("patch-"));
    if patches.len() > 1 {
        others.push("patch ports");
    } else {
        others.extend(patches);
    }
    list(others)
}

/// Formats a flow, with a long list of actions cut short.
fn brief(flow: &Flow) -> String {
    const MAX_ACTIONS_LEN: usize = 60;
    let comma = if flow.matches.is_empty() { "" } else { ", " };
    let is_output = |action: &Action| matches!(action, Action::Output(Port::Number(_)));
    let runs = flow
        .actions
        .chunk_by(|one, next| is_output(one) && is_output(next));
    let runs = runs.map(|run| match run {
        [Action::Other(text)] => action_name(text, flow.table),
        [_, _, _, ..] => format!("output:({} ports)", run.len()),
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

pub(super) fn list<T: fmt::Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    if items.is_empty() {
        "nothing".to_owned()
    } else {
        items.join(", ")
    }
}
