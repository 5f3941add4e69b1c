//! Matches open incidents against the path that `why` checked, so that only relevant ones are
//! shown.

use std::{cmp::Reverse, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::model::{
    gateway::{Gateway, Role, network_name},
    topology::{BridgeGroup, GatewayRouter},
};

use super::{Check, Part, Route};
use crate::incidents::{Cause, Figures, Incident, Scope, meter_applies_to};

/// Maximum number of incidents to list.
const MAX_INCIDENTS: usize = 8;

/// A neighbour that `why` has checked.
#[derive(Clone, Copy, Debug)]
pub struct Hop {
    /// An on-link destination or a next hop.
    pub address: IpAddr,
    /// The MAC from the probe reply, or from the agent if no probe was sent.
    pub mac: Option<Mac>,
    /// Whether the neighbour replied to the probe.
    pub has_replied: bool,
    /// Whether the probe went to one MAC only, and so cannot show a second host.
    pub is_unicast_probe: bool,
    /// Whether the router has a learnt or static binding for the neighbour.
    pub has_binding: bool,
}

/// The path that `why` has checked.
#[derive(Clone, Copy, Debug)]
pub struct CheckedPath<'a> {
    /// The bridge's gateway routers.
    pub group: &'a BridgeGroup,
    /// The roles of addresses on the bridge.
    pub gateway: &'a Gateway,
    /// The gateway router of the pod's network.
    pub router: &'a GatewayRouter,
    /// The pod's destination.
    pub address: IpAddr,
    /// The result of the route check.
    pub route: &'a Route,
    /// The neighbours that were checked.
    pub hops: &'a [Hop],
}

impl CheckedPath<'_> {
    /// Returns a failed check for each incident that breaks this path, and a note for each that is
    /// merely related.
    #[must_use]
    pub fn incidents(&self, open: &[Incident]) -> Vec<Check> {
        let mut checks: Vec<_> = open
            .iter()
            .filter(|incident| {
                let bridge = incident.issue.bridge.as_ref();
                bridge.is_none_or(|bridge| *bridge == self.group.bridge)
            })
            .filter_map(|incident| self.check(incident))
            .collect();
        checks.sort_by_key(|check| Reverse(check.outcome));
        checks.truncate(MAX_INCIDENTS);
        checks
    }

    /// Returns a failed check or a note for `incident`, or `None` if it is irrelevant to this path.
    fn check(&self, incident: &Incident) -> Option<Check> {
        let cause = incident.cause();
        let issue = &incident.issue;
        let no_figures = Figures::default();
        let figures = incident.figures.as_ref().unwrap_or(&no_figures);

        // Find the hop that the incident mentions, by address or by MAC. An incident that merges
        // many subjects lists them in its figures.
        let mentions_address = |address| {
            issue.subject.address() == Some(address) || figures.addresses.contains(&address)
        };
        let mentions_mac = |mac| {
            issue.subject.mac() == Some(mac)
                || (issue.subject.is(Scope::Many) && figures.macs.contains(&mac))
        };
        let hop = self
            .hops
            .iter()
            .find(|hop| mentions_address(hop.address) || hop.mac.is_some_and(mentions_mac));

        let is_routed_by_host = self.route.is_by_host;
        let leaves_node = is_routed_by_host || !self.hops.is_empty();
        let has_reply = self.hops.iter().any(|hop| hop.has_replied);
        // A reply overrides an incident whose evidence is no longer current.
        let has_only_old_evidence = figures.is_past;
        let is_disproved_by = |hop: &Hop| has_only_old_evidence && hop.has_replied;
        let is_unresolved = |hop: &Hop| !is_routed_by_host && !hop.has_binding;
        let mut unresolved_hops = self.hops.iter().filter(|hop| is_unresolved(hop));
        let is_ipv4_incident = issue.subject == "IPv4";
        let is_same_ip_family = is_ipv4_incident == self.address.is_ipv4();
        let lists_pod_network = figures
            .networks
            .contains(&network_name(self.router.network.as_deref()));

        // An incident that breaks the path fails the check.
        let affects_path = match cause {
            // The incident stays open for a while after the carrier returns, so a reply overrides
            // it.
            Cause::NoCarrier => leaves_node && !has_reply,
            Cause::NodeAddressTaken => {
                // A duplicate MAC affects every packet, a duplicate IP only those sent from it.
                let affects_pod_packets = issue.subject.mac().is_some()
                    || self.source_address().is_some_and(mentions_address);
                let is_disproved = has_only_old_evidence && has_reply;
                leaves_node && affects_pod_packets && !is_disproved
            }
            Cause::AddressDisputed => hop.is_some_and(|hop| !is_disproved_by(hop)),
            Cause::NoAnswer | Cause::Scan => hop.is_some_and(|hop| !hop.has_replied),
            Cause::AnswerLost => {
                let is_reply_lost = unresolved_hops.any(|hop| mentions_address(hop.address));
                is_reply_lost && (lists_pod_network || figures.networks.is_empty())
            }
            // A probe reply doesn't prove that IP packets get through. Only discount the incident
            // if the MAC has changed.
            Cause::SilentHost => {
                let is_silent = |mac| figures.macs.is_empty() || figures.macs.contains(&mac);
                let hop = hop.filter(|hop| !is_disproved_by(hop));
                hop.is_some_and(|hop| hop.mac.is_none_or(is_silent))
            }
            Cause::StaticBinding => {
                hop.is_some_and(|hop| !hop.has_replied) && lists_pod_network && !is_routed_by_host
            }
            Cause::MacMoves => hop.is_some(),
            Cause::Flood => self.hops.iter().any(is_unresolved),
            Cause::RateLimit => {
                unresolved_hops.any(|hop| meter_applies_to(&issue.subject, hop.address))
            }
            // Replies are lost only if frames from the uplink exceed the resubmit limit. If a flood
            // to localnet ports exceeds it, only broadcasts are lost.
            Cause::LookupLimit => {
                lists_pod_network
                    && issue.subject.is(Scope::Uplink)
                    && unresolved_hops.any(|hop| !hop.has_replied)
            }
            Cause::KernelTableFull => is_routed_by_host && is_same_ip_family,
            _ => false,
        };

        // A related incident produces a note even if it doesn't mention any of the hops.
        let is_related = match cause {
            Cause::NoCarrier | Cause::NodeAddressTaken | Cause::Flood => true,
            Cause::Scan => *issue.subject == *self.router.external_port,
            Cause::RateLimit => meter_applies_to(&issue.subject, self.address),
            Cause::LookupLimit => lists_pod_network,
            Cause::KernelTableFull => is_same_ip_family,
            // These are only notes, since the binding and FDB checks have more recent evidence.
            Cause::ForwardingTableFull => true,
            Cause::OldMac | Cause::HostInterface => issue.subject.is(Scope::ThisNode),
            _ => false,
        };

        let what = &issue.what;
        if cause == Cause::AddressDisputed
            && !affects_path
            && let Some(hop) = hop.filter(|hop| hop.is_unicast_probe)
        {
            return Some(Part::Incident.unknown(
                format!("{cause} is open, and it is not checked whether it is repaired: {what}"),
                advice(incident, hop.address),
            ));
        }
        if !affects_path {
            if is_related || hop.is_some() || mentions_address(self.address) {
                return Some(Part::Incident.note(format!("{cause} is open: {what}")));
            }
            return None;
        }
        match hop {
            Some(hop) if issue.cause == Cause::SilentHost && hop.has_replied => {
                Some(silent_host_failure(hop.address))
            }
            _ => Some(Part::Incident.failed(
                format!("{cause} is open: {what}; {}", issue.effect),
                advice(incident, hop.map_or(self.address, |hop| hop.address)),
            )),
        }
    }

    /// The source address of the pod's packets on the wire.
    fn source_address(&self) -> Option<IpAddr> {
        self.route
            .source
            .filter(|source| self.gateway.role(*source) != Role::Masquerade)
            .or_else(|| self.group.own_address(self.address))
    }
}

/// Returns the incident's advice, replacing any that would just suggest running `why` again.
fn advice(incident: &Incident, address: IpAddr) -> String {
    match incident.cause() {
        Cause::SilentHost => format!(
            "check that {address} is up and has a working link; a host with a new MAC should \
             announce it"
        ),
        Cause::AddressDisputed => format!(
            "look up these MACs in the switch, and remove {address} from all hosts but one; if \
             it moves on purpose, read the logs of keepalived, MetalLB or whatever moves it"
        ),
        Cause::AnswerLost => format!(
            "check that {address} replies to the requester, and follow its reply with \
             `neighsteer trace`"
        ),
        _ => incident.issue.advice.clone(),
    }
}

/// Builds the failed check for a host that answers ARP or NDP but not IP traffic.
fn silent_host_failure(address: IpAddr) -> Check {
    let protocol = if address.is_ipv4() { "ARP" } else { "NDP" };
    Part::Incident.failed(
        format!(
            "{protocol} is answered, but IP packets are not: silent-host is open for {address}"
        ),
        format!(
            "check that {address} is up and forwarding packets, since a switch may answer \
             {protocol} on its behalf; `neighsteer incidents` shows the lost packets"
        ),
    )
}
