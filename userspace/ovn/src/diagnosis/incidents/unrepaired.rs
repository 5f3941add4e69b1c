//! Keeps `no-answer` and `silent-host` incidents open after pods stop retrying, since a lack of
//! traffic does not mean that the fault is fixed.

use std::{collections::BTreeMap, net::IpAddr};

use super::{Cause, Destinations, Finding, Incidents, Inspection};
use crate::{base::time::Millis, model::constants::BINDING_AGE_MS};

/// Maximum number of findings retained per bridge. Next hops are exempt from the limit.
const MAX_KEPT: usize = 8;

/// Retains the latest finding for each known neighbour on a bridge that has stopped answering.
#[derive(Clone, Debug, Default)]
pub struct Unrepaired {
    /// Each finding is stored with the time of the reading that preceded its last lost packet.
    findings: BTreeMap<IpAddr, (Finding, Millis)>,
    last_reading: Millis,
}

impl Unrepaired {
    /// Adds the latest finding for each open incident back to `found` if the neighbour has stayed
    /// silent.
    pub fn keep(
        &mut self,
        inspection: &Inspection<'_>,
        destinations: &Destinations,
        incidents: &Incidents,
        found: &mut Vec<Finding>,
    ) {
        let now = inspection.now.at;
        let last_reading = std::mem::replace(&mut self.last_reading, now);
        let mut previous = std::mem::take(&mut self.findings);

        for finding in &*found {
            if let Some(figures) = finding
                .figures
                .as_ref()
                .filter(|figures| figures.is_next_hop)
            {
                // These addresses are already covered by the next hop's finding.
                previous.retain(|address, _| !figures.addresses.contains(address));
            }
            let Some(address) = finding.diagnosis.subject.address() else {
                continue;
            };
            let count = |finding: &Finding| finding.figures.as_ref().map(|figures| figures.count);
            let unchanged = previous
                .remove(&address)
                .filter(|(old, _)| count(old) == count(finding));
            let has_room =
                self.findings.len() + previous.len() < MAX_KEPT || inspection.is_next_hop(address);
            if has_room && matches!(finding.diagnosis.cause, Cause::NoAnswer | Cause::SilentHost) {
                let since = unchanged.map_or(last_reading, |(_, since)| since);
                self.findings.insert(address, (finding.clone(), since));
            }
        }

        for (address, (mut finding, since)) in previous {
            let Some(figures) = &mut finding.figures else {
                continue;
            };
            // If the address never belonged to a host, the problem is resolved once pods stop using
            // it.
            let is_silent = figures
                .macs
                .first()
                .is_some_and(|mac| !destinations.has_answered(address, *mac, since))
                && inspection
                    .neighbour(address)
                    .is_none_or(|known| known.last_seen() <= since);
            let has_same_role = inspection.gateway.role(address).is_neighbor()
                && !inspection.gateway.is_service(address)
                && inspection.is_next_hop(address) == figures.is_next_hop;
            let is_open = incidents.open().any(|open| open.issue == finding.diagnosis);
            if is_open && is_silent && has_same_role && now.since(since) < BINDING_AGE_MS {
                figures.is_past = true;
                found.push(finding.clone());
                self.findings.insert(address, (finding, since));
            }
        }
    }
}
