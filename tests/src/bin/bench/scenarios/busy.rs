//! What an agent adds to the work of ovs-vswitchd on a node that carries traffic.

use std::thread;

use neighsteer_tests::{
    busy::{BusyNode, PODS, Phases},
    demo::report_activity,
    lab::Lab,
    performance::{Figure, variant},
};

use crate::{node, plan::Plan};

const LIVE_FLOWS: u32 = 2_000;
/// The length of a phase: three of the manager's syncs.
const SECONDS: u32 = 45;

pub(crate) fn lab(plan: &Plan) -> anyhow::Result<Lab> {
    let builder = Lab::builder().version(plan.ovn).release(plan.ovnkube);
    // With this age, OVN's probes add no revalidation.
    Ok(builder
        .udns(5)
        .pods(PODS)
        .age_threshold(node::LONG_AGE_S)
        .start()?)
}

pub(crate) fn measure(lab: &Lab, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    // New routers announce their addresses on OVN's timer, which must not count for the baseline.
    thread::sleep(node::ANNOUNCEMENTS);
    report_activity(variant::LEGACY);
    let phases = BusyNode::new(lab, LIVE_FLOWS, true)?.measure(SECONDS)?;
    add_figures(variant::LEGACY, phases, figures);

    report_activity(variant::DEFAULT);
    let busy = BusyNode::new(lab, LIVE_FLOWS, false)?;
    let _agent = node::agent(lab, &[])?;
    node::wait_for_shared_lookup(lab)?;
    add_figures(variant::DEFAULT, busy.measure(SECONDS)?, figures);
    Ok(())
}

fn add_figures(variant: &str, phases: Phases, figures: &mut Vec<Figure>) {
    for (phase, spent) in [
        ("steady", phases.steady),
        ("first contacts", phases.contacts),
    ] {
        figures.extend([
            Figure::new(
                "busy-revalidations",
                variant,
                phase,
                "",
                vec![spent.revalidations.into()],
            ),
            Figure::new(
                "busy-vswitchd",
                variant,
                phase,
                "s",
                vec![spent.cpu.as_secs_f64()],
            ),
        ]);
    }
}
