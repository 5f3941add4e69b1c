//! Compares the cost of an ARP reply under fan-out and steering.

use neighsteer_tests::{
    demo::{
        Addresses, measure_known_neighbours, measure_new_neighbours, report_activity,
        trace_arp_reply,
    },
    lab::Lab,
    performance::{Figure, variant},
};

use crate::{
    mirror::{Mirror, MirrorKind},
    node::{self, AGE_THRESHOLD_SECS, LONG_AGE_THRESHOLD_SECS},
    plan::Plan,
};

pub(crate) fn measure(lab: &Lab, _: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    // Each measurement waits for the daemons to go idle, so prevent row refreshes from keeping them
    // busy.
    node::set_age_threshold(lab, LONG_AGE_THRESHOLD_SECS)?;
    for kind in [MirrorKind::FanOut, MirrorKind::Default] {
        let _mirror = Mirror::start(lab, kind, LONG_AGE_THRESHOLD_SECS)?;
        measure_variant(lab, kind, figures)?;
    }
    lab.clear_mac_bindings()?;
    node::set_age_threshold(lab, AGE_THRESHOLD_SECS)
}

/// Measures one variant. One sample is enough because lookup counts are deterministic and CPU
/// time is summed over 50 frames.
fn measure_variant(lab: &Lab, kind: MirrorKind, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let variant = kind.name();
    report_activity(variant);
    // Each variant has its own run number, so that its neighbours are new to the node.
    let run_number = if kind == MirrorKind::Default { 101 } else { 1 };
    let addresses = Addresses::for_run(run_number);
    let trace = trace_arp_reply(lab, &addresses)?;
    let neighbours = measure_new_neighbours(lab, &addresses)?;

    let udns = lab.state().udns;
    let figure = |chart, unit, value| Figure::new(chart, variant, udns, unit, vec![value]);
    figures.push(figure(
        "vswitchd-cpu-new",
        "s",
        neighbours.cpu_seconds_per_1000,
    ));
    let note = trace.over_limit.then(|| variant::OVER_LIMIT.to_owned());
    figures.extend([
        figure("lookups", "", f64::from(u32::try_from(trace.lookups)?)).note(note),
        figure(
            "vswitchd-cpu",
            "s",
            measure_known_neighbours(lab, &addresses)?,
        ),
    ]);
    Ok(())
}
