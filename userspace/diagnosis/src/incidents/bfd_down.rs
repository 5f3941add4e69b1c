//! Detects `bfd-down`, and refines other next hop findings using the routes that depend on each
//! hop.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer_contract::words::{self, names};
use neighsteer_ovn::model::routes::{NextHop, Outage};

use super::{Cause, Diagnosis, Figures, Finding, Inspection};

/// Grace period for a new BFD session to complete its handshake at one packet per second, in ms.
pub(super) const BFD_START_MS: u64 = 6_000;
const REROUTE_EFFECT: &str =
    "these packets take a less specific route, such as the default one, or are dropped";

impl Inspection<'_> {
    /// Adds `bfd-down` findings, and refines `no-answer` and `silent-host` findings using the
    /// routes.
    ///
    /// The latter two are dropped if the address belongs to another node or to a next hop withdrawn
    /// by BFD. They are reworded for ECMP next hops, and when BFD has removed a route's last next
    /// hop.
    pub(super) fn check_routes(&self, findings: &mut Vec<Finding>) {
        let mut dead_hosts = BTreeSet::new();
        findings.retain_mut(|Finding { diagnosis, .. }| {
            let (Cause::NoAnswer | Cause::SilentHost, Some(address)) =
                (diagnosis.cause, diagnosis.subject.address())
            else {
                return true;
            };
            dead_hosts.insert(address);
            match self.gateway.next_hop_kinds.get(address) {
                // Kubernetes already reports nodes that are down, and OVN sends nothing but BFD to
                // a withdrawn next hop.
                Some(NextHop::Node | NextHop::Withdrawn) => return false,
                Some(NextHop::Ecmp) => {
                    diagnosis.effect = format!(
                        "the connections that ECMP sends through {address} are lost; connections \
                         through the other next hops are unaffected"
                    );
                    diagnosis
                        .advice
                        .push_str("; if the host is gone for good, delete its routes");
                }
                // BFD has removed the route's last next hop.
                Some(NextHop::AllWithdrawn) => {
                    diagnosis.effect = format!(
                        "BFD has withdrawn the routes that sent packets through it: \
                            {REROUTE_EFFECT}"
                    );
                }
                Some(NextHop::Gateway) | None => {}
            }
            true
        });
        // If every next hop is unresponsive, the BFD outage is only a symptom.
        let outages = self
            .gateway
            .next_hop_kinds
            .outages()
            .filter(|(hops, outage)| {
                self.has_lasted(outage.since, BFD_START_MS) && !hops.is_subset(&dead_hosts)
            });
        findings.extend(outages.filter_map(|(hops, outage)| self.bfd_down_finding(hops, outage)));
    }

    fn bfd_down_finding(&self, hops: &BTreeSet<IpAddr>, outage: &Outage) -> Option<Finding> {
        let networks = names(
            outage
                .ports
                .iter()
                .map(|port| self.evidence.describe_network(port)),
        );
        let other_routes = match outage.count {
            0 | 1 => String::new(),
            count => format!(" and {}", words::count(count - 1, "other route")),
        };
        let diagnosis = Diagnosis {
            what: format!(
                "BFD to {} is down, so OVN has withdrawn {}{other_routes} of {networks}",
                names(hops),
                outage.first_rule
            ),
            effect: REROUTE_EFFECT.to_owned(),
            advice: "check the BFD daemon of each next hop, and that UDP port 3784 is not \
                blocked; `ovn-nbctl list BFD` shows the sessions"
                .to_owned(),
            ..self.new_diagnosis(Cause::BfdDown, *hops.first()?)
        };
        Some(diagnosis.with_figures(Figures {
            seconds: Some(self.now.at.since(outage.since) / 1_000),
            networks: self.network_names(&outage.ports),
            ..Figures::new(outage.count, "routes")
        }))
    }
}
