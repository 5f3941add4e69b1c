//! Runs the per-neighbour checks for `why`. This module implements the ones that follow the probe:
//! the MAC binding, the egress flows and the reply path.
//!
//! The *router* is the gateway router being checked. The *source* is the one that receives steered
//! replies, and whose bindings are mirrored to the others.

use neighsteer_common::ids::Mac;
use neighsteer_contract::why::Outcome;

use super::{
    Agent, Check, Egress, Evidence, OnWire, Part, StaticBinding, Steering, comma_separated,
};
use crate::audit::{FollowerNoFlood, TrafficKind};

// Indices into `Evidence::before` and `Evidence::after`, the learnt MACs around the probe.
const ROUTER: usize = 0;
const SOURCE: usize = 1;

impl Evidence<'_> {
    /// Checks the probe replies, binding, FDB, flows and reply path, stopping at the first failure.
    /// Also notes any rows or FDB entry changed by the probe.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        let mut checks = Vec::new();
        for check in [
            self.wire.check(self.group, self.gateway, self.neighbor),
            self.check_binding(),
            self.check_forwarding(),
            self.check_flows(),
            self.check_reply_path(),
        ] {
            let has_failed = check.outcome == Outcome::Wrong;
            checks.push(check);
            if has_failed {
                break;
            }
        }

        // The agent may know which of the MACs is the stale one.
        if matches!(&self.wire, OnWire::Unresolved { check, .. } if check.outcome == Outcome::Wrong)
        {
            let binding = self.check_binding();
            checks.extend((binding.outcome == Outcome::Wrong).then_some(binding));
        }

        // No-flood flags can cause a stale row, which stops the checks early, so make sure they are
        // mentioned.
        if let Some(no_flood) = &self.no_flood
            && checks
                .iter()
                .all(|check| check.found != no_flood.description())
        {
            checks.push(Part::Answer.note(no_flood.to_string()));
        }
        checks.extend(self.lease_note());
        checks.extend(self.probe_changes_note());
        checks
    }

    /// Returns the neighbour's MAC from the probe reply, or from the agent if no probe was sent.
    pub(super) fn actual_mac(&self) -> Option<Mac> {
        self.wire.mac(self.gateway)
    }

    /// Returns the MAC the router was using before the probe, and the static binding it came from,
    /// if any.
    pub(super) fn bound_mac(&self) -> Option<(Mac, Option<StaticBinding>)> {
        // A router without a row of its own may look up the source's.
        let learnt = self.before[ROUTER].or(self.shared);
        let mac = self.static_binding.map(|row| row.mac).or(learnt)?;
        Some((mac, self.static_binding))
    }

    /// Returns `true` if any probe reply had `mac` as its Ethernet source. A router with a virtual
    /// MAC accepts packets on both addresses.
    fn has_reply_from(&self, mac: Mac) -> bool {
        let OnWire::Probed(frames) = &self.wire else {
            return false;
        };
        frames
            .iter()
            .filter(|frame| self.gateway.is_resolved_by(frame))
            .any(|reply| reply.source == mac)
    }

    /// Checks that the router sends to the MAC that the neighbour really has.
    fn check_binding(&self) -> Check {
        let ip = self.neighbor;
        let router = &self.router;
        let Some((mac, static_row)) = self.bound_mac() else {
            return self.check_missing_binding();
        };
        let shared_lookup_mac = self.shared;
        let (table, mac_after_probe) = match (static_row, shared_lookup_mac) {
            (Some(_), _) => ("Static_MAC_Binding", None),
            (None, Some(_)) => (
                "shared lookup of the source's MAC_Binding",
                self.after[SOURCE],
            ),
            (None, None) => ("MAC_Binding", self.after[ROUTER]),
        };
        let Some(actual_mac) = self.actual_mac().filter(|actual_mac| *actual_mac != mac) else {
            return Part::Binding.ok(format!("{router} has {mac} for {ip} ({table})"));
        };
        if self.redirected.get(&mac) == Some(&actual_mac) {
            return Part::Binding.ok(format!(
                "{router} still has {mac} for {ip} ({table}), and a redirect sends its packets \
                 to {actual_mac}"
            ));
        }
        if self.has_reply_from(mac) {
            return Part::Binding.note(format!(
                "{router} has {mac} for {ip} ({table}): the replies come from that MAC, but \
                 advertise {actual_mac}"
            ));
        }

        // The binding is stale. The remedy depends on who owns the row and on the state of the
        // agent.
        let advice = match (static_row, self.agent) {
            (Some(row), _) if !row.is_ours => {
                "correct or delete the row: neighsteer did not write it".to_owned()
            }
            (Some(_), Agent::Steering) if self.is_standing_down => {
                "the agent leaves this bridge to another program and does not correct rows: \
                 delete its rows with `neighsteer cleanup`"
                    .to_owned()
            }
            (Some(_), Agent::Steering) => {
                "check the MAC in that node's Node object, and see `neighsteer status`".to_owned()
            }
            (Some(_), Agent::Paused) => {
                "run `neighsteer resume`: a paused agent does not correct rows".to_owned()
            }
            (Some(_), Agent::Observing) => {
                "the agent does not steer: start it with --steer, or delete its rows with \
                 `neighsteer cleanup`"
                    .to_owned()
            }
            (Some(_), Agent::Absent) => {
                "start the agent with --steer, or delete its rows with `neighsteer cleanup`"
                    .to_owned()
            }
            (None, _) => self.stale_row_advice(mac_after_probe == Some(actual_mac)),
        };
        Part::Binding.failed(
            format!("{router} sends to {mac} ({table}), but {ip} is at {actual_mac}"),
            advice,
        )
    }

    /// Checks whether a router without a MAC for the neighbour can get one.
    fn check_missing_binding(&self) -> Check {
        let ip = self.neighbor;
        let router = &self.router;
        let source = &self.group.source.name;
        let is_theirs = self.reply.steering == Steering::Theirs;
        let needs_copy =
            (is_theirs || self.is_standing_down) && !self.reply.router && router != source;
        let source_mac = self.before[SOURCE];
        if let Some(mac) = source_mac
            && needs_copy
            && is_theirs
            && self.reply.source
            && self.after[ROUTER].is_none()
        {
            return Part::Binding.failed(
                format!(
                    "{router} has no MAC for {ip}, and gets no replies: another program steers \
                     them to {source}, and has not mirrored that router's {mac}"
                ),
                "check that ovnkube-node runs on this node, and read its log; it copies the row \
                 again when OVN refreshes or recreates the source's",
            );
        }
        let outlook = if needs_copy {
            "depends on a copy from the program that steers this bridge"
        } else {
            "will resolve it when a pod sends traffic"
        };
        let source_clause = source_mac
            .map(|mac| format!("; the source has {mac}"))
            .unwrap_or_default();
        Part::Binding.ok(format!(
            "{router} had no MAC for {ip}, and {outlook}{source_clause}"
        ))
    }

    /// Returns advice for a stale learnt row. `is_corrected` means that the probe has updated it.
    fn stale_row_advice(&self, is_corrected: bool) -> String {
        let ip = self.neighbor;
        let reply_reaches_router = self.reply.router;
        // Without steering, the bridge copies each announcement to every router.
        let has_fan_out = self.reply.steering == Steering::None
            && reply_reaches_router
            && self.no_flood.is_none();
        let is_agent_passive = matches!(self.agent, Agent::Absent | Agent::Observing);
        let routers_with_new_mac = self.routers_with_current_mac;
        let suggests_meter_drops = has_fan_out && ip.is_ipv4() && routers_with_new_mac > 0;
        let remedy = if is_agent_passive && suggests_meter_drops {
            format!(
                "{} of {} gateway routers had the new MAC, which suggests that OVN's meter \
                 dropped the other copies of an announcement: start the agent with --steer, or at \
                 least with --heal",
                routers_with_new_mac,
                self.group.routers().count()
            )
        } else if is_corrected {
            let command = if !self.gateway.learns_from_requests_of(ip) {
                "`arping -A`; OVN ignores ARP requests from outside the node's subnet"
            } else if ip.is_ipv4() {
                "`sysctl net.ipv4.conf.INTERFACE.arp_notify=1`"
            } else {
                "`sysctl net.ipv6.conf.INTERFACE.ndisc_notify=1`"
            };
            format!(
                "have the host announce a new MAC (on Linux: {command}); --heal repairs the \
                     paths that are in use"
            )
        } else if self.agent == Agent::Steering && !self.is_standing_down {
            "see `neighsteer status` for why the agent does not correct it, or have the host \
             announce its address"
                .to_owned()
        } else if self.agent == Agent::Paused {
            "run `neighsteer resume`".to_owned()
        } else {
            "run the agent with --heal, which repairs the paths that are in use".to_owned()
        };
        if is_corrected {
            format!("the probe has corrected the row; {remedy}")
        } else {
            remedy
        }
    }

    /// Checks that the router's packets and requests leave the bridge towards the neighbour.
    fn check_flows(&self) -> Check {
        let ip = self.neighbor;
        let router = &self.router;
        let bridge = &self.group.bridge;
        let advice = "ovnkube-node writes the flows of its gateway routers: check its \
            log, and run `neighsteer audit`";
        let Egress {
            ports,
            request_ports,
            ..
        } = &self.egress;

        if ports.is_empty() {
            let problem = format!("packets of {router} for {ip} do not leave {bridge}");
            return Part::Flows.failed(problem, advice);
        }
        if let Some(neighbour_port) = &self.port
            && !ports.contains(neighbour_port)
        {
            return Part::Flows.failed(
                format!(
                    "packets of {router} leave {bridge} by {}, but {ip} is behind {neighbour_port}",
                    comma_separated(ports)
                ),
                "no flow takes this network's packets to a localnet pod or another port of \
                 the same bridge: move the pod or its destination to another node",
            );
        }
        if let Some(masquerade_ip) = self.egress.untranslated {
            let problem = format!(
                "packets of {router} leave {bridge} with the masquerade address {masquerade_ip}: \
                 no flow translates it"
            );
            return Part::Flows.failed(problem, advice);
        }

        let requests_reach_neighbour = match &self.port {
            Some(neighbour_port) => request_ports.contains(neighbour_port),
            None => !request_ports.is_empty(),
        };
        if self.bound_mac().is_none() && !requests_reach_neighbour {
            let requests = if ip.is_ipv4() {
                "ARP requests"
            } else {
                "neighbour solicitations"
            };
            let problem = format!(
                "{requests} of {router} do not leave {bridge} by a port that leads to {ip}"
            );
            return Part::Flows.failed(problem, advice);
        }
        Part::Flows.ok(format!(
            "packets of {router} leave {bridge} by {}",
            comma_separated(ports)
        ))
    }

    /// Checks that the neighbour's replies reach the router, directly or through the source.
    fn check_reply_path(&self) -> Check {
        let router = &self.router;
        let source = &self.group.source.name;
        let reply = self.reply;
        let reaches_router = reply.router;
        let reaches_source = reply.source && !reply.is_over_limit;
        // Without a static FDB entry, `NORMAL` sends the reply to wherever it last saw the MAC
        // that the host and the routers share.
        let follows_learnt_fdb_entry = reply.hits_normal && !reply.is_pinned;
        let has_binding = self.bound_mac().is_some() || self.after[ROUTER].is_some();
        let blocks_reply = |no_flood: &&FollowerNoFlood| {
            reaches_source
                && !reaches_router
                && self.neighbor.is_ipv6()
                && no_flood.traffic.contains(&TrafficKind::UnicastNa)
        };
        if let Some(no_flood) = self.no_flood.as_ref().filter(blocks_reply) {
            return Part::Answer.failed(no_flood.description(), no_flood.advice());
        }

        let replies_reach = match self.wire {
            OnWire::Probed(_) => "its replies reach",
            _ => "a reply would reach",
        };
        // Describe a working path. Doubtful and broken paths return early.
        let description = match reply.steering {
            _ if reaches_router => format!("{replies_reach} {router}"),
            Steering::Ours if reaches_source => {
                format!(
                    "{replies_reach} {source}, and also {router} after that router sends a request"
                )
            }
            Steering::Theirs
                if reaches_source
                    && !has_binding
                    && self.after[SOURCE].is_some()
                    && self.awaits_learning() =>
            {
                return Part::Answer.unknown(
                    format!(
                        "{source} has a binding, but the program that steers this bridge has not \
                         mirrored it to {router}"
                    ),
                    "check that ovnkube-node runs on this node, and read its log",
                );
            }
            Steering::Theirs if reaches_source => {
                format!("{replies_reach} {source}, whose bindings another program mirrors")
            }
            Steering::Incomplete if reaches_source && has_binding => {
                format!("{replies_reach} {source}, and {router} has a binding")
            }
            Steering::Incomplete
                if reaches_source && self.agent == Agent::Steering && !self.is_standing_down =>
            {
                let description = format!(
                    "{replies_reach} {source}, and the agent has not yet added the flows of \
                     {router}"
                );
                return Part::Answer.unknown(
                    description,
                    "run this command again, and see `neighsteer status`",
                );
            }
            Steering::None if follows_learnt_fdb_entry && !reply.is_over_limit => {
                let description =
                    "its replies go to the port that last used the shared MAC".to_owned();
                return if has_binding {
                    Part::Answer.note(description)
                } else {
                    Part::Answer.unknown(
                        description,
                        self.steer_advice("no flow delivers replies to the routers"),
                    )
                };
            }
            _ => return self.lost_reply_failure(reaches_source),
        };

        if !has_binding && self.awaits_learning() {
            Part::Answer.unknown(
                format!(
                    "{description}, but the reply to the probe did not create a MAC_Binding row"
                ),
                "check that ovn-controller is running and is connected, and look in \
                 `neighsteer incidents` for a meter that drops replies",
            )
        } else {
            Part::Answer.ok(description)
        }
    }

    /// Builds the failed check for replies that do not reach the router.
    fn lost_reply_failure(&self, reaches_source: bool) -> Check {
        let problem = format!("its replies do not reach {}", self.router);
        if self.reply.is_over_limit {
            return Part::Answer.failed(
                format!("{problem}: Open vSwitch stops at its limit of 4,096 resubmits"),
                self.steer_advice("the bridge has too many routers for a fan-out"),
            );
        }
        let reaches_patch_port = self.is_reply_output;
        let advice = if reaches_patch_port {
            "they are lost behind the patch port: look for a foreign flow on br-int and for a \
             disabled router port"
                .to_owned()
        } else if reaches_source {
            self.steer_advice("the flow for replies omits this router")
        } else if let Some(flow) = &self.reply_flow {
            format!("find out who installed the flow they match: {flow}")
        } else {
            "find the flow they match with `neighsteer trace`".to_owned()
        };
        Part::Answer.failed(problem, advice)
    }

    /// Appends to `cause` what the user must do to get the bridge steered.
    pub(super) fn steer_advice(&self, cause: &str) -> String {
        let remedy = match self.agent {
            Agent::Absent => "start the agent with --steer, which steers this bridge",
            Agent::Observing => {
                "the agent does not steer: start it with --steer, so that it steers this bridge"
            }
            Agent::Paused => "the agent is paused: run `neighsteer resume`",
            Agent::Steering if self.is_standing_down => {
                "another program steers this bridge, and the agent leaves it alone: check that \
                 program"
            }
            Agent::Steering => {
                "the agent should steer it: see `neighsteer status` and `neighsteer audit`"
            }
        };
        format!("{cause}; {remedy}")
    }

    /// Returns a note if no agent holds the resolver's lease.
    fn lease_note(&self) -> Option<Check> {
        if !self.lacks_lease {
            return None;
        }
        let cause = match self.agent {
            Agent::Steering => {
                "the agent releases it after losing the southbound database or its lock: see \
                 `neighsteer status`"
            }
            Agent::Absent => "no agent answers, and these flows may belong to one that has exited",
            Agent::Observing | Agent::Paused => {
                "the agent does not steer, and these flows are left over"
            }
        };
        Some(Part::Answer.note(format!(
            "no agent holds the resolver's lease on {}, so the request from {} is not merged with \
             others, and routers that resolve an address at the same time may have to retry; \
             {cause}",
            self.group.bridge, self.router
        )))
    }

    /// Describes what the reply has changed in the rows of the router and the source, and in the
    /// FDB.
    fn probe_changes_note(&self) -> Option<Check> {
        let routers = [&self.router, &self.group.source.name];
        let macs = self.before.into_iter().zip(self.after);
        let rows = macs.zip(routers).filter_map(|((before, after), router)| {
            let new = after.filter(|mac| Some(*mac) == self.actual_mac())?;
            match before {
                None => Some(format!("created the binding of {router}")),
                Some(old) if old == new => None,
                Some(old) => Some(format!(
                    "changed the binding of {router} from {old} to {new}"
                )),
            }
        });
        let mut changes: Vec<_> = rows.chain(self.describe_fdb_move()).collect();
        // The router may be the source.
        changes.dedup();
        let changes = changes.join(", and ");
        let found = format!("the reply to this command's probe has {changes}");
        (!changes.is_empty()).then(|| Part::Probe.note(found))
    }
}
