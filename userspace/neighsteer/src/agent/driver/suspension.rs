//! Suspends steering on a bridge while the agent is unable to mirror bindings for it, and resumes
//! once mirroring recovers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use neighsteer_common::ids::OfPort;
use neighsteer_ovn::{
    model::{rows::monitored::Database, topology::BridgeGroup},
    steering::stand_down::OperatingState,
};
use tokio::{
    task::JoinSet,
    time::{Instant, Interval, MissedTickBehavior, interval},
};

use super::Driver;
use crate::agent::{bindings::obstacle::Obstacle, db::transact::Heartbeat, tasks::propagate_panic};

/// Maps each suspended bridge to the reason for its suspension.
pub(super) type SuspendedBridges = BTreeMap<Arc<str>, Obstacle>;

/// The steering lease may have ended if the main loop has not run for this long. Steering counts as
/// suspended for as long again, while the rows arrive that routers have learnt meanwhile.
const STALL: Duration = Duration::from_secs(3);

/// The timer and southbound heartbeat used to track mirror health.
#[derive(Debug)]
pub(super) struct HealthChecks {
    ticks: Interval,
    heartbeat: JoinSet<Heartbeat>,
    /// Per-bridge ports that were already outside the group when all databases were last
    /// connected. These must not be mistaken for new routers.
    known_ungrouped_ports: BTreeMap<Arc<str>, BTreeSet<OfPort>>,
    /// When the main loop last ran, which it does at least at each tick.
    last_run_at: Instant,
    /// When the main loop last came back from a [`STALL`].
    stall_ended_at: Option<Instant>,
}

pub(super) enum HealthEvent {
    Tick,
    Heartbeat(Heartbeat),
}

impl HealthChecks {
    pub(super) fn new() -> Self {
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            ticks,
            heartbeat: JoinSet::new(),
            known_ungrouped_ports: BTreeMap::new(),
            last_run_at: Instant::now(),
            stall_ended_at: None,
        }
    }

    /// Records a run of the main loop, and returns whether a stall has just ended.
    fn record_run(&mut self) -> bool {
        let now = Instant::now();
        if now - self.last_run_at >= STALL {
            self.stall_ended_at = Some(now);
        }
        self.last_run_at = now;
        self.stall_ended_at.is_some_and(|at| now - at < STALL)
    }

    /// Waits for the next tick or heartbeat result. Cancel-safe.
    pub(super) async fn next(&mut self) -> HealthEvent {
        tokio::select! {
            biased;
            Some(result) = self.heartbeat.join_next() => {
                let heartbeat = result.unwrap_or_else(|error| {
                    propagate_panic(error);
                    Heartbeat::Unanswered
                });
                HealthEvent::Heartbeat(heartbeat)
            }
            _ = self.ticks.tick() => HealthEvent::Tick,
        }
    }
}

impl Driver {
    pub(super) fn on_health_event(&mut self, event: HealthEvent) {
        let Some(mirrors) = &mut self.mirrors else {
            return;
        };
        match event {
            HealthEvent::Tick => {
                mirrors.health.tick();
                self.record_known_ungrouped_ports();
            }
            HealthEvent::Heartbeat(Heartbeat::Accepted) => mirrors.health.on_heartbeat_response(),
            HealthEvent::Heartbeat(Heartbeat::Refused(error)) => {
                mirrors.health.on_heartbeat_response();
                mirrors.health.on_refusal(error);
            }
            HealthEvent::Heartbeat(Heartbeat::Unanswered) => {}
        }
    }

    fn record_known_ungrouped_ports(&mut self) {
        if self.disconnected_database().is_some() {
            return;
        }
        // ovnkube-node's fan-out flows output to each router's port, so they reveal routers even
        // while a database is disconnected.
        let behaviours = self.manager_behaviours.borrow();
        let known_ungrouped_ports = self.model.topology().groups.iter().filter_map(|group| {
            let ports = behaviours.get(&group.bridge)?.fan_out_ports_outside(group);
            Some((Arc::clone(&group.bridge), ports))
        });
        self.health_checks.known_ungrouped_ports = known_ungrouped_ports.collect();
    }

    /// Sends a heartbeat if one is due, and reconciles if a bridge was suspended or resumed.
    pub(super) fn update_suspension(&mut self) {
        let Some(mirrors) = &mut self.mirrors else {
            return;
        };
        mirrors.update_health();
        let heartbeat = &mut self.health_checks.heartbeat;
        if heartbeat.is_empty() && mirrors.health.start_heartbeat_if_due() {
            heartbeat.spawn(mirrors.heartbeat());
        }
        let has_changed = self.recompute_suspended_bridges(&self.operating_state.clone());
        let has_stalled = self.health_checks.record_run();
        if let Some(mirrors) = &mut self.mirrors {
            for (bridge, mirror) in mirrors.iter_mut() {
                mirror.set_suspended(has_stalled || self.suspended.contains_key(bridge));
            }
        }
        if has_changed {
            self.reconcile();
        }
    }

    /// Recomputes which bridges are suspended. Returns `true` if the set changed.
    pub(super) fn recompute_suspended_bridges(&mut self, operating_state: &OperatingState) -> bool {
        let grace = self.config.mirror_grace;
        let southbound_obstacle = self
            .mirrors
            .as_ref()
            .and_then(|mirrors| mirrors.health.obstacle(grace));
        let mut suspended = SuspendedBridges::new();
        for group in &self.model.topology().groups {
            if operating_state.expects_steering(&group.bridge)
                && let Some(obstacle) = southbound_obstacle
                    .clone()
                    .or_else(|| self.bridge_obstacle(group))
            {
                suspended.insert(Arc::clone(&group.bridge), obstacle);
            }
        }

        let previous = std::mem::replace(&mut self.suspended, suspended);
        if previous.keys().eq(self.suspended.keys()) {
            return false;
        }
        for (bridge, reason) in &self.suspended {
            if !previous.contains_key(bridge) {
                tracing::warn!(%bridge, %reason, "suspending steering because the agent cannot mirror");
                self.monitor.node_checks.on_steering_changed(bridge);
            }
        }
        for bridge in previous.keys() {
            if !self.suspended.contains_key(bridge) && operating_state.expects_steering(bridge) {
                tracing::info!(%bridge, "resuming steering because the agent can mirror again");
                self.monitor.node_checks.on_steering_changed(bridge);
            }
        }
        true
    }

    /// Returns a bridge-specific reason to suspend steering, if any. Losing the northbound or Open
    /// vSwitch database only matters once a new router appears, since the cached rows cover the
    /// existing ones.
    fn bridge_obstacle(&self, group: &BridgeGroup) -> Option<Obstacle> {
        if !self.resolvers.is_connected(&group.bridge) {
            return Some(Obstacle::NoPacketIns);
        }
        let database = self.disconnected_database()?;
        let ungrouped_ports = self
            .manager_behaviours
            .borrow()
            .get(&group.bridge)?
            .fan_out_ports_outside(group);
        let known_ungrouped_ports = self.health_checks.known_ungrouped_ports.get(&group.bridge);
        if ungrouped_ports.is_subset(known_ungrouped_ports.unwrap_or(&BTreeSet::new())) {
            return None;
        }
        Some(Obstacle::UnknownRouter(database))
    }

    /// Returns the name of a disconnected database that is needed to discover new routers.
    fn disconnected_database(&self) -> Option<&'static str> {
        [Database::OpenVSwitch.name(), Database::Northbound.name()]
            .into_iter()
            .find(|name| {
                self.database_statuses
                    .get(name)
                    .is_some_and(|status| !status.connected)
            })
    }
}
