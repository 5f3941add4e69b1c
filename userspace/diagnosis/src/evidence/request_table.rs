//! Tracks the ARP requests and NS that this node sends, whether they are answered, and whether the
//! routers learn from the replies.
//!
//! A "reading" is one poll of the eBPF counters, normally every 2 s. A "row" is a router's
//! `MAC_Binding` for the address. Followers get their rows by mirroring from one router, the
//! source.

use std::{collections::BTreeMap, net::IpAddr};

use neighsteer_ovn::{
    base::time::Millis,
    model::{
        constants::{BINDING_AGE_MS, BUFFER_TIMEOUT_MS},
        gateway::{Gateway, Role},
    },
};

use super::{Bindings, NeighborTable, RequestCounts, VlanAddress};

/// How soon a sender is expected to retry a request or TCP SYN, in ms.
pub(crate) const RETRY_MS: u64 = 1_500;
/// Maximum number of tracked addresses. Next hops are exempt from the limit.
const MAX_TARGETS: usize = 4_096;
/// How long to keep tracking an unresponsive next hop that still has rows, in ms. This covers two
/// OVN probes, which are 56 s apart in OVN-Kubernetes.
const PROBE_TIMEOUT_MS: u64 = 130_000;

/// Consecutive requests for one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RequestSeries {
    /// The time of the last request in the first reading. Earlier requests have no timestamp.
    pub(crate) started_at: Millis,
    pub(crate) last: Millis,
    pub(crate) requests: u64,
    /// The number of requests in the first reading. After a stall they can be many seconds older
    /// than `started_at`.
    pub(crate) untimed_requests: u64,
    /// The number of readings that contained new requests. A stall produces a single long reading,
    /// so it cannot be mistaken for a series.
    pub(crate) readings: u32,
    /// The peak number of routers that had a row during the series and could therefore have sent
    /// probes.
    pub(crate) max_rows: usize,
}

impl RequestSeries {
    /// Adds one reading's requests to `series`, or starts a new series.
    fn extended(series: Option<Self>, requests: u64, last: Millis) -> Self {
        let series = series.unwrap_or(Self {
            started_at: last,
            last,
            requests: 0,
            untimed_requests: requests,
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

    /// Whether no router had a row for the address during the series.
    pub(crate) const fn never_had_row(&self) -> bool {
        self.max_rows == 0
    }

    pub(crate) const fn span_ms(&self) -> u64 {
        self.last.since(self.started_at)
    }
}

/// Request history for an address that this node is resolving.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestHistory {
    /// The requests since the last reply.
    pub(crate) unanswered: Option<RequestSeries>,
    /// Requests that were answered while no router had a row.
    pub(crate) answered_without_row: Option<RequestSeries>,
    /// Requests that were answered while only the source had a row.
    pub(crate) unmirrored: Option<RequestSeries>,
    /// All answered requests, regardless of rows.
    pub(crate) answered: Option<RequestSeries>,
    last: Millis,
}

/// The addresses this node tried to resolve in the last 10 s. Unresponsive next hops are kept
/// longer. The table stays bounded regardless of what pods send.
#[derive(Clone, Debug, Default)]
pub struct RequestTable {
    /// Each address's request count and last request time, as of the last reading. `None` until the
    /// first reading.
    last_counts: Option<BTreeMap<IpAddr, (u64, Millis)>>,
    targets: BTreeMap<IpAddr, RequestHistory>,
    /// Our position in the binding table's deletion log.
    deletion_log_position: usize,
    /// The last reading with more than `MAX_UNANSWERED` unanswered addresses that no router has a
    /// row for.
    pub(crate) last_scan: Option<Millis>,
}

impl RequestTable {
    /// A sender with more unanswered addresses than this is reported as a scan.
    pub(crate) const MAX_UNANSWERED: usize = 8;

    /// Updates the table from the eBPF counters. `neighbors` must be read after `counts` to avoid
    /// missing replies.
    pub fn update(
        &mut self,
        counts: impl IntoIterator<Item = RequestCounts>,
        neighbors: &NeighborTable,
        gateway: &Gateway,
        bindings: Option<Bindings<'_>>,
        now: Millis,
    ) {
        if let Some(bindings) = bindings {
            // A row that was added and deleted since the last reading shows that OVN has learnt
            // from a reply.
            for address in bindings
                .table()
                .deletions
                .since(&mut self.deletion_log_position)
            {
                if let Some(target) = self.targets.get_mut(&address) {
                    target.answered_without_row = None;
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
        self.add_requests(counts, neighbors, gateway);
        self.expire_targets(neighbors, gateway, bindings, now);

        let unanswered = self.targets.values().filter_map(|target| target.unanswered);
        if unanswered.filter(RequestSeries::never_had_row).count() > Self::MAX_UNANSWERED {
            self.last_scan = Some(now);
        }
    }

    /// Adds the requests sent since the last reading to each address's series.
    fn add_requests(
        &mut self,
        counts: BTreeMap<IpAddr, (u64, Millis)>,
        neighbors: &NeighborTable,
        gateway: &Gateway,
    ) {
        for (&address, &(requests, last)) in &counts {
            // Skip the first reading, since the age of its requests is unknown.
            let Some(last_counts) = &self.last_counts else {
                break;
            };
            let new_requests = match last_counts.get(&address) {
                Some(&before) if before == (requests, last) => continue,
                Some(&(before, _)) if before < requests => requests - before,
                // The eBPF program evicted the address in the meantime, resetting its counter.
                _ => requests,
            };
            let has_room =
                self.targets.len() < MAX_TARGETS || gateway.role(address) == Role::NextHop;
            if !has_room && !self.targets.contains_key(&address) {
                continue;
            }
            let target = self.targets.entry(address).or_default();
            target.last = last;
            if last_reply(neighbors, gateway, address).is_some_and(|reply| reply >= last) {
                // Extend all three series. `expire_targets` then ends those that the rows rule out.
                target.answered =
                    Some(RequestSeries::extended(target.answered, new_requests, last));
                target.answered_without_row = Some(RequestSeries::extended(
                    target.answered_without_row,
                    new_requests,
                    last,
                ));
                target.unmirrored = Some(RequestSeries::extended(
                    target.unmirrored,
                    new_requests,
                    last,
                ));
            } else {
                target.unanswered = Some(RequestSeries::extended(
                    target.unanswered,
                    new_requests,
                    last,
                ));
            }
        }
        self.last_counts = Some(counts);
    }

    /// Closes any series that a reply or a new row has ended, and drops idle addresses.
    fn expire_targets(
        &mut self,
        neighbors: &NeighborTable,
        gateway: &Gateway,
        bindings: Option<Bindings<'_>>,
        now: Millis,
    ) {
        let unmonitored_routers = bindings.map_or(0, Bindings::routers_not_read);
        let index = bindings.map(Bindings::index);
        self.targets.retain(|&address, target| {
            let row_count = index.as_ref().map(|index| index.macs(address).len());
            let reply = last_reply(neighbors, gateway, address);
            let has_reply_since = |start: Millis| reply.is_some_and(|reply| reply >= start);
            if let Some(series) = target.unanswered
                && has_reply_since(series.started_at)
            {
                target.unanswered = None;
            }

            // Any frame proves that a next hop is back, and the routers may learn their rows from
            // one of its requests.
            let neighbour = neighbors.get(VlanAddress {
                vlan: gateway.vlan(),
                address,
            });
            let has_sent_since_request =
                neighbour.is_some_and(|neighbour| neighbour.last_seen() > target.last);
            let is_idle = now.since(target.last) >= BUFFER_TIMEOUT_MS;
            let is_back = is_idle && has_sent_since_request;
            if is_back
                && target
                    .unanswered
                    .is_some_and(|series| series.never_had_row())
            {
                target.unanswered = None;
            }

            if let Some(series) = &mut target.unanswered {
                // If any monitored router has a row, assume the unmonitored ones may have one too.
                let possible_rows = match row_count {
                    None | Some(0) => 0,
                    Some(row_count) => row_count + unmonitored_routers,
                };
                series.max_rows = series.max_rows.max(possible_rows);
            }

            // `answered_without_row` lasts only while there are no rows, and `unmirrored` only while the source
            // has the sole row.
            if row_count != Some(0) {
                target.answered_without_row = None;
            }
            let source_timestamp = index
                .as_ref()
                .and_then(|index| index.source_timestamp(address));
            if row_count != Some(1) || source_timestamp.is_none() {
                target.unmirrored = None;
            }

            // Keep an unresponsive next hop for longer, so that its incident stays open.
            let is_unresponsive_next_hop =
                gateway.role(address) == Role::NextHop && target.unanswered.is_some();
            let timeout = if is_unresponsive_next_hop {
                match row_count {
                    Some(0) if has_sent_since_request => BUFFER_TIMEOUT_MS,
                    Some(0) => BINDING_AGE_MS,
                    _ => PROBE_TIMEOUT_MS,
                }
            } else {
                BUFFER_TIMEOUT_MS
            };
            now.since(target.last) < timeout
        });
    }

    /// Whether requests for an address have gone unanswered for at least `RETRY_MS`.
    pub(crate) fn is_unanswered(&self, address: IpAddr, now: Millis) -> bool {
        let series = self.target(address).and_then(|target| target.unanswered);
        series.is_some_and(|series| now.since(series.started_at) >= RETRY_MS)
    }

    /// The addresses that are still awaiting a reply.
    pub(crate) fn unanswered_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.targets
            .iter()
            .filter(|(_, target)| target.unanswered.is_some())
            .map(|(address, _)| *address)
    }

    /// When the last request for an address was sent.
    pub(crate) fn last_request(&self, address: IpAddr) -> Option<Millis> {
        let (_, sent_at) = self.last_counts.as_ref()?.get(&address)?;
        Some(*sent_at)
    }

    pub(crate) fn target(&self, address: IpAddr) -> Option<&RequestHistory> {
        self.targets.get(&address)
    }

    pub(crate) fn targets(&self) -> impl Iterator<Item = (IpAddr, &RequestHistory)> {
        self.targets
            .iter()
            .map(|(address, target)| (*address, target))
    }
}

/// When `address` last sent a reply or an announcement on the routers' VLAN.
fn last_reply(neighbors: &NeighborTable, gateway: &Gateway, address: IpAddr) -> Option<Millis> {
    let vlan = gateway.vlan();
    neighbors.get(VlanAddress { vlan, address })?.last_reply()
}
