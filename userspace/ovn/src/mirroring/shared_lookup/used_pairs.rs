//! Analyses the lookup's packet-ins to find the (follower, neighbour) pairs that are used enough to
//! need their own row.
//!
//! A follower router without a `MAC_Binding` row borrows the source router's binding through the
//! shared lookup. Each such packet also triggers a rate-limited packet-in to the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use super::{
    lookup_flows::{METER_RATE, meter_id},
    ovn_flows::PortKeys,
};
use crate::base::time::Millis;

/// A pair needs a row if it is still in use this long after its first packet. This keeps scans from
/// creating rows.
const MIN_USAGE_MS: u64 = 5_000;
/// A pair also needs a row after this many packet-ins (the meter's burst plus two seconds at its
/// rate). Until then, such a stream crowds out slower streams on the same meter.
const MAX_PACKET_INS: u32 = 3 * METER_RATE;
/// How long a pair's first use is remembered.
const RETENTION_MS: u64 = 300_000;
/// A packet after this pause counts as a first packet too, because the host may have moved meanwhile.
const MIN_PAUSE_MS: u64 = 2_000;
/// Maximum number of neighbours tracked per follower.
const MAX_NEIGHBOURS: usize = 4_096;
const SECOND_MS: u64 = 1_000;

#[derive(Debug)]
struct Usage {
    first_seen: Millis,
    last_seen: Millis,
    packet_ins: u32,
}

/// The neighbours that each follower has reached through the lookup.
#[derive(Debug, Default)]
pub(super) struct UsedPairs {
    neighbours: BTreeMap<PortKeys, BTreeMap<IpAddr, Usage>>,
    qualified: BTreeSet<(PortKeys, IpAddr)>,
    /// The pairs whose first packet has not been passed on yet.
    pub(super) first_packets: Vec<(PortKeys, IpAddr)>,
}

impl UsedPairs {
    pub(super) fn record_packet_in(&mut self, follower: PortKeys, ip: IpAddr, now: Millis) {
        let neighbours = self.neighbours.entry(follower).or_default();
        if neighbours.len() >= MAX_NEIGHBOURS && !neighbours.contains_key(&ip) {
            neighbours.pop_first();
        }
        let usage = neighbours.entry(ip).or_insert(Usage {
            first_seen: now,
            last_seen: now,
            packet_ins: 0,
        });
        usage.packet_ins = usage.packet_ins.saturating_add(1);
        if usage.packet_ins == 1 || now.since(usage.last_seen) >= MIN_PAUSE_MS {
            self.first_packets.push((follower, ip));
        }
        usage.last_seen = now;
        if now.since(usage.first_seen) >= MIN_USAGE_MS || usage.packet_ins >= MAX_PACKET_INS {
            self.qualified.insert((follower, ip));
        }
    }

    /// Returns the pairs that have qualified for a row since the last call.
    pub(super) fn take_qualified(&mut self, now: Millis) -> BTreeSet<(PortKeys, IpAddr)> {
        self.neighbours.retain(|_, neighbours| {
            neighbours.retain(|_, usage| now.since(usage.first_seen) < RETENTION_MS);
            !neighbours.is_empty()
        });
        std::mem::take(&mut self.qualified)
    }
}

/// Counts packet-ins per meter to detect deleted meters. Without its meter, a flow sends a
/// packet-in for every packet.
#[derive(Debug, Default)]
pub(super) struct MeterCounts {
    window_start: Millis,
    counts: BTreeMap<u32, u32>,
    pub(super) is_exceeded: bool,
}

impl MeterCounts {
    pub(super) fn record_packet_in(&mut self, follower: PortKeys, now: Millis) {
        if now.since(self.window_start) >= SECOND_MS {
            self.window_start = now;
            self.counts.clear();
        }
        let count = self.counts.entry(meter_id(follower)).or_default();
        *count += 1;
        // In one second, a working meter allows at most its burst plus its rate.
        if *count > 2 * METER_RATE {
            *count = 0;
            self.is_exceeded = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_after_a_pause_is_a_first_packet() {
        let mut pairs = UsedPairs::default();
        let follower = PortKeys {
            datapath: 1,
            port: 2,
        };
        let counts = [0, 1_000, 2_500, 4_500, 4_600].map(|at| {
            pairs.record_packet_in(follower, [172, 18, 0, 9].into(), Millis(at));
            pairs.first_packets.len()
        });
        assert_eq!(counts, [1, 1, 1, 2, 2]);
    }
}
