//! The states of an address in the neighbour table.

use neighsteer_common::ids::Mac;

use super::{
    inputs::{Stray, Trigger},
    outputs::{Decision, REPLY_WINDOW_MS},
};
use crate::base::time::Millis;

/// How long OVN may take to write an earlier frame's MAC to the source's row.
pub(super) const LATE_WRITE_MS: u64 = 1_000;
/// How long a busy ovn-controller may take to write a rejected MAC to the source's row.
const REJECTED_MAC_WRITE_MS: u64 = 30_000;
/// Probe interval while the followers and the source use different MACs.
const SPLIT_PROBE_INTERVAL_MS: u64 = 150_000;
/// How long to wait for the old MAC after another MAC has replied to a request to all hosts.
const OLD_MAC_GRACE_MS: u64 = 50;
/// How often a timer fires again while its state has not changed.
pub(super) const TIMER_REPEAT_MS: u64 = 1_000;

/// A MAC that competes for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Rival {
    pub(super) mac: Mac,
    /// The strongest frame that the MAC has sent.
    pub(super) frame: Stray,
    /// When the MAC was rejected, or else when it sent that frame.
    pub(super) at: Millis,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    /// The routers use their rows, and no probe is running.
    #[default]
    Stale,
    /// A frame has set `mac` for all routers.
    ///
    /// `ns_sender` is the sender of a later multicast NS, whose MAC OVN may immediately write to
    /// the source's row.
    Claimed { mac: Mac, ns_sender: Option<Mac> },
    /// A stray frame has named `rival`, so `old` gets unicast probes. The followers are pinned to `old`.
    ///
    /// With `is_trusted`, `old` has just been kept against another stray frame, and no probe has left yet.
    Probing {
        old: Mac,
        rival: Rival,
        is_trusted: bool,
    },
    /// Healing checks `old`, and it is the turn of the candidate `asked`. Followers that were `pinned`
    /// to a MAC against a rival keep it meanwhile.
    Checking {
        old: Mac,
        asked: Mac,
        trigger: Trigger,
        pinned: Option<(Mac, Rival)>,
    },
    /// The probes have had no reply, so requests go to all hosts. `replier` is the best MAC other than
    /// `old` that has replied to them.
    Resolving {
        old: Mac,
        trigger: Trigger,
        replier: Option<Mac>,
    },
    /// `mac` has replied to a request to all hosts. It may ignore unicast probes, so other repliers
    /// are `rejected` without a probe.
    Reachable { mac: Mac, rejected: Option<Mac> },
    /// No host has replied. The routers keep `old`.
    Failed { old: Mac },
    /// `old` has not replied, or Linux would have `new`, so all routers get `new`.
    Moved { old: Mac, new: Mac },
    /// All routers keep `mac` instead of the rival's.
    Kept { mac: Mac, rival: Rival },
    /// The followers keep `old` while the source uses `new`, as they would without steering.
    Split { old: Mac, new: Mac },
    /// `claimant` has claimed a node's address, which is verified at `due`. `retries` counts the
    /// verifications that had no reply.
    Disputed {
        claimant: Mac,
        retries: u8,
        due: Millis,
    },
    /// The MACs of a node's address get unicast probes in turn, and it is the turn of `mac`.
    Verifying {
        mac: Mac,
        claimant: Mac,
        retries: u8,
    },
}

impl State {
    /// What the routers' rows must have, or `None` if they follow the source's row.
    pub(super) const fn decision(self) -> Option<Decision> {
        match self {
            Self::Claimed { mac, .. } | Self::Moved { new: mac, .. } => Some(Decision::Use(mac)),
            // After a stray request, `old` may be dead. A stray reply may be a proxy's, which would
            // also reply to the request of a follower without a row. The probes for repeated frames
            // wait for the frame rate, and a follower that resolves buffers only four packets.
            Self::Probing {
                old,
                rival,
                is_trusted,
            } => Some(Decision::Pending {
                mac: old,
                is_shared: is_trusted || matches!(rival.frame, Stray::Reply | Stray::EarlierReply),
            }),
            // A check can take half a minute, in which the source must not keep a stray frame's MAC.
            Self::Checking {
                pinned: Some((mac, rival)),
                ..
            } if !matches!(rival.frame, Stray::LearntBySource) => Some(Decision::Keep(mac)),
            Self::Resolving {
                old,
                replier: Some(_),
                ..
            }
            | Self::Checking {
                pinned: Some((old, _)),
                ..
            } => Some(Decision::Pending {
                mac: old,
                is_shared: true,
            }),
            Self::Kept { mac, .. }
            | Self::Reachable {
                mac,
                rejected: Some(_),
            } => Some(Decision::Keep(mac)),
            Self::Split { old, new } => Some(Decision::Split {
                followers: old,
                source: new,
            }),
            _ => None,
        }
    }

    /// Whether the followers' MAC has just been kept against a rival. The state began at `since`.
    pub(super) const fn has_just_kept(self, since: Millis, now: Millis) -> bool {
        match self {
            Self::Probing { is_trusted, .. } => is_trusted,
            Self::Split { .. } => now.since(since) < REPLY_WINDOW_MS,
            Self::Kept { rival, .. }
            | Self::Checking {
                pinned: Some((_, rival)),
                ..
            } => now.since(rival.at) < REPLY_WINDOW_MS,
            _ => false,
        }
    }

    /// The MAC that the state has chosen for all routers, and the MAC that it has rejected.
    pub(super) const fn chosen_and_rejected(self) -> Option<(Mac, Mac)> {
        match self {
            Self::Moved { old, new } => Some((new, old)),
            Self::Kept { mac, rival } => Some((mac, rival.mac)),
            Self::Reachable {
                mac,
                rejected: Some(rejected),
            } => Some((mac, rejected)),
            _ => None,
        }
    }

    /// The best MAC that has replied to a request to all hosts so far.
    pub(super) const fn best_replier(self) -> Option<Mac> {
        match self {
            Self::Reachable { mac, .. }
            | Self::Moved { new: mac, .. }
            | Self::Disputed { claimant: mac, .. }
            | Self::Verifying { claimant: mac, .. } => Some(mac),
            Self::Resolving { replier, .. } => replier,
            _ => None,
        }
    }

    /// The destination MAC of the state's probes, if it needs any.
    pub(super) const fn probed_mac(self) -> Option<Mac> {
        match self {
            Self::Probing { old: mac, .. }
            | Self::Checking { asked: mac, .. }
            | Self::Verifying { mac, .. } => Some(mac),
            Self::Resolving { replier: None, .. } => Some(Mac::BROADCAST),
            _ => None,
        }
    }

    /// The MAC that healing is checking, and why.
    pub(super) const fn check(self) -> Option<(Mac, Trigger)> {
        match self {
            Self::Checking { old, trigger, .. } | Self::Resolving { old, trigger, .. } => {
                Some((old, trigger))
            }
            _ => None,
        }
    }

    /// Whether healing may start to check `mac`. It must not while a probe is running, or while
    /// rows are still being changed.
    pub(super) fn allows_check(self, mac: Mac) -> bool {
        match self {
            Self::Stale | Self::Failed { .. } | Self::Disputed { retries: 1.., .. } => true,
            Self::Kept { mac: kept, .. } => mac == kept,
            Self::Split { old, new } => mac == old || mac == new,
            _ => false,
        }
    }

    /// When the timer of a state that begins at `now` fires, if it has one.
    pub(super) const fn timer(self, now: Millis) -> Option<Millis> {
        Some(match self {
            Self::Claimed { .. } => now.after(LATE_WRITE_MS),
            Self::Moved { .. } | Self::Reachable { .. } => now.after(REPLY_WINDOW_MS),
            Self::Kept { rival, .. } => rival.at.after(REJECTED_MAC_WRITE_MS),
            Self::Split { .. } => now.after(SPLIT_PROBE_INTERVAL_MS),
            Self::Disputed { due, .. } => due,
            Self::Probing { .. } => now.after(TIMER_REPEAT_MS),
            Self::Resolving {
                replier: Some(_), ..
            } => now.after(OLD_MAC_GRACE_MS),
            _ => return None,
        })
    }
}
