//! Recognises `MAC_Binding` rows that a gateway router learned on another bridge, and kept when it
//! moved.
//!
//! On each bridge, the *source* is the gateway router that receives ARP and NDP. Its MAC bindings
//! are mirrored to the other routers, the *followers*.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_common::ids::Mac;
use neighsteer_ovn::mirroring::mirror::{BindingRow, Member};

/// The maximum delay between a source row's timestamp and its copy's, in ms. Copies are timestamped
/// when the mirror writes them.
const MAX_COPY_DELAY_MS: i64 = 5_000;

/// A binding held by the source router on `bridge`.
#[derive(Clone, Debug)]
struct SourceRow<'a> {
    bridge: &'a str,
    mac: Mac,
    timestamp: i64,
}

/// Source router bindings from every bridge except the one being examined.
#[derive(Clone, Debug, Default)]
pub struct OtherSources<'a> {
    /// The sources' rows, keyed by neighbour address.
    bindings: BTreeMap<IpAddr, Vec<SourceRow<'a>>>,
    /// Whether the source on the examined bridge is the default network's router, which is never a
    /// follower.
    is_default_router: bool,
}

impl<'a> OtherSources<'a> {
    /// Collects the rows that belong to `sources`, which are pairs of a bridge and its source
    /// router.
    #[must_use]
    pub fn new(sources: &[(&'a str, &Member)], rows: &[&BindingRow]) -> Self {
        let mut result = Self::default();
        for row in rows {
            let source = sources.iter().find(|(_, source)| row.belongs_to(source));
            if let Some((bridge, _)) = source
                && let Some(mac) = row.mac
            {
                let bindings = result.bindings.entry(row.ip).or_default();
                bindings.push(SourceRow {
                    bridge,
                    mac,
                    timestamp: row.timestamp,
                });
            }
        }
        result
    }

    /// Sets whether the source on the examined bridge is the default network's gateway router. That
    /// router is never a follower, so its rows cannot be copies, regardless of their timestamps.
    #[must_use]
    pub(crate) fn with_default_router(mut self, is_default: bool) -> Self {
        self.is_default_router = is_default;
        self
    }

    /// Returns the other bridge that a follower's `row` was learned on, if any. The source on that
    /// bridge must have a row with the same address and MAC that is no more than 5 s older than
    /// `row`.
    pub(super) fn learned_on(&self, row: &BindingRow) -> Option<&'a str> {
        self.newest_matching_bridge(row, |delay_ms| delay_ms <= MAX_COPY_DELAY_MS)
    }

    /// Returns the other bridge that a source's `row` was copied from, if any. `row` is considered
    /// a copy if it is up to 5 s newer than the matching row there (freshly copied) or more than 5
    /// s older (the original has since been refreshed).
    ///
    /// Always `None` for the default network's router.
    pub(super) fn copied_from(&self, row: &BindingRow) -> Option<&'a str> {
        if self.is_default_router {
            return None;
        }
        let is_copy = |newer_by_ms: i64| {
            let is_fresh_copy = (0..=MAX_COPY_DELAY_MS).contains(&newer_by_ms);
            let original_was_refreshed = newer_by_ms < -MAX_COPY_DELAY_MS;
            is_fresh_copy || original_was_refreshed
        };
        self.newest_matching_bridge(row, is_copy)
    }

    /// Returns the bridge with the newest source row that has the same address and MAC as `row`.
    /// Candidates are filtered by `accepts_delay`, which is passed how much newer `row` is, in ms.
    fn newest_matching_bridge(
        &self,
        row: &BindingRow,
        accepts_delay: impl Fn(i64) -> bool,
    ) -> Option<&'a str> {
        self.bindings
            .get(&row.ip)?
            .iter()
            .filter(|source| {
                row.mac == Some(source.mac)
                    && accepts_delay(row.timestamp.saturating_sub(source.timestamp))
            })
            .max_by_key(|source| source.timestamp)
            .map(|source| source.bridge)
    }
}
