//! Keys that identify a row in the mirror by neighbour address and router port.

use std::{net::IpAddr, ops::RangeInclusive};

/// A numeric ID for a router port. IDs are never reused.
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

/// Returns the key range that covers every router's row for `ip`.
pub(super) const fn keys_for(ip: IpAddr) -> RangeInclusive<Key> {
    let first = Key {
        ip,
        slot: Slot::FIRST,
    };
    let last = Key {
        ip,
        slot: Slot::LAST,
    };
    first..=last
}
