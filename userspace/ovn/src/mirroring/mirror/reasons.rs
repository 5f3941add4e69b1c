//! The reasons for writing or skipping a row, which key the mirror's counters.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// Why a row is written.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The router requested the neighbour in a burst, or OVN did not create the requested row.
    Asked,
    /// The source has learnt a neighbour.
    NewBinding,
    /// The neighbour has a new MAC, according to the source's row or an ARP or NDP frame.
    MacChange,
    /// The timestamp is renewed: a follower's row would expire before the source's, or the source's
    /// row is much older than one that a follower uses.
    Refresh,
    /// The row was missing, and no more specific reason applies.
    Fill,
    /// The row was deleted while the source's row still existed.
    PutBack,
    /// The row was missing when the follower joined or the agent started, or the follower keeps
    /// using the neighbour.
    Backfill,
    /// The follower's MAC differed from the source's.
    Correction,
    /// The periodic comparison found a difference that no event had reported.
    Drift,
}

/// Why a row is not written.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ValueEnum,
)]
#[serde(rename_all = "snake_case")]
pub enum Skip {
    /// The row is correct and will not expire before the source's.
    Fresh,
    /// The row is correct and too recent to refresh. See `Settings::cooldown_ms`.
    Cooldown,
    /// The source's row has reached its age threshold and is about to be removed or refreshed.
    SourceExpiring,
    /// The source has no row for the neighbour, or the group has no source.
    SourceGone,
    /// The follower is gone.
    FollowerGone,
    /// The address belongs to this node or to a node with static bindings.
    NodeIp,
    /// The neighbour is not on the external network.
    OffLink,
    /// The source's MAC for the neighbour is all zeros or all ones.
    BadMac,
    /// The neighbour limit has been reached.
    NoPlace,
    /// The neighbour is not copied to all followers, so OVN creates and refreshes this row itself.
    NotAsked,
    /// The row belongs to a previous router with the same port, and blocks inserts until it is
    /// removed.
    OtherDatapath,
    /// A write to the row is in flight.
    InFlight,
    /// The write is delayed because OVN may be creating the row, the MAC is flapping or not
    /// decided yet, or the row is in backoff after being deleted, corrected or rejected.
    HeldBack,
}
