//! Runs one [`Healer`] per bridge to detect and repair stale MACs. Healers run on the main thread
//! because it owns the database rows they need.

mod evidence;
mod healing_status;
mod node_view;
mod repair_log;
mod sender;

use std::{collections::BTreeMap, future::poll_fn, mem, net::IpAddr, sync::Arc, task::Poll};

use neighsteer_ovn::healing::{Healer, Outcome, Output, ReplyKind, Requester, SendResult};
use tokio::{sync::mpsc, task::JoinSet, time::sleep_until};

use self::{evidence::Evidence, sender::PacketOuts};
pub(crate) use self::{
    healing_status::{State, Status},
    node_view::HealerInputs,
    repair_log::{RepairLog, node_event},
};
use super::{
    clock::Clock,
    ebpf::attach::Attachments,
    tasks::{or_pending, propagate_panic},
};
use crate::{
    datapath::paths::PathReport, ids::Mac, openflow::Switch, time::Millis, topology::BridgeGroup,
};

/// Minimum interval between reads of an uplink's reports, so that a flood cannot monopolise the
/// main loop.
const READ_INTERVAL_MS: u64 = 20;
/// A deadline that is always in the past.
const IMMEDIATELY: Millis = Millis(0);

/// Manages one healer per bridge.
#[derive(Debug)]
pub(crate) struct Healers {
    clock: Clock,
    switch: Switch,
    bridges: BTreeMap<Arc<str>, Bridge>,
    senders: JoinSet<()>,
    /// The earliest time at which new reports may wake the main loop.
    next_read_at: Millis,
}

#[derive(Debug)]
struct Bridge {
    healer: Healer,
    /// Reads the eBPF program's reports of unanswered traffic and replies.
    evidence: Evidence,
    /// Dropping this stops the bridge's sender task.
    frame_queue: mpsc::Sender<PacketOuts>,
    send_results: mpsc::Receiver<SendResult>,
    /// When the healer should next run. New input sets this to [`IMMEDIATELY`].
    run_at: Option<Millis>,
    /// The addresses being probed, as of the last run.
    awaited_replies: BTreeMap<IpAddr, Mac>,
    /// Replies received as packet-ins since the last run. These also cover ports without an eBPF
    /// program.
    packet_ins: BTreeMap<IpAddr, Mac>,
    status: Status,
}

impl Bridge {
    /// Creates an idle healer, and adds a task to `senders` that sends its frames.
    fn start(name: &Arc<str>, switch: &Switch, senders: &mut JoinSet<()>) -> Self {
        let (frame_queue, receiver) = mpsc::channel(1);
        let (result_sender, send_results) = mpsc::channel(1);
        senders.spawn(sender::run(
            switch.clone(),
            Arc::clone(name),
            receiver,
            result_sender,
        ));
        Self {
            healer: Healer::default(),
            evidence: Evidence::default(),
            frame_queue,
            send_results,
            run_at: None,
            awaited_replies: BTreeMap::new(),
            packet_ins: BTreeMap::new(),
            status: Status::default(),
        }
    }
}

impl Healers {
    pub(crate) fn new(switch: &Switch, clock: Clock) -> Self {
        Self {
            clock,
            switch: switch.clone(),
            bridges: BTreeMap::new(),
            senders: JoinSet::new(),
            next_read_at: Millis::default(),
        }
    }

    /// Creates or removes healers to match `groups` and picks up changes to the eBPF attachments.
    /// Each bridge enters `desired_state`, provided that its uplink supports healing.
    pub(crate) fn configure(
        &mut self,
        groups: &[BridgeGroup],
        attachments: &Attachments,
        desired_state: State,
    ) {
        self.bridges
            .retain(|name, _| groups.iter().any(|group| group.bridge == *name));
        for group in groups {
            let bridge = self
                .bridges
                .entry(Arc::clone(&group.bridge))
                .or_insert_with(|| Bridge::start(&group.bridge, &self.switch, &mut self.senders));

            // If this fails, the error explains why healing is unavailable on this uplink.
            let reason = bridge
                .evidence
                .sync_maps(group, attachments, desired_state == State::Active)
                .err();
            let state = if desired_state == State::Active && reason.is_some() {
                State::Unavailable
            } else {
                desired_state
            };
            if state != bridge.status.state {
                tracing::info!(bridge = %group.bridge, reason, "healing is {state}");
            }
            bridge.healer.set_enabled(state == State::Active);
            bridge.status.state = state;
            bridge.status.reason = reason;
            bridge.run_at = Some(IMMEDIATELY);
        }
    }

    /// Starts a probe for the mirror or the static bindings.
    pub(crate) fn start_probe(
        &mut self,
        bridge: &str,
        (ip, mac): (IpAddr, Mac),
        requester: Requester,
    ) {
        if let Some(bridge) = self.bridges.get_mut(bridge) {
            bridge
                .healer
                .start_probe(ip, mac, requester, self.clock.now().at);
            bridge.run_at = Some(IMMEDIATELY);
        }
    }

    /// Records replies that the resolver received as packet-ins.
    pub(crate) fn record_replies(
        &mut self,
        bridge: &str,
        replies: impl Iterator<Item = (IpAddr, Mac)>,
    ) {
        let Some(bridge) = self.bridges.get_mut(bridge) else {
            return;
        };
        for (ip, mac) in replies.filter(|(ip, _)| bridge.awaited_replies.contains_key(ip)) {
            bridge.packet_ins.insert(ip, mac);
            bridge.run_at = Some(IMMEDIATELY);
        }
    }

    /// Waits until a healer has work. Cancel-safe.
    pub(crate) async fn ready(&mut self) {
        let may_read = self.clock.now().at >= self.next_read_at;
        let deadlines = self.bridges.values().filter_map(|bridge| bridge.run_at);
        let next_read_at = if may_read {
            None
        } else {
            Some(self.next_read_at)
        };
        let due = deadlines.chain(next_read_at).min();

        // Completes when any bridge has a send result or eBPF reports.
        let input = poll_fn(|context| {
            let mut poll = Poll::Pending;
            for bridge in self.bridges.values_mut() {
                let has_input = match bridge.send_results.poll_recv(context) {
                    Poll::Ready(Some(result)) => {
                        bridge.healer.on_send_result(result, self.clock.now().at);
                        true
                    }
                    _ => may_read && bridge.evidence.has_reports(context),
                };
                if has_input {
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
            Some(Err(error)) = self.senders.join_next() => propagate_panic(error),
        }
    }

    /// Runs a group's healer if it has work, and sends its frames.
    pub(crate) fn run(&mut self, group: &BridgeGroup, inputs: HealerInputs<'_>) -> Option<Output> {
        // Read the clock before the reports, so that a probe with an unread reply cannot time out.
        let now = self.clock.now().at;
        let bridge = self.bridges.get_mut(&group.bridge)?;
        let run_at = bridge.run_at?;
        if run_at > now {
            return None;
        }

        // Feed the eBPF reports and packet-ins to the healer.
        let mut reports = bridge.evidence.take_reports();
        if !reports.is_empty() {
            self.next_read_at = now.after(READ_INTERVAL_MS);
        }
        let packet_ins = mem::take(&mut bridge.packet_ins).into_iter();
        reports.extend(packet_ins.map(|(ip, mac)| PathReport::Reply(ip, mac)));
        let node_view = inputs.view(group, &bridge.evidence);
        let healer = &mut bridge.healer;
        for report in reports {
            match report {
                PathReport::Unanswered(ip, mac) => {
                    healer.on_unanswered_path((ip, mac), &node_view, now)
                }
                PathReport::UnansweredSource(local_ip, neighbour) => {
                    healer.on_unanswered_source(local_ip, neighbour, &node_view, now)
                }
                // A switch with ARP suppression answers for our EgressIP with our MAC.
                PathReport::Reply(_, mac) | PathReport::Announcement(_, mac)
                    if mac == group.bridge_mac => {}
                PathReport::Reply(ip, mac) => healer.on_reply(ip, mac, ReplyKind::Solicited, now),
                PathReport::Announcement(ip, mac) => {
                    healer.on_reply(ip, mac, ReplyKind::Announcement, now)
                }
            }
        }

        // Send the healer's frames, unless the replies to them would be missed.
        let output = healer.poll(&node_view, now);
        bridge.awaited_replies = healer.awaited_replies();
        let is_watching_replies = bridge.evidence.try_watch_replies(&bridge.awaited_replies);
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

        for outcome in &output.outcomes {
            if let Outcome::Repaired(repair) = outcome {
                bridge.status.count_repair(*repair);
            }
        }
        bridge.run_at = healer.next_deadline();
        Some(output)
    }

    /// Returns the addresses on this bridge that should not raise an incident for being silent:
    /// EgressIPs and neighbours currently being healed.
    pub(crate) fn addresses_expected_to_be_silent(
        &mut self,
        group: &BridgeGroup,
        inputs: HealerInputs<'_>,
    ) -> Vec<IpAddr> {
        let Some(bridge) = self.bridges.get_mut(&group.bridge) else {
            return Vec::new();
        };
        let node_view = inputs.view(group, &bridge.evidence);
        bridge
            .healer
            .refresh_expected_silence(&node_view, self.clock.now().at)
            .into_iter()
            .collect()
    }

    pub(crate) fn status(&self, group: &BridgeGroup, inputs: HealerInputs<'_>) -> Option<Status> {
        let bridge = self.bridges.get(&group.bridge)?;
        let node_view = inputs.view(group, &bridge.evidence);
        Some(Status {
            silent_egress_ips: bridge
                .healer
                .silent_egress_ips(&node_view, self.clock.now().at),
            ..bridge.status.clone()
        })
    }
}
