//! Detects addresses claimed by more than one MAC, and reports them as `node-address-taken` or
//! `address-disputed`.
//!
//! A MAC "claims" an address by sending ARP or NDP as its owner.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::{self, names as join_names};
use neighsteer_ovn::{
    mirroring::mirror::FlappingNeighbour,
    model::gateway::{Role, known_macs::share_load_balancing_group},
};

use super::{Cause, Diagnosis, Figures, Finding, Inspection, advice, other_interfaces};
use crate::evidence::{
    Bindings, Claim, Dispute, DisputeKind, IpTraffic, RecentChanges, is_link_local,
};

/// A MAC that answers for this many disputed addresses looks like a proxy.
const PROXY_ADDRESSES: usize = 3;

impl Inspection<'_> {
    pub(super) fn check_addresses(&self, traffic: &IpTraffic<'_>, findings: &mut Vec<Finding>) {
        let table = self.neighbour_table();
        let now = self.now;
        let bindings = self.bindings.map(Bindings::index);
        let on_gateway_vlan = || {
            table
                .neighbours()
                .filter(|(key, _)| key.vlan == self.gateway.vlan())
        };
        let disputes_by_mac = LazyCell::new(|| {
            let mut disputes = BTreeMap::<Mac, usize>::new();
            for dispute in on_gateway_vlan().filter_map(|(_, neighbour)| neighbour.dispute(now.at))
            {
                for &mac in &dispute.macs {
                    *disputes.entry(mac).or_default() += 1;
                }
            }
            disputes
        });

        for (key, neighbour) in on_gateway_vlan() {
            let address = key.address;
            let role = self.gateway.role(key.address);
            match role {
                Role::Node | Role::Host | Role::Nat => {
                    if let Some(rival) = self.own_addresses.rival_claim(address) {
                        findings.push(self.address_taken_finding(address, role, rival));
                    }
                }
                Role::NextHop | Role::Neighbor if let Some(dispute) = neighbour.dispute(now.at) => {
                    let own = self.own_addresses;
                    let other_hosts = dispute.macs.iter().filter(|mac| !own.is_own_mac(**mac));
                    if other_hosts.count() < 2 && own.has_given_up(address, neighbour) {
                        continue;
                    }
                    let mut finding = self.address_disputed_finding(
                        address,
                        dispute.macs.clone(),
                        Some(dispute),
                        &disputes_by_mac,
                    );
                    let macs = self.serving_macs(address, bindings.as_ref(), traffic);
                    finding.diagnosis.what.push_str(&macs.clause());
                    finding.figures.get_or_insert_default().is_forwarding =
                        self.all_macs_forward(address, bindings.as_ref(), traffic);
                    findings.push(finding);
                }
                Role::NextHop | Role::Neighbor => findings.extend(self.check_old_mac(
                    address,
                    neighbour,
                    bindings.as_ref(),
                    traffic,
                )),
                // Routers never need bindings for these addresses, and every node sends its OVN
                // probes from the masquerade addresses.
                Role::Masquerade | Role::NoHost | Role::Remote => {}
            }
        }

        // Without eBPF counters, changes to the source row are the only sign of a dispute.
        let flapping = self
            .evidence
            .mirror
            .map(|mirror| mirror.flapping_neighbours(now));
        for FlappingNeighbour { ip, macs, .. } in flapping.unwrap_or_default() {
            let is_untracked_neighbour =
                self.neighbour(ip).is_none() && self.gateway.role(ip).is_neighbor();
            if is_untracked_neighbour && !share_load_balancing_group(macs[0], macs[1]) {
                findings.push(self.address_disputed_finding(
                    ip,
                    macs.into_iter().collect(),
                    None,
                    &BTreeMap::new(),
                ));
            }
        }
    }

    /// Builds a `node-address-taken` finding for a local address that another host claims.
    fn address_taken_finding(&self, address: IpAddr, role: Role, rival: &Claim) -> Finding {
        let own_mac = self.evidence.group.bridge_mac;
        let mac = rival.mac;
        let frames: u64 = rival.frames.iter().sum();
        let (description, effect, other_host_advice) = if is_link_local(address) {
            (
                "a link-local address of this node",
                "hosts that learn this MAC send this node's traffic for the address to the other \
                 host",
                format!("find the host with {mac} and remove the address from it"),
            )
        } else if role == Role::Node {
            (
                "this node's address",
                "hosts that learn this MAC cannot reach this node or any pod masqueraded to this \
                 address",
                format!("find the host with {mac} and remove the address from it"),
            )
        } else {
            (
                "a VIP or EgressIP of this node",
                "hosts that learn this MAC send this node's traffic for the address to the other \
                 host",
                format!(
                    "find out whether this node or the host with {mac} should have the address, \
                     and remove it from the other"
                ),
            )
        };

        let (sender, advice) = match self.own_addresses.interfaces.macs.get(&mac) {
            Some(name) if address.is_ipv4() => (
                format!("this node's interface {name} ({mac})"),
                other_interfaces::advice(name),
            ),
            _ => (
                self.own_addresses.node_objects.describe_mac(mac),
                other_host_advice,
            ),
        };
        let diagnosis = Diagnosis {
            what: format!(
                "{sender} claims {address}, which is {description} ({own_mac}), in {}",
                words::count(frames, "frame")
            ),
            effect: effect.to_owned(),
            advice: format!(
                "{advice}; then announce the address from its owner ({})",
                advice::announce_command(address)
            ),
            ..self.new_diagnosis(Cause::NodeAddressTaken, address)
        };
        diagnosis.with_figures(Figures {
            seconds: Some(rival.last.since(rival.first).div_ceil(1_000)),
            macs: vec![mac],
            is_past: !rival.is_recent(self.now.at),
            ..Figures::new(frames, "frames")
        })
    }

    /// Builds an `address-disputed` finding for an address used by several hosts. `dispute` is
    /// `None` if the only evidence is that the MAC in the source row keeps changing.
    fn address_disputed_finding(
        &self,
        address: IpAddr,
        macs: BTreeSet<Mac>,
        dispute: Option<&Dispute>,
        disputes_by_mac: &BTreeMap<Mac, usize>,
    ) -> Finding {
        // Suspect proxy ARP or NDP if exactly one of the MACs is involved in many disputes.
        let proxies: Vec<_> = macs
            .iter()
            .filter_map(|mac| Some((*disputes_by_mac.get(mac)?, *mac)))
            .filter(|(count, _)| *count >= PROXY_ADDRESSES)
            .collect();
        let proxy = match proxies.as_slice() {
            [only] => Some(*only),
            _ => None,
        };
        let kind = dispute.map(|dispute| dispute.kind);
        let advice = match kind {
            Some(DisputeKind::Flapping) => format!(
                "this looks like a flapping failover: read the logs of keepalived, MetalLB or \
                 whatever moves the address on these hosts; `neighsteer neighbors {address}` shows \
                 what each of them has sent"
            ),
            Some(_) => format!(
                "{}; this incident ends at most 5 minutes after the repair",
                advice::for_dispute(address, &macs, proxy)
            ),
            None => format!(
                "look up these MACs in the switch: several hosts have {address}, or a failover \
                 is flapping"
            ),
        };

        let name = self.describe_address(address);
        let hosts = join_names(
            macs.iter()
                .map(|mac| self.own_addresses.node_objects.describe_mac(*mac)),
        );
        let host_figures = Figures::new(macs.len(), "hosts");
        let (what, figures) = match dispute.map(|dispute| (dispute.kind, dispute.changes)) {
            Some((DisputeKind::TwoReplies, _)) => (
                format!("{name} is claimed by {hosts}: each replies to the same request"),
                host_figures,
            ),
            None => (
                format!("{name} is claimed in turn by {hosts}"),
                host_figures,
            ),
            Some((_, RecentChanges { count, seconds })) => (
                format!(
                    "{name} is claimed in turn by {hosts}: its MAC changed at least {} in \
                     {seconds} s",
                    words::count(count, "time")
                ),
                Figures {
                    seconds: Some(seconds),
                    ..Figures::new(count, "changes")
                },
            ),
        };
        let diagnosis = Diagnosis {
            what,
            effect: if self.is_next_hop(address) {
                format!(
                    "whole networks send everything that is routed through {address} to \
                     whichever host claimed it last"
                )
            } else {
                format!("pod traffic to {address} goes to whichever host claimed it last")
            },
            advice,
            ..self.new_diagnosis(Cause::AddressDisputed, address)
        };
        diagnosis.with_figures(Figures {
            macs: macs.into_iter().collect(),
            is_past: dispute.is_some_and(|dispute| {
                dispute.kind == DisputeKind::TwoReplies || dispute.is_quiet(self.now.at)
            }),
            ..figures
        })
    }
}
