//! Turns a reading of the eBPF counters into findings, and updates the incidents.
//!
//! A *finding* is a problem that is visible in one reading. An *incident* tracks that problem
//! across readings, from when it opens until it closes. An *inspection* holds the evidence from
//! which one bridge's findings are diagnosed.

use std::{collections::BTreeMap, sync::Arc};

use neighsteer_datapath::hook::Hook;
use neighsteer_diagnosis::{
    evidence::{Bindings, BlindSpot, IpTraffic},
    incidents::{Diagnosis, Finding, Incident, RowCounts},
    node_checks::{Input, Read, Unchecked},
};
use neighsteer_ovn::{
    base::time::{Millis, Now},
    steering::plan::ServiceScope,
};

use super::{
    AgentView, NeighbourMonitor, ReadPath, Reading, bindings, bridge::ReadingTime,
    counters::millis_from_ns, services,
};
use crate::agent::{bindings::node_ips::NodeBindings, ebpf::visibility::Visibility};

impl NeighbourMonitor {
    /// Applies the counters, and updates the incidents. Returns those that started or ended, within
    /// the log's rate limit.
    pub(crate) fn apply_counters(
        &mut self,
        reading: Reading,
        agent: AgentView<'_>,
        read_path: ReadPath<'_>,
    ) -> Vec<Incident> {
        let read_at = millis_from_ns(reading.now_ns);
        let now = self.clock.now();
        self.detect_stall(now.at);
        let inventory = agent.nodes.and_then(NodeBindings::inventory);
        let own_name = agent.nodes.and_then(|nodes| nodes.own_name(agent.topology));
        let nodes = inventory
            .as_deref()
            .map(|inventory| (inventory, own_name.as_ref()));

        // Apply each bridge's reading, and record which inputs were unavailable.
        for (name, mut bridge_reading) in reading.bridges {
            let (Some(bridge), Some(group)) =
                (self.bridges.get_mut(&name), agent.topology.group(&name))
            else {
                continue;
            };
            let lacks_request_counts =
                bridge_reading.requests.is_none() || self.hook != Some(Hook::Tc);
            let visibility = self.visibility.get(&name).unwrap_or(&Visibility::Full);
            bridge.has_missed_packets = *visibility != Visibility::Full;
            bridge.blind_spot = if lacks_request_counts {
                Some(BlindSpot::NoProgram)
            } else if matches!(visibility, Visibility::Hidden(_)) {
                Some(BlindSpot::OtherProgram)
            } else {
                BlindSpot::detect(agent.topology, group)
            };
            if bridge.blind_spot.is_some_and(BlindSpot::hides_replies) {
                bridge_reading.requests = None;
            }

            // Until ovnkube-node has set the host's interface up, nothing is missing from it.
            if !self.node_checks.synced_bridges.contains(&name) {
                bridge_reading.host_interfaces.links.neighbours.clear();
            }

            let mac_bindings = bindings(group, agent, self.southbound.as_ref());
            let failed_reads = &mut self.node_checks.unchecked;
            let bindings_error = if mac_bindings.is_none() {
                Some("the southbound database has not sent the MAC bindings")
            } else {
                None
            };
            failed_reads.note(&name, Input::Bindings, bindings_error, now.at);
            failed_reads.note(
                &name,
                Input::Counters,
                bridge_reading.uplink_error.as_deref(),
                now.at,
            );
            bridge.apply_reading(
                group,
                bridge_reading,
                mac_bindings,
                nodes,
                &mut self.events,
                ReadingTime { read_at, now },
            );
            bridge.record_rate(self.rates.entry(name).or_default(), now);
        }
        self.schedule_service_dumps(agent, now.at);

        // Start with the kernel's neighbour tables, which all bridges share.
        let mut findings: Vec<_> = reading
            .kernel
            .into_iter()
            .filter_map(|table| {
                self.kernel_table_overflows
                    .with_new_overflows_only(table)
                    .finding()
            })
            .collect();

        findings.extend(self.diagnose_bridges(agent, read_path));
        self.hold_back_for_healing(&mut findings, now.at);

        // Check for drops on OVN's meters, and for too many MAC bindings.
        // Move `meters` out temporarily, because the inspections borrow all of `self`.
        let mut meters = std::mem::take(&mut self.meters);
        let inspections: Vec<_> = self.inspections(agent).collect();
        findings.extend(meters.assess(&inspections, &findings));
        self.meters = meters;
        findings.extend(self.check_binding_growth(agent));

        add_node_failovers(&mut findings, agent);

        // Attribute findings to faults on this node or to a lost carrier, where possible.
        self.node_checks
            .history
            .explain(&mut findings, &self.incidents, now);
        for group in &agent.topology.groups {
            if let Some(bridge) = self.bridges.get(&group.bridge) {
                let sees_requests = bridge.requests.is_some();
                bridge
                    .carrier
                    .replace_symptoms(group, &mut findings, sees_requests, read_at);
            }
        }

        // Update the assessment of whether each bridge needs steering.
        self.node_checks.needs.observe(&findings, &self.meters);

        self.update_incidents(findings, agent, now)
    }

    /// Opens and closes incidents to match `findings`, and returns the changes that were logged.
    /// An incident stays open if it could not be checked.
    fn update_incidents(
        &mut self,
        findings: Vec<Finding>,
        agent: AgentView<'_>,
        now: Now,
    ) -> Vec<Incident> {
        let failed_reads = &mut self.node_checks.unchecked;
        failed_reads.retain(|bridge| agent.topology.group(bridge).is_some(), now.at);
        let must_stay_open = |incident: &Incident| {
            failed_reads.keeps_open(incident)
                || Unchecked::follows_stall(incident, self.last_stall, now.at)
        };
        let mut changes = self.incidents.update_partly(findings, must_stay_open, now);
        for incident in changes.iter().filter(|incident| !incident.is_over) {
            self.node_checks
                .on_incident_opened(incident.cause(), now.at);
        }
        // Log the changes, and keep those that the rate limit let through.
        changes.retain(|incident| self.log.log(incident, now.at));
        changes
    }

    /// Returns every bridge's findings, including earlier ones for neighbours that are still silent.
    fn diagnose_bridges(&mut self, agent: AgentView<'_>, read_path: ReadPath<'_>) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut previous = std::mem::take(&mut self.unrepaired);
        let mut unrepaired = BTreeMap::new();
        for mut inspection in self.inspections(agent) {
            // Only check the node addresses that are approved for static bindings. For the others,
            // a different MAC may just mean that the network replies on behalf of the nodes.
            let bridge = &inspection.evidence.group.bridge;
            inspection.evidence.nodes = agent.nodes.and_then(|nodes| nodes.confirmed(bridge));
            inspection
                .ignore_nodes_without_static_bindings(agent.nodes.and_then(NodeBindings::strategy));
            let Some(state) = self.bridges.get(bridge) else {
                continue;
            };
            let read_path = |path| read_path(bridge, path).filter(|_| !state.has_missed_packets);
            let traffic = IpTraffic::new(&read_path, &state.destinations, &state.gateway);
            let mut bridge_findings = inspection.diagnose(&traffic);
            // Keep a silent neighbour's finding until it answers again. Skip this if some of the
            // bridge's traffic is invisible to us (a blind spot), since we could miss the answer.
            if state.blind_spot.is_none() {
                let mut silent_neighbours = previous.remove(bridge).unwrap_or_default();
                silent_neighbours.carry_over(
                    &inspection,
                    &state.destinations,
                    &self.incidents,
                    &mut bridge_findings,
                );
                unrepaired.insert(Arc::clone(bridge), silent_neighbours);
            }
            findings.extend(bridge_findings);
        }
        self.unrepaired = unrepaired;
        findings
    }

    /// Selects the bridges whose service flows should be dumped on the next switch poll.
    fn schedule_service_dumps(&mut self, agent: AgentView<'_>, now: Millis) {
        let unanswered = self.inspections(agent).map(|inspection| {
            (
                Arc::clone(&inspection.evidence.group.bridge),
                inspection.unanswered_addresses(),
            )
        });
        let mut scopes = services::Scopes::new();
        for (name, addresses) in unanswered.collect::<Vec<_>>() {
            if let Some(group) = agent.topology.group(&name)
                && let Some(bridge) = self.bridges.get_mut(&name)
                && let Some(urgency) = bridge.track_unanswered(addresses)
                && self.budget.allows(Read::Services, urgency, now)
            {
                scopes.insert(name, ServiceScope::from_group(group));
            }
        }
        self.poller.service_scopes.send_replace(scopes);
    }

    fn check_binding_growth(&self, agent: AgentView<'_>) -> Vec<Finding> {
        let southbound = self.southbound.as_ref();
        let mut findings = Vec::new();
        for group in &agent.topology.groups {
            let Some(bridge) = self.bridges.get(&group.bridge) else {
                continue;
            };
            let count_rows = || {
                let mac_bindings = bindings(group, agent, southbound);
                let is_partial = mac_bindings.is_none_or(|rows| rows.routers_not_read() > 0);
                // If there were too many rows to monitor, start from the counts at that time.
                let mut by_port = match southbound {
                    Some(southbound) if is_partial => southbound.rows_at_overflow().clone(),
                    _ => BTreeMap::new(),
                };
                by_port.extend(mac_bindings.into_iter().flat_map(Bindings::rows_by_port));
                RowCounts {
                    by_port,
                    is_partial,
                }
            };
            findings.extend(bridge.binding_growth.findings(group, count_rows));
        }
        findings
    }
}

/// Adds a finding for each node whose MAC has failed over. It replaces the equivalent finding from
/// an inspection, which cannot see that the static bindings have switched to the new MAC.
fn add_node_failovers(findings: &mut Vec<Finding>, agent: AgentView<'_>) {
    let failovers: Vec<_> = agent
        .nodes
        .iter()
        .flat_map(|nodes| nodes.macs.active())
        .map(Diagnosis::from)
        .collect();
    let is_same = |one: &Diagnosis, other: &Diagnosis| {
        one.cause == other.cause && one.bridge == other.bridge && one.subject == other.subject
    };
    findings.retain(|finding| {
        !failovers
            .iter()
            .any(|failover| is_same(failover, &finding.diagnosis))
    });
    findings.extend(failovers.into_iter().map(Finding::from));
}
