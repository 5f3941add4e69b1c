//! Keeps `no-answer` and `silent-host` incidents open after pods stop sending to the neighbour,
//! since a lack of traffic does not mean that the fault is fixed.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_ovn::{base::time::Millis, model::constants::BINDING_AGE_MS};

use super::{Cause, Finding, Incidents, Inspection};
use crate::evidence::Destinations;

/// Maximum number of findings retained per bridge. Next hops are exempt from the limit.
const MAX_KEPT: usize = 8;

/// The latest finding for a neighbour that has stopped answering.
#[derive(Clone, Debug)]
struct KeptFinding {
    finding: Finding,
    /// When the last inspection before the most recent packet loss ran. Only traffic after this
    /// time proves a repair.
    silent_from: Millis,
}

/// Retains the latest finding for each known neighbour on a bridge that has stopped answering.
#[derive(Clone, Debug, Default)]
pub struct Unrepaired {
    findings: BTreeMap<IpAddr, KeptFinding>,
    last_inspection_at: Millis,
}

impl Unrepaired {
    /// Adds the latest finding for each open incident back to `findings` if the neighbour has
    /// stayed silent.
    pub fn carry_over(
        &mut self,
        inspection: &Inspection<'_>,
        destinations: &Destinations,
        incidents: &Incidents,
        findings: &mut Vec<Finding>,
    ) {
        let now = inspection.now.at;
        let last_inspection_at = std::mem::replace(&mut self.last_inspection_at, now);
        let mut previous = std::mem::take(&mut self.findings);

        // Remember the current findings. An unchanged count means that no more packets were lost.
        for finding in &*findings {
            if let Some(figures) = &finding.figures
                && figures.is_next_hop
            {
                // These addresses are already covered by the next hop's finding.
                previous.retain(|address, _| !figures.addresses.contains(address));
            }
            let Some(address) = finding.diagnosis.subject.address() else {
                continue;
            };
            let lost_count =
                |finding: &Finding| finding.figures.as_ref().map(|figures| figures.count);
            let unchanged = previous
                .remove(&address)
                .filter(|old| lost_count(&old.finding) == lost_count(finding));
            let has_room =
                self.findings.len() + previous.len() < MAX_KEPT || inspection.is_next_hop(address);
            if has_room && matches!(finding.diagnosis.cause, Cause::NoAnswer | Cause::SilentHost) {
                let silent_from = unchanged.map_or(last_inspection_at, |old| old.silent_from);
                let kept = KeptFinding {
                    finding: finding.clone(),
                    silent_from,
                };
                self.findings.insert(address, kept);
            }
        }

        // What is left in `previous` was not detected this time. Restore it if nothing shows a
        // repair.
        for (address, mut kept) in previous {
            let silent_from = kept.silent_from;
            let finding = &mut kept.finding;
            let Some(figures) = &mut finding.figures else {
                continue;
            };
            // A finding without a MAC is for an address that never belonged to a host. It is not
            // restored, since that problem ends once pods stop using the address.
            let is_silent =
                figures.macs.first().is_some_and(|mac| {
                    !destinations.has_answered_since(address, *mac, silent_from)
                }) && inspection
                    .neighbour(address)
                    .is_none_or(|neighbour| neighbour.last_seen() <= silent_from);
            let has_same_role = inspection.gateway.role(address).is_neighbor()
                && !inspection.gateway.is_service(address)
                && inspection.is_next_hop(address) == figures.is_next_hop;
            let is_open = incidents.open().any(|open| open.issue == finding.diagnosis);
            if is_open && is_silent && has_same_role && now.since(silent_from) < BINDING_AGE_MS {
                // Mark the figures as describing earlier losses rather than ongoing ones.
                figures.is_past = true;
                findings.push(finding.clone());
                self.findings.insert(address, kept);
            }
        }
    }
}
