//! Detects `old-mac`, where a neighbour's MAC has changed but the routers, the host or the
//! neighbour's Node object still have the old one.

use std::{cell::LazyCell, collections::BTreeSet, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names as format_list;
use neighsteer_ovn::{
    base::time::Millis,
    mirroring::{
        mirror::Skip,
        statics::{Failover, Strategy},
    },
    model::{
        constants::METER_RATE,
        gateway::{Role, known_macs::share_load_balancing_group},
    },
};

use super::{AgentMode, Cause, Diagnosis, Figures, Finding, Inspection, advice};
use crate::evidence::{BindingIndex, IpTraffic, Neighbour, all_remote, is_link_local};

/// Grace period for routers to learn a neighbour's new MAC, in ms.
pub(super) const LEARN_TIMEOUT_MS: u64 = 5_000;
/// Packets to the old MAC within this many ms of a change may be from routers that have since learnt.
const SWITCHOVER_MS: u64 = 3_000;
/// An old MAC is no longer in use after this many ms without a packet.
pub(super) const IDLE_MS: u64 = 30_000;
/// A row only counts as newer than a frame if it was written more than this many ms later.
const ROW_DELAY_MS: i64 = 1_000;
/// The label used in messages when the host kernel has a stale entry.
const HOST: &str = "the host";

impl Inspection<'_> {
    /// Leaves out the MACs in Node objects, unless static bindings are written from them: by this
    /// agent with `strategy`, or by OVN-Kubernetes' own steering. A stale one is harmless otherwise.
    pub fn ignore_nodes_without_static_bindings(&mut self, strategy: Option<Strategy>) {
        let has_static_bindings = match self.mode {
            AgentMode::Observing => false,
            AgentMode::Steering { .. } | AgentMode::Paused => strategy == Some(Strategy::Static),
            AgentMode::StandingDown => true,
        };
        self.evidence.nodes = self.evidence.nodes.filter(|_| has_static_bindings);
    }

    /// Returns an `old-mac` finding if the routers, the host or the neighbour's Node object have
    /// not picked up its new MAC.
    pub(super) fn check_old_mac(
        &self,
        address: IpAddr,
        neighbour: &Neighbour,
        bindings: Option<&BindingIndex<'_>>,
        traffic: &IpTraffic<'_>,
    ) -> Option<Finding> {
        // The host and the routers learn each link-local address whose NS they answer. Unless that
        // is a next hop, they send it nothing else.
        let is_next_hop =
            self.is_next_hop(address) || self.gateway.next_hop_kinds.get(address).is_some();
        let is_used_by_host = !is_link_local(address) || is_next_hop;
        if address.is_ipv6() && !is_used_by_host {
            return None;
        }

        // If no change was seen, use the time when the newest MAC first claimed the address.
        let changed_at = neighbour
            .changed
            .or_else(|| neighbour.claims.first().map(|newest| newest.first))?;
        // A MAC that does not reply to healing's probes may only have sent a stray frame.
        if !self.has_lasted(changed_at, LEARN_TIMEOUT_MS)
            || self.asked_at_other_mac.contains(&address)
        {
            return None;
        }

        // The holder is the host that most recently used the address in ARP or NDP.
        let holder = neighbour.holder()?;
        // An EgressIP or VIP that has come to this node is no neighbour, even if the node is not
        // known to have the address.
        if self.own_addresses.is_own_mac(holder.mac) {
            return None;
        }

        // If one MAC serves, one that loses packets is the old one, unless it was announced last.
        let macs = LazyCell::new(|| self.serving_macs(address, bindings, traffic));
        let is_dead = |other: Mac| {
            !macs.serving.is_empty()
                && self.announced_mac(address) != Some(other)
                && macs.losing(self.now.at).any(|(mac, _)| mac == other)
        };
        let mac = if neighbour.claims.len() > 1 && is_dead(holder.mac) {
            *macs.serving.first()?
        } else {
            holder.mac
        };
        // Packets from a next hop do not prove that it forwards ours, if SYNs or pings are lost.
        let serves = |other: Mac| {
            macs.serving.contains(&other)
                && (!self.is_unused((address, other), changed_at, traffic)
                    || macs.silent.contains_key(&holder.mac))
                && self.lost_attempts(address, other).next().is_none()
        };
        let has_served = |other: Mac| macs.previous == Some(other);
        let current_macs = LazyCell::new(|| neighbour.current_macs(self.now.at));
        let working_macs = LazyCell::new(|| self.working_macs(address, changed_at));
        // Another MAC is not old if it belongs to the same load-balancing gateway (e.g. GLBP), is
        // still in use by the neighbour, or still answers traffic.
        let is_old = |other: Mac| {
            other != mac
                && !share_load_balancing_group(mac, other)
                && (is_dead(other)
                    || !(current_macs.contains(&other)
                        || working_macs.contains(&other)
                        || serves(other)
                        || has_served(other)))
        };

        let mac_in_kernel = self
            .evidence
            .kernel_neighbours
            .get(&address)
            .copied()
            .filter(|_| is_used_by_host);
        let stale_host_or_node: Vec<_> = [
            (mac_in_kernel, HOST),
            (self.evidence.node_mac(address), "its Node object"),
        ]
        .into_iter()
        .filter_map(|(stored_mac, name)| Some((stored_mac?, name)))
        .filter(|(stored_mac, _)| is_old(*stored_mac))
        .collect();
        let mut routers = bindings
            .map(|rows| rows.macs_after_redirects(address, self.is_next_hop(address)))
            .unwrap_or_default();

        // The source also learns from ports that eBPF does not monitor, so a newer row with a MAC
        // we have never seen overrides the claim. A newer timestamp is not enough, because OVN
        // refreshes any row in use, even an incorrect one.
        let source = &self.evidence.group.source.external_port;
        let was_observed =
            |stored_mac: Mac| neighbour.claims.iter().any(|claim| claim.mac == stored_mac);
        let is_row_newer = bindings
            .and_then(|rows| rows.source_timestamp(address))
            .is_some_and(|at| at > self.now.wall_ms_of(holder.last) + ROW_DELAY_MS);
        let was_row_mac_observed = routers
            .iter()
            .any(|(port, stored_mac)| *port == source && was_observed(*stored_mac));
        if is_row_newer && !was_row_mac_observed {
            return None;
        }

        // Narrow `routers` down to those that send traffic to an old MAC.
        if routers.iter().any(|(_, stored_mac)| is_old(*stored_mac)) {
            if bindings.is_some_and(|rows| self.may_have_just_moved(address, mac, rows)) {
                return None;
            }
            self.add_shared_bindings(address, &mut routers);
            // `static-binding` reports the routers that use a static binding.
            let statics = bindings.iter().flat_map(|rows| rows.static_rows(address));
            let static_ports: BTreeSet<_> = statics.map(|row| &row.port).collect();
            routers.retain(|(port, _)| !static_ports.contains(port));
        }
        let total_routers = routers.len();
        routers.retain(|(port, stored_mac)| is_old(*stored_mac) && !self.gateway.is_bypassed(port));
        let is_source_stale = routers.iter().any(|(port, _)| *port == source);
        // Whether the new MAC has sent nothing but Neighbor Solicitations since the change.
        let has_only_solicited = address.is_ipv6()
            && holder
                .last_answer
                .max(holder.last_announcement)
                .is_none_or(|at| at < changed_at);

        let (mut effect, mut advice) = if !routers.is_empty() {
            (
                self.stale_rows_effect(address, mac_in_kernel.is_some_and(is_old)),
                self.stale_rows_advice(address, is_source_stale, has_only_solicited),
            )
        } else if let Some((_, HOST)) = stale_host_or_node.first() {
            (
                format!("this node itself cannot reach {address}"),
                format!(
                    "`ip neigh del {address} dev {}` makes the kernel resolve it again",
                    self.evidence.group.bridge
                ),
            )
        } else if !stale_host_or_node.is_empty() {
            // Only the Node object is stale.
            (
                format!("gateway routers with a static binding cannot reach {address}"),
                "check the annotation k8s.ovn.org/l3-gateway-config of that node: ovnkube-node \
                 writes it"
                    .to_owned(),
            )
        } else {
            return None;
        };

        let old_macs: BTreeSet<Mac> = routers
            .iter()
            .map(|(_, mac)| *mac)
            .chain(stale_host_or_node.iter().map(|(mac, _)| *mac))
            .collect();
        let old_mac_users = routers
            .iter()
            .map(|(port, _)| self.evidence.describe_network(port))
            .chain(stale_host_or_node.iter().map(|(_, name)| (*name).into()));
        let is_unused_since = |since| {
            old_macs
                .iter()
                .all(|old| self.is_unused((address, *old), since, traffic))
        };
        // Routes depend on a next hop's row, and a Node object never expires. Any other stale
        // entry matters only while packets follow it.
        let recently = Millis(self.now.at.0.saturating_sub(IDLE_MS));
        if !is_next_hop
            && !self.evidence.node_mac(address).is_some_and(is_old)
            && is_unused_since(recently.max(changed_at.after(SWITCHOVER_MS)))
        {
            return None;
        }
        if is_unused_since(changed_at) {
            effect = format!(
                "no packet has gone to the old MAC since the change; once one does, {effect}"
            );
        }
        let mut serving_clause = String::new();
        if let Some((dead, path)) = macs
            .losing(self.now.at)
            .find(|(mac, _)| old_macs.contains(mac))
        {
            serving_clause = macs.clause();
            if self.still_replies(address, dead, path) {
                advice = format!(
                    "{dead} still replies for {address}: remove the address from that host; {advice}"
                );
            }
        }
        let diagnosis = Diagnosis {
            what: format!(
                "{} is at {mac}. Still using {}: {}{serving_clause}",
                self.describe_address(address),
                format_list(&old_macs),
                format_list(old_mac_users)
            ),
            effect,
            advice,
            ..self.new_diagnosis(Cause::OldMac, address)
        };
        Some(diagnosis.with_figures(Figures {
            limit: Some(total_routers as u64),
            macs: std::iter::once(mac).chain(old_macs).collect(),
            networks: self.network_names(routers.iter().map(|(port, _)| *port)),
            ..Figures::new(routers.len(), "routers")
        }))
    }

    /// Whether the uplink shows that no packet for or through `address` has gone to `mac` after `since`.
    pub(super) fn is_unused(
        &self,
        (address, mac): (IpAddr, Mac),
        since: Millis,
        traffic: &IpTraffic<'_>,
    ) -> bool {
        // The eBPF program knows one subnet of each family, and counts all else as routed.
        let mut subnets = self.evidence.group.on_link.networks();
        let own = self
            .evidence
            .group
            .node_addresses
            .iter()
            .find(|own| own.is_ipv4() == address.is_ipv4());
        let has_own_path = own.is_some_and(|own| {
            subnets.any(|subnet| subnet.contains(*own) && subnet.contains(address))
        });
        let is_routed = !has_own_path
            || self.is_next_hop(address)
            || self.gateway.next_hop_kinds.get(address).is_some();
        self.local_port(mac).is_none()
            && traffic.is_unused((address, mac), since)
            && (!is_routed || traffic.is_unused((all_remote(address), mac), since))
    }

    /// Whether `address` may have moved away from `mac` since the eBPF maps were read.
    ///
    /// Redirects and rows change within milliseconds of an announcement, but the neighbour table is
    /// only updated when the maps are next read. In between, correct rows would appear to be stale.
    pub(super) fn may_have_just_moved(
        &self,
        address: IpAddr,
        mac: Mac,
        rows: &BindingIndex<'_>,
    ) -> bool {
        let read_at = self.neighbour_table().read_at().unwrap_or(self.now.at);
        let since_reading = self.now.wall_ms_of(read_at)..=self.now.wall_ms;
        rows.macs_written_in(address, since_reading)
            .chain(rows.redirect_target(address))
            .any(|other| other != mac)
    }

    /// Returns the MACs that answered a TCP SYN or ping after `since`, either for the neighbour
    /// itself or for an address routed through it. A single stray ARP request can look like a MAC
    /// change, but no traffic is lost while the router's MAC still works.
    pub(super) fn working_macs(&self, address: IpAddr, since: Millis) -> BTreeSet<Mac> {
        let is_routed = |destination: IpAddr| {
            destination.is_ipv4() == address.is_ipv4()
                && self.gateway.role(destination) == Role::Remote
        };
        let is_next_hop = self.is_next_hop(address);
        self.attempts
            .iter()
            .filter(|attempts| {
                let unanswered_packets = attempts.count;
                unanswered_packets == 0
                    && attempts.last > since
                    && (attempts.address == address || is_next_hop && is_routed(attempts.address))
            })
            .map(|attempts| attempts.mac)
            .collect()
    }

    pub(super) fn stale_rows_effect(&self, address: IpAddr, is_host_stale: bool) -> String {
        if self.gateway.is_local_gateway_mode && !is_host_stale {
            format!(
                "in local gateway mode pods leave through the host, so only EgressIP and \
                 external gateway traffic cannot reach {address}"
            )
        } else if self.is_next_hop(address) {
            format!("these networks are cut off from everything that is routed through {address}")
        } else {
            format!("pods in these networks cannot reach {address}")
        }
    }

    fn stale_rows_advice(
        &self,
        address: IpAddr,
        is_source_stale: bool,
        has_only_solicited: bool,
    ) -> String {
        let skip_reason = self
            .evidence
            .mirror
            .and_then(|mirror| mirror.skip_reason(address, self.now));
        let routers_learn_from_requests = self.gateway.learns_from_requests_of(address);
        let manual_fix = format!(
            "have the host announce its address ({}); --heal repairs the paths that are in use",
            advice::announce_to_routers_command(address, routers_learn_from_requests)
        );
        if skip_reason == Some(Skip::BadMac) {
            return "a MAC of all zeros or all ones is not mirrored: give the host a different MAC"
                .to_owned();
        }
        let mirror = self.evidence.mirror;
        if mirror.is_some_and(|mirror| mirror.is_undecided(address)) {
            return format!("the routers had different MACs when steering began: {manual_fix}");
        }
        // The agent corrects rows only from frames that OVN accepts.
        if is_source_stale && !routers_learn_from_requests {
            return manual_fix;
        }
        if is_source_stale && has_only_solicited {
            return format!(
                "the new MAC has only sent neighbour solicitations, and OVN ignores those for \
                 other hosts: {manual_fix}"
            );
        }

        match self.mode {
            AgentMode::Steering { .. } => {
                format!(
                    "see `neighsteer status`: the mirror corrects followers' rows unless it \
                     lacks a database or the lock; or {manual_fix}"
                )
            }
            AgentMode::Paused => {
                format!(
                    "{manual_fix}; after `neighsteer resume` the mirror corrects followers' rows, \
                     once healing or a frame shows which MAC is right"
                )
            }
            AgentMode::Observing
                if address.is_ipv4() && self.evidence.group.routers().count() > METER_RATE =>
            {
                format!(
                    "start the agent with {}: with this many networks, OVN's meter can stop an \
                     announcement from reaching some routers",
                    if self.gateway.is_local_gateway_mode {
                        "--heal"
                    } else {
                        "--steer, or at least with --heal"
                    }
                )
            }
            AgentMode::Observing | AgentMode::StandingDown => manual_fix,
        }
    }
}

impl From<Failover> for Diagnosis {
    fn from(failover: Failover) -> Self {
        let Failover {
            bridge,
            ip,
            node: node_mac,
            wire: wire_mac,
        } = failover;
        Self {
            cause: Cause::OldMac,
            bridge: Some(bridge),
            subject: ip.into(),
            what: format!(
                "{ip} answers at {wire_mac}, but not at {node_mac}, the MAC in its Node object"
            ),
            effect: format!(
                "its static bindings have been switched to {wire_mac} until {node_mac} answers \
                 again or the Node object changes"
            ),
            advice: "restart ovnkube-node on that node, which writes \
                k8s.ovn.org/l3-gateway-config; if the node is down, another host has \
                taken its address"
                .to_owned(),
        }
    }
}
