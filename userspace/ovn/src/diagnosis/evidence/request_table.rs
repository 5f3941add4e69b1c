//! The ARP requests and NS that have left this node, and which of them got a reply.

use std::{collections::BTreeMap, net::IpAddr};

use super::{Bindings, NeighborTable, RequestCounts, VlanAddress};
use crate::{
    base::time::Millis,
    model::constants::{BINDING_AGE_MS, BUFFER_TIMEOUT_MS},
    model::gateway::{Gateway, Role},
};

/// Time within which a sender repeats a request or a TCP SYN, in ms.
pub(crate) const RETRY_MS: u64 = 1_500;
/// Maximum number of tracked addresses. Next hops are tracked beyond it.
const MAX_TARGETS: usize = 4_096;
/// How long an unanswered next hop with rows stays tracked, in ms. This spans two of OVN's probes, which are 56 s apart
/// in OVN-Kubernetes.
const PROBE_TIMEOUT_MS: u64 = 130_000;

/// Consecutive requests for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Series {
    /// The time of the last request in the first reading. Earlier requests have no timestamp.
    pub(crate) since: Millis,
    pub(crate) last: Millis,
    pub(crate) requests: u64,
    /// The number of requests in the first reading. After a stall they can be many seconds older than `since`.
    pub(crate) untimed: u64,
    /// The number of readings with new requests. A stall makes one long reading, so it cannot make a series.
    pub(crate) readings: u32,
    /// The highest number of routers that had a row during the series, and so may have sent probes.
    pub(crate) max_rows: usize,
}

impl Series {
    fn extended(series: Option<Self>, requests: u64, last: Millis) -> Self {
        let series = series.unwrap_or(Self {
            since: last,
            last,
            requests: 0,
            untimed: requests,
            readings: 0,
            max_rows: 0,
        });
        Self {
            last,
            requests: series.requests + requests,
            readings: series.readings.saturating_add(1),
            ..series
        }
    }

    pub(crate) const fn span_ms(&self) -> u64 {
        self.last.since(self.since)
    }
}

/// An address that this node resolves.
#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    /// The requests since the last reply.
    pub(crate) unanswered: Option<Series>,
    /// The requests that were answered, while no router had a row.
    pub(crate) unlearnt: Option<Series>,
    /// The requests that were answered, while only the source router had a row.
    pub(crate) unmirrored: Option<Series>,
    /// The requests that were answered, whatever the rows.
    pub(crate) answered: Option<Series>,
    last: Millis,
}

/// The addresses that this node has sent requests for within the last 10 s, or longer for an unanswered next
/// hop. Its size is bounded, whatever pods send.
#[derive(Clone, Debug, Default)]
pub struct RequestTable {
    /// The number of requests and the time of the last one, by address, at the last reading; `None` before the first.
    counted: Option<BTreeMap<IpAddr, (u64, Millis)>>,
    targets: BTreeMap<IpAddr, Target>,
    /// How many of the binding table's deletions have been read.
    deletions_read: usize,
    /// The start of each probe of `why` that has ended since the last reading.
    probes: BTreeMap<IpAddr, Millis>,
    /// The last reading with more than `MAX_UNANSWERED` unanswered addresses that no router has a row for.
    pub(crate) last_sweep: Option<Millis>,
}

impl RequestTable {
    /// A sender with more unanswered addresses than this is reported as a scan.
    pub(crate) const MAX_UNANSWERED: usize = 8;

    /// Notes the end of a probe of `why`. Its last requests may have gone to a former MAC, so any reply since `began`
    /// answers all of them.
    #[doc(hidden)]
    pub fn note_probe(&mut self, address: IpAddr, began: Millis) {
        if self.probes.len() < MAX_TARGETS {
            self.probes.insert(address, began);
        }
    }

    /// Updates the table from the eBPF program's counts. Read `neighbors` after `counts`, or replies are missed.
    pub fn read(
        &mut self,
        counts: impl IntoIterator<Item = RequestCounts>,
        neighbors: &NeighborTable,
        gateway: &Gateway,
        bindings: Option<Bindings<'_>>,
        now: Millis,
    ) {
        if let Some(bindings) = bindings {
            // A row that was added and deleted since the last reading shows that OVN has learnt from a reply.
            for address in bindings.table().deletions.since(&mut self.deletions_read) {
                if let Some(target) = self.targets.get_mut(&address) {
                    target.unlearnt = None;
                }
            }
        }

        let counts: BTreeMap<_, _> = counts
            .into_iter()
            .filter(|counts| {
                gateway
                    .accepts(counts.target.vlan, counts.target.address)
                    .is_ok()
            })
            .map(|counts| (counts.target.address, (counts.requests, counts.last)))
            .collect();
        let is_next_hop = |address| gateway.role(address) == Role::NextHop;
        let last_reply = |address| {
            let vlan = gateway.vlan();
            neighbors.get(VlanAddress { vlan, address })?.last_reply()
        };

        for (&address, &(requests, last)) in &counts {
            // The first reading has requests of unknown age.
            let Some(counted) = &self.counted else { break };
            let new = match counted.get(&address) {
                Some(&before) if before == (requests, last) => continue,
                Some(&(before, _)) if before < requests => requests - before,
                // The program has evicted the address in between.
                _ => requests,
            };
            let has_room = self.targets.len() < MAX_TARGETS || is_next_hop(address);
            if !has_room && !self.targets.contains_key(&address) {
                continue;
            }
            let target = self.targets.entry(address).or_default();
            target.last = last;
            if last_reply(address).is_some_and(|reply| reply >= last) {
                target.answered = Some(Series::extended(target.answered, new, last));
                target.unlearnt = Some(Series::extended(target.unlearnt, new, last));
                target.unmirrored = Some(Series::extended(target.unmirrored, new, last));
            } else {
                target.unanswered = Some(Series::extended(target.unanswered, new, last));
            }
        }
        self.counted = Some(counts);

        let unread_routers = bindings.map_or(0, Bindings::routers_not_read);
        let index = bindings.map(Bindings::index);
        let probes = std::mem::take(&mut self.probes);
        self.targets.retain(|&address, target| {
            let rows = index.as_ref().map(|index| index.macs(address).len());
            let reply = last_reply(address);
            let is_probe_answered = probes
                .get(&address)
                .is_some_and(|began| reply >= Some(*began));
            target
                .unanswered
                .take_if(|series| is_probe_answered || reply >= Some(series.since));

            // Any frame shows that a next hop is back, and its request may give the routers their rows.
            let neighbour = neighbors.get(VlanAddress {
                vlan: gateway.vlan(),
                address,
            });
            let has_sent = neighbour.is_some_and(|neighbour| neighbour.last() > target.last);
            let is_idle = now.since(target.last) >= BUFFER_TIMEOUT_MS;
            target
                .unanswered
                .take_if(|series| is_idle && has_sent && series.max_rows == 0);

            if let Some(series) = &mut target.unanswered {
                // Routers whose rows are not read may have one, if a router that is read does.
                let rows = match rows {
                    None | Some(0) => 0,
                    Some(rows) => rows + unread_routers,
                };
                series.max_rows = series.max_rows.max(rows);
            }
            if rows != Some(0) {
                target.unlearnt = None;
            }
            let source_timestamp = index
                .as_ref()
                .and_then(|index| index.source_learnt(address));
            if rows != Some(1) || source_timestamp.is_none() {
                target.unmirrored = None;
            }

            let timeout = match rows {
                _ if !is_next_hop(address) || target.unanswered.is_none() => BUFFER_TIMEOUT_MS,
                Some(0) if has_sent => BUFFER_TIMEOUT_MS,
                Some(0) => BINDING_AGE_MS,
                _ => PROBE_TIMEOUT_MS,
            };
            now.since(target.last) < timeout
        });

        let unanswered = self.targets.values().filter_map(|target| target.unanswered);
        if unanswered.filter(|series| series.max_rows == 0).count() > Self::MAX_UNANSWERED {
            self.last_sweep = Some(now);
        }
    }

    /// Whether the ARP requests or NS for an address have had no reply for at least `RETRY_MS`.
    pub(crate) fn is_unanswered(&self, address: IpAddr, now: Millis) -> bool {
        let series = self.target(address).and_then(|target| target.unanswered);
        series.is_some_and(|series| now.since(series.since) >= RETRY_MS)
    }

    /// The addresses whose request is still without a reply.
    pub(crate) fn unanswered_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let targets = self.targets.iter();
        targets
            .filter(|(_, target)| target.unanswered.is_some())
            .map(|(address, _)| *address)
    }

    /// When the last request for an address left.
    pub(crate) fn last_request(&self, address: IpAddr) -> Option<Millis> {
        Some(self.counted.as_ref()?.get(&address)?.1)
    }

    pub(crate) fn target(&self, address: IpAddr) -> Option<&Target> {
        self.targets.get(&address)
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = (IpAddr, &Target)> {
        self.targets
            .iter()
            .map(|(address, target)| (*address, target))
    }
}
