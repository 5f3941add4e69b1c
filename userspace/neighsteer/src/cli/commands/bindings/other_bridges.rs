//! Recognises `MAC_Binding` rows that a gateway router learned on another bridge, and kept when it moved.

use std::{collections::BTreeMap, net::IpAddr};

use crate::{
    ids::Mac,
    mirror::{BindingRow, Member},
};

/// How much later than the source's row its copy may be stamped, in ms. A copy carries the time at which the mirror
/// wrote it.
const WRITTEN_WITHIN_MS: i64 = 5_000;

/// The bindings of the source routers of all other bridges, for comparison with the rows of one bridge.
#[derive(Clone, Debug, Default)]
pub struct OtherSources<'a> {
    /// For each neighbour: the bridge, MAC and timestamp of each source's row.
    known: BTreeMap<IpAddr, Vec<(&'a str, Mac, i64)>>,
    /// Whether the examined bridge's source is the default network's router, which never was a follower.
    is_default_router: bool,
}

impl<'a> OtherSources<'a> {
    /// Collects the rows that belong to `sources`, which are pairs of a bridge and its source router.
    #[must_use]
    pub fn of(sources: &[(&'a str, &Member)], rows: &[&BindingRow]) -> Self {
        let mut found = Self::default();
        for row in rows {
            let mut sources = sources.iter();
            let source = sources.find(|(_, source)| row.belongs_to(source));
            if let Some(((bridge, _), mac)) = source.zip(row.mac) {
                let known = found.known.entry(row.ip).or_default();
                known.push((bridge, mac, row.timestamp));
            }
        }
        found
    }

    /// Sets whether the examined bridge's source is the default network's gateway router. That router is never a
    /// follower, so none of its rows is a copy, whatever the timestamps say.
    #[must_use]
    pub fn for_the_default_router(mut self, is_default: bool) -> Self {
        self.is_default_router = is_default;
        self
    }

    /// The other bridge on which a follower's row was learned: that bridge's source has the same address and MAC, in a
    /// row that is newer than `row`, or at most 5 s older.
    pub(super) fn learned(&self, row: &BindingRow) -> Option<&'a str> {
        self.newest(row, |delay_ms| delay_ms <= WRITTEN_WITHIN_MS)
    }

    /// The other bridge from which a source's row was copied: `row` is up to 5 s newer than that bridge's source's row
    /// (a fresh copy), or more than 5 s older (the original was refreshed).
    ///
    /// Always `None` for the default network's router.
    pub(super) fn copied(&self, row: &BindingRow) -> Option<&'a str> {
        if self.is_default_router {
            return None;
        }
        let is_copy =
            |delay_ms| delay_ms < -WRITTEN_WITHIN_MS || (0..=WRITTEN_WITHIN_MS).contains(&delay_ms);
        self.newest(row, is_copy)
    }

    /// The bridge whose source has the newest row with the address and MAC of `row`. A row counts only if
    /// `accepts_delay` holds for the ms by which `row` is newer.
    fn newest(&self, row: &BindingRow, accepts_delay: impl Fn(i64) -> bool) -> Option<&'a str> {
        let known = self.known.get(&row.ip)?.iter();
        let same = known.filter(|(_, mac, timestamp)| {
            row.mac == Some(*mac) && accepts_delay(row.timestamp.saturating_sub(*timestamp))
        });
        let newest = same.max_by_key(|(_, _, timestamp)| timestamp);
        newest.map(|(bridge, ..)| *bridge)
    }
}
