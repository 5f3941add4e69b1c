//! Detects `static-binding`, where a `Static_MAC_Binding` row sends routers to a wrong MAC.

use std::{collections::BTreeSet, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_contract::words::names;
use neighsteer_ovn::{
    base::time::Millis,
    mirroring::statics::{Owner, StaticRow, TABLE},
    model::gateway::known_macs::share_load_balancing_group,
};

use super::{
    AgentMode, Cause, Diagnosis, Figures, Finding, Inspection,
    old_mac::{IDLE_MS, LEARN_TIMEOUT_MS},
};
use crate::evidence::{BindingIndex, Bindings, IpTraffic, all_remote};

/// With more rows, the advice selects them by address and MAC instead of listing them.
const MAX_LISTED_ROWS: usize = 3;

impl Inspection<'_> {
    pub(super) fn check_static_bindings(
        &self,
        traffic: &IpTraffic<'_>,
        findings: &mut Vec<Finding>,
    ) {
        let Some(rows) = self.bindings.map(Bindings::index) else {
            return;
        };
        let addresses = rows.static_addresses();
        findings.extend(addresses.filter_map(|ip| self.check_static_binding(ip, &rows, traffic)));
    }

    /// Whether `mac` has sent ARP or NDP for any address.
    fn is_on_wire(&self, mac: Mac) -> bool {
        let mut neighbours = self.neighbour_table().neighbours();
        neighbours.any(|(_, neighbour)| neighbour.claims.iter().any(|claim| claim.mac == mac))
    }

    fn check_static_binding(
        &self,
        address: IpAddr,
        rows: &BindingIndex<'_>,
        traffic: &IpTraffic<'_>,
    ) -> Option<Finding> {
        let neighbour = self.neighbour(address);
        let mac = neighbour
            .and_then(|neighbour| neighbour.mac())
            .or_else(|| self.evidence.kernel_neighbours.get(&address).copied())
            .or_else(|| rows.learnt_mac(address))?;
        let changed_at = neighbour.and_then(|it| it.changed).unwrap_or_default();

        // `old-mac` reports the rows that follow a Node object.
        let node_mac = self.evidence.node_mac(address);
        let is_steering = matches!(self.mode, AgentMode::Steering { .. });
        let mut wrong = rows.static_rows(address);
        wrong.retain(|row| {
            ![Some(mac), node_mac].contains(&row.mac)
                && (row.owner == Owner::Foreign || !is_steering)
        });
        if wrong.is_empty()
            || !self.gateway.role(address).is_neighbor()
            || !self.has_lasted(changed_at, LEARN_TIMEOUT_MS)
        {
            return None;
        }

        // A row may differ from the ARP replies on purpose, so its MAC must be seen to fail.
        let macs = self.serving_macs(address, Some(rows), traffic);
        let recently = Millis(self.now.at.0.saturating_sub(IDLE_MS));
        let mut good_macs = &macs.serving | &self.working_macs(address, changed_at.max(recently));
        good_macs.extend(neighbour.iter().flat_map(|it| it.current_macs(self.now.at)));
        let is_wrong = |other: &Mac| {
            let other = *other;
            let is_former_holder_in_use = self.claims(address).any(|claim| claim.mac == other)
                && !self.is_unused((address, other), recently, traffic);
            let routed = traffic.on((all_remote(address), other));
            // Routes depend on a next hop's row, so it also counts before any packet is lost.
            let is_unknown_next_hop = self.is_next_hop(address)
                && routed.is_none_or(|path| path.answers == 0)
                && !self.is_on_wire(other);
            !good_macs.contains(&other)
                && !share_load_balancing_group(mac, other)
                && (macs.silent.contains_key(&other)
                    || is_former_holder_in_use
                    || is_unknown_next_hop)
        };
        let mut wrong_macs: BTreeSet<_> = wrong.iter().filter_map(|row| row.mac).collect();
        wrong_macs.retain(is_wrong);
        wrong.retain(|row| row.mac.is_some_and(|mac| wrong_macs.contains(&mac)));
        let command = removal_command(address, &wrong, *wrong_macs.first()?);

        let ports = || wrong.iter().map(|row| &row.port);
        let diagnosis = Diagnosis {
            what: format!(
                "{} is at {mac}, but {TABLE} has {} for {}",
                self.describe_address(address),
                names(&wrong_macs),
                names(ports().map(|port| self.evidence.describe_network(port)))
            ),
            effect: self.stale_rows_effect(address, false),
            advice: if self.mode == AgentMode::StandingDown {
                format!(
                    "for a node, OVN-Kubernetes writes these rows from its annotation \
                     k8s.ovn.org/l3-gateway-config, so check that; otherwise run `{command}`"
                )
            } else {
                format!(
                    "no reply changes a static binding, and the agent deletes only its own: run \
                     `{command}`. OVN-Kubernetes leaves such rows when its steering is turned off"
                )
            },
            ..self.new_diagnosis(Cause::StaticBinding, address)
        };
        Some(diagnosis.with_figures(Figures {
            macs: std::iter::once(mac).chain(wrong_macs).collect(),
            networks: self.network_names(ports()),
            ..Figures::new(wrong.len(), "routers")
        }))
    }
}

fn removal_command(address: IpAddr, rows: &[&StaticRow], mac: Mac) -> String {
    if rows.len() > MAX_LISTED_ROWS {
        return format!(
            "ovn-nbctl --bare --columns=_uuid find {TABLE} ip='\"{address}\"' mac='\"{mac}\"' | \
             xargs -r ovn-nbctl destroy {TABLE}"
        );
    }
    let uuids: Vec<_> = rows.iter().map(|row| row.uuid.to_string()).collect();
    format!("ovn-nbctl destroy {TABLE} {}", uuids.join(" "))
}
