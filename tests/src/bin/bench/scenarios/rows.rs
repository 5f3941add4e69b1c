//! Measures each mirror's write rate, CPU and memory usage while 10% of the UDNs send traffic to
//! every neighbour. A mirror copies the default network's `MAC_Binding` rows to the UDNs' routers.

use std::{
    net::{Ipv4Addr, UdpSocket},
    sync::mpsc::{Receiver, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use neighsteer_tests::{
    demo::{report_activity, wait_until_idle},
    lab::{Lab, Network, cpu_time},
    performance::Figure,
};

use crate::{
    mirror::{Mirror, MirrorKind},
    node::{self, AGE_THRESHOLD_SECS, DAEMONS, REFRESH_INTERVAL},
    plan::{Plan, active_udns},
};

/// Label for the mirror process in the results.
const MIRROR: &str = "mirror";
/// Send often enough that rows on active UDNs never become idle.
const SEND_INTERVAL: Duration = Duration::from_secs(2);
const DISCARD_PORT: u16 = 9;

/// One measured value, and the chart that it belongs to.
struct Metric {
    chart: String,
    unit: &'static str,
    value: f64,
}

pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    let age_threshold = AGE_THRESHOLD_SECS / plan.ageing_speedup;
    node::set_age_threshold(lab, age_threshold)?;
    for &neighbour_count in plan.neighbour_counts {
        for number in 1..=neighbour_count {
            lab.add_external_host(neighbour_ip(number).into())?;
        }

        // The daemons never release memory, so start with the mirror that needs the least.
        for kind in [
            MirrorKind::OnDemand,
            MirrorKind::Default,
            MirrorKind::Reference,
        ] {
            report_activity(format_args!(
                "{}, {neighbour_count} neighbours",
                kind.name()
            ));
            let mut mirror = Mirror::start(lab, kind, age_threshold)?;
            wait_until_idle(lab)?;
            let metrics = node::measure_under_load(
                |stop| generate_load(lab, plan, neighbour_count, stop),
                || measure_window(lab, plan, &mut mirror),
            )?;
            let router_neighbour_pairs = u32::from(lab.state().udns) * u32::from(neighbour_count);
            for Metric { chart, unit, value } in metrics {
                figures.push(Figure::new(
                    &chart,
                    kind.name(),
                    router_neighbour_pairs,
                    unit,
                    vec![value],
                ));
            }
        }

        for number in 1..=neighbour_count {
            lab.remove_external_host(neighbour_ip(number).into())?;
        }
    }
    node::set_age_threshold(lab, AGE_THRESHOLD_SECS)
}

fn neighbour_ip(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(172, 18, 18, number)
}

/// Measures the write rate, CPU usage, memory and table size over `plan.rows_window`.
fn measure_window(lab: &Lab, plan: &Plan, mirror: &mut Mirror<'_>) -> anyhow::Result<Vec<Metric>> {
    let mut processes = vec![(MIRROR, mirror.pid().context("no mirror is running")?)];
    for (name, daemon) in DAEMONS {
        processes.push((name, lab.pid(daemon)?));
    }

    // Wait half the age threshold for the refresh rate to reach a steady state.
    thread::sleep(Duration::from_secs(u64::from(AGE_THRESHOLD_SECS) / 2) / plan.ageing_speedup);
    let cpu_before: Vec<_> = processes.iter().map(|(_, pid)| cpu_time(*pid)).collect();
    let written_before = mirror.rows_written()?;
    // This sleep is the measurement window.
    thread::sleep(plan.rows_window);
    let written = f64::from(u32::try_from(mirror.rows_written()? - written_before)?);

    // The equivalent time on a real node, where ageing is not accelerated.
    let node_seconds = plan.rows_window.as_secs_f64() * f64::from(plan.ageing_speedup);
    let mut metrics = vec![Metric {
        chart: "writes".to_owned(),
        unit: "rows a minute",
        value: written / node_seconds * 60.0,
    }];

    let mut daemon_cores = 0.0;
    for ((name, pid), before) in processes.into_iter().zip(cpu_before) {
        let cores = cpu_time(pid)?.saturating_sub(before?).as_secs_f64() / node_seconds;
        if name != MIRROR {
            daemon_cores += cores;
        }
        metrics.push(Metric {
            chart: format!("cpu-{name}"),
            unit: "% of a core",
            value: cores * 100.0,
        });
        metrics.push(Metric {
            chart: format!("memory-{name}"),
            unit: "MB",
            value: node::resident_mb(pid)?,
        });
    }
    metrics.push(Metric {
        chart: "cpu-daemons".to_owned(),
        unit: "% of a core",
        value: daemon_cores * 100.0,
    });
    let rows = u32::try_from(lab.all_mac_bindings()?.len())?;
    metrics.push(Metric {
        chart: "rows".to_owned(),
        unit: "rows",
        value: rows.into(),
    });
    Ok(metrics)
}

/// Sends from the active pods, and refreshes the default network's MAC bindings as often as OVN
/// would.
fn generate_load(
    lab: &Lab,
    plan: &Plan,
    neighbour_count: u8,
    stop: &Receiver<()>,
) -> anyhow::Result<()> {
    let refresh_interval = REFRESH_INTERVAL / plan.ageing_speedup / u32::from(neighbour_count);
    let active_count = active_udns(lab.state().udns);
    // Stagger the networks, because OVN's rate limit only lets 25 simultaneous requests through.
    let send_interval = SEND_INTERVAL / (u32::from(active_count) + 1);
    let mut refresh_at = Instant::now();
    let mut number = 0;
    for network in (0..=active_count).cycle() {
        send_to_all(lab, Network(network), neighbour_count)?;
        if stop.recv_timeout(send_interval) != Err(RecvTimeoutError::Timeout) {
            break;
        }
        while refresh_at <= Instant::now() {
            refresh_at += refresh_interval;
            // Cycle through the neighbours, which are numbered from 1.
            number = number % neighbour_count + 1;
            node::refresh_source(lab, neighbour_ip(number))?;
        }
    }
    Ok(())
}

fn send_to_all(lab: &Lab, network: Network, neighbour_count: u8) -> anyhow::Result<()> {
    lab.pod_netns(network).enter(|| {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        for number in 1..=neighbour_count {
            socket.send_to(&[0], (neighbour_ip(number), DISCARD_PORT))?;
        }
        anyhow::Ok(())
    })?
}
