//! Measures agent startup: the time until it counts its first frame, starts steering and converges.

use std::{
    net::Ipv4Addr,
    path::Path,
    sync::mpsc::RecvTimeoutError,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use neighsteer_common::ids::Mac;
use neighsteer_datapath::read::counters;
use neighsteer_tests::{
    demo::{report_activity, wait_until_idle, wait_until_steered},
    frames::arp_announcement,
    lab::{Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab, Network, wait_until},
    performance::{Figure, variant},
    southbound::now,
};
use serde_json::json;

use crate::{
    node::{self, LONG_AGE_THRESHOLD_SECS},
    plan::Plan,
    reference::Reference,
};

/// The size of a large `MAC_Binding` table.
const ROWS: u16 = 25_000;
/// Minimum number of startups to measure for each table size.
const MIN_STARTS: u8 = 3;
const TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between frames sent by the gateway.
const FRAME_INTERVAL: Duration = Duration::from_millis(2);

pub(crate) fn measure(lab: &Lab, plan: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    node::set_age_threshold(lab, LONG_AGE_THRESHOLD_SECS)?;
    measure_empty_and_full_table(lab, plan, &lab.pins(), figures)?;
    node::set_age_threshold(lab, node::AGE_THRESHOLD_SECS)
}

fn measure_empty_and_full_table(
    lab: &Lab,
    plan: &Plan,
    pins: &Path,
    figures: &mut Vec<Figure>,
) -> anyhow::Result<()> {
    node::reset(lab, FlowSet::Base)?;
    figures.extend(measure_starts(lab, plan, pins, /* rows */ 0)?);
    let routers = lab.state().udns + 1;
    let neighbours = (ROWS / routers).clamp(1, 1_000);
    report_activity("writing rows");
    insert_source_rows(lab, neighbours)?;
    // Fill the table using the reference mirror, since the agent only copies rows that pods use.
    Reference::start(lab, LONG_AGE_THRESHOLD_SECS)?.settle()?;
    let rows = usize::from(neighbours) * usize::from(routers);
    figures.extend(measure_starts(lab, plan, pins, rows)?);
    Ok(())
}

/// Inserts `count` MAC bindings on the source, which is the default network's gateway router.
fn insert_source_rows(lab: &Lab, count: u16) -> anyhow::Result<()> {
    let port = Network::DEFAULT.external_port();
    let port_bindings = lab.with_database(Daemon::Southbound, |southbound| {
        let filter = json!([["logical_port", "==", port]]);
        southbound.select("Port_Binding", filter, &["datapath"])
    })?;
    let datapath = &port_bindings
        .first()
        .context("the source router has no port binding")?["datapath"];
    let inserts = (0..count).map(|number| {
        let [high, low] = number.to_be_bytes();
        json!({"op": "insert", "table": "MAC_Binding", "row": {
            "logical_port": port, "datapath": datapath, "timestamp": now(),
            "ip": Ipv4Addr::new(172, 18, 200 + high, low).to_string(),
            "mac": Mac([0x02, 0xdd, 0, 1, high, low]).to_string(),
        }})
    });
    lab.with_database(Daemon::Southbound, |database| {
        database.transact(inserts.collect())
    })?;
    Ok(())
}

/// Times several starts with `rows` rows in `MAC_Binding`. `pins` is the agent's bpffs directory.
fn measure_starts(lab: &Lab, plan: &Plan, pins: &Path, rows: usize) -> anyhow::Result<Vec<Figure>> {
    // One list for each of `variant::START_PHASES`.
    let mut samples = [Vec::new(), Vec::new(), Vec::new()];
    for turn in 1..=plan.turns.max(MIN_STARTS) {
        report_activity(format_args!("{rows} rows, start {turn}"));
        lab.set_flows(FlowSet::Base)?;
        // Remove the previous agent's eBPF program and counters, if any.
        let _ = neighsteer_datapath::detach::detach(&lab.uplink(), pins);
        wait_until_idle(lab)?;
        for (phase_samples, time) in samples.iter_mut().zip(measure_one_start(lab, pins, rows)?) {
            phase_samples.push(time.as_secs_f64() * 1e3);
        }
    }
    let table_size = match rows {
        0 => variant::NO_ROWS.to_owned(),
        // Round to the nearest thousand.
        1_000.. => format!("{},000 rows", (rows + 500) / 1_000),
        _ => format!("{rows} rows"),
    };
    let phases = variant::START_PHASES.into_iter().zip(samples);
    Ok(phases
        .map(|(name, samples)| Figure::new("start", &table_size, name, "ms", samples))
        .collect())
}

/// Starts an agent while the gateway sends frames. Returns the time until the first counted frame,
/// steering and convergence, in that order.
fn measure_one_start(lab: &Lab, pins: &Path, rows: usize) -> anyhow::Result<[Duration; 3]> {
    let frames = [arp_announcement(GATEWAY_MAC, GATEWAY_IPV4)];
    node::measure_under_load(
        |stop| {
            while stop.recv_timeout(FRAME_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                lab.send_from_outside(&frames, Duration::ZERO)?;
            }
            Ok(())
        },
        || time_startup_phases(lab, pins, rows),
    )
}

fn time_startup_phases(lab: &Lab, pins: &Path, rows: usize) -> anyhow::Result<[Duration; 3]> {
    let start = Instant::now();
    let mut agent = node::spawn_agent(lab, &[])?;
    let uplink = lab.uplink();
    wait_until(TIMEOUT, "the agent to count a frame", || {
        let frame_counters = counters(&uplink, pins).map_err(|error| error.to_string())?;
        let is_counted = frame_counters.iter().any(|counter| counter.packets > 0);
        if is_counted {
            Ok(())
        } else {
            Err("all counters are zero".to_owned())
        }
    })?;
    let time_to_count = start.elapsed();
    wait_until_steered(lab, &mut agent)?;
    let time_to_steer = start.elapsed();
    node::wait_until_settled(lab, |mirror| mirror.rows >= rows)?;
    Ok([time_to_count, time_to_steer, start.elapsed()])
}
