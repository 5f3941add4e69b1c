//! Recomputes the desired state when the topology or steering status changes, and pushes it to the
//! mirrors, static bindings and steering tasks.

use std::{sync::Arc, time::Instant};

use neighsteer_ovn::{
    mirroring::{mirror::Mode, statics::northd_version},
    steering::{
        plan::Gates,
        stand_down::{OperatingState, Steerer},
    },
};

use super::{Driver, GroupSummaries, GroupSummary, nodes, suspension::SuspendedBridges};
use crate::agent::{
    config::Config,
    dpu::representors,
    model::{Desired, Model},
    state::StateFile,
    steering::Statuses,
};

/// Maximum number of skipped objects to log when a bridge loses its group. `status` shows the full
/// list.
const MAX_LOGGED_REASONS: usize = 5;

impl Driver {
    pub(super) fn on_groups_changed(&mut self) {
        self.log_group_changes();
        self.attachments.set_topology(self.model.topology());
        self.attachments.check();
        let source_routers = self.model.incumbents.clone();
        if let Err(error) = self.state.set_sources(source_routers) {
            tracing::warn!(%error, "cannot save the source routers to the state file; different ones may be chosen after a restart");
        }
        self.reconcile();
    }

    /// Goes on without the eBPF program on uplinks that turned out to have a shared tc block.
    pub(super) fn exclude_shared_blocks(&mut self) {
        if self.attachments.shared_blocks.is_empty() {
            return;
        }
        self.model
            .shared_blocks
            .append(&mut self.attachments.shared_blocks);
        if representors::rebuild(&mut self.model, self.dpu_host.as_mut()) {
            self.on_groups_changed();
        }
    }

    /// Logs the groups that have appeared, changed or disappeared since the last call.
    fn log_group_changes(&mut self) {
        let topology = self.model.topology();
        let groups: GroupSummaries = topology
            .groups
            .iter()
            .map(|group| {
                let summary = GroupSummary {
                    source: Arc::clone(&group.source.name),
                    followers: group.followers.len(),
                };
                (Arc::clone(&group.bridge), summary)
            })
            .collect();
        for (bridge, GroupSummary { source, followers }) in &groups {
            match self.logged_groups.get(bridge) {
                Some(previous) if previous.source != *source => {
                    tracing::warn!(%bridge, former = %previous.source, %source, followers, "a bridge's source router has changed");
                }
                Some(previous) if previous.followers == *followers => {}
                _ => {
                    tracing::info!(%bridge, %source, followers, "a bridge has a new group of gateway routers")
                }
            }
        }
        for (bridge, previous) in &self.logged_groups {
            if !groups.contains_key(bridge) {
                let skipped = topology
                    .skipped
                    .iter()
                    .take(MAX_LOGGED_REASONS)
                    .map(ToString::to_string)
                    .collect::<Vec<_>>();
                tracing::warn!(%bridge, source = %previous.source, skipped = skipped.join("; "), "a bridge is no longer steered");
            }
        }
        self.logged_groups = groups;

        for skipped in &topology.skipped {
            tracing::debug!(object = %skipped.object, reason = %skipped.reason, "a router, port or bridge is left out of the topology");
        }
    }

    pub(super) fn on_steering_changed(&mut self) {
        self.flow_losses
            .update(&self.steering_statuses.borrow(), Instant::now());
        if self.operating_state == self.current_operating_state() {
            self.choose_redirected_bridges();
        } else {
            self.reconcile();
        }
    }

    /// Updates the per-bridge desired state for static bindings, resolvers, mirrors, steering and
    /// redirects. The actual writes happen later.
    pub(super) fn reconcile(&mut self) {
        let operating_state = self.current_operating_state();
        if let Some(nodes) = &mut self.nodes {
            nodes.plan(&self.model, operating_state.is_steering(), |bridge| {
                operating_state.may_change_rows(bridge)
            });
        }
        self.check_node_macs();

        let groups = &self.model.topology().groups;
        for bridge in groups.iter().map(|group| &group.bridge) {
            let is_mirrored = operating_state.mirrors(bridge);
            let was_mirrored = self.operating_state.mirrors(bridge);
            if is_mirrored != was_mirrored {
                self.monitor.node_checks.on_steering_changed(bridge);
            }
        }

        // Only mirrored bridges have a resolver and scan detection.
        let mirrored_groups = || {
            groups
                .iter()
                .filter(|group| operating_state.mirrors(&group.bridge))
        };
        self.resolvers.set_groups(mirrored_groups());
        let followers = mirrored_groups()
            .flat_map(|group| &group.followers)
            .map(|router| Arc::clone(&router.name))
            .collect();
        self.scans.scanners.retain(&followers);

        // Configure the mirrors.
        let members = mirrored_groups()
            .map(|group| {
                let members = nodes::members(group, &self.config, self.nodes.as_ref());
                (Arc::clone(&group.bridge), members)
            })
            .collect();
        let modes = mirrored_groups()
            .map(|group| {
                let mode = Mode {
                    setting: self.config.mirror_to,
                    ovn_version: northd_version(self.model.rows()).cloned(),
                    has_packet_ins: self.resolvers.is_connected(&group.bridge),
                };
                (Arc::clone(&group.bridge), mode)
            })
            .collect();
        if let Some(mirrors) = &mut self.mirrors {
            mirrors.set_modes(modes);
            mirrors.set_groups(members);
        }

        // Publish the flows and port flags that the steering thread should install.
        let desired = desired_state(&self.model, &operating_state, &self.suspended);
        if **self.desired.borrow() != desired {
            self.desired.send_replace(Arc::new(desired));
        }
        self.operating_state = operating_state;
        self.configure_healers();
        self.configure_lookup();
        self.apply_lookup_report();
        self.choose_redirected_bridges();
    }

    /// Decides which bridges to steer, mirror and write static bindings for, based on the feature
    /// gates, the pause state and whether another program is already steering.
    pub(super) fn current_operating_state(&self) -> OperatingState {
        compute_operating_state(
            &self.model,
            &self.config,
            &self.state,
            &self.steering_statuses.borrow(),
        )
    }
}

pub(super) fn compute_operating_state(
    model: &Model,
    config: &Config,
    state: &StateFile,
    statuses: &Statuses,
) -> OperatingState {
    // Work out who steers each bridge: this agent or another program.
    let steerers = model.bridges_to_steer().into_iter().map(|bridge| {
        let steerer = statuses.get(bridge).map(|status| {
            let completed_checks = status.checks;
            let found_other_program = status.standing_down;
            Steerer::from_checks(completed_checks, found_other_program)
        });
        (Arc::clone(bridge), steerer.unwrap_or(Steerer::Unknown))
    });
    OperatingState {
        gates: config.gates,
        install: config.install,
        paused: state.paused(),
        steerers: steerers.collect(),
    }
}

/// Computes the desired state for every bridge. Suspended bridges are treated as observe-only.
pub(super) fn desired_state(
    model: &Model,
    operating_state: &OperatingState,
    suspended: &SuspendedBridges,
) -> Desired {
    let (feature_gates, install_mode) = operating_state.flows();
    let mut desired = model.desired(feature_gates, install_mode);
    if !suspended.is_empty() {
        // The default feature gates leave steering off.
        let unsteered = model.desired(Gates::default(), install_mode).into_iter();
        desired.extend(unsteered.filter(|(bridge, _)| suspended.contains_key(bridge)));
    }
    desired
}
