//! Checks that the host, the routers and the Node object agree on this node's MAC and addresses,
//! and that no other host uses the same MAC.

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;
use neighsteer_ovn::model::{constants::BINDING_AGE_MS, gateway::Role};

use super::{Cause, Diagnosis, Figures, Finding, Inspection, Scope};
use crate::evidence::{Claim, disagreements};

/// Grace period for ovnkube-node to propagate the host's MAC and addresses to the routers and the
/// Node object at startup, in ms.
const AGREEMENT_TIMEOUT_MS: u64 = 10_000;

/// Other hosts that use one of this node's MACs.
#[derive(Default)]
struct Clones {
    /// The names of the clones that are cluster nodes.
    nodes: BTreeSet<Arc<str>>,
    addresses: BTreeSet<IpAddr>,
    /// Whether a clone was seen in ARP or NDP, rather than only in a Node object.
    is_on_wire: bool,
}

impl Inspection<'_> {
    /// Adds `node-address-taken` if another host uses this node's MAC, replacing any other findings
    /// about that host. Adds `old-mac` if the local host, routers and Node object disagree on the
    /// MAC or addresses, and `host-interface` if the host's interface has a fault.
    pub(super) fn check_node_mac_and_addresses(&self, findings: &mut Vec<Finding>) {
        let group = self.evidence.group;
        for mac in group
            .mismatched_host_mac
            .into_iter()
            .chain([group.bridge_mac])
        {
            let clones = self.find_clones(mac);
            if clones.addresses.is_empty() {
                continue;
            }
            findings.retain(|finding| {
                let subject = &finding.diagnosis.subject;
                let is_about_clone = subject.mac() == Some(mac)
                    || subject
                        .address()
                        .is_some_and(|ip| clones.addresses.contains(&ip));
                !is_about_clone
            });
            findings.push(self.mac_taken_finding(mac, &clones));
        }
        findings.extend(self.check_disagreement());
    }

    fn find_clones(&self, mac: Mac) -> Clones {
        let mut clones = Clones::default();
        let is_foreign = |ip: IpAddr| {
            let role = self.gateway.role(ip);
            !role.is_own() && role != Role::NoHost
        };

        let other_nodes = &self.own_addresses.node_objects.others;
        for node in other_nodes.iter().filter(|node| node.mac == mac) {
            // An object that also shares one of our addresses is just this machine under an old
            // name.
            if node.addresses.iter().all(|ip| is_foreign(*ip)) {
                clones.nodes.insert(Arc::clone(&node.name));
                clones.addresses.extend(&node.addresses);
            }
        }

        // A switch may reflect our own frames, and we can only rule that out if an eBPF program
        // sees outgoing traffic.
        let sees_outgoing_frames = self.requests.is_some();
        if !sees_outgoing_frames {
            return clones;
        }
        for (key, neighbour) in self.neighbour_table().neighbours() {
            let claims = || neighbour.claims.iter().filter(|claim| claim.mac == mac);
            // Idle hosts rarely send ARP, so keep an older claim until the address is seen with a
            // different MAC.
            let was_received = claims().any(|claim| {
                let is_incoming = claim.port.is_some();
                !claim.is_proxied
                    && is_incoming
                    && self.now.at.since(claim.last) < BINDING_AGE_MS
                    && (claim.is_recent(self.now.at) || neighbour.mac() == Some(mac))
            });
            if was_received
                && !claims().any(Claim::was_sent_on_uplink)
                && key.vlan == self.gateway.vlan()
                && is_foreign(key.address)
            {
                clones.addresses.insert(key.address);
                clones.is_on_wire = true;
            }
        }
        clones
    }

    fn mac_taken_finding(&self, mac: Mac, clones: &Clones) -> Finding {
        let addresses = names(&clones.addresses);
        let (what, stale_node_hint) = if clones.nodes.is_empty() {
            (format!("it sends ARP or NDP as {addresses}"), "")
        } else if clones.is_on_wire {
            (
                format!("the node {}, at {addresses}", names(&clones.nodes)),
                "",
            )
        } else {
            let nodes = names(&clones.nodes);
            (
                format!("the node {nodes}, at {addresses}, according to its Node object"),
                "; if that node no longer exists, delete its object",
            )
        };
        let diagnosis = Diagnosis {
            what: format!("another host has this node's MAC {mac}: {what}"),
            effect: "switches send this node's packets to whichever of the two transmitted last, \
                and the two cannot reach each other"
                .to_owned(),
            advice: format!(
                "give one of them another MAC, and restart its ovnkube-node; machines that are \
                 cloned from one image need their own /etc/machine-id and network \
                 profiles{stale_node_hint}"
            ),
            ..self.new_diagnosis(Cause::NodeAddressTaken, mac)
        };
        diagnosis.with_figures(Figures {
            macs: vec![mac],
            ..Figures::new(clones.addresses.len(), "addresses")
        })
    }

    fn check_disagreement(&self) -> Option<Finding> {
        let group = self.evidence.group;
        let since = self.own_addresses.disagreed_since?;
        // Skip the grace period once the host has used its new MAC, since external hosts will have
        // learnt it.
        let has_sent = |mac: Mac| {
            group
                .node_addresses
                .iter()
                .filter_map(|address| self.neighbour(*address))
                .flat_map(|neighbour| &neighbour.claims)
                .any(|claim| claim.mac == mac && claim.is_recent(self.now.at))
        };
        let should_report = self.has_lasted(since, AGREEMENT_TIMEOUT_MS)
            || group.mismatched_host_mac.is_some_and(has_sent);
        if !should_report {
            return None;
        }

        let links = &self.own_addresses.interfaces.links;
        let differences = disagreements(group, self.gateway, &self.own_addresses.node_objects);
        // A new MAC or address also takes the former setup away, and is the cause then.
        let lost_setup = links.lost_setup(group).filter(|_| differences.is_empty());
        if let Some(fault) = links.interface_fault(group).or(lost_setup) {
            let diagnosis = Diagnosis {
                what: fault.what,
                effect: fault.effect.to_owned(),
                advice: fault.advice,
                ..self.new_diagnosis(Cause::HostInterface, Scope::ThisNode)
            };
            return Some(diagnosis.with_figures(Figures::new(1_u64, "differences")));
        }

        let mac = group.bridge_mac;
        let first = differences.first()?;
        let descriptions: Vec<_> = differences
            .iter()
            .map(|difference| &*difference.what)
            .collect();
        let restart_advice = "restart ovnkube-node, which gives the routers and the Node \
            object the host's MAC and addresses";
        let diagnosis = Diagnosis {
            what: format!(
                "{} has {mac} and {}, but {}",
                group.source.name,
                names(&group.node_addresses),
                names(descriptions)
            ),
            effect: first.effect.to_owned(),
            advice: group
                .describe_mac_mismatch()
                .map_or_else(|| restart_advice.to_owned(), |(_, advice)| advice),
            ..self.new_diagnosis(Cause::OldMac, Scope::ThisNode)
        };
        let other_macs: BTreeSet<_> = differences
            .iter()
            .filter_map(|difference| difference.mac)
            .collect();
        Some(diagnosis.with_figures(Figures {
            macs: std::iter::once(mac).chain(other_macs).collect(),
            ..Figures::new(differences.len(), "differences")
        }))
    }
}
