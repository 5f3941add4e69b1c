//! Rows that a router brought along from another bridge.

use std::{collections::BTreeMap, net::IpAddr};

use crate::{
    ids::Mac,
    mirror::{BindingRow, Member},
};

/// How much later than its source's row a follower's may be stamped, ms: it carries the time at which
/// the mirror wrote it.
const WRITTEN_WITHIN_MS: i64 = 5_000;

/// What the sources of all bridges but one know.
#[derive(Clone, Debug, Default)]
pub struct OtherSources<'a> {
    /// By neighbour: the bridge, the MAC and the timestamp of its source's row.
    known: BTreeMap<IpAddr, Vec<(&'a str, Mac, i64)>>,
    /// Whether the source of the bridge in question was never a follower of another one.
    is_first: bool,
}

impl<'a> OtherSources<'a> {
    /// The rows of `sources`, each with its bridge; rows of other ports are left out.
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

    /// The same for the bridge of the default network's gateway router. This router is never a follower: it
    /// has learned its rows by itself, whatever the timestamps say.
    #[must_use]
    pub fn for_the_default_router(mut self, is_default: bool) -> Self {
        self.is_first = is_default;
        self
    }

    /// The bridge on which a follower's row was learned: the source there knows the same MAC, and its row is
    /// not older, but for the time that the mirror takes to write.
    pub(super) fn learned(&self, row: &BindingRow) -> Option<&'a str> {
        self.newest(row, |later| later <= WRITTEN_WITHIN_MS)
    }

    /// The bridge on which a source's row was learned, if it is a copy. A fresh copy is later than its
    /// original. It is older once the other source has refreshed the original.
    pub(super) fn copied(&self, row: &BindingRow) -> Option<&'a str> {
        let is_copy =
            |later| later < -WRITTEN_WITHIN_MS || (0..=WRITTEN_WITHIN_MS).contains(&later);
        self.newest(row, is_copy).filter(|_| !self.is_first)
    }

    /// The bridge with the newest row of the same neighbour and MAC, among rows than which this one is so many
    /// ms later.
    fn newest(&self, row: &BindingRow, is_so_late: impl Fn(i64) -> bool) -> Option<&'a str> {
        let known = self.known.get(&row.ip)?.iter();
        let same = known.filter(|(_, mac, timestamp)| {
            row.mac == Some(*mac) && is_so_late(row.timestamp.saturating_sub(*timestamp))
        });
        let newest = same.max_by_key(|(_, _, timestamp)| timestamp);
        newest.map(|(bridge, ..)| *bridge)
    }
}
