//! Finds the neighbours that a follower keeps using, from the lookup's packet-ins.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    lookup_flows::{METER_RATE, meter},
    ovn_flows::PortKeys,
};
use crate::base::time::Millis;

/// A pair needs a row if it is in use this long after its first packet, ms. So a scan makes no rows.
const LASTING_MS: u64 = 5_000;
/// A pair also needs a row after this many packet-ins: a meter's burst, and two seconds at its rate. Until it has its
/// row, such a stream hides the slower streams on its meter.
const MAX_PACKET_INS: u32 = 3 * METER_RATE;
/// How long a pair's first use is remembered, ms.
const MEMORY_MS: u64 = 300_000;
/// The most neighbours that are remembered for one follower.
const MAX_NEIGHBOURS: usize = 4_096;
const SECOND_MS: u64 = 1_000;

#[derive(Debug)]
struct Use {
    first: Millis,
    packet_ins: u32,
}

/// The neighbours that each follower has reached by the lookup.
#[derive(Debug, Default)]
pub(super) struct UsedPairs {
    neighbours: BTreeMap<PortKeys, BTreeMap<IpAddr, Use>>,
    lasting: BTreeSet<(PortKeys, IpAddr)>,
}

impl UsedPairs {
    pub(super) fn packet_in(&mut self, follower: PortKeys, ip: IpAddr, now: Millis) {
        let neighbours = self.neighbours.entry(follower).or_default();
        if neighbours.len() >= MAX_NEIGHBOURS && !neighbours.contains_key(&ip) {
            neighbours.pop_first();
        }
        let used = neighbours.entry(ip).or_insert(Use {
            first: now,
            packet_ins: 0,
        });
        used.packet_ins = used.packet_ins.saturating_add(1);
        if now.since(used.first) >= LASTING_MS || used.packet_ins >= MAX_PACKET_INS {
            self.lasting.insert((follower, ip));
        }
    }

    /// The pairs whose packet-ins since the last call show that they need a row.
    pub(super) fn take_lasting(&mut self, now: Millis) -> BTreeSet<(PortKeys, IpAddr)> {
        self.neighbours.retain(|_, neighbours| {
            neighbours.retain(|_, used| now.since(used.first) < MEMORY_MS);
            !neighbours.is_empty()
        });
        std::mem::take(&mut self.lasting)
    }
}

/// Counts packet-ins by meter. A flow whose meter was deleted sends one for every packet.
#[derive(Debug, Default)]
pub(super) struct MeterCounts {
    since: Millis,
    counts: BTreeMap<u32, u32>,
    pub(super) is_exceeded: bool,
}

impl MeterCounts {
    pub(super) fn packet_in(&mut self, follower: PortKeys, now: Millis) {
        if now.since(self.since) >= SECOND_MS {
            self.since = now;
            self.counts.clear();
        }
        let count = self.counts.entry(meter(follower)).or_default();
        *count += 1;
        // A meter passes its burst and its rate in one second.
        if *count > 2 * METER_RATE {
            *count = 0;
            self.is_exceeded = true;
        }
    }
}
