//! Finds the neighbours that a follower keeps using, from the flows that the lookup has learnt.

use std::{collections::BTreeMap, net::IpAddr};

use super::ovn_flows::PortKeys;
use crate::base::time::Millis;

/// A pair needs a row if it is in use this long after its first packet, ms. The learnt flow of a
/// single connection attempt has expired by then, so a scan makes no rows.
const LASTING_MS: u64 = 5_000;
/// How long a pair's first use is remembered, ms.
const MEMORY_MS: u64 = 300_000;
/// The most neighbours that are remembered for one follower.
const MAX_NEIGHBOURS: usize = 4_096;

#[derive(Debug, Default)]
struct Neighbours {
    /// The first use of each neighbour that has a learnt flow.
    active: BTreeMap<IpAddr, Millis>,
    /// The first use of each neighbour whose learnt flow has expired.
    idle: BTreeMap<IpAddr, Millis>,
}

/// The neighbours that each follower has reached by the lookup.
#[derive(Debug, Default)]
pub(super) struct UsedPairs(BTreeMap<PortKeys, Neighbours>);

impl UsedPairs {
    pub(super) fn learnt(&mut self, follower: PortKeys, ip: IpAddr, now: Millis) {
        let Neighbours { active, idle } = self.0.entry(follower).or_default();
        let first = idle.remove(&ip).unwrap_or(now);
        if active.len() + idle.len() < MAX_NEIGHBOURS || idle.pop_first().is_some() {
            active.entry(ip).or_insert(first);
        }
    }

    pub(super) fn expired(&mut self, follower: PortKeys, ip: IpAddr) {
        if let Some(Neighbours { active, idle }) = self.0.get_mut(&follower) {
            idle.extend(active.remove_entry(&ip));
        }
    }

    /// The pairs that are still in use, or in use again.
    pub(super) fn lasting(&mut self, now: Millis) -> Vec<(PortKeys, IpAddr)> {
        let mut pairs = Vec::new();
        self.0.retain(|follower, Neighbours { active, idle }| {
            let lasting = active
                .iter()
                .filter(|(_, first)| now.since(**first) >= LASTING_MS);
            pairs.extend(lasting.map(|(ip, _)| (*follower, *ip)));
            idle.retain(|_, first| now.since(*first) < MEMORY_MS);
            !active.is_empty() || !idle.is_empty()
        });
        pairs
    }
}
