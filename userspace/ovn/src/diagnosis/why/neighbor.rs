//! The evidence that `why` collects about one neighbour, and the check of its replies on the wire.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use super::{Check, Part, RowChange, joined};
use crate::{
    diagnosis::audit::FollowerNoFlood,
    ids::Mac,
    model::{
        gateway::{Form, Gateway, Learning, Received, Rejection},
        topology::BridgeGroup,
    },
};

/// The rows, traces and probe replies that `why` has collected for one neighbour.
#[derive(Clone, Debug)]
pub struct Evidence<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// The model of the gateway routers: which frames they learn from, and which addresses are this node's.
    pub gateway: &'a Gateway,
    /// The name of the gateway router to check.
    pub router: Arc<str>,
    /// The neighbour to check: the pod's destination if that is on-link, or else a next hop towards it.
    pub neighbor: IpAddr,
    /// Whether this node's agent is unreachable, observes, is paused or steers.
    pub agent: Agent,
    /// The result of the probe.
    pub wire: OnWire,
    /// The router's row in `Static_MAC_Binding`.
    pub static_binding: Option<StaticBinding>,
    /// The MACs of the router's and the source's `MAC_Binding` rows, before the probe.
    pub before: [Option<Mac>; 2],
    /// The MAC that the shared lookup gave the router before the probe, if it had no row.
    pub shared: Option<Mac>,
    /// The MACs of the router's and the source's `MAC_Binding` rows, after the probe.
    pub after: [Option<Mac>; 2],
    /// How many of the bridge's routers had the neighbour's current MAC before the probe.
    pub current_routers: usize,
    /// The rows of all routers of the bridge that the probe has created or changed.
    pub changed_rows: Vec<RowChange>,
    /// The new MAC for each old one, if a redirect takes the router's packets.
    pub redirected: BTreeMap<Mac, Mac>,
    /// The port of the bridge's forwarding entry for the neighbour's MAC.
    pub port: Option<Arc<str>>,
    /// The trace of the router's packets.
    pub egress: Egress,
    /// The trace of the neighbour's ARP reply or NA.
    pub reply: ReplyPath,
    /// The port of the FDB entry for the neighbour's MAC before the probe; `None` without an entry or without a probe.
    pub port_before: Option<Arc<str>>,
    /// Whether the neighbour's reply to the probe came in by the uplink.
    pub is_behind_uplink: bool,
    /// The first flow that outputs the neighbour's traced reply, or else the last flow that matches the reply. In
    /// `ovs-ofctl` syntax, with a long action list cut short.
    pub reply_flow: Option<String>,
    /// Whether a flow of the bridge outputs the traced reply to the router's patch port.
    pub is_reply_output: bool,
    /// Whether `reply_flow` is ovnkube-node's.
    pub is_managers_flow: bool,
    /// Whether the trace of the router's request shows that no agent holds the resolver's lease.
    pub lacks_lease: bool,
    /// Whether the agent leaves the bridge to another program.
    pub is_standing_down: bool,
    /// The no-flood flags that keep neighbour traffic from followers, if the router's port has one.
    pub no_flood: Option<FollowerNoFlood>,
}

/// Whether this node's agent is unreachable, observes, is paused or steers. The advice of `why` depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agent {
    /// No agent is reachable.
    Absent,
    /// The agent only observes.
    Observing,
    /// The agent is paused.
    Paused,
    /// The agent steers.
    Steering,
}

/// The result of probing a neighbour with ARP requests or NS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnWire {
    /// A probe was sent, and these frames claimed the neighbour's address.
    Probed(Vec<Received>),
    /// The uplink has no carrier.
    LinkDown,
    /// No probe reached the wire.
    NotProbed {
        /// Why no probe was sent, as a clause for a message.
        reason: String,
        /// How to get a probe sent.
        advice: &'static str,
        /// The neighbour's MAC as the agent saw it last.
        mac: Option<Mac>,
    },
}

/// A row of `Static_MAC_Binding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StaticBinding {
    /// The MAC in the row.
    pub mac: Mac,
    /// Whether the row overrides a learnt MAC (`override_dynamic_mac`).
    pub overrides: bool,
    /// Whether neighsteer wrote the row.
    pub is_ours: bool,
}

/// What the bridge does with the router's IP packet to the neighbour, and with its ARP request or NS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Egress {
    /// The ports, such as the uplink, by which the router's IP packet leaves the bridge.
    pub ports: Vec<Arc<str>>,
    /// Whether the IP packet takes the action `NORMAL`.
    pub is_switched: bool,
    /// The packet's masquerade source address, if no flow translates that address.
    pub untranslated: Option<IpAddr>,
    /// The ports, such as the uplink, by which the router's ARP request or NS leaves the bridge; empty if not traced.
    pub request_ports: Vec<Arc<str>>,
}

/// What the bridge does with the neighbour's ARP reply or NA.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent results of one trace"
)]
pub struct ReplyPath {
    /// Whether the reply reaches the router that is checked.
    pub router: bool,
    /// Whether the reply reaches the source router.
    pub source: bool,
    /// Whether Open vSwitch reaches its limit of resubmits.
    pub is_over_limit: bool,
    /// Whether the reply takes the action `NORMAL`, which learns the sender's MAC.
    pub is_switched: bool,
    /// Whether the MAC that the host and the routers share has a static FDB entry.
    pub is_pinned: bool,
    /// Whose steering flow takes the reply.
    pub steering: Steering,
}

/// Whose flow steers replies to the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Steering {
    /// No steering flow takes the reply.
    #[default]
    None,
    /// A flow of neighsteer takes the reply, and another takes the router's requests.
    Ours,
    /// A flow of neighsteer takes the reply, but none takes the router's requests yet.
    Incomplete,
    /// Another program's steering flow takes the reply.
    Theirs,
}

impl OnWire {
    /// The neighbour's MAC: from the probe's reply, or without a probe from the agent.
    #[must_use]
    pub fn mac(&self, gateway: &Gateway) -> Option<Mac> {
        match self {
            Self::Probed(frames) => {
                let resolving = frames.iter().filter(|frame| gateway.is_resolved_by(frame));
                resolving
                    .min_by_key(|frame| frame.form != Form::Reply)
                    .map(|frame| frame.mac)
            }
            Self::LinkDown => None,
            Self::NotProbed { mac, .. } => *mac,
        }
    }

    /// Checks that one host replies, in a way that OVN accepts.
    #[must_use]
    pub fn check(&self, group: &BridgeGroup, gateway: &Gateway, ip: IpAddr) -> Check {
        let frames = match self {
            Self::Probed(frames) => frames,
            Self::LinkDown => {
                let found = match group.uplink_path {
                    Some(_) => format!("the uplink has no carrier: {}", group.describe_uplink()),
                    None => format!("the uplink {} has no carrier", group.uplink.name),
                };
                return Part::Wire
                    .wrong(found, "check the interface, its cable and its switch port");
            }
            Self::NotProbed {
                reason,
                advice,
                mac,
            } => {
                let seen = mac.map(|mac| format!("; the agent last saw it at {mac}"));
                let found = format!("{ip} was not probed: {reason}{}", seen.unwrap_or_default());
                return Part::Wire.unknown(found, *advice);
            }
        };

        // A bond may send its requests from another MAC than its replies.
        let mut claims = frames
            .iter()
            .filter(|frame| !matches!(frame.form, Form::Request(_) | Form::Solicitation));
        let accepted = claims
            .clone()
            .filter(|frame| gateway.learns_from(frame).is_ok());
        let macs: BTreeSet<_> = accepted.map(|frame| frame.mac).collect();
        if macs.len() > 1 {
            return Part::Wire.wrong(
                format!("{} hosts answer for {ip}: {}", macs.len(), joined(&macs)),
                format!(
                    "look up these MACs in the switch, and remove the address from all hosts but \
                     one; if one of them is a router, turn its proxy {} off",
                    if ip.is_ipv4() { "ARP" } else { "NDP" }
                ),
            );
        }
        if macs.contains(&group.bridge_mac) {
            return Part::Wire.wrong(
                format!(
                    "{ip} answers from {}: another host has this node's MAC",
                    group.bridge_mac
                ),
                "give one of the two another MAC; `neighsteer incidents` names the other one if \
                 it is a node",
            );
        }
        if let Some(mac) = self.mac(gateway) {
            return Part::Wire.ok(format!("{ip} answers from {mac}"));
        }

        let vlan = |id| match id {
            0 => "untagged".to_owned(),
            id => format!("on VLAN {id}"),
        };
        let first_claim = claims
            .next()
            .map(|frame| (frame, gateway.learns_from(frame)));
        let (found, advice) = match first_claim {
            Some((Received { mac, .. }, Err(Rejection::OtherVlan(id)))) => (
                format!(
                    "{ip} answers from {mac} {}, but the gateway routers accept frames only {}",
                    vlan(id),
                    vlan(gateway.vlan())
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
            Some((Received { mac, .. }, Ok(Learning::Updates))) => (
                format!("{ip} sends no reply: {mac} only announces the address"),
                if ip.is_ipv4() {
                    "check that the host has the address, and replies to ARP requests on this \
                     interface"
                } else {
                    "check that the host has the address, and that `ip address` there shows it \
                     neither as dadfailed nor as tentative"
                },
            ),
            Some((Received { mac, .. }, Err(Rejection::NoNeighbor(_)))) => {
                return Part::Wire.unknown(
                    format!("{ip} answers from {mac}, but is not the address of one neighbour"),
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
        Part::Wire.wrong(found, advice)
    }
}

impl Evidence<'_> {
    /// Whether `after` still lacks a MAC that the probe's reply should give the router or the source, through OVN or a
    /// mirror. False if the router has a static binding.
    #[must_use]
    pub fn awaits_learning(&self) -> bool {
        let (OnWire::Probed(_), Some(mac)) = (&self.wire, self.wire.mac(self.gateway)) else {
            return false;
        };
        let [router, source] = self.after.map(|learnt| learnt == Some(mac));
        let is_corrected = self.agent == Agent::Steering && self.before[0].is_some();
        match self.reply.steering {
            _ if router || self.static_binding.is_some() => false,
            _ if self.reply.router => true,
            _ if !self.reply.source => false,
            Steering::None => false,
            Steering::Theirs => true,
            Steering::Ours | Steering::Incomplete => !source || is_corrected,
        }
    }
}
