//! The types that all parts of the mirror share: how a row is addressed, and why it is written or not.

use std::{net::IpAddr, ops::RangeInclusive, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{ids::Mac, ovsdb::Uuid};

/// A number that stands for a router port in the mirror. It is never reused for another port.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Slot(u32);

impl Slot {
    pub(super) const FIRST: Self = Self(0);
    pub(super) const LAST: Self = Self(u32::MAX);

    pub(super) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// Identifies one router's row for one neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    pub(super) ip: IpAddr,
    pub(super) slot: Slot,
}

/// The range of keys of all routers' rows for a neighbour.
pub(super) const fn all(ip: IpAddr) -> RangeInclusive<Key> {
    let [first, last] = [Slot::FIRST, Slot::LAST];
    Key { ip, slot: first }..=Key { ip, slot: last }
}

/// Why a row is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The router has sent a request for the neighbour, and OVN has made no row.
    Asked,
    /// The source has learnt a neighbour.
    NewBinding,
    /// The source has learnt another MAC.
    MacChange,
    /// The source's row was refreshed.
    Refresh,
    /// The row was missing.
    Fill,
    /// The row went away while the source's stays.
    PutBack,
    /// The follower is new.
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
    /// The row is right, and was written too recently for a refresh.
    Cooldown,
    /// A refresh would write no newer timestamp than the row has.
    Newer,
    /// The source's row has reached its age: it is about to be removed or refreshed.
    SourceExpiring,
    /// The source's row is gone.
    SourceGone,
    /// The follower is gone.
    FollowerGone,
    /// The neighbour is a node: it has a static binding.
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
    /// The write is delayed: after a recent deletion, correction or refusal, while OVN may be
    /// making the row, or while the neighbour's MAC keeps changing.
    HeldBack,
}

/// The source's binding for a neighbour, which followers' rows are copied from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SourceBinding {
    /// The source's row.
    pub(super) row: Uuid,
    pub(super) mac: Mac,
    pub(super) timestamp: i64,
    /// The address as the source spells it.
    pub(super) text: Arc<str>,
}

/// The columns that the mirror keeps of each row. The datapath shows whether the row belongs to the
/// port's current router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredRow {
    pub(super) uuid: Uuid,
    /// ms since the epoch, 0 if there is none.
    pub(super) timestamp: i64,
    /// `None` if the row holds none that can be read.
    pub(super) mac: Option<Mac>,
    pub(super) datapath: Uuid,
}
