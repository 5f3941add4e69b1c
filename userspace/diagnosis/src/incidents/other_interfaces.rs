//! Handles nodes with additional interfaces in the bridge's subnet. These must not be mistaken for
//! neighbours, and they can divert the node's traffic by answering ARP for its address.

use std::net::IpAddr;

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;

use super::{Cause, Diagnosis, Figures, Finding, Inspection};
use crate::evidence::ArpResponder;

/// The advice for an interface that answers for the node's address.
pub(super) fn advice(interface: &str) -> String {
    format!(
        "set the sysctls net.ipv4.conf.all.arp_ignore=1 and net.ipv4.conf.all.arp_announce=2, or \
         move {interface} to another subnet"
    )
}

impl Inspection<'_> {
    /// Drops conflicts where only the host's own MACs claim an address on one of its other
    /// interfaces. Also replaces `silent-host` with `node-address-taken` if the neighbour may be
    /// sending its answers to such an interface.
    pub(super) fn check_other_interfaces(&self, findings: &mut Vec<Finding>) {
        let interfaces = &self.own_addresses.interfaces;
        let is_own =
            |mac: &Mac| interfaces.macs.contains_key(mac) || self.own_addresses.is_own_mac(*mac);
        findings.retain(|finding| {
            let address = finding.diagnosis.subject.address();
            let involves_only_this_host =
                matches!(finding.cause(), Cause::AddressDisputed | Cause::OldMac)
                    && address.is_some_and(|address| interfaces.addresses.contains(&address))
                    && finding
                        .figures
                        .iter()
                        .flat_map(|figures| &figures.macs)
                        .all(is_own);
            !involves_only_this_host
        });

        // A responder is another interface that answers ARP for the node's address.
        let node_addresses = &self.evidence.group.node_addresses;
        let Some(node_address) = node_addresses.iter().copied().find(IpAddr::is_ipv4) else {
            return;
        };
        for responder in &interfaces.responders {
            let is_diverted = |finding: &mut Finding| {
                let address = finding.diagnosis.subject.address();
                let mut macs = finding.figures.iter().flat_map(|figures| &figures.macs);
                finding.cause() == Cause::SilentHost
                    && macs.all(|mac| self.local_port(*mac).is_none())
                    && address.is_some_and(|ip| responder.neighbours.contains(&ip))
            };
            let hosts: Vec<_> = findings
                .extract_if(.., is_diverted)
                .filter_map(|finding| finding.diagnosis.subject.address())
                .collect();
            let is_reported = |finding: &Finding| {
                finding.cause() == Cause::NodeAddressTaken
                    && finding.diagnosis.subject.address() == Some(node_address)
            };
            if !hosts.is_empty() && !findings.iter().any(is_reported) {
                findings.push(self.diversion_finding(node_address, responder, &hosts));
            }
        }
    }

    fn diversion_finding(
        &self,
        node_address: IpAddr,
        responder: &ArpResponder,
        hosts: &[IpAddr],
    ) -> Finding {
        let ArpResponder { name, mac, .. } = responder;
        let bridge = &self.evidence.group.bridge;
        let silent_hosts = names(hosts.iter().map(|host| self.describe_address(*host)));
        let diagnosis = Diagnosis {
            what: format!(
                "this node's interface {name} ({mac}) also answers ARP for {node_address}, the \
                 address of {bridge}, and nothing comes back to {bridge} from {silent_hosts}"
            ),
            effect: format!(
                "hosts that learn this MAC send the pods' packets to {name}, where they are lost"
            ),
            advice: format!(
                "{}; if the loss continues, check {silent_hosts}",
                advice(name)
            ),
            ..self.new_diagnosis(Cause::NodeAddressTaken, node_address)
        };
        diagnosis.with_figures(Figures {
            macs: vec![*mac],
            ..Figures::new(hosts.len(), "hosts")
        })
    }
}
