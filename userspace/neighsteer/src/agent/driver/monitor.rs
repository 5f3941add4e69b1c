//! Runs the neighbour monitor from the event loop and forwards its results to Kubernetes and the
//! neighbour tables.

use std::sync::Arc;

use neighsteer_diagnosis::incidents::AgentMode;
use neighsteer_ovn::{model::topology::BridgeGroup, steering::stand_down::Steerer};

use super::Driver;
use crate::agent::{
    monitor::{AgentView, node_event},
    process::watchdog::Activity,
};

impl Driver {
    /// Looks for incidents, and posts them as Kubernetes events. Passes MACs seen by eBPF to the
    /// neighbour tables.
    pub(super) fn update_monitor(&mut self) {
        let _activity = Activity::begin("looking for incidents");
        self.monitor.redirects = self.redirector.status();
        self.explain_silence_to_monitor();

        let topology = self.model.topology();
        let visibility = |group: &BridgeGroup| {
            (
                Arc::clone(&group.bridge),
                self.attachments.visibility(group),
            )
        };
        self.monitor.visibility = topology.groups.iter().map(visibility).collect();
        let view = AgentView {
            topology,
            mirrors: self.mirrors.as_ref(),
            nodes: self.nodes.as_ref(),
        };
        let operating_state = self.current_operating_state();
        let mode_for_bridge = |bridge: &str| {
            if operating_state.expects_steering(bridge) {
                AgentMode::Steering {
                    limits_scans: self.config.limit_scans,
                }
            } else if operating_state.steerers.get(bridge) == Some(&Steerer::Other) {
                AgentMode::StandingDown
            } else if self.config.gates.steering() {
                AgentMode::Paused
            } else {
                AgentMode::Observing
            }
        };
        let southbound = &self.databases.southbound.remotes;
        let update = self.monitor.update(
            view,
            self.model.rows(),
            &self.routing,
            southbound,
            mode_for_bridge,
            &|bridge, path| self.healers.traffic(bridge, path),
        );

        if let (Some(reporter), Some(nodes)) = (&self.event_reporter, &self.nodes)
            && !update.incidents.is_empty()
            && let Some(node) = nodes.own_name(topology)
        {
            for incident in &update.incidents {
                reporter.report(node_event(incident, &node));
            }
        }
        if update.has_new_counters {
            self.check_node_macs();
            self.recover_missed_claims();
            self.compare_rows();
        }
    }
}
