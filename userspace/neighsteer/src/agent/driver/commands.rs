//! Handles control commands from clients, such as status, metrics, pause and resume.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use super::Driver;
use crate::agent::{
    api::{
        agent_status::{AgentStatus, Parts, node_name},
        answers::neighbor,
        metrics::Samples,
        named::with_node_name,
        socket::{Command, IncidentsAnswer, PauseAnswer},
    },
    monitor::Known,
};
use crate::statics::northd_version;

impl Driver {
    pub(super) fn handle_command(&mut self, command: Command) -> anyhow::Result<serde_json::Value> {
        let answer = self.run_command(command)?;
        let node = node_name(&self.config, Some(&self.model), self.nodes.as_ref());
        Ok(with_node_name(command, answer, &node))
    }

    fn run_command(&mut self, command: Command) -> anyhow::Result<serde_json::Value> {
        Ok(match command {
            Command::NodeName => serde_json::json!({}),
            Command::Status => serde_json::to_value(self.status().with_problems())?,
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
                let known = Known {
                    topology: self.model.topology(),
                    mirrors: self.mirrors.as_ref(),
                    nodes: self.nodes.as_ref(),
                };
                let neighbors: Vec<_> = self
                    .neighbours
                    .entries(known)
                    .into_iter()
                    .map(|entry| neighbor(entry.listed, entry.routers_not_read, entry.record))
                    .collect();
                serde_json::to_value(neighbors)?
            }
            Command::Incidents => {
                let incidents = &self.neighbours.incidents;

                serde_json::to_value(IncidentsAnswer {
                    open: incidents.open().cloned().collect(),
                    over: incidents.over().cloned().collect(),
                    left_out: incidents.left_out(),
                    not_seen: self
                        .neighbours
                        .not_seen()
                        .into_iter()
                        .map(|(bridge, reason)| (bridge, reason.into()))
                        .collect(),
                })?
            }
            Command::Events(number) => serde_json::to_value(self.neighbours.logged_events(number))?,
            Command::Rates => serde_json::to_value(&self.neighbours.rates)?,
            Command::Metrics => {
                let mut samples = Samples::of(&self.status());
                self.neighbours.sample(&mut samples);
                samples.text()?.into()
            }
        })
    }

    /// Pauses or resumes the agent. The response includes a `warning` if the new state could not be
    /// persisted.
    fn set_paused(&mut self, paused: bool) -> PauseAnswer {
        let changed = self.state.paused() != paused;
        let saved = self.state.set_paused(paused);
        let warning = saved.err().map(|error| {
            format!("the pause state cannot be saved, and is lost when the agent restarts: {error}")
        });
        if let Some(warning) = &warning {
            tracing::warn!(paused, "{warning}");
        }
        if changed {
            log_pause(paused);
            self.recompute_suspended_bridges(&self.current_duties());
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
        let is_lasting = self.config.switch().has_lasting_flows();
        let status = AgentStatus::from_parts(Parts {
            config: &self.config,
            model: &self.model,
            northd_version: northd_version(self.model.rows()).map(|version| &**version),
            paused: self.state.paused(),
            databases: &self.database_statuses,
            desired: &self.desired.borrow(),
            steering: &steering,
            datapath: self.attachments.status(&[]),
            mirrors: self.mirrors.as_ref(),
            nodes: self.nodes.as_ref(),
            redirector: &self.redirector,
            scans: &self.scans,
            incidents: &self.neighbours.incidents,
        });
        let lookups = self.lookup_status();
        let active = &self.lookup.report.borrow().active_bridges;
        AgentStatus {
            // `pause` must also wait for the shared lookup flows to be removed.
            settled: status.settled
                && self.suspended.is_empty()
                && active.iter().all(|bridge| lookups.contains_key(bridge)),
            resolver: Some(self.resolvers.status()),
            resubmits: Some(self.neighbours.node_checks.resubmits.clone()),
            need: Some(self.neighbours.node_checks.needs.verdicts()),
            lasting_flows: Some(
                self.flow_losses
                    .verdicts(&steering, is_lasting, Instant::now()),
            ),
            shared_lookup: Some(lookups),
            healing: self.healing_status(),
            suspended: self
                .suspended
                .iter()
                .map(|(bridge, reason)| (Arc::clone(bridge), reason.to_string()))
                .collect(),
            not_checked: self.neighbours.unchecked_bridges(),
            ..status
        }
    }
}

/// Logs that the agent was paused or resumed, or starts paused.
pub(super) fn log_pause(paused: bool) {
    if paused {
        tracing::warn!(
            "paused: the agent removes its flows, and those of its no-flood flags and FDB entries \
             that ovnkube-node does not need, and neither mirrors nor heals until `neighsteer \
             resume`"
        );
    } else {
        tracing::info!("resumed: the agent steers and heals again, if configured to");
    }
}
