//! Limits the load that renewals and periodic comparisons put on ovs-vswitchd's main thread. Pure.

use std::time::Duration;

use tokio::time::Instant;

use crate::{
    openflow::Flow,
    plan::{FLOW_TIMEOUT, is_service_priority},
};

/// The interval between renewals of lasting flows: a quarter of their timeout.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(FLOW_TIMEOUT as u64 / 4);
/// The most service flows in one bundle. ovs-vswitchd needs about 0.15 ms for each, and serves no
/// packet-in meanwhile.
const BUNDLE_FLOWS: usize = 64;
/// How many flows the periodic comparisons may read for each check interval.
const FLOWS_PER_CHECK: usize = 200;
/// The most check intervals between two comparisons: five minutes by default.
const MAX_CHECKS: u32 = 20;

/// Whether service flows of this age need a renewal. They take part in every third one.
pub(super) fn are_services_due(age: Duration) -> bool {
    age > RENEW_INTERVAL * 5 / 2
}

/// Tells flows that have expired, because a stall has delayed their renewal, from flows that a program has removed.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// When the first flow expires unless it is renewed.
    at: Option<Instant>,
    /// Until when deletions from before a late renewal may still be read.
    late_until: Option<Instant>,
}

impl Expiry {
    /// Notes a renewal. `is_complete` is whether it has included all flows.
    pub(super) fn renewed(&mut self, began: Instant, is_complete: bool, ended: Instant) {
        if self.at.is_some_and(|at| ended >= at) {
            self.late_until = Some(ended + Duration::from_secs(2));
        }
        if is_complete {
            self.at = Some(began + Duration::from_secs(FLOW_TIMEOUT.into()));
        }
    }

    pub(super) fn explains_deletions(&self, now: Instant) -> bool {
        self.at.is_some_and(|at| now >= at) || self.late_until.is_some_and(|until| now < until)
    }
}

/// The bundles of one renewal. The flows that are not for services depend on each other, so they
/// share a bundle and expire together. It comes last, because the service flows need them too.
pub(super) fn bundles<'a>(
    flows: impl Iterator<Item = &'a Flow>,
    with_services: bool,
) -> Vec<Vec<Flow>> {
    let is_service = |flow: &Flow| is_service_priority(flow.priority);
    let due = flows.filter(|flow| with_services || !is_service(flow));
    let (services, others): (Vec<Flow>, Vec<Flow>) = due.cloned().partition(is_service);
    let services = services.chunks(BUNDLE_FLOWS).map(<[Flow]>::to_vec);
    services.chain([others]).collect()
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
    fn deletions_are_expiries_only_around_a_late_renewal() {
        let (mut expiry, start) = (Expiry::default(), Instant::now());
        let at = |second| start + Duration::from_secs(second);
        expiry.renewed(at(0), true, at(0));
        expiry.renewed(at(15), true, at(15));
        assert_eq!(
            [16, 34, 35].map(|second| expiry.explains_deletions(at(second))),
            [false, false, true]
        );
        expiry.renewed(at(40), true, at(40));
        assert_eq!(
            [41, 42].map(|second| expiry.explains_deletions(at(second))),
            [true, false]
        );
    }

    #[test]
    fn service_flows_are_renewed_in_small_bundles_and_before_they_expire() {
        let flow = |priority| format!("priority={priority}, arp, actions=NORMAL").parse::<Flow>();
        let flows = [vec![flow(52).unwrap(); 70], vec![flow(111).unwrap(); 130]].concat();
        let sizes = |renewals: u32| -> Vec<usize> {
            let bundles = bundles(flows.iter(), are_services_due(RENEW_INTERVAL * renewals));
            bundles.iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(2), [70]);
        assert_eq!(sizes(3), [64, 64, 2, 70]);
    }

    #[test]
    fn a_bridge_with_many_flows_is_compared_less_often_but_every_five_minutes() {
        let seconds = |flows| comparison_interval(Duration::from_secs(15), flows).as_secs();
        assert_eq!([0, 399, 1_000, 100_000].map(seconds), [15, 15, 75, 300]);
    }
}
