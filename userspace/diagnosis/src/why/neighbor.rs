//! Defines the evidence that `why` collects about a neighbour, and validates the neighbour's
//! replies to the probe.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::{neighbors::Record, why::Outcome};
use neighsteer_ovn::model::{
    gateway::{FrameKind, Gateway, Learning, ReceivedFrame, Rejection},
    topology::BridgeGroup,
};

use super::{Check, Part, comma_separated};
use crate::audit::FollowerNoFlood;

/// The rows, traces and probe replies that `why` has collected for one neighbour.
#[derive(Clone, Debug)]
pub struct Evidence<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// Models which frames the gateway routers learn from and which addresses are local.
    pub gateway: &'a Gateway,
    /// The name of the gateway router to check.
    pub router: Arc<str>,
    /// The neighbour to check: either an on-link destination or a next hop.
    pub neighbor: IpAddr,
    /// The state of the local agent.
    pub agent: Agent,
    /// The result of the probe.
    pub wire: OnWire,
    /// The router's row in `Static_MAC_Binding`, if the router uses it.
    pub static_binding: Option<StaticBinding>,
    /// `MAC_Binding` values before the probe, as `[router, source]`.
    pub before: [Option<Mac>; 2],
    /// The MAC provided by the shared lookup before the probe, if the router lacked its own row.
    pub shared: Option<Mac>,
    /// `MAC_Binding` values after the probe, as `[router, source]`.
    pub after: [Option<Mac>; 2],
    /// How many of the bridge's routers had the neighbour's current MAC before the probe.
    pub routers_with_current_mac: usize,
    /// Redirects that apply to the router's packets, from old MAC to new MAC.
    pub redirected: BTreeMap<Mac, Mac>,
    /// The port on which the bridge has learnt the neighbour's MAC.
    pub port: Option<Arc<str>>,
    /// The trace of the router's packets.
    pub egress: Egress,
    /// The trace of the neighbour's ARP reply or NA.
    pub reply: ReplyPath,
    /// The neighbour's FDB port before the probe. `None` if there was no entry or no probe was
    /// sent.
    pub port_before: Option<Arc<str>>,
    /// Whether the probe reply arrived on the uplink.
    pub is_behind_uplink: bool,
    /// The first flow that outputs the traced reply, falling back to the last flow it matched. Uses
    /// `ovs-ofctl` syntax, with long action lists truncated.
    pub reply_flow: Option<String>,
    /// Whether the bridge outputs the traced reply to the router's patch port.
    pub is_reply_output: bool,
    /// Whether `reply_flow` was installed by ovnkube-node.
    pub is_managers_flow: bool,
    /// Set if tracing the router's request showed that no agent holds the resolver lease.
    pub lacks_lease: bool,
    /// Whether the agent has yielded the bridge to another program.
    pub is_standing_down: bool,
    /// No-flood flags that block neighbour traffic to followers. Only set if this router's port is
    /// affected.
    pub no_flood: Option<FollowerNoFlood>,
}

/// The state of the local agent, which `why` uses to tailor its advice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agent {
    /// No agent is reachable.
    Absent,
    /// The agent is in observe-only mode.
    Observing,
    /// The agent is paused.
    Paused,
    /// The agent is steering.
    Steering,
}

/// The result of probing a neighbour with ARP requests or NS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnWire {
    /// A probe was sent, and these frames claimed the neighbour's address.
    Probed(Vec<ReceivedFrame>),
    /// The MAC in use is silent, or several are in use, and it is not safe to ask all hosts.
    Unresolved {
        /// The finding.
        check: Check,
        /// The MAC the agent last saw for this neighbour.
        mac: Option<Mac>,
    },
    /// The uplink has no carrier.
    LinkDown,
    /// No probe reached the wire.
    NotProbed {
        /// A message fragment explaining why no probe was sent.
        reason: String,
        /// What the user can do to enable probing.
        advice: &'static str,
        /// The MAC the agent last saw for this neighbour.
        mac: Option<Mac>,
    },
}

/// A row of `Static_MAC_Binding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaticBinding {
    /// The MAC in the row.
    pub mac: Mac,
    /// Whether neighsteer wrote the row.
    pub is_ours: bool,
}

/// How the bridge forwards IP packets and ARP/NDP requests from the router to the neighbour.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Egress {
    /// Output ports for the IP packet, such as the uplink.
    pub ports: Vec<Arc<str>>,
    /// Whether the IP packet hits a `NORMAL` action.
    pub hits_normal: bool,
    /// The packet's masquerade source address, if no flow translates that address.
    pub untranslated: Option<IpAddr>,
    /// Output ports for the ARP request or NS. Empty if it wasn't traced.
    pub request_ports: Vec<Arc<str>>,
}

impl Egress {
    /// Records whether the IP packet hits a `NORMAL` action.
    #[must_use]
    pub const fn with_hits_normal(mut self, hits_normal: bool) -> Self {
        self.hits_normal = hits_normal;
        self
    }
}

/// What the bridge does with the neighbour's ARP reply or NA.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent results of one trace"
)]
pub struct ReplyPath {
    /// Whether the reply reaches the router being checked.
    pub router: bool,
    /// Whether the reply reaches the source router.
    pub source: bool,
    /// Whether the reply hits Open vSwitch's resubmit limit.
    pub is_over_limit: bool,
    /// Whether the reply hits a `NORMAL` action, which learns the sender's MAC.
    pub hits_normal: bool,
    /// Whether the MAC that the host and the routers share has a static FDB entry.
    pub is_pinned: bool,
    /// Who owns the steering flow that the reply matches.
    pub steering: Steering,
}

impl ReplyPath {
    /// Records whether the reply hits a `NORMAL` action.
    #[must_use]
    pub const fn with_hits_normal(mut self, hits_normal: bool) -> Self {
        self.hits_normal = hits_normal;
        self
    }
}

/// Identifies who is steering replies to the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Steering {
    /// The reply doesn't match a steering flow.
    #[default]
    None,
    /// neighsteer handles both the reply and the router's requests.
    Ours,
    /// neighsteer steers the reply but hasn't yet installed a flow for the router's requests.
    Incomplete,
    /// Another program steers the reply.
    Theirs,
}

impl OnWire {
    /// Returns the neighbour's MAC from the probe reply, or from the agent if no probe was sent.
    #[must_use]
    pub fn mac(&self, gateway: &Gateway) -> Option<Mac> {
        match self {
            Self::Probed(frames) => frames
                .iter()
                .filter(|frame| gateway.is_resolved_by(frame))
                // Prefer a reply over any other kind of frame (`false` sorts first).
                .min_by_key(|frame| frame.form != FrameKind::Reply)
                .map(|frame| frame.mac),
            Self::LinkDown => None,
            Self::NotProbed { mac, .. } | Self::Unresolved { mac, .. } => *mac,
        }
    }

    /// Whether requests were sent, and got no reply.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        match self {
            Self::Probed(frames) => frames.is_empty(),
            Self::Unresolved { check, .. } => {
                check.part == Part::Wire && check.outcome == Outcome::Wrong
            }
            Self::LinkDown | Self::NotProbed { .. } => false,
        }
    }

    /// Checks that exactly one host replied and that OVN would accept the reply.
    #[must_use]
    pub fn check(&self, group: &BridgeGroup, gateway: &Gateway, ip: IpAddr) -> Check {
        let frames = match self {
            Self::Probed(frames) => frames,
            Self::Unresolved { check, .. } => return check.clone(),
            Self::LinkDown => {
                let description = match group.uplink_path {
                    Some(_) => format!("the uplink has no carrier: {}", group.describe_uplink()),
                    None => format!("the uplink {} has no carrier", group.uplink.name),
                };
                return Part::Wire.failed(
                    description,
                    "check the interface, its cable and its switch port",
                );
            }
            Self::NotProbed {
                reason,
                advice,
                mac,
            } => {
                let seen = mac.map(|mac| format!("; the agent last saw it at {mac}"));
                let description =
                    format!("{ip} was not probed: {reason}{}", seen.unwrap_or_default());
                return Part::Wire.unknown(description, *advice);
            }
        };

        // Ignore requests, since a bond may use different MACs for requests and replies.
        let mut claims = frames
            .iter()
            .filter(|frame| !matches!(frame.form, FrameKind::Request(_) | FrameKind::Solicitation));
        let macs: BTreeSet<_> = claims
            .clone()
            .filter(|frame| gateway.learns_from(frame).is_ok())
            .map(|frame| frame.mac)
            .collect();
        if macs.len() > 1 {
            return Part::Wire.failed(
                format!(
                    "{} hosts answer for {ip}: {}",
                    macs.len(),
                    comma_separated(&macs)
                ),
                format!(
                    "look up these MACs in the switch, and remove the address from all hosts but \
                     one; if one of them is a router, turn its proxy {} off",
                    if ip.is_ipv4() { "ARP" } else { "NDP" }
                ),
            );
        }
        if macs.contains(&group.bridge_mac) {
            return Part::Wire.failed(
                format!(
                    "{ip} answers from {}: another host has this node's MAC",
                    group.bridge_mac
                ),
                "change the MAC on one of them; `neighsteer incidents` names the other host if \
                 it is a node",
            );
        }
        if let Some(mac) = self.mac(gateway) {
            return Part::Wire.ok(format!("{ip} answers from {mac}"));
        }

        // There was no usable reply. Use the first frame, if any, to explain why.
        let describe_vlan = |id| match id {
            0 => "untagged".to_owned(),
            id => format!("on VLAN {id}"),
        };
        let first_claim = claims
            .next()
            .map(|frame| (frame, gateway.learns_from(frame)));
        let (description, advice) = match first_claim {
            Some((ReceivedFrame { mac, .. }, Err(Rejection::OtherVlan(id)))) => (
                format!(
                    "{ip} answers from {mac} {}, but the gateway routers accept frames only {}",
                    describe_vlan(id),
                    describe_vlan(gateway.vlan())
                ),
                "make the switch port's VLAN and the gateway VLAN of ovnkube-node agree",
            ),
            Some((_, Err(Rejection::OtherDestination(other)))) => (
                format!(
                    "{ip} sends its replies to {other}, but the gateway routers have {}",
                    group.bridge_mac
                ),
                "remove the host's static neighbour entry for this node",
            ),
            Some((ReceivedFrame { mac, .. }, Ok(Learning::Updates))) => (
                format!("{ip} sends no reply: {mac} only announces the address"),
                if ip.is_ipv4() {
                    "check that the host has the address, and replies to ARP requests on this \
                     interface"
                } else {
                    "check that the host has the address, and that `ip address` on the host does \
                     not show it as dadfailed or tentative"
                },
            ),
            Some((ReceivedFrame { mac, .. }, Err(Rejection::NoNeighbor(_)))) => {
                return Part::Wire.unknown(
                    format!("{ip} answers from {mac}, but does not belong to a single neighbour"),
                    "check the host's own address: a subnet's first address may be the anycast \
                     address of its routers",
                );
            }
            _ => (
                format!("no host answers for {ip}"),
                "check that the address is right, the host is up, and its switch port is in this \
                 network",
            ),
        };
        Part::Wire.failed(description, advice)
    }
}

/// Returns an unknown result if `mac` has replied for `ip`, but has never answered an IP packet.
#[must_use]
pub fn check_answers(ip: IpAddr, mac: Mac, record: &Record) -> Option<Check> {
    let has_answered = record.answered_ms.is_some() || !record.serving.is_empty();
    if has_answered || !record.never_answered.contains(&mac) {
        return None;
    }
    let protocol = if ip.is_ipv4() { "ARP" } else { "NDP" };
    Some(Part::Answer.unknown(
        format!(
            "{protocol} works, but this node has sent IP packets to {ip}, and the agent has seen \
             no packet come back from {mac}"
        ),
        "unless the traffic is one-way, check that host's firewall; keepalived drops packets for \
         its address with `vrrp_strict` or `no_accept`",
    ))
}

impl Evidence<'_> {
    /// Returns `true` if the router or source should learn the probed MAC, through OVN or a mirror,
    /// but `after` doesn't reflect that yet. Always `false` if the router has a static binding.
    #[must_use]
    pub fn awaits_learning(&self) -> bool {
        let (OnWire::Probed(_), Some(mac)) = (&self.wire, self.wire.mac(self.gateway)) else {
            return false;
        };
        let [router_has_mac, source_has_mac] = self.after.map(|learnt| learnt == Some(mac));
        let [router_mac_before, _] = self.before;
        let will_agent_correct_row = self.agent == Agent::Steering && router_mac_before.is_some();
        if router_has_mac || self.static_binding.is_some() {
            return false;
        }

        let ReplyPath {
            router: reaches_router,
            source: reaches_source,
            steering,
            ..
        } = self.reply;
        if reaches_router {
            return true;
        }
        if !reaches_source {
            return false;
        }
        match steering {
            Steering::None => false,
            Steering::Theirs => true,
            Steering::Ours | Steering::Incomplete => !source_has_mac || will_agent_correct_row,
        }
    }
}
