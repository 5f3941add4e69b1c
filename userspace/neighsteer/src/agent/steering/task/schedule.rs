//! Batches flow writes and spaces out periodic comparisons to limit the load on ovs-vswitchd's main
//! thread. This module does no I/O.
//!
//! A *bundle* is an atomic OpenFlow transaction. The *steering lease* is a flow with a short
//! timeout that the agent keeps renewing. If it expires, Open vSwitch deletes our steering flows.

use std::time::Duration;

use neighsteer_openflow::flow::Flow;
use neighsteer_ovn::steering::plan::{LEASE_COOKIE, is_service_priority};

/// Maximum service flows per bundle. Each takes ovs-vswitchd about 0.15 ms, during which it cannot
/// handle packet-ins.
const MAX_FLOWS_PER_BUNDLE: usize = 64;
/// Number of flows that periodic comparisons may read per check interval.
const FLOWS_PER_INTERVAL: usize = 200;
/// Maximum number of check intervals between comparisons (five minutes by default).
const MAX_INTERVALS: u32 = 20;

/// Splits `flows` into bundles. Non-service flows depend on each other, so they are all placed in
/// the first bundle. The steering lease from `wanted` is appended to every bundle so that flows are
/// never installed without it.
pub(super) fn bundles<'a>(
    flows: &[Flow],
    wanted: impl Iterator<Item = &'a Flow>,
) -> Vec<Vec<Flow>> {
    let is_lease = |flow: &&Flow| flow.cookie == LEASE_COOKIE;
    let lease: Vec<Flow> = wanted.filter(is_lease).cloned().collect();
    let flows = flows.iter().filter(|flow| !is_lease(flow)).cloned();
    let (services, others): (Vec<Flow>, Vec<Flow>) =
        flows.partition(|flow| is_service_priority(flow.priority));
    std::iter::once(others.as_slice())
        .chain(services.chunks(MAX_FLOWS_PER_BUNDLE))
        .map(|part| [part, &lease].concat())
        .collect()
}

/// Returns the delay until the next periodic comparison, given how many flows the last one read.
pub(super) fn comparison_interval(check_interval: Duration, flows_read: usize) -> Duration {
    let intervals = u32::try_from(flows_read / FLOWS_PER_INTERVAL).unwrap_or(MAX_INTERVALS);
    check_interval.saturating_mul(intervals.clamp(1, MAX_INTERVALS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_flows_are_split_into_bundles_with_lease() {
        let flow = |priority| format!("priority={priority}, arp, actions=NORMAL").parse::<Flow>();
        let service_flow = flow(111).unwrap();
        let steering_flow = flow(52).unwrap();
        let lease = neighsteer_ovn::steering::plan::steering_lease_flow();
        let flows = [
            vec![service_flow; 2 * MAX_FLOWS_PER_BUNDLE + 2],
            vec![lease.clone()],
            vec![steering_flow; 70],
        ]
        .concat();
        let bundles = bundles(&flows, flows.iter());
        let sizes: Vec<usize> = bundles.iter().map(Vec::len).collect();
        // The 70 steering flows exceed the limit but stay together. Each size includes the lease.
        assert_eq!(sizes, [71, 65, 65, 3]);
        assert!(bundles.iter().all(|bundle| bundle.last() == Some(&lease)));
    }

    #[test]
    fn interval_grows_with_flow_count_up_to_five_minutes() {
        let seconds = |flows| comparison_interval(Duration::from_secs(15), flows).as_secs();
        assert_eq!([0, 399, 1_000, 100_000].map(seconds), [15, 15, 75, 300]);
    }
}
