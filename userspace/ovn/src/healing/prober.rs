//! The table of probes of one IP family: retransmission, priority and the rate limit.

use std::{cmp::Reverse, collections::BTreeMap, net::IpAddr};

use crate::{base::time::Millis, ids::Mac};

/// The least time between two frames, ms. Switches with ARP inspection shut a port at 15 frames a second, and the node
/// has frames of its own.
pub(super) const FRAME_GAP_MS: u64 = 100;
/// How many probes a MAC gets (RFC 4861, 10).
pub(super) const MAX_UNICAST_SOLICIT: u8 = 3;
/// The pause after ovs-vswitchd has failed to send a frame, ms.
const FAILURE_PAUSE_MS: u64 = 1_000;
/// A later class gets a frame at least this often, unless next hops need them all, ms.
const MAX_CLASS_WAIT_MS: u64 = 500;
/// With more waiting addresses than this, a MAC goes last in its class: it may be a proxy that a tenant scans.
const MAX_ADDRESSES_PER_MAC: usize = 16;
/// The size of the table beyond which the mirror's probes are refused. The mirror repeats its requests, and all other
/// users have bounds of their own.
const MAX_PROBES: usize = 4_096;

/// The address that a probe is about, and the MAC that it goes to.
pub(super) type Target = (IpAddr, Mac);

/// Why a probe is sent. The first two classes go first, and the others take turns: see [`MAX_CLASS_WAIT_MS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// A next hop has become silent.
    NextHop,
    /// Two-way traffic has stopped.
    Interrupted,
    /// Another MAC has claimed the address of a node with static bindings.
    NodeClaim,
    /// A stray frame has named another MAC.
    StrayFrame,
    /// Traffic has had few answers or none, or an earlier probe has failed.
    Routine,
}

/// A probe's place in its class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Turn {
    /// Frames have been sent for this address, from this time on.
    Started(Millis),
    /// The latest goes first, so that it does not wait for the backlog of a scan.
    Steady(Reverse<Millis>),
    /// The path has had few answers. The latest probe goes first.
    Answered(Reverse<Millis>),
    /// The first probe of a path without answers. The latest goes first.
    First(Reverse<Millis>),
    /// The earliest goes first.
    Repeated(Millis),
}

/// The frames for one [`Target`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) class: Class,
    pub(super) turn: Turn,
    pub(super) frames: u8,
    /// The time that each frame has for its reply (RFC 4861's RetransTimer), ms.
    pub(super) retrans_ms: u64,
}

#[derive(Debug)]
struct Entry {
    probe: Probe,
    sent: u8,
    /// When the last frame times out.
    due: Millis,
}

#[derive(Debug, Default)]
pub(super) struct Prober {
    table: BTreeMap<Target, Entry>,
    /// The frame that ovs-vswitchd has not confirmed yet.
    unconfirmed: Option<Target>,
    next_frame: Millis,
    /// The earliest start of a probe of [`Class::Routine`].
    next_routine: Millis,
    /// Every other routine probe is the earliest, so that a scan which keeps adding addresses starves no probe.
    takes_earliest: bool,
    last_frame_by_class: BTreeMap<Class, Millis>,
}

impl Prober {
    /// Adds a probe. Two users of one target share its frames.
    pub(super) fn start(&mut self, target: Target, probe: Probe) {
        if let Some(entry) = self.table.get_mut(&target) {
            entry.probe = Probe {
                class: entry.probe.class.min(probe.class),
                turn: entry.probe.turn.min(probe.turn),
                frames: entry.probe.frames.max(probe.frames),
                retrans_ms: entry.probe.retrans_ms.min(probe.retrans_ms),
            };
        } else if probe.class != Class::StrayFrame || self.table.len() < MAX_PROBES {
            let due = Millis::default();
            self.table.insert(
                target,
                Entry {
                    probe,
                    sent: 0,
                    due,
                },
            );
        }
    }

    pub(super) fn stop(&mut self, target: Target) {
        self.table.remove(&target);
    }

    pub(super) fn has_sent(&self, target: Target) -> bool {
        self.table.get(&target).is_some_and(|entry| entry.sent > 0)
    }

    /// The probes that wait for a reply.
    pub(super) fn running(&self) -> impl Iterator<Item = Target> {
        self.table
            .iter()
            .filter(|(_, entry)| entry.sent > 0)
            .map(|(target, _)| *target)
    }

    /// Removes and returns the probes whose last frame has timed out.
    pub(super) fn take_timeouts(&mut self, now: Millis) -> Vec<Target> {
        self.table
            .extract_if(.., |_, entry| {
                entry.sent >= entry.probe.frames && entry.due <= now
            })
            .map(|(target, _)| target)
            .collect()
    }

    /// The target of the next frame, if one may be sent. Removes the probes before it that are no longer needed.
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
            entry.sent += 1;
            if !matches!(entry.probe.turn, Turn::Started(_)) {
                entry.probe.turn = Turn::Started(now);
                if entry.probe.class == Class::Routine {
                    self.next_routine = now.after(routine_gap_ms);
                    self.takes_earliest = !self.takes_earliest;
                }
            }
            self.last_frame_by_class.insert(entry.probe.class, now);
            self.unconfirmed = Some(target);
            return Some(target);
        }
        None
    }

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
            let Probe { class, turn, .. } = entry.probe;
            let rank = match class {
                Class::NextHop => None,
                Class::Interrupted => Some(now),
                _ => {
                    let last_frame = self
                        .last_frame_by_class
                        .get(&class)
                        .copied()
                        .unwrap_or_default();
                    Some(last_frame.after(MAX_CLASS_WAIT_MS))
                }
            };
            let turn = match turn {
                Turn::First(Reverse(at)) if self.takes_earliest => Turn::Repeated(at),
                turn => turn,
            };
            let is_crowded = !matches!(turn, Turn::Started(_))
                && addresses_per_mac.get(mac) > Some(&MAX_ADDRESSES_PER_MAC);
            (rank, class, is_crowded, turn)
        });
        ready.into_iter().map(|(target, _)| *target).collect()
    }

    /// Starts the timers of the last frame, now that ovs-vswitchd has sent it or has failed to. So a stall of
    /// ovs-vswitchd causes neither a timeout nor a burst.
    pub(super) fn confirm(&mut self, is_sent: bool, now: Millis) {
        let Some(target) = self.unconfirmed.take() else {
            return;
        };
        self.next_frame = now.after(if is_sent {
            FRAME_GAP_MS
        } else {
            FAILURE_PAUSE_MS
        });
        if let Some(entry) = self.table.get_mut(&target) {
            entry.due = now.after(entry.probe.retrans_ms);
            if !is_sent {
                entry.sent = 0;
            }
        }
    }

    /// When a probe can send its next frame, or times out.
    fn deadline(&self, entry: &Entry) -> Millis {
        match (entry.probe.class, entry.probe.turn) {
            _ if entry.sent >= entry.probe.frames => entry.due,
            (_, Turn::Started(_)) => self.next_frame.max(entry.due),
            (Class::Routine, _) => self.next_frame.max(self.next_routine),
            _ => self.next_frame,
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.table.values().map(|entry| self.deadline(entry)).min()
    }
}
