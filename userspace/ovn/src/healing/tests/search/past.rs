//! Records what has happened earlier in a history, as far as the judge's exceptions depend on it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    super::*,
    history::{Answers, Machines, Notice, Role, Setup, Step},
};
use crate::base::time::Millis;

/// A MAC that replies again within this time may get the address back.
const MAX_ABSENCE_MS: u64 = 37_000;
/// The agent finds a death that no traffic shows up to this much later.
const HIDDEN_DEATH_MS: u64 = 30_000;
/// A step this soon after another one can meet the probes that the earlier one has caused.
const PROBING_MS: u64 = 2_500;

/// What is known of the MAC to which the agent's node sends a packet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Destination {
    pub(super) mac: Option<Mac>,
    pub(super) replies: bool,
    /// Whether it answers TCP without serving, which resets the connections to the owner.
    pub(super) resets: bool,
    pub(super) has_replied_to_node: bool,
    pub(super) was_only_replier: bool,
    pub(super) has_lost_address_silently: bool,
    pub(super) has_returned: bool,
    pub(super) is_announced: bool,
    /// Whether it has answered traffic until it died.
    pub(super) shows_death: bool,
    /// Whether it had shown the node that it lives, at the last step. Whether another MAC has sent a frame.
    pub(super) is_known: bool,
    pub(super) is_other_mac_known: bool,
    /// Whether its silence has lately interrupted two-way traffic, and another MAC is known.
    pub(super) may_be_stalled: bool,
    /// Whether it has replied to a check after its last answer.
    pub(super) has_passed_check: bool,
}

#[derive(Clone)]
pub(super) struct Past {
    pub(super) setup: Setup,
    ip: IpAddr,
    /// When a machine, a sender or the agent last changed.
    pub(super) changed_at: Millis,
    /// When each machine last died, and one that has died while it answered no traffic.
    died_at: BTreeMap<Mac, Millis>,
    hung_mac: Option<Mac>,
    /// A former owner that has come back soon after its death, with no frame since.
    returned_mac: Option<Mac>,
    /// A former owner that still replies, if no frame has followed the move.
    silent_loser: Option<Mac>,
    /// The sender of the last frame.
    announcer: Option<Mac>,
    /// When the address last moved, and whether its owner stopped replying right after that.
    pub(super) moved_at: Option<Millis>,
    pub(super) was_owner_slow: bool,
    /// When the owner last gave the node neither answers nor replies, and for how long it last was gone.
    pub(super) owner_silent_at: Millis,
    pub(super) absence_ms: u64,
    /// When the agent started, and the MACs in the rows then.
    pub(super) started_at: Option<Millis>,
    first_macs: BTreeSet<Mac>,
    /// Whether the address had moved by then, and the host had no entry.
    pub(super) has_moved_unseen: bool,
    /// The MACs that had shown the agent that they live, at the last step.
    known_macs: BTreeSet<Mac>,
}

impl Past {
    pub(super) const fn new(setup: Setup, ip: IpAddr, now: Millis) -> Self {
        Self {
            setup,
            ip,
            changed_at: now,
            died_at: BTreeMap::new(),
            hung_mac: None,
            returned_mac: None,
            silent_loser: None,
            announcer: None,
            moved_at: None,
            was_owner_slow: false,
            owner_silent_at: Millis(0),
            absence_ms: 0,
            started_at: None,
            first_macs: BTreeSet::new(),
            has_moved_unseen: false,
            known_macs: BTreeSet::new(),
        }
    }

    pub(super) fn on_agent_start(&mut self, world: &World) {
        self.started_at = Some(world.now);
        self.has_moved_unseen = self.moved_at.is_some() && world.node.host_mac(self.ip).is_none();
        self.first_macs = world.node.macs_in_use(self.ip);
    }

    /// Records a step that has changed the machines from `before` to `after`.
    pub(super) fn on_step(
        &mut self,
        (step, notice): (Step, Notice),
        [before, after]: [Machines; 2],
        world: &World,
    ) {
        let ([owner, other, _], now) = (before, world.now);
        for (mac, role) in after {
            let was = |role| before.contains(&(mac, role));
            if role == Role::Gone && !was(Role::Gone) {
                self.hung_mac = was(Role::Replying).then_some(mac).or(self.hung_mac);
                self.died_at.insert(mac, now);
            }
        }
        if notice != Notice::Silent {
            (self.announcer, self.silent_loser, self.returned_mac) = (Some(other.0), None, None);
        } else if matches!(step, Step::Other(_))
            && other.1 == Role::Gone
            && self.may_return(other.0, owner.1, now)
        {
            self.returned_mac = Some(other.0);
        }
        if after[0].0 != owner.0 {
            (self.moved_at, self.was_owner_slow, self.absence_ms) = (Some(now), false, 0);
            if notice == Notice::Silent {
                self.silent_loser = Some(owner.0).filter(|_| after[1].1 != Role::Gone);
            }
        } else if [Role::Gone, Role::Busy].contains(&after[0].1) {
            self.was_owner_slow |= self.moved_at.is_some_and(|at| now.since(at) <= PROBING_MS);
        }
        self.known_macs = self.live_macs(after, world);
    }

    /// Whether the dead `mac` may get the address back if it replies now, while the owner has `role`.
    fn may_return(&self, mac: Mac, role: Role, now: Millis) -> bool {
        let hidden_ms = if self.shows_death(mac) {
            0
        } else {
            HIDDEN_DEATH_MS
        };
        self.died_at.get(&mac).is_some_and(|died_at| {
            let is_soon =
                |start: Millis| now.since(start.max(*died_at)) < MAX_ABSENCE_MS + hidden_ms;
            self.started_at.is_none_or(is_soon)
                || now.since(self.changed_at) <= PROBING_MS
                || role == Role::Replying
        })
    }

    fn shows_death(&self, mac: Mac) -> bool {
        self.setup.answers == Answers::Seen && self.hung_mac != Some(mac)
    }

    /// The MACs that have sent the agent's node a frame or an answer since they last died.
    fn live_macs(&self, machines: Machines, world: &World) -> BTreeSet<Mac> {
        let answer = |(mac, _): (Mac, Role)| {
            let traffic = world.node.traffic((world.destination(self.ip), mac))?;
            Some((mac, traffic.answered_at?))
        };
        let answers = machines.into_iter().filter_map(answer);
        let rows = self.first_macs.iter().map(|mac| (*mac, Millis(0)));
        let seen = world.node.claimants(self.ip).into_iter();
        seen.chain(answers)
            .chain(rows)
            .filter(|(mac, at)| self.died_at.get(mac).is_none_or(|died| at > died))
            .map(|(mac, _)| mac)
            .collect()
    }

    /// Records the owner's role at the time of a packet.
    pub(super) fn on_packet(&mut self, (owner, role): (Mac, Role), now: Millis) {
        if role == Role::Gone {
            self.absence_ms = now.since(self.died_at[&owner]);
        }
        if role == Role::Gone || (role == Role::Busy && self.setup.answers != Answers::Seen) {
            self.owner_silent_at = now;
        }
    }

    /// Describes the destination of a packet, which has `role`.
    pub(super) fn describe(
        &self,
        destination: Option<Mac>,
        role: Role,
        world: &World,
    ) -> Destination {
        let mac = destination.unwrap_or(Mac::BROADCAST);
        let plain = Destination {
            mac: destination,
            replies: role != Role::Gone,
            ..Destination::default()
        };
        // Such a packet needs no exception, and most packets are like that.
        if [Role::Serving, Role::Busy].contains(&role) {
            return plain;
        }
        let traffic = world.node.traffic((world.destination(self.ip), mac));
        let silent_since = traffic.and_then(|traffic| traffic.silent_since);
        let replied_at = world.replied_at.get(&(self.ip, mac)).copied();
        let claimants = world.node.claimants(self.ip).into_iter().map(|it| it.0);
        let mut seen = claimants.chain(self.first_macs.iter().copied());
        let is_other_mac_known = seen.any(|other| other != mac);
        let two_way = traffic.filter(|traffic| traffic.answers >= 3);
        let answered_at = two_way.and_then(|traffic| traffic.answered_at);
        let was_running = |at| silent_since.unwrap_or(world.now).since(at) < 2_000;
        Destination {
            may_be_stalled: is_other_mac_known
                && answered_at
                    .is_some_and(|at| was_running(at) && world.now.since(at) < MAX_ABSENCE_MS),
            resets: self.setup.acknowledges(role),
            has_replied_to_node: world.repliers_to_node.contains(&mac),
            was_only_replier: world.only_replier == Some(mac),
            has_lost_address_silently: self.silent_loser == Some(mac),
            is_announced: self.announcer == Some(mac),
            has_returned: self.returned_mac == Some(mac),
            shows_death: self.shows_death(mac),
            is_known: self.known_macs.contains(&mac),
            is_other_mac_known,
            has_passed_check: silent_since.is_some() && replied_at > silent_since,
            ..plain
        }
    }
}
