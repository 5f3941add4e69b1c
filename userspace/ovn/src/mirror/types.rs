//! The types that all parts of the mirror share: how a row is addressed, and why it is written or not.

use std::{net::IpAddr, ops::RangeInclusive, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{ids::Mac, ovsdb::Uuid};

/// A port's number. It is never given to another one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Slot(u32);

impl Slot {
    pub(super) const FIRST: Self = Self(0);
    pub(super) const LAST: Self = Self(u32::MAX);

    pub(super) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// One follower's row about one neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    pub(super) ip: IpAddr,
    pub(super) slot: Slot,
}

/// All followers' rows about a neighbour.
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
    /// It is right, and will live as long as the source's.
    Fresh,
    /// It is right, and was written not long ago.
    Cooldown,
    /// What would be written is older than what is there.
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
    /// There are more neighbours than followers can have rows for.
    NoPlace,
    /// The row is OVN's to make and to refresh: not every follower gets the neighbour.
    NotAsked,
    /// The row belongs to a former router with the same port: it blocks an insert until it is removed.
    OtherDatapath,
    /// It is being written.
    InFlight,
    /// It was put back, corrected or failed a moment ago.
    HeldBack,
}

/// What followers should know about a neighbour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SourceBinding {
    /// The source's row.
    pub(super) row: Uuid,
    pub(super) mac: Mac,
    pub(super) timestamp: i64,
    /// The address as the source spells it.
    pub(super) text: Arc<str>,
}

/// What is kept of a row of any port: whether it belongs to a member follows from the datapath.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StoredRow {
    pub(super) uuid: Uuid,
    /// ms since the epoch, 0 if there is none.
    pub(super) timestamp: i64,
    /// `None` if the row holds none that can be read.
    pub(super) mac: Option<Mac>,
    pub(super) datapath: Uuid,
}
