//! Gathers the metrics.

use clap::ValueEnum as _;

use super::Driver;
use crate::{
    agent::metrics::{self, Samples},
    book::Cause,
};

impl Driver {
    #[expect(
        clippy::cast_precision_loss,
        reason = "metrics are floating-point numbers"
    )]
    pub(super) fn metrics(&self) -> Samples {
        let status = self.status();
        let mut samples = Samples::of_agent(&status);
        for group in &status.groups {
            let routers = group.followers.len() + 1;
            samples.add(metrics::ROUTERS, [&group.bridge], routers as f64);
        }
        for bridge in &status.steering {
            let name = [&*bridge.bridge];
            let is_steering = status.steering_gate && !status.paused && !bridge.standing_down;
            samples.add(metrics::STEERING, name, f64::from(is_steering));
            samples.add(metrics::CONVERGED, name, f64::from(bridge.converged));
            samples.add(metrics::CONTENDED, name, f64::from(bridge.contended));
        }
        for (name, database) in &status.databases {
            samples.add(metrics::CONNECTED, [name], f64::from(database.connected));
            samples.add(metrics::DISCONNECTS, [name], database.disconnects as f64);
        }
        for (bridge, mirror) in &status.mirror {
            let bridge = [&**bridge];
            let counters = &mirror.counters;
            samples.add(metrics::BINDINGS, bridge, mirror.bindings as f64);
            samples.add(metrics::LEFT_OUT, bridge, mirror.left_out as f64);
            samples.add(
                metrics::LAG,
                bridge,
                mirror.lag_ms.unwrap_or(0) as f64 / 1e3,
            );
            samples.add(
                metrics::ROWS_WRITTEN,
                bridge,
                counters.writes.total() as f64,
            );
            samples.add(metrics::QUESTIONS, bridge, counters.questions as f64);
            samples.add(metrics::UNANSWERED, bridge, mirror.unanswered as f64);
        }
        self.neighbours.sample(&mut samples);
        for &cause in Cause::value_variants() {
            let name = cause.to_string();
            let open = status.incidents.iter().filter(|it| it.issue.cause == cause);
            samples.add(metrics::INCIDENTS, [&name], open.count() as f64);
            let opened = self.neighbours.opened(cause);
            samples.add(metrics::INCIDENTS_OPENED, [&name], opened as f64);
        }
        samples
    }
}
