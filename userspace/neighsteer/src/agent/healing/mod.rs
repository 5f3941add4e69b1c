//! Runs one [`Healer`] per bridge, which owns the bridge's neighbour table. Healers run on the main
//! thread because it owns the database rows they need.

mod drop_flow;
mod evidence;
mod healing_status;
mod node_view;
mod ownership;
mod repair_log;
mod sender;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    net::IpAddr,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::paths::PathReport;
use neighsteer_openflow::switch::Switch;
use neighsteer_ovn::{
    base::time::Millis,
    healing::{ForeignSource, Healer, Repair, SendResult},
    model::topology::BridgeGroup,
    neighbours::{Event, NeighbourTable, Path, Traffic, Update},
};
use neighsteer_sources::kubernetes::EgressIpReader;
use tokio::{sync::mpsc, task::JoinSet, time::sleep_until};

use self::{drop_flow::DropFlow, evidence::Evidence, ownership::Ownership, sender::PacketOuts};
pub(crate) use self::{
    healing_status::{State, Status},
    node_view::{HealerInputs, NodeView},
    repair_log::{RepairLog, node_event},
};
use super::{
    clock::Clock,
    ebpf::attach::Attachments,
    tasks::{or_pending, propagate_panic},
};

/// Minimum interval between reads of an uplink's reports, so that a flood cannot monopolise the
/// main loop.
const READ_INTERVAL_MS: u64 = 20;
/// Further delay while no repair or probe waits for the reports. One-way traffic causes them too.
const OBSERVER_DELAY_MS: u64 = 230;
/// A deadline that is always in the past.
const IMMEDIATELY: Millis = Millis(0);

/// Manages one healer per bridge.
#[derive(Debug)]
pub(crate) struct Healers {
    clock: Clock,
    switch: Switch,
    bridges: BTreeMap<Arc<str>, Bridge>,
    /// The interval between the probes of a next hop.
    interval_ms: u64,
    /// The cluster's EgressIPs; `None` without an API server.
    assignments: Option<Ownership>,
    tasks: JoinSet<()>,
    /// The earliest time at which new reports may wake the main loop.
    next_read_at: Millis,
}

#[derive(Debug)]
struct Bridge {
    healer: Healer,
    /// Reads the eBPF program's reports of unanswered traffic and replies.
    evidence: Evidence,
    /// Whether ovnkube drops its own announcements.
    drop_flow: DropFlow,
    /// Dropping this stops the bridge's sender task.
    frame_queue: mpsc::Sender<PacketOuts>,
    send_results: mpsc::Receiver<SendResult>,
    /// When the healer should next run. New input sets this to [`IMMEDIATELY`].
    run_at: Option<Millis>,
    /// The addresses being probed, as of the last run.
    awaited_replies: BTreeMap<IpAddr, Mac>,
    status: Status,
}

impl Bridge {
    /// Creates an idle healer, and starts the tasks that talk to ovs-vswitchd for it.
    fn start(name: &Arc<str>, switch: &Switch, clock: &Clock, tasks: &mut JoinSet<()>) -> Self {
        let (frame_queue, receiver) = mpsc::channel(1);
        let (result_sender, send_results) = mpsc::channel(1);
        tasks.spawn(sender::run(
            switch.clone(),
            Arc::clone(name),
            receiver,
            result_sender,
        ));
        Self {
            healer: Healer::default(),
            evidence: Evidence::new(clock.clone()),
            drop_flow: DropFlow::start(switch.clone(), clock.clone(), tasks),
            frame_queue,
            send_results,
            run_at: None,
            awaited_replies: BTreeMap::new(),
            status: Status::default(),
        }
    }

    /// Passes the eBPF program's reports to the healer. Returns whether there were any.
    fn read_reports(
        &mut self,
        group: &BridgeGroup,
        inputs: HealerInputs<'_>,
        assignments: Option<&Ownership>,
        now: Millis,
    ) -> bool {
        let reports = self.evidence.take_reports();
        let node_view = inputs.view(group, &self.evidence, &self.drop_flow, assignments);
        let healer = &mut self.healer;
        for &report in &reports {
            match report {
                PathReport::Unanswered(ip, mac) => {
                    healer.on_unanswered_path((ip, mac), &node_view, now);
                }
                PathReport::UnansweredSource(local_ip, neighbour) => {
                    healer.on_unanswered_source(local_ip, neighbour, &node_view, now);
                }
                // A switch with ARP suppression answers for our EgressIP with our MAC.
                PathReport::Reply(_, mac)
                | PathReport::ReplyWithoutOverride(_, mac)
                | PathReport::Announcement(_, mac)
                | PathReport::RequestForNode(_, mac)
                    if mac == group.bridge_mac => {}
                PathReport::Reply(ip, mac) => {
                    healer.on_event(ip, Event::Reply(mac), &node_view, now)
                }
                PathReport::ReplyWithoutOverride(ip, mac) => {
                    healer.on_reply_without_override(ip, mac, &node_view, now);
                }
                // With steering, the packet-in says which routers would learn from the request.
                PathReport::RequestForNode(..) if inputs.is_mirrored => {}
                PathReport::Announcement(ip, mac) | PathReport::RequestForNode(ip, mac) => {
                    healer.on_event(ip, Event::Claim(mac), &node_view, now);
                }
            }
        }
        !reports.is_empty()
    }
}

/// What a bridge's healer knows about addresses that look silent.
#[derive(Debug, Default)]
pub(crate) struct ExplainedSilence {
    /// The addresses whose incidents wait for a repair.
    pub(crate) being_healed: BTreeSet<IpAddr>,
    /// The addresses whose unanswered requests are probes of another MAC than the routers'.
    pub(crate) asked_at_other_mac: Vec<IpAddr>,
    /// The addresses that the node sends from, although they may be another host's.
    pub(crate) foreign_sources: Vec<ForeignSource>,
}

impl Healers {
    pub(crate) fn new(
        switch: &Switch,
        clock: Clock,
        next_hop_interval: Duration,
        egress_ips: Option<EgressIpReader>,
    ) -> Self {
        let mut tasks = JoinSet::new();
        Self {
            assignments: egress_ips
                .map(|reader| Ownership::start(reader, switch.clone(), clock.clone(), &mut tasks)),
            interval_ms: u64::try_from(next_hop_interval.as_millis()).unwrap_or(u64::MAX),
            clock,
            switch: switch.clone(),
            bridges: BTreeMap::new(),
            tasks,
            next_read_at: Millis::default(),
        }
    }

    /// Creates or removes healers to match `groups` and picks up changes to the eBPF attachments.
    /// Each bridge enters `desired_state`, provided that its uplink gives evidence or the agent
    /// steers it, and so gets the replies as packet-ins.
    pub(crate) fn configure(
        &mut self,
        groups: &[BridgeGroup],
        attachments: &Attachments,
        desired_state: State,
        is_steered: impl Fn(&Arc<str>) -> bool,
    ) {
        self.bridges
            .retain(|name, _| groups.iter().any(|group| group.bridge == *name));
        for group in groups {
            let bridge = self
                .bridges
                .entry(Arc::clone(&group.bridge))
                .or_insert_with(|| {
                    Bridge::start(&group.bridge, &self.switch, &self.clock, &mut self.tasks)
                });

            // If this fails, the error explains why the uplink gives no evidence.
            let reason = bridge.evidence.sync_maps(group, attachments).err();
            let can_heal = reason.is_none() || is_steered(&group.bridge);
            let state = if desired_state == State::Active && !can_heal {
                State::Unavailable
            } else {
                desired_state
            };
            let sends_probes = state == State::Active || is_steered(&group.bridge);
            bridge
                .evidence
                .watch_host(sends_probes.then_some(group), &mut self.tasks);
            if state != bridge.status.state {
                tracing::info!(bridge = %group.bridge, reason, "healing is {state}");
                // A missing right should show in the log before the first fault.
                if let (State::Active, None, Some(assignments)) =
                    (state, &reason, &mut self.assignments)
                {
                    assignments.check_access();
                }
            }
            bridge.status.state = state;
            bridge.status.reason = reason;
            bridge.run_at = Some(IMMEDIATELY);
        }
    }

    /// Returns the traffic on a bridge's path, or `None` if the uplink gives no evidence.
    pub(crate) fn traffic(&self, bridge: &str, path: Path) -> Option<Traffic> {
        self.bridges.get(bridge)?.evidence.traffic(path)
    }

    /// Whether the host has an entry for `ip`. Without evidence, as on a DPU, the agent may not see it.
    pub(crate) fn host_may_probe(&self, bridge: &str, ip: IpAddr) -> bool {
        let evidence = self.bridges.get(bridge).map(|bridge| &bridge.evidence);
        evidence.is_none_or(|it| !it.tracks_paths || it.host_entry(ip).is_some())
    }

    /// Returns a bridge's neighbour table.
    pub(crate) fn table(&self, bridge: &str) -> Option<&NeighbourTable> {
        self.bridges.get(bridge).map(|bridge| bridge.healer.table())
    }

    /// Returns the addresses whose replies the healers were waiting for at their last run.
    pub(crate) fn awaited_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let bridges = self.bridges.values();
        bridges.flat_map(|bridge| bridge.awaited_replies.keys().copied())
    }

    /// Lets `input` pass events to a group's healer, and returns the updates that follow.
    pub(crate) fn feed(
        &mut self,
        group: &BridgeGroup,
        inputs: HealerInputs<'_>,
        input: impl FnOnce(&mut Healer, &NodeView<'_>, Millis),
    ) -> Vec<Update> {
        let now = self.clock.now().at;
        let Some(bridge) = self.bridges.get_mut(&group.bridge) else {
            return Vec::new();
        };
        // The eBPF program sees a frame before ovs-vswitchd does, so its reports come first.
        bridge.read_reports(group, inputs, self.assignments.as_ref(), now);
        input(
            &mut bridge.healer,
            &inputs.view(
                group,
                &bridge.evidence,
                &bridge.drop_flow,
                self.assignments.as_ref(),
            ),
            now,
        );
        let deadline = bridge.healer.next_deadline();
        bridge.run_at = bridge.run_at.into_iter().chain(deadline).min();
        bridge.healer.take_updates()
    }

    /// Waits until a healer has work. Cancel-safe.
    pub(crate) async fn ready(&mut self) {
        let is_urgent = self.bridges.values().any(|bridge| {
            bridge.status.state == State::Active || !bridge.awaited_replies.is_empty()
        });
        let delay_ms = if is_urgent { 0 } else { OBSERVER_DELAY_MS };
        let read_at = self.next_read_at.after(delay_ms);
        let may_read = self.clock.now().at >= read_at;
        let deadlines = self.bridges.values().filter_map(|bridge| bridge.run_at);
        let next_read_at = if may_read { None } else { Some(read_at) };
        let due = deadlines.chain(next_read_at).min();

        // Completes when any bridge has a send result, eBPF reports, or a value that it requested.
        let input = poll_fn(|context| {
            let has_assignments = self
                .assignments
                .as_mut()
                .is_some_and(|assignments| assignments.receive(context));
            let mut poll = Poll::Pending;
            for bridge in self.bridges.values_mut() {
                let has_input = match bridge.send_results.poll_recv(context) {
                    Poll::Ready(Some(result)) => {
                        bridge.healer.on_send_result(result, self.clock.now().at);
                        true
                    }
                    _ => may_read && bridge.evidence.has_reports(context),
                };
                if bridge.drop_flow.receive(context) || has_assignments || has_input {
                    bridge.run_at = Some(IMMEDIATELY);
                    poll = Poll::Ready(());
                }
            }
            poll
        });
        tokio::select! {
            biased;
            () = input => {}
            () = or_pending(due.map(|due| sleep_until(self.clock.instant(due).into()))) => {}
            Some(Err(error)) = self.tasks.join_next() => propagate_panic(error),
        }
    }

    /// Runs a group's healer if it has work, and sends its frames. Returns the table's updates, and
    /// the repairs that have finished.
    pub(crate) fn run(
        &mut self,
        group: &BridgeGroup,
        inputs: HealerInputs<'_>,
    ) -> Option<(Vec<Update>, Vec<Repair>)> {
        // Read the clock before the reports, so that a probe with an unread reply cannot time out.
        let now = self.clock.now().at;
        let bridge = self.bridges.get_mut(&group.bridge)?;
        if bridge.run_at? > now {
            return None;
        }
        let interval_ms = Some(self.interval_ms).filter(|_| bridge.status.state == State::Active);
        bridge.healer.set_healing(
            interval_ms,
            &inputs.view(
                group,
                &bridge.evidence,
                &bridge.drop_flow,
                self.assignments.as_ref(),
            ),
            now,
        );
        if bridge.read_reports(group, inputs, self.assignments.as_ref(), now) {
            self.next_read_at = now.after(READ_INTERVAL_MS);
        }

        // Send the healer's frames, unless the replies to them would be missed.
        let node_view = inputs.view(
            group,
            &bridge.evidence,
            &bridge.drop_flow,
            self.assignments.as_ref(),
        );
        let healer = &mut bridge.healer;
        let output = healer.poll(&node_view, now);
        bridge.awaited_replies = healer.awaited_replies(&node_view);
        let is_watching_replies = bridge
            .evidence
            .try_watch_replies(&bridge.awaited_replies, healer.table());
        if !output.frames.is_empty() {
            let frames = output.frames.iter().filter_map(|frame| frame.build(group));
            let was_queued =
                is_watching_replies && bridge.frame_queue.try_send(frames.collect()).is_ok();
            if was_queued {
                bridge.status.count_frames(&output.frames);
            } else {
                healer.on_send_result(SendResult::Failed, now);
            }
        }

        if output.needs_drop_flow {
            bridge.drop_flow.request(group);
        }
        if !output.needed_assignments.is_empty()
            && let Some(assignments) = &mut self.assignments
        {
            assignments.request(output.needed_assignments, group, inputs.routing);
        }
        for repair in &output.repairs {
            bridge
                .status
                .count_repair(*repair, self.clock.now().wall_ms);
        }
        bridge.run_at = healer.next_deadline();
        Some((healer.take_updates(), output.repairs))
    }

    /// Returns what a bridge's healer knows about addresses that look silent.
    pub(crate) fn explain_silence(
        &mut self,
        group: &BridgeGroup,
        inputs: HealerInputs<'_>,
    ) -> Option<ExplainedSilence> {
        let bridge = self.bridges.get_mut(&group.bridge)?;
        let node_view = inputs.view(
            group,
            &bridge.evidence,
            &bridge.drop_flow,
            self.assignments.as_ref(),
        );
        let now = self.clock.now().at;
        Some(ExplainedSilence {
            being_healed: bridge.healer.refresh_expected_silence(&node_view, now),
            asked_at_other_mac: bridge.healer.refresh_asked_at_other_mac(&node_view, now),
            foreign_sources: bridge.healer.refresh_foreign_sources(&node_view, now),
        })
    }

    pub(crate) fn status(&self, group: &BridgeGroup, inputs: HealerInputs<'_>) -> Option<Status> {
        let bridge = self.bridges.get(&group.bridge)?;
        let node_view = inputs.view(
            group,
            &bridge.evidence,
            &bridge.drop_flow,
            self.assignments.as_ref(),
        );
        Some(Status {
            silent_egress_ips: bridge
                .healer
                .silent_egress_ips(&node_view, self.clock.now().at),
            ..bridge.status.clone()
        })
    }
}
