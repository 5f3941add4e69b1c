//! Implements `cargo xtask demo`, which compares fan-out and steering on a single node with N UDNs.
//!
//! Fan-out (the legacy flows) copies each ARP or NDP frame to every network's router. Steering
//! sends it only to the default network's router. The other routers then look neighbours up in that
//! router's MAC bindings, which is called the shared lookup.

mod agent;
mod measure;
mod progress;
mod report;
pub mod simultaneous;

use std::net::IpAddr;
use std::time::Duration;

use crate::lab::{Lab, LabError, Network, OvnVersion, Release, Result};

pub use self::agent::wait_until_steered;
pub use self::measure::{
    Addresses, measure_known_neighbours, measure_new_neighbours, trace_arp_reply, wait_until_idle,
};
pub use self::progress::{Progress, report_activity};
pub(crate) use self::report::{FirstPing, PhaseResults, Report};

/// Timeout for the agent to exit.
const AGENT_EXIT_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of progress steps reported by [`run`].
const STEPS: u64 = 13;

/// The two halves of the demo: without the agent, then with it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Legacy,
    Steered,
}

/// Starts a lab and runs the measurements twice: first with the fan-out flows, then with an agent
/// using its default settings.
///
/// # Errors
/// If the lab or agent fails to start or respond. Poor results are not an error; use
/// `Report::unmet_expectations` to check them.
pub fn run(
    udns: u16,
    version: OvnVersion,
    ovnkube: Release,
    progress: &mut Progress,
) -> Result<Report> {
    if udns == 0 {
        return Err(LabError::Other(
            "the demo needs at least one UDN".to_owned(),
        ));
    }
    progress.begin(STEPS);
    progress.step(format_args!("bringing up OVN {version} with {udns} UDNs"));
    let last_udn = Network(udns);
    let lab = Lab::builder()
        .udns(udns)
        // Pods for the simultaneous connections, and on the last UDN.
        .pods_on_networks(
            simultaneous::networks(udns)
                .map(|network| network.0)
                .chain([udns]),
        )
        .version(version)
        .release(ovnkube)
        // Don't shuffle: the demo measures the first and last UDNs in the fan-out.
        .shuffle(false)
        .start()?;
    let versions = lab.versions()?;
    let legacy = measure_phase(
        &lab,
        last_udn,
        Addresses::for_run(1),
        progress,
        Phase::Legacy,
    )?;

    progress.step("starting the agent");
    lab.clear_mac_bindings()?;
    let mut agent = lab.agent([
        "--enable-network-segmentation",
        "--disable-udn-arp-ndp-flood",
        &format!("--bpffs={}", lab.pins().display()),
    ])?;
    agent::wait_until_steered(&lab, &mut agent)?;
    agent::wait_for_shared_lookup(&lab)?;
    let steered = measure_phase(
        &lab,
        last_udn,
        Addresses::for_run(2),
        progress,
        Phase::Steered,
    )?;
    let agent_resident_bytes = agent.resident_bytes()?;

    progress.step("taking the lab down");
    agent.terminate(AGENT_EXIT_TIMEOUT)?;
    drop(lab);
    progress.end();
    Ok(Report {
        udns,
        versions,
        ovnkube: ovnkube.to_string(),
        legacy,
        steered,
        agent_resident_bytes,
    })
}

fn measure_phase(
    lab: &Lab,
    last_udn: Network,
    addresses: Addresses,
    progress: &mut Progress,
    phase: Phase,
) -> Result<PhaseResults> {
    let name = match phase {
        Phase::Legacy => "legacy",
        Phase::Steered => "steered",
    };
    progress.step(format_args!("{name}: tracing a frame of each kind"));
    let arp_reply = trace_arp_reply(lab, &addresses)?;
    let advertisement = measure::trace_advertisement(lab, &addresses)?;
    let replies_to_who_has = measure::count_replies_to_arp_request(lab)?;

    progress.step(format_args!("{name}: sending frames from new neighbours"));
    let mut neighbours = measure_new_neighbours(lab, &addresses)?;
    // Only a few networks have pods, so treat the last UDN as representative of all networks using
    // the shared lookup.
    if phase == Phase::Steered && measure::sends_to_new_neighbour(lab, last_udn, &addresses)? {
        neighbours.routers = lab.networks().count();
    }
    lab.clear_mac_bindings()?;

    progress.step(format_args!("{name}: simultaneous connections"));
    simultaneous::prepare(lab)?;
    let simultaneous_connections = simultaneous::measure(lab, &addresses.simultaneous_targets())?;

    progress.step(format_args!("{name}: a host silently changes its MAC"));
    let outage = measure::stale_mac_outage(lab, &addresses)?;

    progress.step(format_args!("{name}: first pings from the last UDN's pod"));
    let ping = |host: IpAddr| -> Result<FirstPing> {
        let round_trip = measure::first_ping(lab, last_udn, host)?;
        Ok(FirstPing {
            round_trip_ms: round_trip.map(|time| time.as_secs_f64() * 1e3),
        })
    };
    Ok(PhaseResults {
        arp_reply,
        advertisement,
        vswitchd_cpu_seconds_per_1000_frames: neighbours.cpu_seconds_per_1000,
        neighbours_known: neighbours.known,
        routers_with_binding: neighbours.routers,
        replies_to_who_has,
        simultaneous: simultaneous_connections,
        stale_mac_seconds: outage.map(|time| time.as_secs_f64()),
        ping_ipv4: ping(addresses.host_ipv4.into())?,
        ping_ipv6: ping(addresses.host_ipv6.into())?,
    })
}
