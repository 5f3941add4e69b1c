//! Outputs of the neighbour table: the probes that it needs, and its decisions.

use std::{cmp::Reverse, net::IpAddr};

use neighsteer_common::ids::Mac;

use super::inputs::Trigger;
use crate::base::time::Millis;

/// Minimum interval between frames, and the timeout of a probe whose MAC is probably dead.
pub(crate) const FRAME_GAP_MS: u64 = 100;
/// Retransmission timeout for a MAC that probably works, which allows for slow hosts.
pub(super) const SLOW_RETRANSMIT_MS: u64 = 400;
/// Retransmission timeout of a probe that waits as long as Linux does.
pub(crate) const LINUX_RETRANSMIT_MS: u64 = 1_000;
/// Number of unicast probes sent to a MAC (RFC 4861, 10).
const MAX_UNICAST_SOLICIT: u8 = 3;
/// Window in which a reply is attributed to a preceding request. Linux delays proxy replies by up
/// to 800 ms.
pub(crate) const REPLY_WINDOW_MS: u64 = 2_000;

/// An address, and the destination MAC of the probes for it. The broadcast MAC stands for requests
/// to all hosts.
pub(crate) type Target = (IpAddr, Mac);

/// Something that the table's owner must pass on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Send this probe. Call [`NeighbourTable::on_send`](super::NeighbourTable::on_send) before each frame, and report
    /// [`Event::Timeout`](super::Event::Timeout) after the last.
    Probe(Probe),
    /// Drop the probe for this target, if there is one.
    Cancel(Target),
    /// The routers' rows must follow this decision. With `None`, they follow the source's row.
    Decided(IpAddr, Option<Decision>),
    /// Probes have shown that the address is at `mac`, and not at `rejected`.
    Resolved {
        /// The address.
        ip: IpAddr,
        /// The right MAC.
        mac: Mac,
        /// The MAC that routers or caches may have instead.
        rejected: Mac,
    },
    /// The routers must leave a MAC for another one. Follows `Resolved`.
    Moved(Move),
    /// The probes for a node's address have ended, with the MAC that replied, if any.
    Verified(IpAddr, Option<Mac>),
    /// Whether followers without a row may use the source's, or must resolve the address themselves.
    Shared(IpAddr, bool),
}

/// The MAC that the routers must use for an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// A probe is running, and no row changes.
    Pending {
        /// The MAC that the followers keep.
        mac: Mac,
        /// Whether followers without a row use it too. If not, they resolve the address themselves.
        is_shared: bool,
    },
    /// All routers get this MAC.
    Use(Mac),
    /// All routers get this MAC, although OVN may still write another one into the source's row.
    Keep(Mac),
    /// The followers and the source have different MACs, as they would without steering.
    Split {
        /// The followers' MAC.
        followers: Mac,
        /// The source's MAC.
        source: Mac,
    },
}

impl Decision {
    /// The MAC for the followers.
    #[must_use]
    pub const fn follower_mac(self) -> Mac {
        match self {
            Self::Pending { mac, .. } | Self::Use(mac) | Self::Keep(mac) => mac,
            Self::Split { followers, .. } => followers,
        }
    }

    /// The MAC to write into the source's row, if any.
    pub(crate) const fn source_mac(self) -> Option<Mac> {
        match self {
            Self::Pending { .. } => None,
            Self::Use(mac) | Self::Keep(mac) | Self::Split { source: mac, .. } => Some(mac),
        }
    }

    /// Whether the source's row may hold a MAC that the followers must not use.
    pub(crate) const fn is_pinned(self) -> bool {
        !matches!(self, Self::Use(_))
    }

    /// Whether the source and the followers may have different MACs on purpose.
    pub(crate) const fn is_disputed(self) -> bool {
        matches!(self, Self::Pending { .. } | Self::Split { .. })
    }
}

/// An address that has left a MAC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    pub(crate) ip: IpAddr,
    pub(crate) old_mac: Mac,
    pub(crate) new_mac: Mac,
    pub(crate) at: Millis,
    /// When the first packet or probe went unanswered. `None` if no check has found a fault.
    pub(crate) silent_since: Option<Millis>,
}

/// The priority of a probe. `NextHop` and `Interrupted` go first, `Replaced` goes last, and the
/// other classes take turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    /// A next hop has become silent.
    NextHop,
    /// Two-way traffic has stopped.
    Interrupted,
    /// Another MAC has claimed the address of a node with static bindings.
    NodeConflict,
    /// Two MACs may have the address of another neighbour.
    Conflict,
    /// The periodic probe of a next hop.
    Periodic,
    /// A follower's first packet through the shared lookup has had no answer.
    SharedRow,
    /// The neighbour has sent little or no return traffic, or an earlier probe has failed.
    Routine,
    /// A replaced MAC whose successor may well be right.
    Replaced,
}

/// Orders probes within a class. Earlier variants are served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// Probing has been in progress since the given time.
    Started(Millis),
    /// Traffic was steady. Served newest first, to avoid queueing behind a scan.
    SteadyTraffic(Reverse<Millis>),
    /// Traffic had only a few answers. Served newest first.
    FewAnswers(Reverse<Millis>),
    /// The first probe for traffic that has had no answers. Served newest first.
    FirstAttempt(Reverse<Millis>),
    /// Any other probe. Served oldest first.
    OldestFirst(Millis),
}

impl Rank {
    pub(crate) const fn is_started(self) -> bool {
        matches!(self, Self::Started(_))
    }
}

/// A series of requests for one [`Target`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    pub(crate) target: Target,
    pub(crate) trigger: Trigger,
    pub(crate) class: Class,
    pub(crate) rank: Rank,
    /// The earliest time for the first frame.
    pub(crate) not_before: Millis,
    /// How many frames to send before giving up.
    pub(crate) frames: u8,
    /// How long to wait for a reply to each frame (RetransTimer in RFC 4861).
    pub(crate) retransmit_ms: u64,
}

impl Probe {
    /// Creates three probes that may start at once, [`FRAME_GAP_MS`] apart.
    pub(crate) const fn new(target: Target, trigger: Trigger, class: Class, now: Millis) -> Self {
        Self {
            target,
            trigger,
            class,
            rank: Rank::OldestFirst(now),
            not_before: now,
            frames: MAX_UNICAST_SOLICIT,
            retransmit_ms: FRAME_GAP_MS,
        }
    }

    /// Makes the probe time out only after `ms`.
    pub(super) const fn lasting(self, ms: u64) -> Self {
        Self {
            frames: (ms / LINUX_RETRANSMIT_MS) as u8,
            retransmit_ms: LINUX_RETRANSMIT_MS,
            ..self
        }
    }
}
