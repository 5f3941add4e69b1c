//! The monitor's interface to healing. It exposes bindings and address claims to the healers,
//! records their repairs, and defers incidents while a repair is in progress.

use std::{net::IpAddr, sync::Arc};

use neighsteer_ovn::healing::{OtherClaim, Repair};

use super::{AgentView, NeighbourMonitor, bindings, frame_log::LoggedEvent};
use crate::{
    diagnosis::incidents::{Bindings, Cause, Finding, VlanAddress},
    ids::Mac,
    topology::BridgeGroup,
};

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
            is_local: claim
                .port
                .as_ref()
                .is_none_or(|port| group.other_ports.contains(port)),
        })
    }

    /// Records a repair in the event log.
    pub(crate) fn record_repair(&mut self, bridge: Arc<str>, repair: Repair) {
        self.events.record_repair(bridge, repair, self.clock.now());
    }

    /// Returns the events after sequence number `number`, including repair details.
    pub(crate) fn logged_events(&self, number: u64) -> Vec<&LoggedEvent> {
        self.events.after(number).collect()
    }

    /// Returns `true` if this finding should not open an incident yet because healing may still fix
    /// it.
    pub(super) fn is_awaiting_healing(&self, finding: &Finding) -> bool {
        let diagnosis = &finding.diagnosis;
        let (Some(bridge), Some(ip)) = (diagnosis.bridge.clone(), diagnosis.subject.address())
        else {
            return false;
        };
        let is_healable = matches!(
            diagnosis.cause,
            Cause::SilentHost | Cause::NoAnswer | Cause::OldMac
        );
        let has_open_incident = || {
            self.incidents
                .open()
                .any(|open| open.issue.subject == diagnosis.subject)
        };
        is_healable && self.addresses_being_healed.contains(&(bridge, ip)) && !has_open_incident()
    }
}
