//! Keeps `no-answer` and `silent-host` open after pods have given up: the end of their traffic shows no repair.

use std::{collections::BTreeMap, net::IpAddr};

use super::{Cause, Destinations, Finding, Incidents, Inspection};
use crate::{base::time::Millis, model::constants::BINDING_AGE_MS};

/// Maximum number of kept findings for one bridge, besides those for next hops.
const MAX_KEPT: usize = 8;

/// The last finding for each known neighbour of one bridge that has stopped answering.
#[derive(Clone, Debug, Default)]
pub struct Unrepaired {
    /// Each finding has the time of the reading before its last lost packet.
    kept: BTreeMap<IpAddr, (Finding, Millis)>,
    last_reading: Millis,
}

impl Unrepaired {
    /// Adds to `found` the last finding of each open incident whose neighbour has sent nothing since.
    pub fn keep(
        &mut self,
        inspection: &Inspection<'_>,
        destinations: &Destinations,
        incidents: &Incidents,
        found: &mut Vec<Finding>,
    ) {
        let now = inspection.now.at;
        let last_reading = std::mem::replace(&mut self.last_reading, now);
        let mut previous = std::mem::take(&mut self.kept);

        for finding in &*found {
            if let Some(figures) = finding
                .figures
                .as_ref()
                .filter(|figures| figures.is_next_hop)
            {
                // The next hop's finding stands for these too.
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
                self.kept.len() + previous.len() < MAX_KEPT || inspection.is_next_hop(address);
            if has_room && matches!(finding.diagnosis.cause, Cause::NoAnswer | Cause::SilentHost) {
                let since = unchanged.map_or(last_reading, |(_, since)| since);
                self.kept.insert(address, (finding.clone(), since));
            }
        }

        for (address, (mut finding, since)) in previous {
            let Some(figures) = &mut finding.figures else {
                continue;
            };
            // If no host ever had the address, the repair is that pods stop using it.
            let is_silent = figures
                .macs
                .first()
                .is_some_and(|mac| !destinations.has_answered(address, *mac, since))
                && inspection
                    .neighbour(address)
                    .is_none_or(|known| known.last() <= since);
            let has_same_role = inspection.gateway.role(address).is_neighbor()
                && !inspection.gateway.is_service(address)
                && inspection.is_next_hop(address) == figures.is_next_hop;
            let is_open = incidents.open().any(|open| open.issue == finding.diagnosis);
            if is_open && is_silent && has_same_role && now.since(since) < BINDING_AGE_MS {
                figures.is_past = true;
                found.push(finding.clone());
                self.kept.insert(address, (finding, since));
            }
        }
    }
}
