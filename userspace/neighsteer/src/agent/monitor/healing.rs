//! The monitor's interface to healing. It exposes bindings and address claims to the healers,
//! records their repairs, and defers incidents while a repair is in progress.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_common::ids::Mac;
use neighsteer_diagnosis::{
    evidence::{Bindings, VlanAddress},
    incidents::{Cause, Finding},
};
use neighsteer_ovn::{
    base::time::Millis,
    healing::{ForeignSource, Repair},
    model::topology::BridgeGroup,
    neighbours::{Announcement, MISSED_ANNOUNCEMENT_MS, OtherClaim},
};

use super::{
    AgentView, NeighbourMonitor, bindings, frame_log::LoggedEvent, row_reader::Southbound,
};

/// How long healing may keep a finding from opening an incident. This covers a repair, and the time
/// in which the monitor may still see the repaired fault.
const MAX_HOLD_MS: u64 = 15_000;

impl NeighbourMonitor {
    /// The `MAC_Binding` rows of a group's routers, whether or not the bridge has a mirror.
    pub(crate) fn bindings<'a>(
        &'a self,
        group: &'a BridgeGroup,
        agent: AgentView<'a>,
    ) -> Option<Bindings<'a>> {
        bindings(group, agent, self.southbound.as_ref())
    }

    /// The addresses of a bridge's own interface at the last reading.
    pub(crate) fn host_addresses(&self, bridge: &str) -> impl Iterator<Item = IpAddr> {
        self.bridges
            .get(bridge)
            .into_iter()
            .flat_map(|bridge| bridge.gateway.host_addresses())
    }

    /// Returns the last announcement of `address` on the gateway VLAN.
    pub(crate) fn last_announcement(
        &self,
        group: &BridgeGroup,
        address: IpAddr,
    ) -> Option<Announcement> {
        let vlan = group.gateway_vlan.unwrap_or_default();
        let neighbours = &self.bridges.get(&group.bridge)?.neighbours;
        let claims = neighbours.get(VlanAddress { vlan, address })?.claims.iter();
        let announcements = claims.filter_map(|claim| {
            Some(Announcement {
                mac: claim.mac,
                at: claim.last_announcement?,
                is_dated_by_reply: claim.is_announcement_dated_by_reply(),
            })
        });
        announcements.max_by_key(|it| (it.at, it.mac))
    }

    /// Returns the addresses on the gateway VLAN that several MACs have claimed, or that a MAC has
    /// just announced or begun to claim.
    pub(crate) fn contested_addresses(
        &self,
        group: &BridgeGroup,
        now: Millis,
    ) -> impl Iterator<Item = IpAddr> {
        let vlan = group.gateway_vlan.unwrap_or_default();
        let is_recent = move |at| now.since(at) < MISSED_ANNOUNCEMENT_MS;
        let bridge = self.bridges.get(&group.bridge).into_iter();
        let neighbours = bridge.flat_map(|bridge| bridge.neighbours.neighbours());
        neighbours.filter_map(move |(key, neighbour)| {
            let is_contested = match neighbour.claims.as_slice() {
                [claim] => is_recent(claim.last_announcement.unwrap_or(claim.first)),
                _ => true,
            };
            (key.vlan == vlan && is_contested).then_some(key.address)
        })
    }

    /// Returns the latest ARP or NDP claim for `address` on the gateway VLAN with a MAC other than
    /// `mac`.
    pub(crate) fn other_claim(
        &self,
        group: &BridgeGroup,
        address: IpAddr,
        mac: Mac,
    ) -> Option<OtherClaim> {
        let vlan = group.gateway_vlan.unwrap_or_default();
        let neighbour = self
            .bridges
            .get(&group.bridge)?
            .neighbours
            .get(VlanAddress { vlan, address })?;
        let claim = neighbour.claims.iter().find(|claim| claim.mac != mac)?;
        Some(OtherClaim {
            mac: claim.mac,
            at: claim.last,
            requested_at: claim.last_request(),
            is_local: claim
                .port
                .as_ref()
                .is_none_or(|port| group.other_ports.contains(port)),
        })
    }

    /// Sets the addresses that the node sends from, although they may be another host's.
    pub(crate) fn set_foreign_sources(&mut self, bridge: &str, sources: Vec<ForeignSource>) {
        if let Some(bridge) = self.bridges.get_mut(bridge) {
            bridge.own_addresses.foreign_sources = sources;
        }
    }

    /// Sets the addresses that healing probes at another MAC than the routers'. Such probes must not
    /// end an incident that is open already.
    pub(crate) fn set_asked_at_other_mac(&mut self, bridge: &str, mut addresses: Vec<IpAddr>) {
        addresses.retain(|&address| {
            !self.incidents.open().any(|open| {
                matches!(open.issue.cause, Cause::NoAnswer | Cause::OldMac)
                    && open.issue.bridge.as_deref() == Some(bridge)
                    && open.issue.subject.address() == Some(address)
            })
        });
        if let Some(bridge) = self.bridges.get_mut(bridge) {
            bridge.asked_at_other_mac = addresses;
        }
    }

    /// Records a repair in the event log.
    pub(crate) fn record_repair(&mut self, bridge: Arc<str>, repair: Repair) {
        self.events.record_repair(bridge, repair, self.clock.now());
    }

    /// Returns the events after sequence number `number`, including repair details.
    pub(crate) fn logged_events(&self, number: u64) -> Vec<&LoggedEvent> {
        self.events.after(number).collect()
    }

    /// Has the rows of all routers read for these addresses, even if the table of an unsteered
    /// bridge is capped. Only the first 256 addresses count. The rows arrive later: see
    /// [`Self::has_all_rows`].
    pub(crate) fn watch_addresses(&mut self, addresses: BTreeSet<IpAddr>) {
        if let Some(southbound) = &mut self.southbound {
            southbound.watch_addresses(addresses, self.clock.now().at);
        }
    }

    /// Whether [`Self::bindings`] has the row for `ip` of each of the group's routers that has one.
    pub(crate) fn has_all_rows(
        &self,
        group: &BridgeGroup,
        agent: AgentView<'_>,
        ip: IpAddr,
    ) -> bool {
        let has_watched_rows = |southbound: &Southbound| southbound.has_watched_rows(ip);
        self.bindings(group, agent).is_some_and(|bindings| {
            self.southbound.as_ref().is_some_and(has_watched_rows)
                || bindings.routers_not_read() == 0
        })
    }

    /// Removes the findings that should not open an incident yet, because healing may still fix
    /// them.
    pub(super) fn hold_back_for_healing(&mut self, findings: &mut Vec<Finding>, now: Millis) {
        let mut faulty = BTreeSet::new();
        findings.retain(|finding| {
            let diagnosis = &finding.diagnosis;
            let is_healable = matches!(
                diagnosis.cause,
                Cause::SilentHost | Cause::NoAnswer | Cause::OldMac
            );
            let address = diagnosis.bridge.clone().zip(diagnosis.subject.address());
            let Some(address) = address.filter(|_| is_healable) else {
                return true;
            };
            let has_open_incident = || {
                self.incidents
                    .open()
                    .any(|open| open.issue.subject == diagnosis.subject)
            };
            let is_held_back = self.addresses_being_healed.contains(&address)
                && !has_open_incident()
                && self.held_findings.may_hold(&address, now);
            faulty.insert(address);
            !is_held_back
        });
        self.held_findings.forget_all_but(&faulty);
    }
}

/// Limits how long healing can hold back an address's findings, so that a repair that fails, or
/// starts again and again, hides no incident.
#[derive(Debug, Default)]
pub(super) struct HeldFindings {
    /// When a finding was first held back, by bridge and address.
    since: BTreeMap<(Arc<str>, IpAddr), Millis>,
}

impl HeldFindings {
    fn may_hold(&mut self, address: &(Arc<str>, IpAddr), now: Millis) -> bool {
        now.since(*self.since.entry(address.clone()).or_insert(now)) < MAX_HOLD_MS
    }

    /// Gives the addresses whose fault has ended the whole time again.
    fn forget_all_but(&mut self, faulty: &BTreeSet<(Arc<str>, IpAddr)>) {
        self.since.retain(|address, _| faulty.contains(address));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_repair_holds_a_finding_back_only_briefly() {
        let address = (Arc::from("br-ex"), IpAddr::from([172, 18, 0, 1]));
        let faulty = BTreeSet::from([address.clone()]);
        let mut held = HeldFindings::default();
        for now in (0..120_000).step_by(2_000) {
            assert_eq!(held.may_hold(&address, Millis(now)), now < MAX_HOLD_MS);
            held.forget_all_but(&faulty);
        }

        // The next fault may be healed again.
        held.forget_all_but(&BTreeSet::new());
        assert!(held.may_hold(&address, Millis(200_000)));
    }
}
