//! Limits the load that writes and periodic comparisons put on ovs-vswitchd's main thread. Pure.

use std::time::Duration;

use crate::{
    openflow::Flow,
    plan::{LEASE_COOKIE, is_service_priority},
};

/// The most service flows in one bundle. ovs-vswitchd needs about 0.15 ms for each, and serves no
/// packet-in meanwhile.
const BUNDLE_FLOWS: usize = 64;
/// How many flows the periodic comparisons may read for each check interval.
const FLOWS_PER_CHECK: usize = 200;
/// The most check intervals between two comparisons: five minutes by default.
const MAX_CHECKS: u32 = 20;

/// The bundles that write `flows`. The flows that are not for services depend on each other, so they share the first
/// bundle. Each bundle ends with the steering lease among `wanted`, so that no flow is ever without the lease.
pub(super) fn bundles<'a>(
    flows: &[Flow],
    wanted: impl Iterator<Item = &'a Flow>,
) -> Vec<Vec<Flow>> {
    let is_lease = |flow: &&Flow| flow.cookie == LEASE_COOKIE;
    let lease: Vec<Flow> = wanted.filter(is_lease).cloned().collect();
    let flows = flows.iter().filter(|flow| !is_lease(flow)).cloned();
    let (services, others): (Vec<Flow>, Vec<Flow>) =
        flows.partition(|flow| is_service_priority(flow.priority));
    let parts = std::iter::once(others.as_slice()).chain(services.chunks(BUNDLE_FLOWS));
    parts.map(|part| [part, &lease].concat()).collect()
}

/// The time until the next periodic comparison, after one that has read so many flows.
pub(super) fn comparison_interval(check_interval: Duration, flows_read: usize) -> Duration {
    let checks = u32::try_from(flows_read / FLOWS_PER_CHECK).unwrap_or(MAX_CHECKS);
    check_interval.saturating_mul(checks.clamp(1, MAX_CHECKS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_flows_are_written_in_small_bundles_that_each_have_the_lease() {
        let flow = |priority| format!("priority={priority}, arp, actions=NORMAL").parse::<Flow>();
        let lease = crate::plan::steering_lease_flow();
        let flows = [
            vec![flow(111).unwrap(); 130],
            vec![lease.clone()],
            vec![flow(52).unwrap(); 70],
        ]
        .concat();
        let bundles = bundles(&flows, flows.iter());
        let sizes: Vec<usize> = bundles.iter().map(Vec::len).collect();
        assert_eq!(sizes, [71, 65, 65, 3]);
        assert!(bundles.iter().all(|bundle| bundle.last() == Some(&lease)));
    }

    #[test]
    fn a_bridge_with_many_flows_is_compared_less_often_but_every_five_minutes() {
        let seconds = |flows| comparison_interval(Duration::from_secs(15), flows).as_secs();
        assert_eq!([0, 399, 1_000, 100_000].map(seconds), [15, 15, 75, 300]);
    }
}
