//! Carries out the commands of the agent's clients.

use std::collections::BTreeMap;

use super::Driver;
use crate::agent::{
    api::{
        metrics::Samples,
        socket::Command,
        status::{AgentStatus, GroupStatus},
    },
    bindings::{mirrors::Mirrors, node_ips::NodeBindings},
    ebpf::drop_support::drops_in_vain,
    monitor::Known,
};

impl Driver {
    pub(super) fn call(&mut self, command: Command) -> anyhow::Result<serde_json::Value> {
        Ok(match command {
            Command::Status => serde_json::to_value(self.status())?,
            Command::Pause => self.pause(true),
            Command::Resume => self.pause(false),
            Command::Nodes => {
                let groups = self.model.topology().groups.iter();
                let known = groups.filter_map(|group| {
                    Some((&group.bridge, self.nodes.as_ref()?.node_ips(&group.bridge)))
                });
                serde_json::to_value(BTreeMap::from_iter(known))?
            }
            Command::Neighbours => {
                let known = Known {
                    topology: self.model.topology(),
                    mirrors: self.mirrors.as_ref(),
                    nodes: self.nodes.as_ref(),
                };
                serde_json::to_value(self.neighbours.list(known))?
            }
            Command::Incidents => {
                let incidents = &self.neighbours.incidents;
                serde_json::json!({
                    "open": Vec::from_iter(incidents.open()),
                    "over": Vec::from_iter(incidents.over()),
                    "left_out": incidents.left_out(),
                })
            }
            Command::Events(number) => serde_json::to_value(self.neighbours.events(number))?,
            Command::Rates => serde_json::to_value(&self.neighbours.rates)?,
            Command::Metrics => {
                let mut samples = Samples::of_agent(&self.status());
                self.neighbours.sample(&mut samples);
                samples.text()?.into()
            }
        })
    }

    /// Pauses or resumes. Where that cannot be kept for later runs, the answer has a `warning`.
    fn pause(&mut self, paused: bool) -> serde_json::Value {
        let changed = self.state.paused() != paused;
        let kept = self.state.set_paused(paused);
        let warning = kept
            .err()
            .map(|error| format!("a restart of the agent forgets this: {error}"));
        if let Some(warning) = &warning {
            tracing::warn!(paused, "{warning}");
        }
        if changed {
            note_pause(paused);
            self.carry_out();
        }
        serde_json::json!({ "paused": paused, "changed": changed, "warning": warning })
    }

    fn status(&self) -> AgentStatus {
        let topology = self.model.topology();
        let statuses = self.steering.borrow();
        let desired = self.desired.borrow();
        let settled = desired.iter().all(|(bridge, desired)| {
            let status = statuses.get(bridge);
            status.is_some_and(|it| it.converged && it.done.as_ref() == Some(desired))
        });
        // br-int and the like have no gateway routers: where nothing is done there is nothing to tell.
        let has_routers = |bridge: &str| {
            let mut left_out = topology.skipped.iter();
            topology.group(bridge).is_some() || left_out.any(|it| *it.object == *bridge)
        };
        let mirrors = self.mirrors.as_ref();
        AgentStatus {
            paused: self.state.paused(),
            settled,
            steering_gate: self.config.gates.steering(),
            databases: self.statuses.clone(),
            groups: topology
                .groups
                .iter()
                .map(|group| GroupStatus::new(group, drops_in_vain(group, &self.config)))
                .collect(),
            skipped: topology.skipped.clone(),
            datapath: self.attachments.status(&[]),
            steering: (statuses.values())
                .filter(|it| !it.is_idle() || has_routers(&it.bridge))
                .cloned()
                .collect(),
            bad_bindings: mirrors.map_or(0, |it| it.bad_rows),
            mirror_lock: mirrors.and_then(Mirrors::lock_state),
            mirror: mirrors.map(Mirrors::status).unwrap_or_default(),
            limited_routers: self.scans.limited(),
            nodes: self.nodes.as_ref().map(NodeBindings::status),
            incidents: self.neighbours.incidents.open().cloned().collect(),
            ..AgentStatus::new(self.config.connection.host.mode)
        }
    }
}

/// Says that the agent was paused or resumed, or starts paused.
pub(super) fn note_pause(paused: bool) {
    if paused {
        tracing::warn!(
            "paused: our flows, flags and entries go and nothing is mirrored, until `neighsteer resume`"
        );
    } else {
        tracing::info!("resumed: steering and mirroring as the gates say");
    }
}
