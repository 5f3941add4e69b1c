//! Schedules the probes for one IP family, handling retransmission, priorities and rate limiting.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use super::SendResult;
use crate::{base::time::Millis, ids::Mac};

/// Minimum interval between frames. Switches with ARP inspection disable a port at 15 frames per
/// second, and the node's own frames count towards that.
pub(super) const FRAME_GAP_MS: u64 = 100;
/// Number of unicast probes sent to a MAC (RFC 4861, 10).
pub(super) const MAX_UNICAST_SOLICIT: u8 = 3;
/// How long to pause after ovs-vswitchd fails to send a frame.
const FAILURE_PAUSE_MS: u64 = 1_000;
/// Each lower-priority class gets a turn at least this often, unless next hops use up the whole rate.
const MAX_CLASS_WAIT_MS: u64 = 500;
/// A MAC with more pending addresses than this is served last in its class, since it may be a proxy
/// that a tenant is scanning.
const MAX_ADDRESSES_PER_MAC: usize = 16;
/// Table size at which `ForMirror` probes are rejected. The mirror retries them, and all other
/// callers enforce their own limits.
const MAX_PROBES: usize = 4_096;

/// The address being probed and the probe's destination MAC.
pub(super) type Target = (IpAddr, Mac);

/// The reason for a probe. `NextHop` and `Interrupted` have priority, and the rest take turns (see
/// [`MAX_CLASS_WAIT_MS`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// A next hop has become silent.
    NextHop,
    /// Two-way traffic has stopped.
    Interrupted,
    /// Another MAC has claimed the address of a node with static bindings.
    ForStaticBindings,
    /// A frame advertised a different MAC, and the mirror wants to verify the old one.
    ForMirror,
    /// The neighbour has sent little or no return traffic, or an earlier probe has failed.
    Routine,
}

/// Orders probes within a class. Earlier variants are served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// Probing has been in progress since the given time.
    Started(Millis),
    /// Traffic was steady. Served newest first, to avoid queueing behind a scan.
    SteadyTraffic(Reverse<Millis>),
    /// Traffic had only a few answers. Served newest first.
    FewAnswers(Reverse<Millis>),
    /// The first probe for traffic that has had no answers. Served newest first.
    FirstAttempt(Reverse<Millis>),
    /// A repeated probe, or one for the mirror or the static bindings. Served oldest first.
    OldestFirst(Millis),
}

impl Rank {
    const fn is_started(self) -> bool {
        matches!(self, Self::Started(_))
    }
}

/// Parameters for probing one [`Target`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) class: Class,
    pub(super) rank: Rank,
    /// How many frames to send before giving up.
    pub(super) frames: u8,
    /// How long to wait for a reply to each frame (RetransTimer in RFC 4861).
    pub(super) retransmit_ms: u64,
}

#[derive(Debug)]
struct Entry {
    probe: Probe,
    frames_sent: u8,
    /// When the last frame times out.
    timeout_at: Millis,
}

#[derive(Debug, Default)]
pub(super) struct Prober {
    table: BTreeMap<Target, Entry>,
    /// The frame that ovs-vswitchd has not confirmed yet.
    unconfirmed: Option<Target>,
    next_frame_at: Millis,
    /// Earliest time at which the next [`Class::Routine`] probe may start.
    next_routine_at: Millis,
    /// Routine probes alternate between newest and oldest, so that an ongoing scan cannot starve
    /// older probes.
    oldest_first: bool,
    last_frame_by_class: BTreeMap<Class, Millis>,
}

impl Prober {
    /// Adds a probe, merging it with any existing probe for the same target.
    pub(super) fn start(&mut self, target: Target, probe: Probe) {
        if let Some(entry) = self.table.get_mut(&target) {
            // Keep the more demanding value of each. Lower classes and ranks are more urgent.
            entry.probe = Probe {
                class: entry.probe.class.min(probe.class),
                rank: entry.probe.rank.min(probe.rank),
                frames: entry.probe.frames.max(probe.frames),
                retransmit_ms: entry.probe.retransmit_ms.min(probe.retransmit_ms),
            };
        } else if probe.class != Class::ForMirror || self.table.len() < MAX_PROBES {
            self.table.insert(
                target,
                Entry {
                    probe,
                    frames_sent: 0,
                    timeout_at: Millis::default(),
                },
            );
        }
    }

    pub(super) fn stop(&mut self, target: Target) {
        self.table.remove(&target);
    }

    pub(super) fn has_sent(&self, target: Target) -> bool {
        self.table
            .get(&target)
            .is_some_and(|entry| entry.frames_sent > 0)
    }

    /// Returns the probes that are waiting for a reply.
    pub(super) fn running(&self) -> impl Iterator<Item = Target> {
        self.table
            .iter()
            .filter(|(_, entry)| entry.frames_sent > 0)
            .map(|(target, _)| *target)
    }

    /// Removes and returns the probes whose last frame has timed out.
    pub(super) fn take_timeouts(&mut self, now: Millis) -> Vec<Target> {
        self.table
            .extract_if(.., |_, entry| {
                entry.frames_sent >= entry.probe.frames && entry.timeout_at <= now
            })
            .map(|(target, _)| target)
            .collect()
    }

    /// Returns the target of the next frame, if one may be sent now. Probes that are no longer
    /// needed are dropped along the way.
    pub(super) fn take_frame(
        &mut self,
        routine_gap_ms: u64,
        mut is_needed: impl FnMut(Target) -> bool,
        now: Millis,
    ) -> Option<Target> {
        for target in self.ready_by_priority(now) {
            if !is_needed(target) {
                self.stop(target);
                continue;
            }
            let entry = self.table.get_mut(&target)?;
            entry.frames_sent += 1;
            if !entry.probe.rank.is_started() {
                entry.probe.rank = Rank::Started(now);
                if entry.probe.class == Class::Routine {
                    self.next_routine_at = now.after(routine_gap_ms);
                    self.oldest_first = !self.oldest_first;
                }
            }
            self.last_frame_by_class.insert(entry.probe.class, now);
            self.unconfirmed = Some(target);
            return Some(target);
        }
        None
    }

    /// Returns when `class` should be served next. The class with the earliest deadline goes first,
    /// and `None` sorts before any time.
    fn class_deadline(&self, class: Class, now: Millis) -> Option<Millis> {
        match class {
            Class::NextHop => None,
            Class::Interrupted => Some(now),
            Class::ForStaticBindings | Class::ForMirror | Class::Routine => {
                let last_frame_at = self.last_frame_by_class.get(&class).copied();
                Some(last_frame_at.unwrap_or_default().after(MAX_CLASS_WAIT_MS))
            }
        }
    }

    /// Returns the targets whose next frame is due, most urgent first.
    fn ready_by_priority(&self, now: Millis) -> Vec<Target> {
        let mut ready: Vec<_> = self
            .table
            .iter()
            .filter(|(_, entry)| self.deadline(entry) <= now)
            .collect();
        let mut addresses_per_mac = BTreeMap::<Mac, usize>::new();
        for ((_, mac), _) in &ready {
            *addresses_per_mac.entry(*mac).or_default() += 1;
        }

        ready.sort_by_cached_key(|((_, mac), entry)| {
            let Probe { class, rank, .. } = entry.probe;
            let class_deadline = self.class_deadline(class, now);
            // On an oldest-first turn, sort first attempts like retries.
            let rank = match rank {
                Rank::FirstAttempt(Reverse(at)) if self.oldest_first => Rank::OldestFirst(at),
                rank => rank,
            };
            let is_served_last = !rank.is_started()
                && addresses_per_mac
                    .get(mac)
                    .is_some_and(|count| *count > MAX_ADDRESSES_PER_MAC);
            (class_deadline, class, is_served_last, rank)
        });
        ready.into_iter().map(|(target, _)| *target).collect()
    }

    /// Starts the timers for the last frame once ovs-vswitchd reports success or failure. Waiting
    /// until then prevents an ovs-vswitchd stall from causing timeouts or a burst of frames.
    pub(super) fn on_send_result(&mut self, result: SendResult, now: Millis) {
        let Some(target) = self.unconfirmed.take() else {
            return;
        };
        let pause_ms = if result == SendResult::Sent {
            FRAME_GAP_MS
        } else {
            FAILURE_PAUSE_MS
        };
        self.next_frame_at = now.after(pause_ms);
        if let Some(entry) = self.table.get_mut(&target) {
            entry.timeout_at = now.after(entry.probe.retransmit_ms);
            if result == SendResult::Failed {
                entry.frames_sent = 0;
            }
        }
    }

    /// When a probe can send its next frame, or times out.
    fn deadline(&self, entry: &Entry) -> Millis {
        if entry.frames_sent >= entry.probe.frames {
            entry.timeout_at
        } else if entry.probe.rank.is_started() {
            self.next_frame_at.max(entry.timeout_at)
        } else if entry.probe.class == Class::Routine {
            self.next_frame_at.max(self.next_routine_at)
        } else {
            self.next_frame_at
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.table.values().map(|entry| self.deadline(entry)).min()
    }
}
