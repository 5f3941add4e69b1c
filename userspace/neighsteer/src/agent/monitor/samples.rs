//! Exports the monitor's incident, resubmit and frame counts as metrics.

use neighsteer_diagnosis::incidents::Cause;
use neighsteer_ovn::model::gateway::Role;

use super::{NeighbourMonitor, bridge::Bridge};
use crate::agent::api::{
    health::{NEXT_HOP_CAUSES, next_hop_fails},
    metrics::{self, Samples},
};

impl NeighbourMonitor {
    /// Adds the incident metrics and the latest frame counts to `samples`.
    #[expect(clippy::cast_precision_loss, reason = "metrics are floating-point")]
    pub(crate) fn sample(&self, samples: &mut Samples) {
        for cause in Cause::all() {
            let name = cause.to_string();
            let open_incidents = || {
                self.incidents
                    .open()
                    .filter(|incident| incident.cause() == cause)
            };
            samples.add(metrics::INCIDENTS, [&name], open_incidents().count() as f64);
            if NEXT_HOP_CAUSES.contains(&cause) {
                let next_hop_incidents =
                    open_incidents().filter(|open| next_hop_fails(open)).count();
                samples.add(
                    metrics::NEXT_HOP_INCIDENTS,
                    [&name],
                    next_hop_incidents as f64,
                );
            }
            let opened = self.incidents.opened(cause);
            samples.add(metrics::INCIDENTS_OPENED, [&name], opened as f64);
        }
        for (bridge, resubmits) in &self.node_checks.resubmits {
            samples.add(metrics::RESUBMITS, [bridge], resubmits.used as f64);
            samples.add(metrics::RESUBMITS_LEFT, [bridge], resubmits.left as f64);
        }

        for (bridge, state) in &self.bridges {
            let Bridge {
                neighbours,
                interface_counts,
                gateway,
                ..
            } = state;
            let is_own = |vlan: u16, address| {
                vlan == gateway.vlan()
                    && matches!(
                        gateway.role(address),
                        Role::Node | Role::Host | Role::Masquerade
                    )
            };
            // Duplicate address detection sends from the unspecified address.
            let neighbour_count = neighbours
                .neighbours()
                .map(|(key, _)| key)
                .filter(|key| !key.address.is_unspecified())
                .filter(|key| !is_own(key.vlan, key.address))
                .count();
            samples.add(metrics::NEIGHBOURS, [bridge], neighbour_count as f64);
            samples.add(
                metrics::FRAME_RATE,
                [bridge],
                neighbours.frame_rate().frames as f64,
            );
            for (interface, counts) in interface_counts {
                for counter in &counts.counters {
                    let labels = [
                        bridge,
                        interface,
                        counter.direction.name(),
                        counter.kind.name(),
                        counter.decision.name(),
                    ];
                    samples.add(metrics::FRAMES, labels, counter.packets as f64);
                }
                for check in &counts.checks.failed {
                    let labels = [bridge, interface, check.check.name()];
                    samples.add(metrics::FAILED_CHECKS, labels, check.packets as f64);
                }
            }
        }
    }
}
