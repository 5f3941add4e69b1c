//! Feeds each bridge's neighbour table, and passes its decisions to the mirror, the static bindings,
//! the redirects and the resolver. Also reports repairs.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::{
    base::time::Millis,
    healing::{Healer, Repair},
    mirroring::statics::NodeChange,
    model::rows::monitored::Database,
    neighbours::{Event, Update},
    resolving::resolver::RowEvent,
    steering::stand_down::Steerer,
};

use super::Driver;
use crate::agent::{
    healing::{HealerInputs, NodeView, State, Status, node_event},
    monitor::AgentView,
};

/// The most addresses for which the monitor reads the rows of all routers.
const MAX_WATCHED_ADDRESSES: usize = 256;

/// Collects the state that a bridge's healer reads. This is a macro because a method would borrow
/// the whole driver, including `healers`.
macro_rules! healer_inputs {
    ($driver:ident, $bridge:expr) => {
        HealerInputs {
            agent: AgentView {
                topology: $driver.model.topology(),
                mirrors: $driver.mirrors.as_ref(),
                nodes: $driver.nodes.as_ref(),
            },
            monitor: &$driver.monitor,
            routing: &$driver.routing,
            has_northbound: $driver.is_connected(Database::Northbound),
            has_southbound: $driver.is_connected(Database::Southbound),
            is_mirrored: $driver.operating_state.mirrors($bridge)
                && !$driver.suspended.contains_key($bridge),
            is_steered_by_other: $driver.operating_state.steerers.get($bridge)
                == Some(&Steerer::Other),
        }
    };
}

impl Driver {
    fn is_connected(&self, database: Database) -> bool {
        self.database_statuses
            .get(database.name())
            .is_some_and(|status| status.connected)
    }

    /// Updates the healers with the current groups, eBPF attachments and pause state.
    pub(super) fn configure_healers(&mut self) {
        let state = if !self.config.heal {
            State::Off
        } else if self.state.paused() {
            State::Paused
        } else {
            State::Active
        };
        let topology = self.model.topology();
        let is_steered = |bridge: &Arc<str>| {
            self.operating_state.mirrors(bridge) && !self.suspended.contains_key(bridge)
        };
        self.healers
            .configure(&topology.groups, &self.attachments, state, is_steered);

        // A mirror can outlive its bridge's table.
        if let Some(mirrors) = &mut self.mirrors {
            let now = mirrors.now();
            for (_, mirror) in mirrors
                .iter_mut()
                .filter(|(bridge, _)| topology.group(bridge).is_none())
            {
                mirror.forget_decisions(now);
            }
        }
    }

    /// Runs the healers that have work, and applies their results.
    pub(super) fn run_healers(&mut self) {
        self.feed_row_changes();
        let mut outputs = Vec::new();
        for group in &self.model.topology().groups {
            let inputs = healer_inputs!(self, &group.bridge);
            if let Some(output) = self.healers.run(group, inputs) {
                outputs.push((Arc::clone(&group.bridge), output));
            }
        }
        if outputs.is_empty() {
            return;
        }

        for (bridge, (updates, repairs)) in outputs {
            self.follow_table(&bridge, updates);
            for repair in repairs {
                self.report_repair(&bridge, repair);
            }
        }
        let awaited = self.healers.awaited_addresses().take(MAX_WATCHED_ADDRESSES);
        self.monitor.watch_addresses(awaited.collect());
    }

    /// Lets each active healer check the addresses for which routers have missed a frame.
    pub(super) fn compare_rows(&mut self) {
        if !self.config.heal || self.state.paused() {
            return;
        }
        let groups = self.model.topology().groups.iter();
        let bridges: Vec<_> = groups.map(|group| Arc::clone(&group.bridge)).collect();
        for bridge in bridges {
            self.feed_table(&bridge, |healer, node, now| {
                let is_start = healer.has_just_started(now);
                if is_start {
                    node.rows().for_each(|row| healer.note_row(row));
                }
                let addresses = node.doubtful_addresses(is_start, now);
                healer.compare_rows(addresses, node, now);
            });
        }
    }

    /// Tells the tables what has changed in the sources' rows and in the Node objects.
    fn feed_row_changes(&mut self) {
        let mut source_events = Vec::new();
        for (bridge, mirror) in self
            .mirrors
            .iter_mut()
            .flat_map(|mirrors| mirrors.iter_mut())
        {
            let events = mirror.take_source_events();
            if !events.is_empty() {
                source_events.push((Arc::clone(bridge), events));
            }
        }
        for (bridge, events) in source_events {
            self.feed_events(&bridge, events);
        }

        let node_changes = self.nodes.as_mut().map(|nodes| nodes.macs.take_changes());
        for ((bridge, ip), change) in node_changes.into_iter().flatten() {
            self.feed_table(&bridge, |healer, node, now| match change {
                NodeChange::Replaced => healer.forget(ip, now),
                NodeChange::Inherited(mac) => healer.on_event(ip, Event::Inherited(mac), node, now),
            });
        }
    }

    /// Passes events to a bridge's table, and follows its decisions.
    pub(super) fn feed_events(
        &mut self,
        bridge: &Arc<str>,
        events: impl IntoIterator<Item = (IpAddr, Event)>,
    ) {
        self.feed_table(bridge, |healer, node, now| {
            for (ip, event) in events {
                healer.on_event(ip, event, node, now);
            }
        });
    }

    /// Lets `input` pass anything to a bridge's healer, and follows the table's decisions.
    pub(super) fn feed_table(
        &mut self,
        bridge: &Arc<str>,
        input: impl FnOnce(&mut Healer, &NodeView<'_>, Millis),
    ) {
        let Some(group) = self.model.topology().group(bridge) else {
            return;
        };
        let updates = self
            .healers
            .feed(group, healer_inputs!(self, bridge), input);
        self.follow_table(bridge, updates);
    }

    fn follow_table(&mut self, bridge: &Arc<str>, updates: Vec<Update>) {
        let mut resolved = BTreeMap::new();
        let mut verified = Vec::new();
        for update in updates {
            match update {
                Update::Decided(ip, decision) => {
                    if let Some(mirrors) = &mut self.mirrors {
                        let now = mirrors.now();
                        if let Some(mirror) = mirrors.for_bridge_mut(bridge) {
                            mirror.follow(ip, decision, now);
                        }
                    }
                    // A later frame has overruled the probes.
                    let mac = decision.map(|decision| decision.follower_mac());
                    if resolved
                        .get(&ip)
                        .is_some_and(|earlier| Some(*earlier) != mac)
                    {
                        resolved.remove(&ip);
                    }
                }
                Update::Resolved { ip, mac, .. } => {
                    resolved.insert(ip, mac);
                }
                Update::Verified(ip, replier) => verified.push((ip, replier)),
                Update::Shared(ip, is_shared) => {
                    // The resolver must not answer with a reply from before the silence either.
                    if !is_shared {
                        self.resolvers
                            .send_row_event(Some(bridge), RowEvent::Deleted(ip));
                    }
                    let mirrors = self.mirrors.as_mut();
                    if let Some(mirror) = mirrors.and_then(|all| all.for_bridge_mut(bridge)) {
                        mirror.set_shared(ip, is_shared);
                    }
                }
                // The healer handles these itself.
                Update::Probe(_) | Update::Cancel(_) | Update::Moved(_) => {}
            }
        }

        let resolved: Vec<_> = resolved.into_iter().collect();
        for &(ip, mac) in &resolved {
            self.resolvers
                .send_row_event(Some(bridge), RowEvent::Resolved(ip, mac));
        }
        if !resolved.is_empty() {
            self.update_redirects_with(Some((bridge, &resolved)));
        }
        // These come last, because a new plan feeds the table again.
        let mut is_changed = false;
        for (ip, replier) in verified {
            is_changed |= self.follow_verification(bridge, ip, replier);
        }
        if is_changed {
            self.on_nodes_changed();
        }
    }

    /// Gives a node's static bindings the MAC that has replied. Returns whether that is a change.
    fn follow_verification(&mut self, bridge: &Arc<str>, ip: IpAddr, replier: Option<Mac>) -> bool {
        let Some(nodes) = &mut self.nodes else {
            return false;
        };
        // The counters still hold the old MAC's replies to our probes, which must not undo the change.
        let reply = replier.map(|mac| (ip, Event::Reply(mac)));
        nodes.record_claims(bridge, reply.into_iter());
        if !nodes.macs.on_verified(bridge, ip, replier) {
            return false;
        }
        if let Some(mac) = replier {
            tracing::info!(%bridge, %ip, %mac, "updating a node's static bindings to the MAC that replied to the probe");
        }
        nodes.rows.expedite(ip);
        true
    }

    fn report_repair(&mut self, bridge: &Arc<str>, repair: Repair) {
        self.monitor.record_repair(Arc::clone(bridge), repair);
        let was_logged = self.repair_log.log(bridge, &repair);
        if was_logged
            && let (Some(reporter), Some(nodes)) = (&self.event_reporter, &self.nodes)
            && let Some(node) = nodes.own_name(self.model.topology())
        {
            reporter.report(node_event(&repair, &node));
        }
    }

    /// Tells the monitor which addresses are being healed, so that it holds back their incidents,
    /// and which source addresses may be another host's.
    pub(super) fn explain_silence_to_monitor(&mut self) {
        self.monitor.addresses_being_healed.clear();
        for group in &self.model.topology().groups {
            let inputs = healer_inputs!(self, &group.bridge);
            let silence = self
                .healers
                .explain_silence(group, inputs)
                .unwrap_or_default();
            self.monitor
                .set_foreign_sources(&group.bridge, silence.foreign_sources);
            let on_bridge = |ip| (Arc::clone(&group.bridge), ip);
            self.monitor
                .addresses_being_healed
                .extend(silence.being_healed.into_iter().map(on_bridge));
            self.monitor
                .set_asked_at_other_mac(&group.bridge, silence.asked_at_other_mac);
        }
    }

    pub(super) fn healing_status(&self) -> BTreeMap<Arc<str>, Status> {
        self.model
            .topology()
            .groups
            .iter()
            .filter_map(|group| {
                let status = self
                    .healers
                    .status(group, healer_inputs!(self, &group.bridge))?;
                Some((Arc::clone(&group.bridge), status))
            })
            .collect()
    }
}
