//! Decides which of the node's requests are probes that healing's rules allow. It follows the
//! wire's log frame by frame, so a probe needs a reason at its time and for its MAC.
//!
//! A *path* is an IP and a MAC that the node sends to. A *check* is a unicast probe. If the MAC does
//! not reply, more unicast probes and then broadcasts follow. A reply *proves* a MAC.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::excuse::Limit;
use super::history::{Address, Agent, AgentStep, FrameKind, Owner, Step};
use super::hosts::Hosts;
use super::sent::{Content, Sent};
use crate::frames::Mac;

/// The frames of a check whose MAC does not reply.
const UNICASTS_PER_CHECK: u8 = 3;
const BROADCASTS_PER_CHECK: u8 = 2;
/// The time in which they are sent, even if they queue behind other checks.
const CHECK_TIME: Duration = Duration::from_secs(5);
/// The shortest time after a reply or a routine probe until a next hop gets a routine probe.
const NEXT_HOP_PERIOD: Duration = Duration::from_secs(9);
/// The bounds of a growing pause.
const MIN_PAUSE: Duration = Duration::from_secs(1);
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The shortest pause between the retries for a dead MAC, and between the broadcasts for a MAC that
/// has replaced another and does not answer.
const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// How long a replaced MAC is probed.
const REPLACED_TIME: Duration = Duration::from_secs(600);
/// How long the checks of a MAC that has lost an address begin with a broadcast.
const LOSS_TIME: Duration = Duration::from_secs(10);
/// How long the agent may take to act on traffic, or on a change of MAC.
const REACTION_TIME: Duration = Duration::from_secs(2);
/// How much a frame's time on the wire may differ from the agent's timer.
const JITTER: Duration = Duration::from_millis(500);

/// The state of the rules after the steps so far.
#[derive(Debug, Default)]
pub(super) struct ProbeRules {
    agent: Agent,
    /// Other nodes that have become next hops.
    routed_peers: BTreeSet<Address>,
    /// The MAC in the last frame that a host has sent unasked for each address.
    claims: BTreeMap<Address, Mac>,
    /// When a check of each MAC last found one of its addresses at another MAC.
    losses: BTreeMap<Mac, Duration>,
    neighbours: BTreeMap<(Address, IpAddr), Neighbour>,
}

impl ProbeRules {
    /// Follows one step. Returns the address and the limit of each request that a rule allows.
    pub(super) fn excuse(
        &mut self,
        step: &Step,
        hosts: &Hosts,
        frames: &[Sent],
    ) -> Vec<(Address, Limit)> {
        let heals = |agent| !matches!(agent, Agent::Absent | Agent::Paused);
        let has_healed = heals(self.agent);
        match *step {
            Step::Agent(step) => self.agent = self.agent.after(step),
            Step::DrainNode(address) => {
                self.routed_peers.insert(address);
            }
            Step::Send(address, host, _)
            | Step::MissAnnouncement(address, host, _)
            | Step::SendAsNonOwner(address, host, _) => {
                let sender = hosts
                    .owner(address, host)
                    .unwrap_or(Owner::with_defaults(host));
                self.claims.insert(address, sender.mac_for(address));
            }
            _ => {}
        }

        let mut excused = Vec::new();
        if has_healed || heals(self.agent) {
            if matches!(step, Step::Agent(_)) {
                self.forget_pauses();
            }
            for sent in frames {
                let address = sent.address;
                let is_next_hop = address.is_gateway() || self.routed_peers.contains(&address);
                let neighbour = self.neighbours.entry((address, sent.ip)).or_default();
                neighbour.claimant = self.claims.get(&address).copied();
                let limit = neighbour.follow(sent, is_next_hop, &mut self.losses);
                excused.extend(limit.map(|limit| (address, limit)));
            }
        }

        match *step {
            Step::Agent(
                AgentStep::Kill | AgentStep::Stop | AgentStep::SteerOff | AgentStep::Cleanup,
            ) => {
                self.neighbours.clear();
            }
            Step::Send(
                address,
                host,
                FrameKind::Announcement | FrameKind::RequestForNode | FrameKind::UnicastRequest,
            ) if self.agent == Agent::Running && hosts.owner(address, host).is_some() => {
                self.forget_replaced_macs(address);
            }
            _ => {}
        }
        excused
    }

    /// An agent that resumes has missed replies, and may start its pauses again.
    fn forget_pauses(&mut self) {
        let neighbours = self.neighbours.values_mut();
        for path in neighbours.flat_map(|neighbour| neighbour.paths.values_mut()) {
            *path = Path {
                replaced: path.replaced,
                check: path.check,
                silence: path
                    .silence
                    .map(|silence| Silence::new(silence.last_packet, silence.is_total)),
                ..Path::default()
            };
        }
    }

    fn forget_replaced_macs(&mut self, address: Address) {
        let neighbours = self.neighbours.iter_mut();
        for (_, neighbour) in neighbours.filter(|((other, _), _)| *other == address) {
            neighbour.last_resolution = None;
            for path in neighbour.paths.values_mut() {
                path.replaced = None;
            }
        }
    }
}

/// Spaces frames. The jitter lets one frame come early, but does not raise the rate.
#[derive(Debug, Clone, Copy, Default)]
struct Timer {
    last: Option<Duration>,
}

impl Timer {
    /// Counts a frame at `at`, unless it comes before `pause` has passed.
    fn admits(&mut self, at: Duration, pause: Duration) -> bool {
        let due = self.last.map_or(Duration::ZERO, |last| last + pause);
        let is_due = at + JITTER >= due;
        if is_due {
            self.last = Some(due.max(at.saturating_sub(JITTER)));
        }
        is_due
    }
}

/// What has happened for one IP.
#[derive(Debug, Default)]
struct Neighbour {
    paths: BTreeMap<Mac, Path>,
    /// Whether any MAC has ever answered a packet.
    has_answered: bool,
    claimant: Option<Mac>,
    /// The last broadcast that got a reply, and the MACs that replied.
    last_resolution: Option<(Duration, Vec<Mac>)>,
    /// The broadcasts that look for a replaced MAC's host.
    search: Timer,
}

impl Neighbour {
    /// Follows a frame, and returns the limit that allows it if it is a probe.
    fn follow(
        &mut self,
        sent: &Sent,
        is_next_hop: bool,
        losses: &mut BTreeMap<Mac, Duration>,
    ) -> Option<Limit> {
        let Sent { at, to, .. } = *sent;
        let (replied, proven) = match &sent.content {
            Content::Packet { answered_by } => {
                self.has_answered |= answered_by.is_some();
                let path = self.paths.entry(to).or_default();
                path.follow_packet(at, to, *answered_by);
                return None;
            }
            Content::Request { replied, proven } => (replied, proven),
        };
        let limit = if sent.is_from_host {
            None
        } else if sent.is_broadcast() {
            self.excuse_broadcast(at)
                .or_else(|| self.excuse_check_after_loss(at, losses))
        } else {
            self.excuse_unicast(at, to, is_next_hop)
        };
        if sent.is_broadcast() && !replied.is_empty() {
            self.last_resolution = Some((at, replied.clone()));
            for (mac, path) in &self.paths {
                if path.check.is_some_and(|check| check.is_open(at)) && !replied.contains(mac) {
                    losses.insert(*mac, at);
                }
            }
        }
        for mac in proven {
            let path = self.paths.entry(*mac).or_default();
            path.proven_at = [Some(at), path.proven_at[0]];
            path.replaced = None;
            path.check = None;
        }
        limit
    }

    fn excuse_broadcast(&mut self, at: Duration) -> Option<Limit> {
        let mut checks = self
            .paths
            .values_mut()
            .filter_map(|path| path.check.as_mut());
        if let Some(check) = checks.find(|check| check.is_open(at) && check.broadcasts_left > 0) {
            check.broadcasts_left -= 1;
            return Some(check.limit);
        }
        let mut paths = self.paths.iter();
        let is_searching =
            paths.any(|(mac, path)| path.replaced.is_some() && self.has_silent_successor(*mac));
        if is_searching && self.search.admits(at, RETRY_PAUSE) {
            Some(Limit::ReplacedMacProbes)
        } else {
            None
        }
    }

    /// A check sends no unicast probe if its MAC used to answer, and has just lost another address.
    fn excuse_check_after_loss(
        &mut self,
        at: Duration,
        losses: &BTreeMap<Mac, Duration>,
    ) -> Option<Limit> {
        for (mac, path) in &mut self.paths {
            let has_just_lost = losses
                .get(mac)
                .is_some_and(|loss| at < *loss + LOSS_TIME + JITTER);
            if has_just_lost && path.has_answered && path.admits_check(at, self.has_answered) {
                path.start_check(Check {
                    limit: Limit::HealingProbes,
                    started: at,
                    unicasts_left: 0,
                    broadcasts_left: BROADCASTS_PER_CHECK - 1,
                });
                return Some(Limit::HealingProbes);
            }
        }
        None
    }

    fn excuse_unicast(&mut self, at: Duration, mac: Mac, is_next_hop: bool) -> Option<Limit> {
        let is_urgent = self.has_silent_successor(mac);
        let may_be_better = self.may_be_better(at, mac);
        let path = self.paths.entry(mac).or_default();
        if let Some((since, macs)) = &self.last_resolution
            && macs.iter().any(|other| *other != mac)
            && path.proven_at[0].is_none_or(|proven_at| proven_at <= *since)
        {
            path.replaced.get_or_insert(Replaced {
                since: *since,
                timer: Timer::default(),
            });
        }

        if let Some(check) = &mut path.check
            && check.is_open(at)
            && check.unicasts_left > 0
        {
            check.unicasts_left -= 1;
            return Some(check.limit);
        }
        let (limit, unicasts) = if path.admits_retry(at) {
            (Limit::HealingProbes, 1)
        } else if path.has_missed_replacement() && path.admits_check(at, self.has_answered) {
            (Limit::HealingProbes, UNICASTS_PER_CHECK)
        } else if path.admits_probe_of_replaced(at, is_urgent) {
            return Some(Limit::ReplacedMacProbes);
        } else if is_next_hop && path.admits_routine_probe(at) {
            (Limit::NextHopProbes, UNICASTS_PER_CHECK)
        } else if path.admits_check(at, self.has_answered)
            || (may_be_better && path.as_better_mac.admits(at, MIN_PAUSE))
        {
            (Limit::HealingProbes, UNICASTS_PER_CHECK)
        } else {
            return None;
        };
        path.start_check(Check {
            limit,
            started: at,
            unicasts_left: unicasts - 1,
            broadcasts_left: BROADCASTS_PER_CHECK,
        });
        Some(limit)
    }

    /// Whether the check of another, silent MAC may ask `mac` instead. Then `mac` must have answered
    /// traffic, replied to a request or claimed the address.
    fn may_be_better(&self, at: Duration, mac: Mac) -> bool {
        let has_shown_itself = |path: &Path| path.has_answered || path.proven_at[0].is_some();
        let mut others = self.paths.iter().filter(|(other, _)| **other != mac);
        (self.claimant == Some(mac) || self.paths.get(&mac).is_some_and(has_shown_itself))
            && others.any(|(_, path)| path.is_silent(at))
    }

    /// Whether the latest packet went to another MAC than `replaced`, which did not answer it.
    fn has_silent_successor(&self, replaced: Mac) -> bool {
        let latest = self.paths.iter().max_by_key(|(_, path)| path.last_packet);
        latest.is_some_and(|(mac, path)| {
            let is_silent = |silence: Silence| Some(silence.last_packet) == path.last_packet;
            *mac != replaced && path.silence.is_some_and(is_silent)
        })
    }
}

/// What has happened for one MAC of an IP.
#[derive(Debug, Default)]
struct Path {
    last_packet: Option<Duration>,
    /// Whether a packet to this MAC has ever had an answer from it.
    has_answered: bool,
    /// The latest run of packets that this MAC has not answered.
    silence: Option<Silence>,
    /// The last two replies, the latest first.
    proven_at: [Option<Duration>; 2],
    /// When the last check began.
    checked_at: Option<Duration>,
    /// That check, while the MAC has not replied.
    check: Option<Check>,
    replaced: Option<Replaced>,
    routine: Timer,
    retries: Timer,
    /// The probes that this MAC gets in place of a silent one.
    as_better_mac: Timer,
}

#[derive(Debug, Clone, Copy)]
struct Silence {
    last_packet: Duration,
    /// Whether no other MAC answered that packet either.
    is_total: bool,
    /// The pause before the next check. It is zero before the first.
    pause: Duration,
    timer: Timer,
}

impl Silence {
    fn new(last_packet: Duration, is_total: bool) -> Self {
        Self {
            last_packet,
            is_total,
            pause: Duration::ZERO,
            timer: Timer::default(),
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Check {
    limit: Limit,
    started: Duration,
    unicasts_left: u8,
    broadcasts_left: u8,
}

impl Check {
    fn is_open(self, at: Duration) -> bool {
        at < self.started + CHECK_TIME
    }
}

#[derive(Debug, Clone, Copy)]
struct Replaced {
    since: Duration,
    timer: Timer,
}

impl Path {
    fn follow_packet(&mut self, at: Duration, mac: Mac, answered_by: Option<Mac>) {
        let previous_packet = self.last_packet.replace(at);
        if answered_by == Some(mac) {
            self.has_answered = true;
            return;
        }
        let is_total = answered_by.is_none();
        // The pauses start again if the path gets worse.
        let lasting = self.silence.filter(|silence| {
            Some(silence.last_packet) == previous_packet && (silence.is_total || !is_total)
        });
        self.silence = Some(Silence {
            last_packet: at,
            is_total,
            ..lasting.unwrap_or(Silence::new(at, is_total))
        });
    }

    fn start_check(&mut self, check: Check) {
        self.checked_at = Some(check.started);
        self.retries.last = Some(check.started.saturating_sub(JITTER));
        self.check = Some(check);
    }

    /// Whether a router has kept this MAC after another one replied, as when OVN's meter drops the reply.
    fn has_missed_replacement(&self) -> bool {
        self.replaced
            .is_some_and(|replaced| self.last_packet > Some(replaced.since + JITTER))
    }

    /// Whether the MAC has just left a packet unanswered.
    fn is_silent(&self, at: Duration) -> bool {
        self.silence
            .is_some_and(|silence| at < silence.last_packet + REACTION_TIME)
    }

    /// Whether packets that the MAC did not answer give a reason for another check.
    fn is_suspect(&self, at: Duration) -> bool {
        self.silence.is_some_and(|silence| {
            let is_unchecked = self
                .checked_at
                .is_none_or(|checked_at| checked_at < silence.last_packet);
            let lasts = Some(silence.last_packet) == self.last_packet;
            self.is_silent(at) || (lasts && is_unchecked)
        })
    }

    /// A dead MAC is retried while pods keep sending to it.
    fn admits_retry(&mut self, at: Duration) -> bool {
        self.check.is_some_and(|check| check.is_open(at))
            && self.is_suspect(at)
            && self.retries.admits(at, RETRY_PAUSE)
    }

    /// A replaced MAC gets single probes, at pauses of a quarter of the time since. If it used to
    /// answer the traffic, it gets them only while its successor does not.
    fn admits_probe_of_replaced(&mut self, at: Duration, is_urgent: bool) -> bool {
        if self.has_answered && !is_urgent {
            return false;
        }
        self.replaced
            .as_mut()
            .is_some_and(|Replaced { since, timer }| {
                let age = timer
                    .last
                    .unwrap_or_default()
                    .saturating_sub(*since + REACTION_TIME);
                let pause = if is_urgent {
                    MIN_PAUSE
                } else {
                    (age / 4).clamp(MIN_PAUSE, MAX_PAUSE)
                };
                at < *since + REPLACED_TIME && timer.admits(at, pause)
            })
    }

    /// A next hop is checked if it has not replied for a period, unless the routers have left it.
    fn admits_routine_probe(&mut self, at: Duration) -> bool {
        let is_left = self.replaced.is_some_and(|replaced| {
            let end = replaced.since + REACTION_TIME;
            at > end && self.last_packet.is_none_or(|last_packet| last_packet < end)
        });
        // A probe may cross a reply to another request.
        let mut replies = self.proven_at.into_iter().flatten();
        let has_replied =
            replies.any(|reply| reply + JITTER < at && at + JITTER < reply + NEXT_HOP_PERIOD);
        !is_left && !has_replied && self.routine.admits(at, NEXT_HOP_PERIOD)
    }

    /// A path that its own MAC does not answer is checked at pauses that double. They start at the
    /// longest if no MAC has ever answered.
    fn admits_check(&mut self, at: Duration, has_answered: bool) -> bool {
        // After a gap in the traffic, a dead MAC gets a whole check again.
        let is_dead = self.check.is_some_and(|check| !check.is_open(at));
        let is_suspect = self.is_suspect(at);
        let Some(silence) = self.silence.as_mut().filter(|_| is_suspect) else {
            return false;
        };
        let is_due = silence.timer.admits(at, silence.pause);
        if is_due && has_answered {
            silence.pause = (2 * silence.pause).clamp(MIN_PAUSE, MAX_PAUSE);
        } else if is_due {
            silence.pause = MAX_PAUSE;
        }
        is_due || is_dead
    }
}

#[cfg(test)]
mod tests;
