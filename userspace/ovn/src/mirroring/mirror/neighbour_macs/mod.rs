//! Determines each neighbour's current MAC and when it may be written to the routers' rows.
//!
//! The source's row is not reliable enough for this. OVN's meter can drop announcements, and the
//! source ignores them unless it already has a row. The source also learns from frames that
//! followers would never see without steering.
//!
//! Such frames are called *stray*, and only take effect if the old MAC no longer answers a probe.
//! Until then the followers are *pinned* to the old MAC. If it does answer, the new MAC is
//! *rejected*.
//!
//! Normally, the followers use the MAC in the source's row (`Following`). An announcement or a
//! reply sets a new MAC at once (`Claimed`), whereas a stray frame starts a probe (`Probing`).
//! After the probe, all routers use the new MAC (`Moved`), all keep the old one (`Kept`), or only
//! the source uses the new one (`Split`). The `states` module lists the transitions.

mod flaps;
mod states;

use std::{collections::BTreeMap, net::IpAddr};

pub use flaps::{FlappingNeighbour, NextHopMoved};
pub(crate) use states::{MacEvent, Stray};

use self::{
    flaps::FlapTracker,
    states::{LATE_WRITE_MS, REPLY_WINDOW_MS, State},
};
use crate::{base::time::Millis, ids::Mac, mirroring::writer::TimerQueue};

/// How long a busy ovn-controller may take to write a rejected MAC to the source's row.
const REJECTED_MAC_WRITE_MS: u64 = 30_000;
/// Probe interval while the followers and the source use different MACs.
const SPLIT_PROBE_INTERVAL_MS: u64 = 150_000;
/// How often a probe is requested again while its result is outstanding.
const PROBE_RETRY_MS: u64 = 1_000;
/// Maximum number of addresses pinned to their old MAC. Beyond this, stray frames take effect
/// immediately.
const MAX_PINNED: usize = 4_096;

/// MAC state for all neighbours on one bridge.
#[derive(Clone, Debug, Default)]
pub(super) struct NeighbourMacs {
    /// Each neighbour's state and when it was entered. `Following` is not stored.
    states: BTreeMap<IpAddr, (State, Millis)>,
    /// The MAC that followers use for addresses where the source's row may hold a rejected MAC.
    pub(super) pinned_macs: BTreeMap<IpAddr, Mac>,
    /// When each neighbour is next due to be probed.
    pub(super) timers: TimerQueue<IpAddr>,
    /// When a follower last resolved a known neighbour on demand.
    requested_at: BTreeMap<IpAddr, Millis>,
    pub(super) flaps: FlapTracker,
}

impl NeighbourMacs {
    fn state(&self, ip: IpAddr) -> State {
        self.states
            .get(&ip)
            .map_or(State::Following, |(state, _)| *state)
    }

    /// Applies an event to a neighbour whose rows currently hold `row_mac`. Returns whether its
    /// state changed.
    pub(super) fn apply(
        &mut self,
        ip: IpAddr,
        event: MacEvent,
        row_mac: Option<Mac>,
        now: Millis,
    ) -> bool {
        let (state, entered_at) = self
            .states
            .get(&ip)
            .copied()
            .unwrap_or((State::Following, now));

        let event = self.reclassify(ip, event, now);
        let Some(current_mac) = state.follower_mac().or(row_mac) else {
            return false;
        };
        let Some(next) = state.next(event, current_mac, now.since(entered_at)) else {
            return false;
        };
        self.change_state(ip, state, next, now);
        true
    }

    /// Treats a reply as stray if the node would not have sent the request without the agent, for
    /// example because the follower would already have had a row.
    ///
    /// If no more MACs can be pinned, treats a stray frame as a claim, which needs no probe.
    fn reclassify(&self, ip: IpAddr, event: MacEvent, now: Millis) -> MacEvent {
        let is_requested = self
            .requested_at
            .get(&ip)
            .is_some_and(|at| now.since(*at) < REPLY_WINDOW_MS);
        let can_pin = self.pinned_macs.len() < MAX_PINNED || self.pinned_macs.contains_key(&ip);
        match event {
            MacEvent::Reply(mac) if is_requested && can_pin => MacEvent::Stray(mac, Stray::Reply),
            MacEvent::Stray(mac, _) if !can_pin => MacEvent::Claim(mac),
            event => event,
        }
    }

    /// Moves a neighbour from `state` to `next`, and updates its probe timer and pinned MAC.
    fn change_state(&mut self, ip: IpAddr, state: State, next: State, now: Millis) {
        match (state, next) {
            (State::Probing { .. }, State::Probing { .. }) => {}
            (_, State::Probing { .. }) => self.timers.schedule(ip, now),
            (_, State::Split { .. }) => {
                self.timers.cancel(ip);
                self.timers.schedule(ip, now.after(SPLIT_PROBE_INTERVAL_MS));
            }
            _ => self.timers.cancel(ip),
        }
        match next {
            State::Probing { old, .. }
            | State::Kept { kept: old, .. }
            | State::Split { old, .. } => self.pinned_macs.insert(ip, old),
            State::Following | State::Claimed { .. } | State::Moved { .. } => {
                self.pinned_macs.remove(&ip)
            }
        };
        match next {
            State::Following => self.states.remove(&ip),
            _ => self.states.insert(ip, (next, now)),
        };
    }

    /// The MAC to probe for a neighbour, if any. Sets the timer for requesting that probe again.
    pub(super) fn request_probe(&mut self, ip: IpAddr, now: Millis) -> Option<Mac> {
        let mac = self.probed_mac(ip)?;
        self.timers.cancel(ip);
        self.timers.schedule(ip, now.after(PROBE_RETRY_MS));
        Some(mac)
    }

    /// Records a request that would not have been sent without the agent.
    pub(super) fn expect_replies(&mut self, ip: IpAddr, now: Millis) {
        self.requested_at.insert(ip, now);
    }

    /// Clears the recorded request, so that later replies update the rows immediately.
    pub(super) fn forget_request(&mut self, ip: IpAddr) {
        self.requested_at.remove(&ip);
    }

    /// Returns the MAC that followers should use, or `None` to follow the source's row.
    pub(super) fn follower_mac(&self, ip: IpAddr) -> Option<Mac> {
        self.state(ip).follower_mac()
    }

    /// The MAC to write into the source's row, if any.
    pub(super) fn source_mac(&self, ip: IpAddr) -> Option<Mac> {
        self.state(ip).source_mac()
    }

    /// Returns the time at which the neighbour's MAC was decided.
    pub(super) fn mac_chosen_at(&self, ip: IpAddr) -> Option<Millis> {
        let (state, entered_at) = self.states.get(&ip)?;
        // `source_mac` is `None` while a probe is pending, in which case nothing is decided yet.
        let is_decided = state.source_mac().is_some();
        if is_decided { Some(*entered_at) } else { None }
    }

    /// Returns the MAC currently being probed.
    pub(super) fn probed_mac(&self, ip: IpAddr) -> Option<Mac> {
        match self.state(ip) {
            State::Probing { old, .. } => Some(old),
            _ => None,
        }
    }

    /// Whether the source and the followers may have different MACs on purpose.
    pub(super) fn is_disputed(&self, ip: IpAddr) -> bool {
        matches!(self.state(ip), State::Probing { .. } | State::Split { .. })
    }

    /// Returns whether `mac` is being withheld from any router.
    pub(super) fn rejects(&self, ip: IpAddr, mac: Mac) -> bool {
        self.is_disputed(ip)
            || matches!(self.state(ip), State::Kept { rejected, .. } if rejected == mac)
    }

    /// Returns when rows may change to `mac`, if a probe or flapping is delaying that.
    pub(super) fn delayed_until(&self, ip: IpAddr, mac: Mac, now: Millis) -> Option<Millis> {
        match self.state(ip) {
            State::Probing { .. } => Some(now.after(PROBE_RETRY_MS)),
            _ => self.flaps.delayed_until(ip, mac, now),
        }
    }

    /// Returns the neighbours in any state other than `Following`, and when they entered it.
    pub(super) fn tracked_neighbours(&self) -> impl Iterator<Item = (IpAddr, Millis)> {
        self.states
            .iter()
            .map(|(ip, (_, entered_at))| (*ip, *entered_at))
    }

    /// Resets neighbours to `Following` once all their rows are up to date and ovn-controller has
    /// had time to finish any delayed writes.
    pub(super) fn purge(&mut self, all_rows_have: impl Fn(IpAddr, Mac) -> bool, now: Millis) {
        self.states.retain(|ip, (state, entered_at)| {
            let (mac, lifetime_ms) = match *state {
                State::Following | State::Probing { .. } => return true,
                State::Claimed { mac, .. } => (mac, LATE_WRITE_MS),
                State::Moved { new, .. } => (new, REPLY_WINDOW_MS),
                State::Kept { kept: old, .. } | State::Split { old, .. } => {
                    (old, REJECTED_MAC_WRITE_MS)
                }
            };
            now.since(*entered_at) < lifetime_ms || !all_rows_have(*ip, mac)
        });
        self.pinned_macs
            .retain(|ip, _| self.states.contains_key(ip));
        self.requested_at
            .retain(|_, at| now.since(*at) < REPLY_WINDOW_MS);
        self.flaps.purge(now);
    }
}
