//! Drives the per-bridge healers. Feeds them probe requests from the mirrors and static bindings,
//! routes the results back, and reports repairs to the monitor.
//!
//! A healer notices traffic that goes unanswered, probes the neighbour and corrects a stale MAC.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use neighsteer_ovn::{
    healing::{Frame, Outcome, Repair, Requester},
    resolver::RowEvent,
};

use super::Driver;
use crate::{
    agent::{
        healing::{HealerInputs, State, Status, node_event},
        monitor::AgentView,
    },
    frames::NeighbourMessage,
    ids::Mac,
    mirror::Mirror,
    redirect::Announcement,
    rows::Database,
    stand_down::Steerer,
    time::Now,
};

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
        self.healers
            .configure(&self.model.topology().groups, &self.attachments, state);
        if let Some(nodes) = &mut self.nodes {
            nodes.probes.reissue_requests();
        }
    }

    /// Runs the healers that have work, and applies their results.
    pub(super) fn run_healers(&mut self) {
        self.request_probes();
        let mut outputs = Vec::new();
        for group in &self.model.topology().groups {
            let inputs = healer_inputs!(self, &group.bridge);
            if let Some(output) = self.healers.run(group, inputs) {
                outputs.push((Arc::clone(&group.bridge), output));
            }
        }

        for (bridge, output) in outputs {
            self.record_sent_requests(&bridge, output.frames);
            self.apply_healing_outcomes(&bridge, output.outcomes);
            self.request_probes();
        }
    }

    /// Records the healer's requests in the mirror, which treats the replies to them specially.
    fn record_sent_requests(&mut self, bridge: &str, frames: Vec<Frame>) {
        for frame in frames {
            if let Frame::Probe(ip, _) | Frame::Request(ip) = frame
                && let Some((mirror, now)) = self.mirror_and_time(bridge)
            {
                let is_unicast = matches!(frame, Frame::Probe(..));
                mirror.note_own_request(ip, is_unicast, now);
            }
        }
    }

    fn apply_healing_outcomes(&mut self, bridge: &Arc<str>, outcomes: Vec<Outcome>) {
        let mut unreachable = BTreeSet::new();
        for outcome in outcomes {
            match outcome {
                Outcome::Reachable(ip, mac) | Outcome::Unreachable(ip, mac) => {
                    let is_reachable = matches!(outcome, Outcome::Reachable(..));
                    if !is_reachable {
                        unreachable.insert(ip);
                    }
                    self.on_probe_result(bridge, ip, mac, is_reachable);
                }
                Outcome::Resolved(ip, mac) => {
                    let is_old_mac_dead = unreachable.contains(&ip);
                    self.apply_resolved_mac(bridge, ip, mac, is_old_mac_dead);
                }
                Outcome::Repaired(repair) => self.report_repair(bridge, repair),
            }
        }
    }

    /// Starts the probes that the mirrors and the static bindings have queued.
    fn request_probes(&mut self) {
        if let Some(mirrors) = &mut self.mirrors {
            let now = mirrors.now();
            for (bridge, mirror) in mirrors.iter_mut() {
                for target in mirror.take_probes(now) {
                    self.healers.start_probe(bridge, target, Requester::Mirror);
                }
            }
        }
        if let Some(nodes) = &mut self.nodes {
            for (bridge, ip, mac) in nodes.probes.take_requests() {
                self.healers
                    .start_probe(&bridge, (ip, mac), Requester::StaticBindings);
            }
        }
    }

    fn mirror_and_time(&mut self, bridge: &str) -> Option<(&mut Mirror, Now)> {
        let mirrors = self.mirrors.as_mut()?;
        let now = mirrors.now();
        Some((mirrors.for_bridge_mut(bridge)?, now))
    }

    fn on_probe_result(&mut self, bridge: &str, ip: IpAddr, mac: Mac, is_reachable: bool) {
        if let Some((mirror, now)) = self.mirror_and_time(bridge) {
            mirror.on_probe_result(ip, mac, is_reachable, now);
        }
        if let Some(nodes) = &mut self.nodes
            && nodes.probes.apply_result(bridge, ip, mac, is_reachable)
        {
            nodes.rows.expedite(ip);
            self.on_nodes_changed();
        }
    }

    /// Applies a MAC discovered by healing as if the neighbour had announced it.
    fn apply_resolved_mac(
        &mut self,
        bridge: &Arc<str>,
        ip: IpAddr,
        mac: Mac,
        is_old_mac_dead: bool,
    ) {
        let Some((mirror, now)) = self.mirror_and_time(bridge) else {
            return;
        };
        mirror.heal(ip, mac, is_old_mac_dead, now);
        // The resolver may have cached a proxy's reply. Reporting a deletion evicts it.
        self.resolvers
            .send_row_event(Some(bridge), RowEvent::Deleted(ip));
        if let Some(nodes) = &mut self.nodes {
            nodes.probes.record_claim(bridge, ip, mac);
        }
        // The redirector works from announcements, so synthesise the neighbour's reply.
        if let Some(group) = self.model.topology().group(bridge)
            && let Ok(reply) = NeighbourMessage::answer(group, ip, mac).to_frame()
        {
            let announcement = Announcement::parse(&reply);
            let announcements: &[Announcement] = announcement.as_slice();
            self.update_redirects_with(Some((bridge, announcements)));
        }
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

    /// Marks the addresses currently being healed so that the monitor holds back incidents for
    /// them.
    pub(super) fn mark_addresses_being_healed(&mut self) {
        self.monitor.addresses_being_healed.clear();
        for group in &self.model.topology().groups {
            let inputs = healer_inputs!(self, &group.bridge);
            for ip in self.healers.addresses_expected_to_be_silent(group, inputs) {
                self.monitor
                    .addresses_being_healed
                    .insert((Arc::clone(&group.bridge), ip));
            }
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
