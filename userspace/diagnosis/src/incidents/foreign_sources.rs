//! Reports `node-address-taken` if this node sends from an EgressIP or VIP that is not its own.
//!
//! The answers to such packets go to another host. So the neighbours that get the packets look
//! silent, although they are healthy.

use std::net::IpAddr;

use neighsteer_ovn::healing::{Assignment, ForeignSource};

use super::{Cause, Diagnosis, Figures, Finding, Inspection, advice};

impl Inspection<'_> {
    /// Adds a finding for each such address, in place of the findings that it causes.
    pub(super) fn check_foreign_sources(&self, findings: &mut Vec<Finding>) {
        let mut has_named_unconfirmed = false;
        for source in &self.own_addresses.foreign_sources {
            let address = source.address;
            let is_symptom = |finding: &Finding| self.is_symptom_of(source, finding);
            let Some(holder) = self.describe_holder(source) else {
                // The API server may be behind the silent neighbour, so that finding stays.
                let symptom = findings.iter_mut().find(|finding| is_symptom(finding));
                if let Some(finding) = symptom.filter(|_| !has_named_unconfirmed) {
                    has_named_unconfirmed = true;
                    finding.diagnosis.advice = format!(
                        "the API server does not answer, and this node sends from {address}, which \
                         may not be its own: see `kubectl get egressips`. Otherwise, {}",
                        finding.diagnosis.advice
                    );
                }
                continue;
            };
            if source.is_fault || findings.iter().any(is_symptom) {
                findings.retain(|finding| {
                    !is_symptom(finding) && finding.diagnosis.subject.address() != Some(address)
                });
                findings.push(self.foreign_source_finding(source, &holder));
            }
        }
    }

    /// Whether `finding` blames a neighbour that gets packets from `source`, and answers ARP or NDP
    /// as far as we know. Linux sends some of its requests from `source` too.
    fn is_symptom_of(&self, source: &ForeignSource, finding: &Finding) -> bool {
        let is_healthy = |neighbour: IpAddr| {
            neighbour.is_ipv4() == source.address.is_ipv4()
                && (!self.is_unresolved(neighbour) || self.has_replied_recently(neighbour))
        };
        let mut macs = finding.figures.iter().flat_map(|figures| &figures.macs);
        matches!(finding.cause(), Cause::SilentHost | Cause::NoAnswer)
            && finding.diagnosis.subject.address().is_some_and(is_healthy)
            && macs.any(|mac| source.peers.contains(mac))
    }

    /// Says who has the address, or returns `None` if that is not known.
    fn describe_holder(&self, source: &ForeignSource) -> Option<String> {
        let host = source
            .other_mac
            .map(|mac| self.own_addresses.node_objects.describe_mac(mac));
        Some(match &source.assignment {
            Assignment::OtherNode { node } => {
                format!("is not its own: the EgressIP is assigned to node {node}")
            }
            Assignment::NoNode => "is not its own: the EgressIP is assigned to no node".to_owned(),
            Assignment::ThisNode => format!("is assigned to it, but {} claims the address", host?),
            Assignment::Unknown | Assignment::NoAnswer => {
                format!("another host has: {} claims the address", host?)
            }
        })
    }

    fn foreign_source_finding(&self, source: &ForeignSource, holder: &str) -> Finding {
        let address = source.address;
        let effect = if source.is_announced {
            format!(
                "the agent announced {address} before that host replied, so neighbours may send that host's traffic to this node"
            )
        } else {
            format!("connections that leave this node from {address} get no answer")
        };
        let server = source.other_mac.filter(|mac| {
            source.assignment == Assignment::ThisNode && !self.own_addresses.is_node_mac(*mac)
        });
        let advice = if let Some(mac) = server {
            format!(
                "look up {mac} in the switch. If that host should keep {address}, give the EgressIP \
                 another address. Otherwise remove the address from the host, and announce it from \
                 this node ({})",
                advice::announce_command(address)
            )
        } else {
            format!(
                "`kubectl get egressips` shows which node should have an EgressIP; on any other \
                 node that uses it, check that ovnkube-node runs and reaches the API server. \
                 Remove a VIP from all hosts but one. Then announce the address from its owner ({})",
                advice::announce_command(address)
            )
        };
        let diagnosis = Diagnosis {
            what: format!("this node sends from {address}, which {holder}"),
            effect,
            advice,
            ..self.new_diagnosis(Cause::NodeAddressTaken, address)
        };
        diagnosis.with_figures(Figures {
            macs: source.other_mac.into_iter().collect(),
            ..Figures::new(1_u64, "addresses")
        })
    }
}
