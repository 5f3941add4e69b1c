//! What it is worth to answer routers that ask: first pings, a start, an hour, and what is lost.

pub(crate) mod hour;
mod losses;
pub(crate) mod measure;
mod start;

use std::process::ExitCode;

use clap::ValueEnum as _;
use neighsteer_tests::{
    demo::say,
    lab::{FlowSet, Lab, OvnVersion, Versions},
    report::{Output, Times},
};
use serde::Serialize;

use self::measure::{Cell, Plan};
use crate::ways::Way;

/// From so many networks on the targets hold.
const MANY: u16 = 500;
/// A new neighbour's first ping, by OVN's own time for it.
const ASKED_TARGET: f64 = 1.2;
const ALL_TARGET: f64 = 1.5;

/// While a tenant scans the network, others' first pings may take so many times as long.
const SCAN_TARGET: f64 = 1.5;

/// Measures what the ways to mirror cost and bring, side by side on one lab.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The form of the report
    #[arg(long, value_enum, default_value_t = Output::Text)]
    output: Output,
    /// Primary UDNs besides the default network, a lab each
    #[arg(long, value_delimiter = ',', default_value = "5,60,500")]
    udns: Vec<u16>,
    /// The pairs of versions, by the OVN release
    #[arg(long, value_delimiter = ',', default_value = "25.03")]
    ovn: Vec<OvnVersion>,
    /// Measure only these
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Part::value_variants().to_vec())]
    only: Vec<Part>,
    /// What happens while pods ping
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Meanwhile::value_variants().to_vec())]
    meanwhile: Vec<Meanwhile>,
    /// Who writes the rows that pings wait for
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "nobody,all,asked"
    )]
    ways: Vec<Way>,
    /// Pings of each kind; medians of fewer differ by chance more than the ways do
    #[arg(long, default_value_t = 48, value_parser = clap::value_parser!(u16).range(3..=100))]
    pings: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// An hour in which 50 networks talk to 50 neighbours, from some minutes
    Hour,
    /// A pod's first ping to a neighbour
    Pings,
    /// An agent that starts with 50 neighbours to tell of
    Start,
    /// Packets that are lost while rows age and the gateway moves
    Losses,
}

/// What happens while pods ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
pub(crate) enum Meanwhile {
    /// Nothing
    Nothing,
    /// 50 neighbours are refreshed
    Refreshes,
    /// 50 new neighbours appear at once
    Burst,
    /// Another tenant's pod sends 10,000 packets a second to neighbours that are not there, and routers have the
    /// policy of OVN-Kubernetes
    Scan,
}

impl Meanwhile {
    fn is_scan(self) -> bool {
        self == Self::Scan
    }
}

/// What was measured on one lab.
#[derive(Serialize)]
struct Run {
    versions: Versions,
    udns: u16,
    hour: Vec<hour::Run>,
    cells: Vec<Cell>,
    start: Option<start::Report>,
    losses: Vec<losses::Run>,
}

#[derive(Serialize)]
struct Report {
    runs: Vec<Run>,
    missed: Vec<String>,
}

/// Measures it.
///
/// # Errors
/// When something cannot be measured.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    neighsteer_tests::lab::end_labs_on_signals()?;
    let mut runs = Vec::new();
    for version in &args.ovn {
        for udns in &args.udns {
            runs.push(measure(&args, *version, *udns)?);
        }
    }
    let missed = runs.iter().flat_map(missed).collect();
    let report = Report { runs, missed };
    Ok(args.output.finish(&report, &report.missed, print)?)
}

fn measure(args: &Args, version: OvnVersion, udns: u16) -> anyhow::Result<Run> {
    say(format_args!("OVN {version}: bringing up {udns} UDNs"));
    let lab = Lab::builder()
        .for_measuring()
        .udns(udns)
        .pods((0..=hour::TALKERS.min(udns - 1)).chain([udns]))
        .flows(FlowSet::Base)
        .version(version)
        .start()?;
    let mut run = Run {
        versions: lab.versions()?,
        udns,
        hour: Vec::new(),
        cells: Vec::new(),
        start: None,
        losses: Vec::new(),
    };
    let wanted = |part| args.only.contains(&part);
    if wanted(Part::Hour) && udns > hour::TALKERS {
        run.hour = hour::measure(&lab, &hour::HOUR, &[Way::Asked, Way::All])?;
    }
    if wanted(Part::Pings) {
        let plan = Plan {
            ways: &args.ways,
            // A machine's speed drifts by more than the ways differ: they take turns often.
            rounds: (args.pings / 6).max(2),
            pings: args.pings,
            first: 3,
        };
        run.cells = measure::measure(&lab, udns, &args.meanwhile, plan)?;
    }
    if wanted(Part::Start) {
        run.start = Some(start::measure(&lab, udns)?);
    }
    if wanted(Part::Losses) {
        run.losses = losses::measure(&lab, udns)?;
    }
    Ok(run)
}

fn missed(run: &Run) -> Vec<String> {
    let mut missed = Vec::new();
    let at = format!("OVN {}, {} UDNs", run.versions.ovn, run.udns);
    if let Some(start) = &run.start
        && run.udns >= MANY
        && start.written_s > start::TARGET_S
    {
        missed.push(format!("{at}: a start took {:.1} s", start.written_s));
    }
    if let [all, asked] = run.losses.as_slice() {
        let lost = |run: &losses::Run| run.gateway + run.steady + run.one_way + run.idle;
        if lost(asked) > lost(all) {
            missed.push(format!("{at}: packets lost in `asked` and not in `all`"));
        }
    }
    for cell in &run.cells {
        let Cell { way, meanwhile, .. } = cell;
        let mut miss = |what: String| missed.push(format!("{at}, {way:?}, {meanwhile:?}: {what}"));
        if cell.lost > 0 && *way != Way::Nobody {
            miss(format!("{} pings lost", cell.lost));
        }
        let quiet = |it: &&Cell| it.way == *way && it.meanwhile == Meanwhile::Nothing;
        if meanwhile.is_scan() {
            let quiet = run.cells.iter().find(quiet);
            let times = quiet.map(|quiet| cell.new.median_ms / quiet.new.median_ms);
            if let Some(times) = times.filter(|times| *times > SCAN_TARGET) {
                miss(format!("new neighbours {times:.2} times as without it"));
            }
            continue;
        }
        let mut own = run.cells.iter();
        let own = own.find(|it| it.way == Way::Nobody && it.meanwhile == *meanwhile);
        let target = match way {
            Way::Nobody | Way::Usual => continue,
            Way::All => ALL_TARGET,
            Way::Asked => ASKED_TARGET,
        };
        if run.udns < MANY {
            continue;
        }
        // A machine's speed changes by half from one second to the next: pings in turn compare best.
        if let Some(own) = cell.own.as_ref().or(own.map(|it| &it.new)) {
            let ratio = |times: &Times| times.median_ms / own.median_ms;
            if ratio(&cell.new) > target {
                miss(format!(
                    "new neighbours {:.2} times OVN's own time",
                    ratio(&cell.new)
                ));
            }
            if let Some(ratio) = cell.together.as_ref().map(ratio).filter(|it| *it > target) {
                miss(format!(
                    "five networks at once {ratio:.2} times OVN's own time"
                ));
            }
        }
    }
    missed
}

fn print(report: &Report) {
    for run in &report.runs {
        println!("\nOVN {}, {} UDNs", run.versions.ovn, run.udns);
        if !run.cells.is_empty() {
            println!(
                "first ping of a pod to a neighbour, median (p90) in ms; nobody: nobody mirrors, and the default network's own pod pings\n  {:<21}{:>18}{:>16}{:>12}{:>8}{:>20}{:>10}",
                "", "new neighbour", "known one", "next hop", "lost", "until the row", "rows"
            );
        }
        for cell in &run.cells {
            let times = |times: &Times| format!("{:.0} ({:.0})", times.median_ms, times.p90_ms);
            let dash = || "–".to_owned();
            println!(
                "  {:<8} {:<12}{:>18}{:>16}{:>12}{:>8}{:>20}{:>10}",
                format!("{:?}", cell.way),
                format!("{:?}", cell.meanwhile),
                times(&cell.new),
                cell.known.as_ref().map_or_else(dash, times),
                cell.next_hop.as_ref().map_or_else(dash, times),
                format!("{} of {}", cell.lost, cell.pings),
                cell.row_ms.map_or_else(dash, |ms| format!("{ms} ms")),
                cell.rows,
            );
            if let Some(own) = &cell.own {
                let ratio = cell.new.median_ms / own.median_ms;
                println!(
                    "    OVN alone, in turn with these pings: {}; ratio {ratio:.2}",
                    times(own)
                );
            }
            if let Some(together) = &cell.together {
                println!("    five networks at once: {}", times(together));
            }
        }
        print_rest(run);
    }
    println!(
        "\ntargets from {MANY} UDNs on: new neighbours at most {ASKED_TARGET} (asked) and {ALL_TARGET} (all) times OVN's own time"
    );
}

fn print_rest(run: &Run) {
    if let Some(start) = &run.start {
        println!(
            "a start: {} rows in {:.1} s (target {} s at {MANY} UDNs), a first ping meanwhile {}",
            start.rows,
            start.written_s,
            start::TARGET_S,
            (start.ping_ms).map_or_else(|| "lost".to_owned(), |ms| format!("{ms:.0} ms"))
        );
    }
    for hour in &run.hour {
        println!(
            "an hour, {} networks talk to 50 neighbours, {:?}: {} rows, {} written; MB: southbound {:.0}, northd {:.0}, ovn-controller {:.0}, agent {:.0}; CPU s: {:.1}, {:.1}, {:.1}, {:.1}",
            hour::TALKERS,
            hour.way,
            hour.rows,
            hour.written,
            hour.southbound_mb,
            hour.northd_mb,
            hour.controller_mb,
            hour.agent_mb,
            hour.cpu.southbound,
            hour.cpu.northd,
            hour.cpu.controller,
            hour.cpu.agent
        );
    }
    for losses in &run.losses {
        println!(
            "lost of {}, {:?}: {} to a gateway that moves, {} to a neighbour, {} without an answer; to an idle one {} of 2",
            losses.sent, losses.way, losses.gateway, losses.steady, losses.one_way, losses.idle
        );
    }
}
