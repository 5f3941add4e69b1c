//! An agent that starts where the source knows neighbours and no follower does.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    demo::{say, wait_until_idle},
    lab::{GATEWAY_IPV4, Lab, Network, STEERING},
};
use serde::Serialize;

use crate::mirror::node;

/// The source's neighbours.
const NEIGHBOURS: u16 = 50;
/// Until all followers have their rows, at 500 of them, seconds.
pub(crate) const TARGET_S: f64 = 4.0;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize)]
pub(crate) struct Report {
    /// `MAC_Binding` rows that the agent wrote.
    pub(crate) rows: u64,
    /// From the group's discovery to the last of them.
    pub(crate) written_s: f64,
    /// A pod's first ping to a new neighbour meanwhile, ms.
    pub(crate) ping_ms: Option<f64>,
}

/// Starts one.
///
/// # Errors
/// When lab or agent do not do their part.
pub(crate) fn measure(lab: &Lab, udns: u16) -> anyhow::Result<Report> {
    say(format_args!(
        "  an agent starts, and {NEIGHBOURS} neighbours are known"
    ));
    lab.clear_mac_bindings()?;
    let pod = Network(udns);
    lab.ping(pod, GATEWAY_IPV4.into(), TIMEOUT)?;
    let numbers: Vec<u16> = (0..NEIGHBOURS).collect();
    node::learn(lab, &numbers)?;
    let host = Ipv4Addr::new(172, 18, 19, 1).into();
    lab.add_external_host(host)?;
    wait_until_idle(lab)?;
    let mut agent = lab.agent(STEERING)?;
    agent.wait_for_log("group", TIMEOUT)?;
    let start = Instant::now();
    let ping = lab.ping(pod, host, TIMEOUT)?;
    let wanted = usize::from(NEIGHBOURS) * usize::from(udns + 1);
    let mirror = node::settled(lab, |mirror| mirror.rows >= wanted)?;
    let written_s = start.elapsed().as_secs_f64();
    lab.remove_external_host(host)?;
    Ok(Report {
        rows: mirror.written().rows,
        written_s,
        ping_ms: ping.map(|time| time.as_secs_f64() * 1e3),
    })
}
