//! One attempt to repair a silent address. No frame is sent for an address unless the API server
//! assigns it to this node: silence on the wire proves nothing, because the holder may be away.
//!
//! | state | event | next state |
//! | --- | --- | --- |
//! | STALE | packets from the address go unanswered, and its backoff is over | DELAY |
//! | DELAY | a second has passed, and the packets' next hop has just answered | LOOKUP |
//! | LOOKUP | the address is assigned to this node, and healing is on | PROBE |
//! | LOOKUP | any other answer, or none | STALE |
//! | PROBE | a [server](super::server) may have replied | CONFIRM |
//! | CONFIRM | that host replies to two probes, and not as a proxy | STALE |
//! | PROBE, CONFIRM | the requests time out | READY |
//! | READY | ovnkube drops its announcements | BLOCKED, and afterwards DELAY |
//! | READY | ovnkube does not | ANNOUNCE |
//! | ANNOUNCE | nothing comes back after the first round | READY |
//! | ANNOUNCE | the rounds are over | STALE |
//! | DELAY to READY | a packet comes back, or the node no longer has the address | STALE |
//!
//! The next hop's answer proves that the uplink works. It comes before the lookup, because the
//! address may have been reassigned while the node was disconnected.

use neighsteer_common::ids::Mac;

use super::{Assignment, Entry, IN_FLIGHT_MS, egress_traffic};
use crate::{
    base::time::Millis,
    healing::{Frame, Node, Output, Repair, prober::Prober},
    neighbours::{Class, NeighbourTable, Probe, Rank, Trigger, end_of_delay},
};

/// Number of rounds of announcements in an attempt (RFC 5227, 1.1).
const ANNOUNCE_NUM: u8 = 2;
/// Wait between the rounds.
const ANNOUNCE_INTERVAL_MS: u64 = 800;
/// How long the cluster's answer allows announcements, counted from the request.
const MAX_ASSIGNMENT_AGE_MS: u64 = 6_000;
/// How often ovnkube's drop flow is read while it matters.
const DROP_FLOW_INTERVAL_MS: u64 = 1_000;
/// How long the agent may take to notice a new address of the host.
const NEW_ADDRESS_MS: u64 = 3_000;
/// Polling interval for waiting entries.
const POLL_MS: u64 = 100;
/// An announcement is considered successful if the next packet is answered within this time.
const RECOVERY_WINDOW_MS: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Stale,
    Delay,
    /// Waits for EgressIPs that were requested at this time or later.
    Lookup(Millis),
    Probe,
    /// Probes a MAC that has replied for the address.
    Confirm {
        mac: Mac,
        awaits_reply: bool,
        replies: u8,
    },
    /// Waits for flows that were read at `since` or later.
    Ready {
        since: Millis,
        rounds_sent: u8,
    },
    /// Waits for flows that are read at this time or later.
    Blocked(Millis),
    Announce {
        /// The bridge's MAC at the start of the round.
        own_mac: Mac,
        round: u8,
        frames_sent: usize,
    },
}

/// What an attempt reads and writes.
pub(in crate::healing) struct Context<'a, N> {
    pub(in crate::healing) neighbours: &'a mut NeighbourTable,
    pub(in crate::healing) prober: &'a mut Prober,
    pub(in crate::healing) node: &'a N,
    pub(in crate::healing) output: &'a mut Output,
    /// An agent that does not heal only looks up the assignment.
    pub(in crate::healing) may_send: bool,
    pub(in crate::healing) now: Millis,
}

impl<N: Node> Context<'_, N> {
    /// Whether ovnkube drops its announcements. Requests the flows if none were read since `since`.
    fn drops_announcements(&mut self, since: Millis) -> Option<bool> {
        let drops = self.node.drops_announcements(since);
        self.output.needs_drop_flow |= drops.is_none() && since <= self.now;
        drops
    }
}

const fn ago(now: Millis, ms: u64) -> Millis {
    Millis(now.0.saturating_sub(ms))
}

impl Entry {
    /// Starts an attempt, unless one is running or the last one is too recent.
    pub(super) fn start_if_due(&mut self, node: &impl Node, may_send: bool, now: Millis) {
        if self.state == State::Stale && self.is_due(node, may_send, now) {
            self.state = State::Delay;
            self.poll_at = Some(end_of_delay(self.silence.since, now));
        }
    }

    /// Takes all steps that need no frame. Without `may_look_up`, the attempt does not leave DELAY
    /// for LOOKUP.
    pub(super) fn poll(&mut self, may_look_up: bool, context: &mut Context<'_, impl Node>) {
        let (node, now) = (context.node, context.now);
        let awaits_read = matches!(
            self.state,
            State::Lookup(_) | State::Ready { .. } | State::Blocked(_)
        );
        if self
            .poll_at
            .take_if(|at| awaits_read || *at <= now)
            .is_none()
        {
            return;
        }
        self.check_recovery(node, now);
        loop {
            let before = self.state;
            self.state = self.next_state(may_look_up, context);
            if self.state == before {
                break;
            }
        }
        match self.state {
            State::Stale => context.output.repairs.extend(self.silence.repair.take()),
            State::Probe | State::Confirm { .. } => {}
            State::Blocked(since) => self.poll_at = Some(since.max(now.after(POLL_MS))),
            _ => self.poll_at = Some(now.after(POLL_MS)),
        }
    }

    fn next_state(&mut self, may_look_up: bool, context: &mut Context<'_, impl Node>) -> State {
        let (node, now) = (context.node, context.now);
        let blocked = State::Blocked(now.after(DROP_FLOW_INTERVAL_MS));
        let last_flow_read_at = ago(now, DROP_FLOW_INTERVAL_MS);
        match self.state {
            State::Stale | State::Probe | State::Confirm { .. } => self.state,
            State::Announce { .. } => match context.drops_announcements(last_flow_read_at) {
                Some(true) => blocked,
                _ => self.state,
            },
            State::Delay
                if self.is_silent(node, now)
                    && now.since(self.silence.since) < NEW_ADDRESS_MS
                    && !node.is_egress_ip(self.ip) =>
            {
                State::Delay
            }
            _ if !self.is_silent(node, now) || !node.is_egress_ip(self.ip) => State::Stale,
            State::Delay => {
                if context.may_send && (self.path_may_be_at_fault(context) || !may_look_up) {
                    return State::Delay;
                }
                self.started_at = Some(now);
                self.silence.announced_at = None;
                State::Lookup(now)
            }
            State::Lookup(since) => self.follow_assignment(since, context),
            State::Ready { since, rounds_sent } => match context.drops_announcements(since) {
                Some(true) => blocked,
                Some(false) => self.start_round(rounds_sent + 1, context),
                _ => self.state,
            },
            State::Blocked(since) => match context.drops_announcements(since) {
                Some(true) => blocked,
                Some(false) => State::Delay,
                None => self.state,
            },
        }
    }

    /// Leaves LOOKUP once the cluster has answered.
    fn follow_assignment(&mut self, since: Millis, context: &mut Context<'_, impl Node>) -> State {
        let Some(assignment) = context.node.assignment(self.ip, since) else {
            context.output.needed_assignments.insert(self.ip);
            return self.state;
        };
        if matches!(assignment, Assignment::ThisNode | Assignment::Unknown) {
            self.count_attempt(context.now);
        } else {
            self.refusals = self.refusals.saturating_add(1);
        }
        self.silence.assignment = Some(assignment);
        if !self.is_assigned_here() {
            self.silence.other_mac = None;
        } else if context.may_send {
            return self.start_search(context);
        }
        State::Stale
    }

    /// The frames of one round. Some devices learn from only one of them.
    fn announcements(&self) -> Vec<Frame> {
        let ip = self.ip;
        let mut frames = vec![Frame::Announcement(ip)];
        if ip.is_ipv4() {
            frames.push(Frame::GratuitousReply(ip));
        }
        let next_hop = self
            .next_hop
            .filter(|(hop, _)| hop.is_ipv4() == ip.is_ipv4());
        frames.extend(next_hop.map(|hop| Frame::ProbeFrom(ip, hop)));
        frames
    }

    /// One-way traffic causes ever more rounds, which must not delay another address's first.
    pub(super) const fn round_class(&self, round: u8) -> Class {
        if round == 1 && self.silence.attempts <= 1 {
            Class::Interrupted
        } else {
            Class::Routine
        }
    }

    fn start_round(&self, round: u8, context: &mut Context<'_, impl Node>) -> State {
        let own_mac = context.node.group().bridge_mac;
        let target = (self.ip, own_mac);
        let class = self.round_class(round);
        context.prober.stop(target);
        context.prober.start(Probe {
            rank: Rank::Started(self.silence.since),
            frames: self.announcements().len() as u8,
            ..Probe::new(target, Trigger::Conflict, class, context.now)
        });
        State::Announce {
            own_mac,
            round,
            frames_sent: 0,
        }
    }

    /// Returns the target MAC under which the prober schedules the frames of the current state.
    pub(super) const fn target_mac(&self) -> Option<Mac> {
        match self.state {
            State::Probe => Some(Mac::BROADCAST),
            State::Confirm { mac, .. } | State::Announce { own_mac: mac, .. } => Some(mac),
            _ => None,
        }
    }

    /// Returns the next frame, or changes the state if that frame must no longer be sent.
    pub(super) fn take_frame(&mut self, node: &impl Node, now: Millis) -> Option<Frame> {
        // A round is completed even if one peer answers, because others may need its other frames.
        let has_announced = self.silence.announced_at.is_some();
        if !node.is_egress_ip(self.ip) || !(has_announced || self.is_silent(node, now)) {
            self.state = State::Stale;
            return None;
        }
        if let State::Confirm {
            mac, awaits_reply, ..
        } = &mut self.state
        {
            *awaits_reply = true;
            return Some(Frame::OwnerProbe(self.ip, *mac));
        }
        let State::Announce {
            own_mac,
            round,
            frames_sent,
        } = self.state
        else {
            return Some(Frame::OwnerRequest(self.ip));
        };

        // The other frames of a round follow its first within a few seconds.
        let max_age_ms = MAX_ASSIGNMENT_AGE_MS * if frames_sent == 0 { 1 } else { 2 };
        if node.assignment(self.ip, ago(now, max_age_ms)) != Some(Assignment::ThisNode) {
            // Only an address that has waited for its turn is looked up again at once.
            self.state = if has_announced {
                State::Stale
            } else {
                self.silence.attempts = self.silence.attempts.saturating_sub(1);
                State::Delay
            };
            return None;
        }
        self.state = State::Announce {
            own_mac,
            round,
            frames_sent: frames_sent + 1,
        };
        self.silence.announced_at = Some(now);
        self.silence.was_announced = true;
        self.silence.next_packet_at = None;
        // The prober starts the round again if ovs-vswitchd fails to send a frame.
        self.announcements().into_iter().cycle().nth(frames_sent)
    }

    pub(super) fn on_timeout(&mut self, context: &mut Context<'_, impl Node>) {
        let now = context.now;
        self.poll_at = Some(now);
        self.state = match self.state {
            State::Probe | State::Confirm { .. } => self.continue_search(context),
            State::Announce { round, .. } if round < ANNOUNCE_NUM => State::Ready {
                since: now.after(ANNOUNCE_INTERVAL_MS),
                rounds_sent: round,
            },
            _ => State::Stale,
        };
    }

    /// Whether the attempt has got its assignment, and sends frames.
    pub(super) const fn is_sending(&self) -> bool {
        self.target_mac().is_some() || matches!(self.state, State::Ready { .. })
    }

    /// Whether the first attempt is running, or has announced the address after `since`.
    pub(super) fn is_under_repair(&self, since: Millis) -> bool {
        let is_running = self.is_sending() || matches!(self.state, State::Lookup(at) if at > since);
        self.silence.attempts <= 1 && (is_running || self.silence.announced_at > Some(since))
    }

    /// Whether the address has just been looked up, and waits for its first announcement.
    pub(super) fn is_queued(&self, now: Millis) -> bool {
        (self.is_sending() || matches!(self.state, State::Lookup(_)))
            && self.silence.announced_at.is_none()
            && self
                .started_at
                .is_some_and(|at| now.since(at) < MAX_ASSIGNMENT_AGE_MS)
    }

    pub(super) fn is_assigned_here(&self) -> bool {
        self.silence.assignment == Some(Assignment::ThisNode)
    }

    fn is_silent(&self, node: &impl Node, now: Millis) -> bool {
        egress_traffic(self.ip, node).is_still_silent(self.silence.since, now)
    }

    /// Records a repair if a peer that was silent answers right after an announcement. Another
    /// peer's answer proves nothing, because it might have come anyway.
    fn check_recovery(&mut self, node: &impl Node, now: Millis) {
        let silence = &mut self.silence;
        let (Some(announced_at), None) = (silence.announced_at, silence.repair) else {
            return;
        };
        let traffic = egress_traffic(self.ip, node);
        // The recovery window starts at the first packet sent after the announcement.
        if traffic.sent_at > announced_at {
            silence.next_packet_at.get_or_insert(traffic.sent_at);
        }
        if silence
            .next_packet_at
            .is_some_and(|at| now.since(at) > RECOVERY_WINDOW_MS)
        {
            return;
        }

        // A peer that was already silent while others answered has had a fault of its own.
        let resumed = node.peers(self.ip).filter(|peers| {
            peers.resumed_at > silence.since
                && peers.outage_began_at < announced_at
                && peers.outage_began_at.after(IN_FLIGHT_MS) > silence.since
        });
        if let Some(peers) = resumed {
            let own_mac = node.group().bridge_mac;
            silence.repair = Some(Repair {
                address: self.ip,
                is_egress_ip: true,
                old_mac: node.other_claim(self.ip, own_mac).map(|claim| claim.mac),
                new_mac: own_mac,
                duration_ms: peers.resumed_at.since(peers.outage_began_at),
            });
        } else if silence.next_packet_at.is_some() || traffic.is_still_silent(silence.since, now) {
            self.poll_at = Some(now.after(POLL_MS));
        }
    }
}
