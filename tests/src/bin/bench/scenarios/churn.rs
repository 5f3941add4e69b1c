//! A pod's first ping while the bridge's manager keeps replacing the flows.

use std::time::{Duration, Instant};

use neighsteer_tests::{
    demo::report_activity,
    lab::{Family, GATEWAY_IPV4, Lab, Network},
    performance::Figure,
};

use crate::{
    mirror::{Kind, Mirror},
    node::AGE_S,
    plan::Plan,
};

/// Replacements a second, if the machine is fast enough.
const RATE: u32 = 10;
/// The pings for each mirror and round. A ping during a replacement takes much longer, so a median needs many.
const PINGS: usize = 20;
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
struct Samples {
    times_ms: Vec<f64>,
    lost: usize,
    rates: Vec<f64>,
}

pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let mut variants = [Kind::Reference, Kind::Default].map(|kind| (kind, Samples::default()));
    // The mirrors take turns, because a machine's speed drifts.
    for number in 1..=plan.rounds {
        for (kind, samples) in &mut variants {
            report_activity(format_args!("{}, round {number}", kind.name()));
            round(lab, *kind, samples)?;
        }
    }

    for (kind, samples) in variants {
        let Samples {
            times_ms,
            lost,
            rates,
        } = samples;
        let figure =
            |chart, unit, values| Figure::new(chart, kind.name(), lab.state().udns, unit, values);
        let note = (lost > 0).then(|| format!("{lost} of {} lost", times_ms.len() + lost));
        figures.push(figure("ping-churn", "ms", times_ms).note(note));
        figures.push(figure("churn-rate", "", rates));
    }
    Ok(())
}

fn round(lab: &Lab, kind: Kind, samples: &mut Samples) -> anyhow::Result<()> {
    let mut mirror = Mirror::start(lab, kind, AGE_S)?;
    let pod = Network(lab.state().udns);
    // A pod's first packet also resolves its own gateway, which is not what is measured.
    lab.ping(pod, GATEWAY_IPV4.into(), TIMEOUT)?;
    mirror.settle()?;
    let churn = lab.churn(RATE)?;
    let start = Instant::now();
    for _ in 0..PINGS {
        // No ping waits behind the rows of the previous one.
        lab.sync()?;
        let first = lab.first_connections(&[pod], Family::Ipv4, 1)?;
        samples
            .times_ms
            .extend(first.times.iter().map(|time| time.as_secs_f64() * 1e3));
        samples.lost += first.retried.len();
    }
    samples
        .rates
        .push(f64::from(churn.replacements()) / start.elapsed().as_secs_f64());
    churn.stop()?;
    Ok(())
}
