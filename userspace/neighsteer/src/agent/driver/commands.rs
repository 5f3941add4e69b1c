//! Handles control commands from clients, such as status, metrics, pause and resume.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use neighsteer_diagnosis::node_checks::Fault;
use neighsteer_ovn::mirroring::statics::northd_version;

use super::Driver;
use crate::agent::{
    api::{
        agent_status::{AgentStatus, StatusInputs, node_name},
        metrics::Samples,
        named::with_node_name,
        socket::{Command, IncidentsAnswer, PauseAnswer},
    },
    monitor::AgentView,
};

impl Driver {
    pub(super) fn handle_command(&mut self, command: Command) -> anyhow::Result<serde_json::Value> {
        let answer = self.run_command(command)?;
        let node = node_name(&self.config, Some(&self.model), self.nodes.as_ref());
        Ok(with_node_name(command, answer, &node))
    }

    fn run_command(&mut self, command: Command) -> anyhow::Result<serde_json::Value> {
        Ok(match command {
            // `handle_command` adds the name.
            Command::NodeName => serde_json::json!({}),
            Command::Status => self.status().into_answer()?,
            Command::Pause => serde_json::to_value(self.set_paused(true))?,
            Command::Resume => serde_json::to_value(self.set_paused(false))?,
            Command::Nodes => {
                let mut node_ips = BTreeMap::new();
                if let Some(nodes) = &self.nodes {
                    for group in &self.model.topology().groups {
                        node_ips.insert(&group.bridge, nodes.node_ips(&group.bridge));
                    }
                }
                serde_json::to_value(node_ips)?
            }
            Command::Neighbours => {
                let view = AgentView {
                    topology: self.model.topology(),
                    mirrors: self.mirrors.as_ref(),
                    nodes: self.nodes.as_ref(),
                };
                let neighbours = self
                    .monitor
                    .entries(view, &|bridge, path| self.healers.traffic(bridge, path));
                serde_json::to_value(neighbours)?
            }
            Command::Incidents => serde_json::to_value(self.list_incidents())?,
            Command::Events(last_seen) => {
                serde_json::to_value(self.monitor.logged_events(last_seen))?
            }
            Command::Rates => serde_json::to_value(&self.monitor.rates)?,
            Command::Metrics => {
                let mut metrics = Samples::from_status(&self.status());
                self.monitor.sample(&mut metrics);
                metrics.text()?.into()
            }
        })
    }

    /// Lists the open and closed incidents, with the number of findings that were dropped and
    /// what the monitor cannot detect on each bridge.
    fn list_incidents(&self) -> IncidentsAnswer {
        let incidents = &self.monitor.incidents;
        let open = incidents.open().cloned().collect();
        let resolved = incidents.closed().cloned().collect();
        IncidentsAnswer {
            left_out: incidents.dropped_findings(),
            not_seen: self
                .monitor
                .detection_gaps()
                .into_iter()
                .map(|(bridge, reason)| (bridge, reason.into()))
                .collect(),
            ..IncidentsAnswer::new(open, resolved)
        }
    }

    /// Pauses or resumes the agent. The response includes a `warning` if the new state could not be
    /// persisted.
    fn set_paused(&mut self, paused: bool) -> PauseAnswer {
        let changed = self.state.paused() != paused;
        let saved = self.state.set_paused(paused);
        let warning = saved.err().map(|error| {
            format!(
                "the pause state cannot be saved, so it is lost when the agent restarts: {error}"
            )
        });
        if let Some(warning) = &warning {
            tracing::warn!(paused, "{warning}");
        }
        if changed {
            if paused {
                log_paused();
            } else {
                tracing::info!("resumed: steering and healing will restart if they are enabled");
            }
            self.recompute_suspended_bridges(&self.current_operating_state());
            self.reconcile();
        }
        PauseAnswer {
            paused,
            changed,
            warning,
        }
    }

    fn status(&self) -> AgentStatus {
        let steering = self.steering_statuses.borrow();
        // "Lasting" flows are designed to survive ovnkube-node's periodic flow sync.
        let has_lasting_flows = self.config.switch().has_lasting_flows();
        let status = AgentStatus::from_inputs(StatusInputs {
            config: &self.config,
            model: &self.model,
            northd_version: northd_version(self.model.rows()).map(|version| &**version),
            paused: self.state.paused(),
            databases: &self.database_statuses,
            desired: &self.desired.borrow(),
            steering: &steering,
            attachments: &self.attachments,
            mirrors: self.mirrors.as_ref(),
            nodes: self.nodes.as_ref(),
            redirector: &self.redirector,
            scans: &self.scans,
            incidents: &self.monitor.incidents,
        });
        let lookup_statuses = self.lookup_status();
        let active_lookup_bridges = &self.lookup.report.borrow().active_bridges;
        let should_have_lookup = |bridge: &Arc<str>| lookup_statuses.contains_key(bridge);
        // `pause` waits for `settled`, so it stays false until the shared lookup's flows are gone
        // from every bridge that should no longer have them.
        let settled = status.settled
            && self.suspended.is_empty()
            && active_lookup_bridges.iter().all(should_have_lookup);
        AgentStatus {
            settled,
            resolver: Some(self.resolvers.status()),
            resubmits: Some(self.monitor.node_checks.resubmits.clone()),
            // Whether each bridge needs steering.
            need: Some(self.monitor.node_checks.needs.verdicts()),
            lasting_flows: Some(self.flow_losses.verdicts(
                &steering,
                has_lasting_flows,
                Instant::now(),
            )),
            shared_lookup: Some(lookup_statuses),
            healing: self.healing_status(),
            suspended: self
                .suspended
                .iter()
                .map(|(bridge, reason)| (Arc::clone(bridge), reason.to_string()))
                .collect(),
            startup_faults: self
                .monitor
                .detection_gaps()
                .into_values()
                .filter(|note| note.contains(Fault::STARTUP_ADVICE))
                .collect(),
            not_judged: self.monitor.earlier_incidents.are_pending(),
            not_checked: self.monitor.unchecked_bridges(),
            ..status
        }
    }
}

/// Logs that the agent was paused, or starts paused.
pub(super) fn log_paused() {
    tracing::warn!(
        "paused: the agent removes its flows, along with any of its no-flood flags and FDB entries \
         that ovnkube-node does not need; mirroring and healing stop until `neighsteer resume`"
    );
}
