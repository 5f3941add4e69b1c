//! What an ARP reply costs and which routers learn from it, with the fan-out flows and with steering.

use neighsteer_tests::{
    demo::{Addresses, arp_reply, known_neighbours, new_neighbours, say, wait_until_steered},
    lab::{FlowSet, Lab, STEERING},
    performance::{Figure, variant},
};

use crate::{mirror::Kind, node, plan::Plan};

pub(crate) fn measure(lab: &Lab, _: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    node::legacy(lab)?;
    round(lab, None, figures)?;
    lab.set_flows(FlowSet::Base)?;
    for kind in [Kind::All, Kind::Asked] {
        let mut agent = lab.agent(STEERING.into_iter().chain([kind.flag()]))?;
        wait_until_steered(lab, &mut agent)?;
        round(lab, Some(kind), figures)?;
    }
    Ok(())
}

/// One round is enough: resubmits do not vary, and CPU time is a sum over 50 frames.
fn round(lab: &Lab, kind: Option<Kind>, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let variant = kind.map_or(variant::LEGACY, Kind::name);
    say(variant);
    let mirrors_all = kind == Some(Kind::All);
    lab.clear_mac_bindings()?;
    let addresses = Addresses::of_run(if mirrors_all { 101 } else { 1 });
    let trace = arp_reply(lab, &addresses)?;
    let new = new_neighbours(lab, &addresses, mirrors_all)?;
    let udns = lab.state().udns;
    let figure = |name, unit, value| Figure::new(name, variant, udns, unit, vec![value]);
    figures.push(figure("vswitchd-cpu-new", "s", new.cpu_seconds_per_1000));
    // The flows are the same in both modes.
    if kind != Some(Kind::Asked) {
        let share = f64::from(u32::try_from(new.routers)?) / (f64::from(udns) + 1.0);
        let note = trace.over_limit.then(|| variant::OVER_LIMIT.to_owned());
        figures.extend([
            figure("lookups", "", f64::from(u32::try_from(trace.lookups)?)).note(note),
            figure("routers", "%", share * 100.0),
            figure("vswitchd-cpu", "s", known_neighbours(lab, &addresses)?),
        ]);
    }
    lab.clear_mac_bindings()?;
    Ok(())
}
