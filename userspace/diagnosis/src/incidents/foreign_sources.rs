//! Reports `node-address-taken` if this node sends from an EgressIP or VIP that is not its own, and
//! `silent-host` if nothing comes back to such an address.
//!
//! The answers to such packets go to another host. So the neighbours that get the packets look
//! silent, although they are healthy.

use std::net::IpAddr;

use neighsteer_ovn::healing::{Assignment, ForeignSource};

use super::{Cause, Diagnosis, Figures, Finding, Inspection, advice};

impl Inspection<'_> {
    /// Adds a finding for each such address, in place of the findings that it causes.
    pub(super) fn check_foreign_sources(&self, findings: &mut Vec<Finding>) {
        let mut silent = Vec::new();
        for source in &self.own_addresses.foreign_sources {
            let address = source.address;
            let is_symptom = |finding: &Finding| self.is_symptom_of(source, finding);
            let Some(holder) = self.describe_holder(source) else {
                if source.assignment == Assignment::ThisNode && source.lacks_answers {
                    // A neighbour whose MAC has changed is the likelier cause.
                    findings.retain(|finding| {
                        let figures = finding.figures.as_ref();
                        !is_symptom(finding) || figures.is_some_and(|it| it.previous_mac.is_some())
                    });
                }
                silent.push(source);
                continue;
            };
            if source.is_fault || findings.iter().any(is_symptom) {
                findings.retain(|finding| {
                    !is_symptom(finding) && finding.diagnosis.subject.address() != Some(address)
                });
                findings.push(self.foreign_source_finding(source, &holder));
            }
        }

        // A neighbour that answers nothing at all may be at fault, so its finding stays.
        for finding in findings.iter_mut() {
            let mut sources = silent.iter();
            if let Some(source) = sources.find(|source| self.is_symptom_of(source, finding)) {
                finding.diagnosis.advice = format!(
                    "this node sends from {}, for which that \
                     neighbour may have another MAC: {}. Otherwise, {}",
                    source.address,
                    source_advice(source),
                    finding.diagnosis.advice
                );
            }
        }
        silent.retain(|source| {
            let is_explained = |finding: &Finding| {
                blames_receiver(source, finding)
                    || finding.diagnosis.subject.address() == Some(source.address)
            };
            source.lacks_answers && !findings.iter().any(is_explained)
        });
        findings.extend(
            silent
                .into_iter()
                .map(|source| self.silent_source_finding(source)),
        );
    }

    fn silent_source_finding(&self, source: &ForeignSource) -> Finding {
        let address = source.address;
        let advice = source_advice(source);
        let diagnosis = Diagnosis {
            what: format!(
                "this node sends from {address}, and nothing comes back, although \
                 the next hop answers. The next hop may have another MAC for the address"
            ),
            effect: format!("connections that leave this node from {address} get no answer"),
            advice: format!(
                "{advice}. If the next hop has this node's MAC for the address, look for a \
                 firewall, for dead servers, or for a fault beyond the next hop"
            ),
            ..self.new_diagnosis(Cause::SilentHost, address)
        };
        diagnosis.with_figures(Figures::new(1_u64, "addresses"))
    }

    /// Whether `finding` blames a neighbour that gets packets from `source`, and answers ARP or NDP
    /// as far as we know. Linux sends some of its requests from `source` too.
    fn is_symptom_of(&self, source: &ForeignSource, finding: &Finding) -> bool {
        let is_healthy = |neighbour: IpAddr| {
            !self.is_unresolved(neighbour) || self.has_replied_recently(neighbour)
        };
        blames_receiver(source, finding)
            && finding.diagnosis.subject.address().is_some_and(is_healthy)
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
            effect: format!("connections that leave this node from {address} get no answer"),
            advice,
            ..self.new_diagnosis(Cause::NodeAddressTaken, address)
        };
        diagnosis.with_figures(Figures {
            macs: source.other_mac.into_iter().collect(),
            ..Figures::new(1_u64, "addresses")
        })
    }
}

/// Whether `finding` says that a neighbour that gets packets from `source` is silent.
fn blames_receiver(source: &ForeignSource, finding: &Finding) -> bool {
    let neighbour = finding.diagnosis.subject.address();
    let mut macs = finding.figures.iter().flat_map(|figures| &figures.macs);
    matches!(finding.cause(), Cause::SilentHost | Cause::NoAnswer)
        && neighbour.is_some_and(|ip| ip.is_ipv4() == source.address.is_ipv4())
        && macs.any(|mac| source.peers.contains(mac))
}

/// Says whether the agent announces the address, and what an operator can do.
fn source_advice(source: &ForeignSource) -> String {
    if source.assignment == Assignment::ThisNode {
        return "the API server assigns this EgressIP to this node, and an agent that heals \
                announces it. Check that the switch port or the cloud allows packets from the address"
            .to_owned();
    }
    let (reason, remedy) = if source.assignment == Assignment::NoAnswer {
        (
            "the API server does not answer, or has no Node object for this node",
            "See `kubectl get egressips`, and check this node's access to the API server",
        )
    } else {
        (
            "it is no EgressIP, or the agent cannot read EgressIPs",
            "For an EgressIP, the agent needs `--nodes kubernetes` and the right to list egressips",
        )
    };
    format!(
        "the agent does not announce the address, because {reason}. {remedy}. If the address is \
         this node's, announce it ({}), and otherwise remove it from this node",
        advice::announce_command(source.address)
    )
}
