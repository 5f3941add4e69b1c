//! Why the mirror writes a row, or does not.

use serde::{Deserialize, Serialize};

/// Why a row is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The router has sent a request for the neighbour, and OVN has made no row.
    Asked,
    /// The source has learnt a neighbour.
    NewBinding,
    /// The neighbour has a new MAC, according to the source's row or an ARP or NDP frame.
    MacChange,
    /// The timestamp is renewed: a follower's row would expire before the source's, or the source's row is much older
    /// than one that a follower uses.
    Refresh,
    /// The row was missing, and no more specific reason applies.
    Fill,
    /// The row went away while the source's stays.
    PutBack,
    /// The row was missing when the follower joined or the agent started, or the follower keeps using the neighbour.
    Backfill,
    /// The follower's row had another MAC than the source's.
    Correction,
    /// The periodic comparison found a difference that no event had reported.
    Drift,
}

/// Why a row is not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Skip {
    /// The row is right, and does not expire before the source's.
    Fresh,
    /// The row is right, and too young for a refresh: see `Settings::cooldown_ms`.
    Cooldown,
    /// A refresh would write no newer timestamp than the row has. Only agents up to 0.3.0 count this.
    Newer,
    /// The source's row has reached its age: it is about to be removed or refreshed.
    SourceExpiring,
    /// The source has no row for the neighbour, or the group has no source.
    SourceGone,
    /// The follower is gone.
    FollowerGone,
    /// The address is this node's own, or that of a node with static bindings.
    NodeIp,
    /// The neighbour is not on the external network.
    OffLink,
    /// The source's MAC for the neighbour is all zeros or all ones.
    BadMac,
    /// The limit of mirrored neighbours is reached.
    NoPlace,
    /// OVN makes and refreshes this row itself, because the neighbour is not copied to all
    /// followers.
    NotAsked,
    /// The row belongs to a former router with the same port: it blocks an insert until it is removed.
    OtherDatapath,
    /// A write of the row is under way.
    InFlight,
    /// The write is delayed: by the backoff after a deletion, correction or refusal of the row, while OVN may be making
    /// the row, or while the neighbour's MAC keeps changing.
    HeldBack,
}
