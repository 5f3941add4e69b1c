//! What frames cost and reach, with today's flows and steered.

use neighsteer_tests::{
    demo::{Addresses, arp_reply, known_neighbours, new_neighbours, say, wait_until_steered},
    lab::{FlowSet, Lab, STEERING},
    performance::Figure,
};

use super::steps::{Plan, legacy};

/// Measures all ways on one lab.
///
/// # Errors
/// When lab or agent do not do their part.
pub(crate) fn measure(lab: &Lab, _: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    legacy(lab)?;
    one(lab, "legacy", figures)?;
    lab.set_flows(FlowSet::Base)?;
    for (way, mirror) in [("neighsteer", "all"), ("mirror asked", "asked")] {
        let flags = STEERING.into_iter().chain(["--mirror", mirror]);
        let mut agent = lab.agent(flags)?;
        wait_until_steered(lab, &mut agent)?;
        one(lab, way, figures)?;
    }
    Ok(())
}

/// One round is enough: lookups do not vary, and CPU time is a sum over 50 frames.
fn one(lab: &Lab, way: &str, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    say(way);
    let is_mirrored = way == "neighsteer";
    let routers = u32::try_from(lab.networks().count())?;
    lab.clear_mac_bindings()?;
    let addresses = Addresses::of_run(if is_mirrored { 101 } else { 1 });
    let trace = arp_reply(lab, &addresses)?;
    let led_to = new_neighbours(lab, &addresses, is_mirrored)?;
    let figure = |name, unit, value| Figure::new(name, way, lab.state().udns, unit, vec![value]);
    figures.push(figure("vswitchd-cpu-new", "s", led_to.cpu_seconds_per_1000));
    // The flows are the same in both modes.
    if way != "mirror asked" {
        let known = f64::from(u32::try_from(led_to.routers)?) / f64::from(routers);
        let note = trace
            .over_limit
            .then(|| "Open vSwitch gave up at its limit".to_owned());
        figures.extend([
            figure("lookups", "", f64::from(u32::try_from(trace.lookups)?)).note(note),
            figure("routers", "%", known * 100.0),
            figure("vswitchd-cpu", "s", known_neighbours(lab, &addresses)?),
        ]);
    }
    lab.clear_mac_bindings()?;
    Ok(())
}
