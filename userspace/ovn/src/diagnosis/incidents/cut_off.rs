//! Detects routers that cannot reach any host, for example because they are on the wrong VLAN, and
//! reports a single `no-answer` instead of one incident per host.

use std::net::IpAddr;

use super::{
    Cause, Finding, Inspection,
    finding::{MAX_LISTED, pluralise},
    no_answer::REPLY_TIMEOUT_MS,
};
use crate::{base::time::Millis, model::constants::BUFFER_TIMEOUT_MS};

/// The findings that are merged if the routers are cut off.
const SYMPTOMS: [Cause; 3] = [Cause::NoAnswer, Cause::SilentHost, Cause::Scan];

impl Inspection<'_> {
    /// Collapses all findings about missing answers into one if the routers appear to be cut off.
    /// That requires an unresponsive next hop or a host on another VLAN, and no traffic from any
    /// neighbour since.
    pub(super) fn merge_if_cut_off(&self, findings: &mut Vec<Finding>) {
        let is_symptom = |finding: &Finding| SYMPTOMS.contains(&finding.cause());
        let address_of = |finding: &Finding| finding.diagnosis.subject.address();
        // Without an eBPF program, we cannot see whether other hosts are sending.
        let Some(requests) = self.requests else {
            return;
        };

        // `scan` triggers one reading earlier than `no-answer`, so hold it back while it is too
        // soon to know whether a next hop will answer.
        let is_undecided = |hop| {
            let series = requests.target(hop).and_then(|target| target.unanswered);
            series.is_some_and(|series| {
                self.now.at.since(series.since) < 2 * REPLY_TIMEOUT_MS
                    && series.span_ms() < REPLY_TIMEOUT_MS
                    && self
                        .last_neighbour_activity()
                        .is_none_or(|at| at < series.since)
            })
        };
        if self.gateway.next_hops().any(is_undecided) {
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
        let series = requests
            .target(address)
            .and_then(|target| target.unanswered);
        let window_start = Millis(self.now.at.0.saturating_sub(BUFFER_TIMEOUT_MS));
        let since = series.map_or(window_start, |series| series.since.max(window_start));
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
        // If only next hops are affected, assume the gateways are down, unless neither address
        // family has ever worked.
        let only_gateways_down = (last_activity.is_some() || is_one_family)
            && on_other_vlan.is_none()
            && addresses.all(|ip| ip.is_some_and(|ip| self.is_next_hop(ip)));
        let has_active_neighbour = last_activity.is_some_and(|at| at >= since);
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
        let vlan = match self.gateway.vlan() {
            0 => "untagged".to_owned(),
            vlan => format!("on VLAN {vlan}"),
        };
        let diagnosis = &mut primary.diagnosis;
        diagnosis.what = format!(
            "no neighbour answers the gateway routers, which send {vlan}; {}; the same \
             applies to {}",
            diagnosis.what,
            pluralise(others.len(), "other host")
        );
        "all networks on this bridge are cut off from the external network"
            .clone_into(&mut diagnosis.effect);
        let vlans_match = "the switch port's VLAN matches the gateway VLAN of ovnkube-node";
        diagnosis.advice = match on_other_vlan {
            Some((ip, vlan)) => format!("make sure that {vlans_match}: {ip} sends {vlan}"),
            None => format!("check that {vlans_match}, and that the switch and the gateway are up"),
        };
        others.truncate(MAX_LISTED);
        primary.figures.get_or_insert_default().addresses = others;
        primary
    }
}
