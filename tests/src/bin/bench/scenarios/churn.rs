//! Measures the latency of a pod's first ping while the manager repeatedly replaces the flows on
//! the bridge.
//!
//! The manager is the lab's stand-in for ovnkube-node, which periodically rewrites the bridge's
//! flow table.

use std::time::Duration;

use neighsteer_tests::{
    demo::report_activity,
    lab::{Family, GATEWAY_IPV4, Lab, Network},
    performance::Figure,
};

use crate::{
    mirror::{Mirror, MirrorKind},
    node::AGE_THRESHOLD_SECS,
    plan::Plan,
};

/// Target number of flow replacements per second. A slow machine may achieve fewer.
const REPLACEMENTS_PER_SECOND: u32 = 10;
/// Pings per variant and turn. Pings that overlap a replacement are much slower, so a stable median
/// needs many samples.
const PINGS: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Samples {
    times_ms: Vec<f64>,
    /// Number of connections whose first packet had to be resent.
    lost: usize,
}

pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let mut variants =
        [MirrorKind::Reference, MirrorKind::Default].map(|kind| (kind, Samples::default()));
    // Alternate between the reference mirror and the agent to cancel out drift in machine speed.
    for turn in 1..=plan.turns {
        for (kind, samples) in &mut variants {
            report_activity(format_args!("{}, turn {turn}", kind.name()));
            measure_turn(lab, *kind, samples)?;
        }
    }

    for (kind, samples) in variants {
        let Samples { times_ms, lost } = samples;
        let note = (lost > 0).then(|| format!("{lost} of {} lost", times_ms.len() + lost));
        let figure = Figure::new("ping-churn", kind.name(), lab.state().udns, "ms", times_ms);
        figures.push(figure.note(note));
    }
    Ok(())
}

fn measure_turn(lab: &Lab, kind: MirrorKind, samples: &mut Samples) -> anyhow::Result<()> {
    let mut mirror = Mirror::start(lab, kind, AGE_THRESHOLD_SECS)?;
    // A pod is identified by its network. Use the last UDN.
    let pod = Network(lab.state().udns);
    // Warm up first so that the measurement excludes the pod resolving its own gateway.
    lab.ping(pod, GATEWAY_IPV4.into(), TIMEOUT)?;
    mirror.settle()?;
    let churn = lab.churn(REPLACEMENTS_PER_SECOND)?;
    for _ in 0..PINGS {
        // Let OVN process the previous ping's rows so that they don't delay this one.
        lab.sync()?;
        let connections = lab.first_connections(&[pod], Family::Ipv4, 1)?;
        samples.times_ms.extend(
            connections
                .times
                .iter()
                .map(|time| time.as_secs_f64() * 1e3),
        );
        samples.lost += connections.retried.len();
    }
    churn.stop()?;
    Ok(())
}
