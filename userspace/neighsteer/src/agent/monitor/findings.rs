//! Turns a reading of the eBPF counters into findings, and updates the incidents.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_ovn::node_checks::{Input, Read, Unchecked};

use super::{Known, Neighbours, Reading, bindings, counters::at, services, southbound::Southbound};
use crate::{
    agent::bindings::node_ips::NodeBindings,
    diagnosis::incidents::{Bindings, BlindSpot, Diagnosis, Finding, Incident, RowCounts},
    plan::ServiceScope,
    time::Millis,
    topology::BridgeGroup,
};

impl Neighbours {
    /// Applies the counters, and updates the incidents. Returns those that started or ended, within the log's rate
    /// limit.
    pub(crate) fn apply_counters(&mut self, reading: Reading, known: Known<'_>) -> Vec<Incident> {
        let read_at = at(reading.now_ns);
        let now = self.clock.now();
        self.note_stall(now.at);
        let inventory = known.nodes.and_then(NodeBindings::inventory);
        let own_name = known.nodes.and_then(|nodes| nodes.own_name(known.topology));
        let nodes = inventory.as_deref().map(|all| (all, own_name.as_ref()));
        for (name, mut of_bridge) in reading.bridges {
            let (Some(bridge), Some(group)) =
                (self.bridges.get_mut(&name), known.topology.group(&name))
            else {
                continue;
            };
            let is_unread = of_bridge.requests.is_none() || !self.sees_egress;
            bridge.blind_spot = is_unread
                .then_some(BlindSpot::NoProgram)
                .or_else(|| BlindSpot::of(known.topology, group));
            of_bridge
                .requests
                .take_if(|_| bridge.blind_spot.is_some_and(BlindSpot::hides_replies));
            let bindings = bindings(group, known, self.southbound.as_ref());
            let unchecked = &mut self.node_checks.unchecked;
            let error = bindings
                .is_none()
                .then_some("the southbound database has not sent them");
            unchecked.note(&name, Input::Bindings, error, now.at);
            unchecked.note(&name, Input::Counters, of_bridge.error.as_deref(), now.at);
            bridge.apply(
                group,
                of_bridge,
                bindings,
                nodes,
                &mut self.events,
                (read_at, now),
            );
            bridge.record_rate(self.rates.entry(name).or_default(), now);
        }
        self.request_services(known, now.at);
        let mut findings: Vec<_> = reading
            .kernel
            .into_iter()
            .filter_map(|table| self.overflows.since_last(table).finding())
            .collect();

        let mut former = std::mem::take(&mut self.unrepaired);
        let mut unrepaired = BTreeMap::new();
        findings.extend(self.inspections(known).flat_map(|mut inspection| {
            // A MAC that the wire has never confirmed is no old one: a fabric may answer for all nodes.
            let bridge = &inspection.evidence.group.bridge;
            inspection.evidence.nodes = known.nodes.and_then(|nodes| nodes.confirmed(bridge));
            let mut found = inspection.diagnose();
            // A blind spot would hide the repair.
            if let Some(state) = self
                .bridges
                .get(bridge)
                .filter(|state| state.blind_spot.is_none())
            {
                let mut kept = former.remove(bridge).unwrap_or_default();
                kept.keep(
                    &inspection,
                    &state.destinations,
                    &self.incidents,
                    &mut found,
                );
                unrepaired.insert(Arc::clone(bridge), kept);
            }
            found
        }));
        self.unrepaired = unrepaired;
        findings.retain(|finding| !self.may_heal(finding));
        let mut meters = std::mem::take(&mut self.meters);
        findings.extend(meters.assess(&self.inspections(known).collect::<Vec<_>>(), &findings));
        self.meters = meters;
        findings.extend(self.binding_growth(known));
        // An inspection does not know that static bindings have followed a node.
        let failovers = known
            .nodes
            .iter()
            .flat_map(|nodes| nodes.probes.failovers.active())
            .map(Diagnosis::from);
        let failovers: Vec<_> = failovers.collect();
        let is_same = |one: &Diagnosis, other: &Diagnosis| {
            (one.cause, &one.bridge, &one.subject) == (other.cause, &other.bridge, &other.subject)
        };
        findings.retain(|found| {
            !failovers
                .iter()
                .any(|failover| is_same(failover, &found.diagnosis))
        });
        findings.extend(failovers.into_iter().map(Finding::from));
        self.node_checks
            .history
            .explain(&mut findings, &self.incidents, now);
        for group in &known.topology.groups {
            if let Some(bridge) = self.bridges.get(&group.bridge) {
                let sees_requests = bridge.requests.is_some();
                bridge
                    .carrier
                    .explain(group, &mut findings, sees_requests, read_at);
            }
        }
        self.node_checks.needs.observe(&findings, &self.meters);
        let unchecked = &mut self.node_checks.unchecked;
        unchecked.retain(|bridge| known.topology.group(bridge).is_some(), now.at);
        let is_unchecked = |incident: &Incident| {
            unchecked.keeps_open(incident)
                || Unchecked::follows_stall(incident, self.stalled, now.at)
        };
        let mut changes = self.incidents.update_partly(findings, is_unchecked, now);
        for incident in changes.iter().filter(|incident| !incident.is_over) {
            self.node_checks.note_incident(incident.cause(), now.at);
        }
        changes.retain(|incident| self.log.log(incident, now.at));
        changes
    }

    /// Selects the bridges whose service flows the next read of the switch dumps.
    fn request_services(&mut self, known: Known<'_>, now: Millis) {
        let unanswered = self.inspections(known).map(|inspection| {
            (
                Arc::clone(&inspection.evidence.group.bridge),
                inspection.unanswered_addresses(),
            )
        });
        let mut scopes = services::Scopes::new();
        for (name, addresses) in unanswered.collect::<Vec<_>>() {
            if let Some(group) = known.topology.group(&name)
                && let Some(bridge) = self.bridges.get_mut(&name)
                && let Some(urgency) = bridge.note_unanswered(addresses)
                && self.budget.allows(Read::Services, urgency, now)
            {
                scopes.insert(name, ServiceScope::of(group));
            }
        }
        self.poller.service_scopes.send_replace(scopes);
    }

    fn binding_growth(&self, known: Known<'_>) -> Vec<Finding> {
        let southbound = self.southbound.as_ref();
        let of_group = |group: &BridgeGroup| {
            let count = || {
                let bindings = bindings(group, known, southbound);
                let is_partial = bindings.is_none_or(|rows| rows.routers_not_read() > 0);
                let overflow = southbound.filter(|_| is_partial).map(Southbound::overflow);
                let mut by_port = overflow.cloned().unwrap_or_default();
                by_port.extend(bindings.into_iter().flat_map(Bindings::rows_by_port));
                RowCounts {
                    by_port,
                    is_partial,
                }
            };
            Some(
                self.bridges
                    .get(&group.bridge)?
                    .growth
                    .findings(group, count),
            )
        };
        let groups = known.topology.groups.iter();
        groups.filter_map(of_group).flatten().collect()
    }
}
