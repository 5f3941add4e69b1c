//! The first packet of a pod to a neighbour, with each way to mirror.

use neighsteer_tests::{
    lab::{FlowSet, Lab},
    performance::Figure,
};

use super::steps::Plan;
use crate::{
    asking::{
        Meanwhile,
        measure::{self, Cell},
    },
    ways::Way,
};

/// Pings of a round while others appear: each leaves 50 neighbours, of which every router may get rows.
const BURSTS: u16 = 3;

/// Measures all ways on one lab.
///
/// # Errors
/// When lab or mirror do not do their part.
pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    lab.set_flows(FlowSet::Base)?;
    let networks = lab.state().udns;
    let busy = [Meanwhile::Burst, Meanwhile::Refreshes];
    let busy = busy.into_iter().filter(|_| plan.is_busy_at(networks));
    for meanwhile in [Meanwhile::Nothing].into_iter().chain(busy) {
        let rounds = plan.rounds.into();
        let pings = measure::Plan {
            ways: &[Way::Nobody, Way::Usual, Way::All, Way::Asked],
            rounds,
            pings: match meanwhile {
                Meanwhile::Burst => plan.pings.min(BURSTS * rounds),
                _ => plan.pings,
            },
            first: 0,
        };
        let cells = measure::measure(lab, networks, &[meanwhile], pings)?;
        figures.extend(cells.iter().flat_map(|cell| of_cell(cell, networks)));
    }
    Ok(())
}

fn of_cell(cell: &Cell, networks: u16) -> impl Iterator<Item = Figure> {
    let meanwhile = match cell.meanwhile {
        Meanwhile::Nothing => "nothing",
        Meanwhile::Refreshes => "refreshes",
        Meanwhile::Burst => "burst",
        Meanwhile::Scan => "scan",
    };
    let lost = (cell.lost > 0).then(|| format!("{} of {} pings lost", cell.lost, cell.pings));
    let figure = |kind, times| {
        let name = format!("ping-{kind}-{meanwhile}");
        Figure::times(&name, cell.way.name(), networks, times).note(lost.clone())
    };
    let known = cell.known.as_ref().map(|times| figure("known", times));
    [figure("new", &cell.new)].into_iter().chain(known)
}
