//! Implements `cargo xtask lab soak`, which keeps a healthy node busy and checks that the agent
//! raises no false alarms while observing or steering.

mod lookalikes;

use std::{
    net::Ipv4Addr,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;

use self::lookalikes::{Lookalikes, SERVICE};
use crate::{
    frames::{Mac, arp_announcement, who_has},
    lab::{
        GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4, Network, OvnVersion, Release,
        check_interrupted, wait_until,
    },
    monitoring::Prometheus,
};
use lookalikes::addresses;

const GATES: [&str; 2] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];
/// The commands that must exit with 0.
const COMMANDS: [&str; 5] = ["status", "incidents", "audit", "bindings", "doctor"];
const HTTP: &str = "127.0.0.1:9477";
/// Kept low so that the fan-out stays within OVN's meter when the agent is not steering.
const OBSERVED_UDNS: u16 = 5;
const STEERED_UDNS: u16 = 20;
/// Number of external hosts per address family.
const HOSTS: u8 = 40;
/// One fifth of ovnkube's threshold, so that rows are probed and expire many times per run.
const AGE_THRESHOLD: u32 = 60;
/// Interval between network events.
const PACE: Duration = Duration::from_millis(500);
/// Interval between rounds of commands.
const ROUND: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);
/// An address that fails over between two hosts.
const VIRTUAL: Ipv4Addr = Ipv4Addr::new(172, 18, 5, 1);

/// The counters and alarms of a soak run.
#[derive(Debug, Default)]
pub struct Report {
    /// How many times the full set of commands was run.
    pub rounds: usize,
    /// Pings that were answered.
    pub pings: usize,
    /// Failed commands with their output, and alerts that fired.
    pub alarms: Vec<String>,
}

/// Runs a soak test for `time`, calling `alarm` as soon as each alarm is raised.
///
/// # Errors
/// If the lab, the agent or Prometheus fails.
pub fn run(
    version: OvnVersion,
    ovnkube: Release,
    steers: bool,
    time: Duration,
    alarm: impl Fn(&str),
) -> Result<Report> {
    let udns = if steers { STEERED_UDNS } else { OBSERVED_UDNS };
    let mut lab = Lab::builder()
        .release(ovnkube)
        .version(version)
        .age_threshold(AGE_THRESHOLD)
        .udns(udns)
        .pods(0..=udns)
        .start()?;
    lab.set_flows_with_service(&SERVICE)?;
    let lookalikes = Lookalikes::new(&lab)?;
    for host in (1..=HOSTS).flat_map(addresses) {
        lab.add_external_host(host)?;
    }

    let flags = if steers { &GATES[..] } else { &[] };
    let command = |name: &str| {
        let mut command = lab.neighsteer(&[name])?;
        command.envs(lab.shell_environment());
        if ["agent", "doctor"].contains(&name) {
            command.args(flags);
        }
        anyhow::Ok(command)
    };
    let mut agent = command("agent")?;
    agent.args(["--http", HTTP]);
    let _agent = lab.start_agent(agent)?;
    let mut commands = COMMANDS
        .map(command)
        .into_iter()
        .collect::<Result<Vec<_>>>()?;
    let prometheus = Prometheus::start(&lab, HTTP)?;
    wait_until(TIMEOUT, "the agent to settle and be scraped", || {
        let status = lab.status()?;
        ensure!(status["settled"] == true, "{status}");
        ensure!(!prometheus.query("neighsteer_build_info")?.is_empty());
        Ok(())
    })?;

    let start = Instant::now();
    let is_running = || start.elapsed() < time && check_interrupted().is_ok();
    let has_traffic = AtomicBool::new(true);
    let mut report = Report::default();
    thread::scope(|scope| {
        let traffic = scope.spawn(|| {
            let pings = keep_busy(&mut lab, udns, &lookalikes, is_running);
            has_traffic.store(false, Ordering::Relaxed);
            pings
        });
        let replies = scope.spawn(|| lookalikes.reply(|| has_traffic.load(Ordering::Relaxed)));

        // Poll the commands and the alerts for as long as the traffic runs.
        while is_running() && !traffic.is_finished() {
            let mut alarms = Vec::new();
            for (name, command) in COMMANDS.iter().zip(&mut commands) {
                let output = command.output()?;
                if !output.status.success() {
                    let text = [output.stdout, output.stderr].concat();
                    alarms.push(format!(
                        "{name}: {}\n{}",
                        output.status,
                        String::from_utf8_lossy(&text)
                    ));
                }
            }
            let alerts = prometheus.query(r#"ALERTS{alertstate="firing"}"#)?;
            alarms.extend(
                alerts
                    .iter()
                    .map(|alert| format!("alert {}", alert["metric"])),
            );
            for text in alarms {
                let text = format!("after {} s: {text}", start.elapsed().as_secs());
                alarm(&text);
                report.alarms.push(text);
            }
            report.rounds += 1;
            thread::sleep(ROUND);
        }

        replies
            .join()
            .ok()
            .context("the router thread panicked")??;
        report.pings = traffic
            .join()
            .ok()
            .context("the traffic thread panicked")??;
        Ok(report)
    })
}

/// Generates load: pods ping hosts and gateways, hosts resolve the node and each other, an address
/// fails over, and a network is added and removed. Returns the number of answered pings.
fn keep_busy(
    lab: &mut Lab,
    udns: u16,
    lookalikes: &Lookalikes,
    is_running: impl Fn() -> bool,
) -> Result<usize> {
    let mut rng = Rng::with_seed(0);
    let mut pings = 0;
    for event in (0_u32..).take_while(|_| is_running()) {
        let host = rng.u8(1..=HOSTS);
        let [ipv4, ipv6] = match rng.u8(..4) {
            0 => [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()],
            _ => addresses(host),
        };
        let network = Network(rng.u16(..=udns));
        let target = if rng.bool() { ipv6 } else { ipv4 };
        if lab.ping(network, target, Duration::from_secs(2))?.is_some() {
            pings += 1;
        }

        let mac = Mac([2, 0, 0, 0, 8, host]);
        let ip = Ipv4Addr::new(172, 18, 8, host);
        let mut frames = vec![who_has(mac, ip, GATEWAY_IPV4)];
        // Fail the virtual address over to the other host.
        if event % 200 == 0 {
            let mac = Mac([2, 0, 0, 0, 5, u8::from(event % 400 == 0)]);
            frames.extend(vec![arp_announcement(mac, VIRTUAL); 3]);
        }
        lab.send_from_outside(&frames, Duration::ZERO)?;

        if event % 20 == 0 {
            let mut ping = lab.external_netns().command("ping");
            ping.args(["-c", "1", "-W", "2", &NODE_IPV4.to_string()])
                .output()?;
        }
        if event % 60 == 0 {
            lookalikes.visit(lab, Network(rng.u16(1..=udns)), event / 60)?;
        }

        // Add a network, and remove it half a cycle later.
        match event % 240 {
            20 => drop(lab.add_udn(udns + 1)?),
            140 => lab.remove_udn(udns + 1)?,
            _ => {}
        }
        if [20, 140].contains(&(event % 240)) {
            // ovnkube-node rewrites the flows whenever a network is added or removed.
            lab.set_flows_with_service(&SERVICE)?;
        }
        thread::sleep(PACE);
    }
    Ok(pings)
}
