//! The checks of one neighbor: wire, binding, forwarding entry, flows, and the path of its replies.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::Deref,
    sync::Arc,
};

use super::{Check, Details, Outcome, Part, joined};
use crate::{
    ids::Mac,
    model::{
        gateway::{Form, Gateway, Learning, Received, Rejection},
        topology::BridgeGroup,
    },
};

/// The rows, traces and probe replies that `why` has collected for one neighbor.
#[derive(Clone, Debug)]
pub struct Evidence<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// The model of the gateway routers.
    pub gateway: &'a Gateway,
    /// The name of the gateway router to check.
    pub router: Arc<str>,
    /// The address itself, or a next hop towards it.
    pub neighbor: IpAddr,
    /// The state of this node's agent.
    pub agent: Agent,
    /// The result of the probe.
    pub wire: OnWire,
    /// The router's row in `Static_MAC_Binding`.
    pub static_binding: Option<StaticBinding>,
    /// The MACs of the router's and the source's `MAC_Binding` rows, before the probe.
    pub before: [Option<Mac>; 2],
    /// The MACs of the router's and the source's `MAC_Binding` rows, after the probe.
    pub after: [Option<Mac>; 2],
    /// The new MAC for each old one, if a redirect takes the router's packets.
    pub redirected: BTreeMap<Mac, Mac>,
    /// The port of the bridge's forwarding entry for the neighbor's MAC.
    pub port: Option<Arc<str>>,
    /// The trace of the router's packets.
    pub egress: Egress,
    /// The trace of the neighbor's ARP reply or NA.
    pub reply: ReplyPath,
}

/// The state of the agent, which advice depends on.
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

/// The result of probing a neighbor with ARP requests or NS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnWire {
    /// A probe was sent, and these frames claimed the neighbor's address.
    Probed(Vec<Received>),
    /// The uplink has no carrier.
    LinkDown,
    /// No probe reached the wire.
    NotProbed {
        /// Why no probe was sent, as a clause for a message.
        reason: String,
        /// How to get a probe sent.
        advice: &'static str,
        /// The neighbor's MAC as the agent saw it last.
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

/// What the bridge does with the router's packets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Egress {
    /// The external ports that an IP packet leaves by.
    pub ports: Vec<Arc<str>>,
    /// Whether the IP packet takes the action `NORMAL`.
    pub is_switched: bool,
    /// The packet's masquerade source address, if no flow translates that address.
    pub untranslated: Option<IpAddr>,
    /// The external ports that an ARP request or neighbor solicitation leaves by.
    pub request_ports: Vec<Arc<str>>,
}

/// What the bridge does with the neighbor's ARP reply or NA.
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
    /// Whether the shared MAC has a static forwarding entry.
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
    /// The neighbor's MAC: from the probe's reply, or without a probe from the agent.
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
        let claims = frames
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
                    "give each host an address of its own; if one of them is a router, turn its proxy {} off",
                    if ip.is_ipv4() { "ARP" } else { "NDP" }
                ),
            );
        }
        if macs.contains(&group.bridge_mac) {
            return Part::Wire.wrong(
                format!("{ip} answers from {}: another host has this node's MAC", group.bridge_mac),
                "give one of the two another MAC; `neighsteer incidents` names the other one if it is a node",
            );
        }
        if let Some(mac) = self.mac(gateway) {
            return Part::Wire.ok(format!("{ip} answers from {mac}"));
        }
        let vlan = |id| match id {
            0 => "untagged".to_owned(),
            id => format!("on VLAN {id}"),
        };
        let (found, advice) = match { claims }
            .next()
            .map(|frame| (frame, gateway.learns_from(frame)))
        {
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
                "remove the host's static neighbor entry for this node",
            ),
            Some((Received { mac, form, .. }, Ok(Learning::Updates))) => (
                format!(
                    "{ip} answers from {mac} only with {form}, from which OVN creates no binding"
                ),
                "have the host send replies, or give the router a Static_MAC_Binding row for it",
            ),
            _ => (
                format!("no host answers for {ip}"),
                "check that the address is right, the host is up, and its switch port is in this network",
            ),
        };
        Part::Wire.wrong(found, advice)
    }
}

impl Evidence<'_> {
    /// Runs the checks up to the first that fails, and adds notes on what the probe has changed.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        self.checks_with(&Details::default())
    }

    /// Like [`checks`](Self::checks), with the additional evidence in `details`.
    #[doc(hidden)]
    #[must_use]
    pub fn checks_with(&self, details: &Details) -> Vec<Check> {
        let evidence = self;
        Examination { evidence, details }.checks()
    }

    /// Whether OVN has yet to write a row that the reply to the probe must cause.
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

/// All evidence about one neighbor.
pub(super) struct Examination<'a> {
    evidence: &'a Evidence<'a>,
    pub(super) details: &'a Details,
}

impl<'a> Deref for Examination<'a> {
    type Target = Evidence<'a>;

    fn deref(&self) -> &Evidence<'a> {
        self.evidence
    }
}

impl Examination<'_> {
    fn checks(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        for check in [
            self.wire.check(self.group, self.gateway, self.neighbor),
            self.binding(),
            self.forwarding(),
            self.flows(),
            self.answer(),
        ] {
            let is_wrong = check.outcome == Outcome::Wrong;
            checks.push(check);
            if is_wrong {
                break;
            }
        }
        checks.extend(self.lease());
        checks.extend(self.changes());
        checks
    }

    /// The neighbor's MAC: from the probe's reply, or without a probe from the agent.
    pub(super) fn mac(&self) -> Option<Mac> {
        self.wire.mac(self.gateway)
    }

    /// The MAC that the router sent to before the probe, with the static row if the MAC is from one.
    pub(super) fn bound(&self) -> Option<(Mac, Option<StaticBinding>)> {
        match (self.static_binding, self.before[0]) {
            (Some(row), learnt) if row.overrides || learnt.is_none() => Some((row.mac, Some(row))),
            (_, learnt) => Some((learnt?, None)),
        }
    }

    /// Whether a reply to the probe has this Ethernet source. A router with a virtual MAC takes packets for both.
    fn replies_from(&self, mac: Mac) -> bool {
        let OnWire::Probed(frames) = &self.wire else {
            return false;
        };
        let mut replies = frames
            .iter()
            .filter(|frame| self.gateway.is_resolved_by(frame));
        replies.any(|reply| reply.source == mac)
    }

    fn binding(&self) -> Check {
        let (ip, router) = (self.neighbor, &self.router);
        let Some((mac, row)) = self.bound() else {
            let source = self.before[1].map(|mac| format!("; the source has {mac}"));
            let source = source.unwrap_or_default();
            return Part::Binding.ok(format!(
                "{router} had no MAC for {ip}, and resolves it when a pod sends{source}"
            ));
        };
        let table = row.map_or("MAC_Binding", |_| "Static_MAC_Binding");
        let Some(on_wire) = self.mac().filter(|on_wire| *on_wire != mac) else {
            return Part::Binding.ok(format!("{router} has {mac} for {ip} ({table})"));
        };
        if self.redirected.get(&mac) == Some(&on_wire) {
            return Part::Binding.ok(format!(
                "{router} still has {mac} for {ip} ({table}), and a redirect takes its packets to {on_wire}"
            ));
        }
        if self.replies_from(mac) {
            return Part::Binding.note(format!(
                "{router} has {mac} for {ip} ({table}): the replies come from that MAC, but name {on_wire}"
            ));
        }
        let delete =
            "delete the row in the southbound database, and the router resolves the address again";
        let advice = match (row, self.agent) {
            (Some(row), _) if !row.is_ours => {
                "correct or delete the row: neighsteer did not write it".to_owned()
            }
            (Some(_), Agent::Steering) if self.details.is_standing_down => {
                "the agent leaves this bridge to another program and corrects no row: delete its rows with \
                 `neighsteer cleanup`"
                    .to_owned()
            }
            (Some(_), Agent::Steering) => {
                "check the MAC in that node's Node object, and `neighsteer status`".to_owned()
            }
            (Some(_), Agent::Paused) => {
                "run `neighsteer resume`: a paused agent corrects no row".to_owned()
            }
            (Some(_), Agent::Observing) => {
                "the agent only observes: start it with --steer, or delete its rows with `neighsteer cleanup`"
                    .to_owned()
            }
            (Some(_), Agent::Absent) => {
                "start the agent with --steer, or delete its rows with `neighsteer cleanup`"
                    .to_owned()
            }
            _ if self.after[0] == Some(on_wire) => format!(
                "the probe has corrected the row; have the host announce a new MAC (on Linux: {})",
                if ip.is_ipv4() {
                    "`sysctl net.ipv4.conf.INTERFACE.arp_notify=1`"
                } else {
                    "`sysctl net.ipv6.conf.INTERFACE.ndisc_notify=1`"
                }
            ),
            (None, Agent::Steering) if !self.details.is_standing_down => format!(
                "see `neighsteer status` for why the agent does not correct it, or {delete}"
            ),
            (None, Agent::Paused) => format!("run `neighsteer resume`, or {delete}"),
            (None, _) => delete.to_owned(),
        };
        Part::Binding.wrong(
            format!("{router} sends to {mac} ({table}), but {ip} is at {on_wire}"),
            advice,
        )
    }

    fn flows(&self) -> Check {
        let (ip, router, bridge) = (self.neighbor, &self.router, &self.group.bridge);
        let advice = "ovnkube-node writes the flows of its gateway routers: check its log, and `neighsteer audit`";
        let Egress {
            ports,
            request_ports,
            ..
        } = &self.egress;
        let misses = |ports: &[Arc<str>]| {
            self.port
                .as_ref()
                .map_or(ports.is_empty(), |port| !ports.contains(port))
        };
        let found = match (&self.port, self.egress.untranslated) {
            _ if ports.is_empty() => format!("packets of {router} for {ip} do not leave {bridge}"),
            (Some(port), _) if misses(ports) => {
                return Part::Flows.wrong(
                    format!("packets of {router} leave {bridge} by {}, but {ip} is behind {port}", joined(ports)),
                    "no flow takes this network's packets to a localnet pod or another port of the same bridge: \
                     move one of the two to another node",
                );
            }
            (_, Some(source)) => format!(
                "packets of {router} leave {bridge} with the masquerade address {source}: no flow translates it"
            ),
            _ if self.bound().is_none() && misses(request_ports) => {
                let kind = if ip.is_ipv4() {
                    "ARP requests"
                } else {
                    "neighbor solicitations"
                };
                format!("{kind} of {router} for {ip} do not leave {bridge} towards it")
            }
            _ => {
                return Part::Flows.ok(format!(
                    "packets of {router} leave {bridge} by {}",
                    joined(ports)
                ));
            }
        };
        Part::Flows.wrong(found, advice)
    }

    fn answer(&self) -> Check {
        let (router, source, reply) = (&self.router, &self.group.source.name, self.reply);
        let is_steered = reply.source && !reply.is_over_limit;
        let is_bound = self.bound().is_some() || self.after[0].is_some();
        let found = match reply.steering {
            _ if reply.router => format!("its replies reach {router}"),
            Steering::Ours if is_steered => {
                format!("its replies reach {source}, and {router} after a request of its own")
            }
            Steering::Theirs if is_steered => {
                format!("its replies reach {source}, whose bindings another program mirrors")
            }
            Steering::Incomplete if is_steered && is_bound => {
                format!("its replies reach {source}, and {router} has a binding")
            }
            Steering::Incomplete
                if is_steered
                    && self.agent == Agent::Steering
                    && !self.details.is_standing_down =>
            {
                let found = format!(
                    "its replies reach {source}, and the agent has not yet added the flows of {router}"
                );
                return Part::Answer
                    .unknown(found, "run this command again, and see `neighsteer status`");
            }
            Steering::None if reply.is_switched && !reply.is_pinned && !reply.is_over_limit => {
                let found =
                    "its replies go to the port that last sent with the shared MAC".to_owned();
                return if is_bound {
                    Part::Answer.note(found)
                } else {
                    Part::Answer.unknown(
                        found,
                        self.steer_advice("no flow hands replies to the routers"),
                    )
                };
            }
            _ => {
                let (limit, advice) = match reply.is_over_limit {
                    true => (
                        ": Open vSwitch stops at its limit of 4,096 resubmits",
                        self.steer_advice("the bridge has too many routers for a fan-out"),
                    ),
                    false if is_steered => (
                        "",
                        self.steer_advice("the flow for replies leaves this router out"),
                    ),
                    false => (
                        "",
                        match &self.details.reply_flow {
                            Some(flow) => {
                                format!("find out who wrote the flow that takes them: {flow}")
                            }
                            None => {
                                "find the flow that takes them with `neighsteer trace`".to_owned()
                            }
                        },
                    ),
                };
                return Part::Answer
                    .wrong(format!("its replies do not reach {router}{limit}"), advice);
            }
        };
        if !is_bound && self.awaits_learning() {
            Part::Answer.unknown(
                format!("{found}, but the reply to the probe has created no MAC_Binding row"),
                "check that ovn-controller runs and is connected, and `neighsteer incidents` for a meter that drops replies",
            )
        } else {
            Part::Answer.ok(found)
        }
    }

    pub(super) fn steer_advice(&self, cause: &str) -> String {
        let remedy = match self.agent {
            Agent::Absent => "start the agent with --steer, which steers this bridge",
            Agent::Observing => {
                "the agent only observes: start it with --steer, so that it steers this bridge"
            }
            Agent::Paused => "the agent is paused: run `neighsteer resume`",
            Agent::Steering if self.details.is_standing_down => {
                "another program steers this bridge, and the agent leaves it alone: check that program"
            }
            Agent::Steering => {
                "the agent should steer it: see `neighsteer status` and `neighsteer audit`"
            }
        };
        format!("{cause}; {remedy}")
    }

    fn lease(&self) -> Option<Check> {
        let cause = match self.agent {
            Agent::Steering => {
                "the agent gives it up without the southbound database or its lock: see `neighsteer status`"
            }
            Agent::Absent => "no agent answers, and these flows may be those of one that has ended",
            Agent::Observing | Agent::Paused => {
                "the agent does not steer, and these flows are left over"
            }
        };
        self.details.lacks_lease.then(|| {
            Part::Answer.note(format!(
                "no agent holds the resolver's lease on {}, so the request of {} goes out unmerged, and of routers \
                 that resolve an address together some may have to repeat it; {cause}",
                self.group.bridge, self.router
            ))
        })
    }

    /// A note on the rows and the FDB entry that the probe's reply has created or changed.
    fn changes(&self) -> Option<Check> {
        let routers = [&self.router, &self.group.source.name];
        let rows = routers
            .into_iter()
            .zip(self.before.into_iter().zip(self.after));
        let changes = rows.filter_map(|(router, (before, after))| {
            let mac = after.filter(|_| before != after && after == self.mac())?;
            Some(match before {
                None => format!("created the binding of {router}"),
                Some(old) => format!("changed the binding of {router} from {old} to {mac}"),
            })
        });
        let mut changes: Vec<_> = changes.chain(self.changed_entry()).collect();
        changes.dedup();
        let found = format!(
            "the reply to this command's probe has {}",
            changes.join(", and ")
        );
        (!changes.is_empty()).then(|| Part::Probe.note(found))
    }
}
