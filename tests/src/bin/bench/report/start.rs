//! How long a starting agent takes until it counts, steers and has nothing left to do.

use std::{
    path::Path,
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::{Duration, Instant},
};

use anyhow::anyhow;
use neighsteer::datapath::{DEFAULT_BPFFS, read::counters};
use neighsteer_tests::{
    demo::{say, wait_until_idle, wait_until_steered},
    frames::arp_announcement,
    lab::{FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab, wait_until},
    performance::Figure,
};

use super::steps::{Plan, legacy};
use crate::mirror::node;

/// Rows that a start may find.
const ROWS: u16 = 50_000;
const TIMEOUT: Duration = Duration::from_secs(120);
/// For how long rows live, seconds: much longer than it takes.
const LONG_S: u32 = 36_000;
/// Between two frames of the gateway.
const PACE: Duration = Duration::from_millis(2);
const FLAGS: [&str; 2] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];

/// Measures starts without rows and with many.
///
/// # Errors
/// When lab or agent do not do their part.
pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let pins = format!("{DEFAULT_BPFFS}/neighsteer-bench-{}", lab.state().id);
    std::fs::create_dir_all(&pins)?;
    // An agent that finds rows right refreshes none meanwhile.
    node::age(lab, LONG_S)?;
    let measured = on_pins(lab, plan, Path::new(&pins), figures);
    // An agent that has ended leaves its program attached.
    std::fs::remove_dir_all(&pins)?;
    measured?;
    node::age(lab, node::AGE_S)
}

fn on_pins(lab: &Lab, plan: &Plan, pins: &Path, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    legacy(lab)?;
    lab.set_flows(FlowSet::Base)?;
    figures.extend(starts(lab, plan, pins, 0)?);
    let routers = lab.state().udns + 1;
    let neighbours: Vec<u16> = (0..(ROWS / routers).clamp(1, 1_000)).collect();
    say("writing rows");
    let agent = node::agent(lab, &[])?;
    node::learn(lab, &neighbours)?;
    let rows = neighbours.len() * usize::from(routers);
    node::settled(lab, |mirror| mirror.rows >= rows)?;
    drop(agent);
    figures.extend(starts(lab, plan, pins, rows)?);
    Ok(())
}

fn starts(lab: &Lab, plan: &Plan, pins: &Path, rows: usize) -> anyhow::Result<Vec<Figure>> {
    let mut samples = [const { Vec::new() }; 3];
    for round in 1..=plan.rounds.max(3) {
        say(format_args!("{rows} rows, start {round}"));
        lab.set_flows(FlowSet::Base)?;
        let _ = neighsteer::datapath::detach(&lab.uplink(), pins);
        wait_until_idle(lab)?;
        for (samples, time) in samples.iter_mut().zip(start(lab, pins, rows)?) {
            samples.push(time.as_secs_f64() * 1e3);
        }
    }
    let variant = match rows {
        0 => "no row".to_owned(),
        // One more or less is no matter.
        1_000.. => format!("{},000 rows", (rows + 500) / 1_000),
        _ => format!("{rows} rows"),
    };
    let names = [
        "the first frame is counted",
        "it steers",
        "nothing is left to do",
    ];
    let figures = names.into_iter().zip(samples);
    Ok(figures
        .map(|(name, samples)| Figure::new("start", &variant, name, "ms", samples))
        .collect())
}

/// From the start of the process to each of the three.
fn start(lab: &Lab, pins: &Path, rows: usize) -> anyhow::Result<[Duration; 3]> {
    let (stop, stopped) = channel::<()>();
    thread::scope(|scope| {
        let gateway = scope.spawn(move || {
            let frame = [arp_announcement(GATEWAY_MAC, GATEWAY_IPV4)];
            while stopped.recv_timeout(PACE) == Err(RecvTimeoutError::Timeout) {
                lab.send_from_outside(&frame, Duration::ZERO)?;
            }
            anyhow::Ok(())
        });
        let times = times(lab, pins, rows);
        drop(stop);
        gateway
            .join()
            .map_err(|_| anyhow!("the gateway has panicked"))??;
        times
    })
}

fn times(lab: &Lab, pins: &Path, rows: usize) -> anyhow::Result<[Duration; 3]> {
    let start = Instant::now();
    let pins_flag = ["--bpffs".to_owned(), pins.display().to_string()];
    let mut agent = lab.agent(FLAGS.map(str::to_owned).into_iter().chain(pins_flag))?;
    let uplink = lab.uplink();
    wait_until(TIMEOUT, "a frame that is counted", || {
        let counters = counters(&uplink, pins).map_err(|error| error.to_string())?;
        let is_counted = counters.iter().any(|counter| counter.packets > 0);
        is_counted.then_some(()).ok_or_else(|| "none".to_owned())
    })?;
    let counted = start.elapsed();
    wait_until_steered(lab, &mut agent)?;
    let steered = start.elapsed();
    node::settled(lab, |mirror| mirror.rows >= rows)?;
    Ok([counted, steered, start.elapsed()])
}
