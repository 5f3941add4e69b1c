//! Detects routers that cannot reach any host, for example because they are on the wrong VLAN, and
//! reports a single `no-answer` instead of one incident per host.

use std::net::IpAddr;

use neighsteer_contract::words;
use neighsteer_ovn::{base::time::Millis, model::constants::BUFFER_TIMEOUT_MS};

use super::{Cause, Finding, Inspection, finding::MAX_LISTED, no_answer::REPLY_TIMEOUT_MS};

/// The findings that are merged if the routers are cut off.
const SYMPTOMS: [Cause; 3] = [Cause::NoAnswer, Cause::SilentHost, Cause::Scan];

impl Inspection<'_> {
    /// Collapses all findings about missing answers into one if the routers appear to be cut off.
    /// That requires an unresponsive next hop or a host on another VLAN, and no recent traffic from
    /// any neighbour.
    pub(super) fn merge_if_routers_are_cut_off(&self, findings: &mut Vec<Finding>) {
        let is_symptom = |finding: &Finding| SYMPTOMS.contains(&finding.cause());
        let address_of = |finding: &Finding| finding.diagnosis.subject.address();
        // Without an eBPF program, we cannot see whether other hosts are sending.
        let Some(requests) = self.requests else {
            return;
        };

        let mut figures = findings
            .iter()
            .filter_map(|finding| finding.figures.as_ref());
        if figures.any(|figures| figures.is_forwarding) {
            return;
        }

        // A `scan` finding appears one poll of the eBPF counters earlier than `no-answer`, so hold
        // it back while it is too soon to know whether a next hop will answer.
        let may_still_answer = |hop| {
            let Some(unanswered) = requests.target(hop).and_then(|target| target.unanswered) else {
                return false;
            };
            let first_request_at = unanswered.started_at;
            let began_recently = self.now.at.since(first_request_at) < 2 * REPLY_TIMEOUT_MS
                && unanswered.span_ms() < REPLY_TIMEOUT_MS;
            began_recently
                && self
                    .last_neighbour_activity()
                    .is_none_or(|at| at < first_request_at)
        };
        if self.gateway.next_hops().any(may_still_answer) {
            findings.retain(|finding| finding.cause() != Cause::Scan);
        }

        // Choose the subject of the merged finding, preferring a next hop.
        let Some(address) = findings
            .iter()
            .filter(|finding| finding.cause() == Cause::NoAnswer)
            .filter_map(address_of)
            .filter(|ip| self.is_next_hop(*ip) || self.describe_other_vlan(*ip).is_some())
            .min_by_key(|ip| (!self.is_next_hop(*ip), *ip))
        else {
            return;
        };

        // Leave the findings separate if any neighbour is active, or only the gateways are down.
        let symptoms: Vec<_> = findings
            .iter()
            .filter(|finding| is_symptom(finding))
            .collect();
        let unanswered = requests
            .target(address)
            .and_then(|target| target.unanswered);
        // A neighbour counts as active if it has sent traffic both since the first unanswered
        // request and within the last `BUFFER_TIMEOUT_MS`.
        let mut activity_cutoff = Millis(self.now.at.0.saturating_sub(BUFFER_TIMEOUT_MS));
        if let Some(unanswered) = unanswered {
            activity_cutoff = activity_cutoff.max(unanswered.started_at);
        }
        let last_activity = self.last_neighbour_activity();
        let mut addresses = symptoms.iter().map(|finding| address_of(finding));
        let on_other_vlan = addresses
            .clone()
            .flatten()
            .find_map(|ip| Some((ip, self.describe_other_vlan(ip)?)));
        let is_one_family = addresses
            .clone()
            .flatten()
            .all(|ip| ip.is_ipv4() == address.is_ipv4());
        // If only next hops are affected, assume that the gateways are down. The exception is a
        // link on which both IPv4 and IPv6 fail and no neighbour has ever been seen.
        let link_never_worked = last_activity.is_none() && !is_one_family;
        let only_gateways_down = !link_never_worked
            && on_other_vlan.is_none()
            && addresses.all(|ip| ip.is_some_and(|ip| self.is_next_hop(ip)));
        let has_active_neighbour = last_activity.is_some_and(|at| at >= activity_cutoff);
        if symptoms.len() < 2 || has_active_neighbour || only_gateways_down {
            return;
        }

        // Replace the symptoms with one finding that lists all their addresses.
        let mut primary = None;
        let mut others = Vec::<IpAddr>::new();
        for finding in findings.extract_if(.., |finding| is_symptom(finding)) {
            match address_of(&finding) {
                Some(ip) if ip == address => primary = Some(finding),
                Some(ip) => others.push(ip),
                None => others.extend(
                    finding
                        .figures
                        .iter()
                        .flat_map(|figures| &figures.addresses),
                ),
            }
        }
        if let Some(primary) = primary {
            findings.push(self.merged_finding(primary, others, on_other_vlan));
        }
    }

    /// When the uplink last received ARP, NDP or an answer from a host in the routers' subnets.
    fn last_neighbour_activity(&self) -> Option<Millis> {
        let uplink = self.evidence.group.uplink_name();
        let frames = self
            .neighbour_table()
            .neighbours()
            .filter(|(key, _)| self.gateway.accepts(key.vlan, key.address).is_ok())
            .flat_map(|(_, neighbour)| &neighbour.claims)
            .filter(|claim| claim.port.as_ref() == Some(uplink))
            .map(|claim| claim.last);
        // `count` holds the unanswered TCP SYNs and pings, so 0 means the last one was answered.
        let answered = self.attempts.iter().filter(|attempts| {
            attempts.count == 0 && self.gateway.role(attempts.address).is_neighbor()
        });
        frames.chain(answered.map(|attempts| attempts.last)).max()
    }

    /// Rewords `primary` to cover the `others` too. `on_other_vlan` is a host that was seen on a
    /// different VLAN, with a description of that VLAN.
    fn merged_finding(
        &self,
        mut primary: Finding,
        mut others: Vec<IpAddr>,
        on_other_vlan: Option<(IpAddr, String)>,
    ) -> Finding {
        let untagged_or_on_vlan = match self.gateway.vlan() {
            0 => "untagged".to_owned(),
            vlan => format!("on VLAN {vlan}"),
        };
        let diagnosis = &mut primary.diagnosis;
        diagnosis.what = format!(
            "no neighbour answers the gateway routers, which send {untagged_or_on_vlan}; {}; the \
             same applies to {}",
            diagnosis.what,
            words::count(others.len(), "other host")
        );
        "all networks on this bridge are cut off from the external network"
            .clone_into(&mut diagnosis.effect);
        let vlan_requirement = "the switch port's VLAN matches the gateway VLAN of ovnkube-node";
        diagnosis.advice = match on_other_vlan {
            Some((ip, on_vlan)) => {
                format!("make sure that {vlan_requirement}: {ip} sends {on_vlan}")
            }
            None => {
                format!("check that {vlan_requirement}, and that the switch and the gateway are up")
            }
        };
        others.truncate(MAX_LISTED);
        primary.figures.get_or_insert_default().addresses = others;
        primary
    }
}
