//! Implements `cargo xtask lab soak`, which keeps a healthy node busy and checks that the agent
//! raises no false alarms while observing or steering.

mod lookalikes;

use std::{
    net::Ipv4Addr,
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use fastrand::Rng;

use self::lookalikes::{Lookalikes, SERVICE, host_addresses};
use crate::{
    frames::{Mac, arp_announcement, broadcast_arp_request},
    lab::{
        GATEWAY_IPV4, GATEWAY_IPV6, Lab, NODE_IPV4, Network, OvnVersion, Release,
        check_interrupted, wait_until,
    },
    monitoring::Prometheus,
};

const STEERING_FLAGS: [&str; 2] = [
    "--enable-network-segmentation",
    "--disable-udn-arp-ndp-flood",
];
/// The commands that must exit with 0.
const COMMANDS: [&str; 5] = ["status", "incidents", "audit", "bindings", "doctor"];
const HTTP_ADDRESS: &str = "127.0.0.1:9477";
/// Kept low so that the fan-out stays within OVN's meter when the agent is not steering.
const UDNS_WHEN_OBSERVING: u16 = 5;
const UDNS_WHEN_STEERING: u16 = 20;
/// Number of external hosts per address family.
const HOSTS: u8 = 40;
/// The MAC binding lifetime in seconds. It is one fifth of ovnkube's, so that bindings
/// are probed and expire many times per run.
const AGE_THRESHOLD: u32 = 60;
/// Interval between network events.
const EVENT_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between rounds of commands.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(60);
/// An address that fails over between two hosts.
const VIRTUAL_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 5, 1);
/// The number of events between failovers of [`VIRTUAL_IP`].
const FAILOVER_CYCLE: u32 = 200;
const ANNOUNCEMENTS_PER_FAILOVER: usize = 3;
/// The number of events between pings to the node.
const INBOUND_PING_CYCLE: u32 = 20;
/// The number of events between rounds of traffic to the healthy setups that look like faults.
const LOOKALIKE_CYCLE: u32 = 60;
/// An extra UDN is added and removed once in this many events, at the two offsets below.
const UDN_CYCLE: u32 = 240;
const ADD_UDN_AT: u32 = 20;
const REMOVE_UDN_AT: u32 = 140;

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

/// Runs a soak test for `duration`, calling `on_alarm` as soon as each alarm is raised.
///
/// # Errors
/// If the lab, the agent or Prometheus fails.
pub fn run(
    version: OvnVersion,
    ovnkube: Release,
    steers: bool,
    duration: Duration,
    on_alarm: impl Fn(&str),
) -> Result<Report> {
    let udns = if steers {
        UDNS_WHEN_STEERING
    } else {
        UDNS_WHEN_OBSERVING
    };
    let mut lab = Lab::builder()
        .release(ovnkube)
        .version(version)
        .age_threshold(AGE_THRESHOLD)
        .udns(udns)
        .pods_on_networks(0..=udns)
        .start()?;
    lab.set_flows_with_service(&SERVICE)?;
    let lookalikes = Lookalikes::new(&lab)?;
    for host in (1..=HOSTS).flat_map(host_addresses) {
        lab.add_external_host(host)?;
    }

    let flags = if steers { &STEERING_FLAGS[..] } else { &[] };
    let build_command = |name: &str| {
        let mut command = lab.neighsteer(&[name])?;
        command.envs(lab.shell_environment());
        if ["agent", "doctor"].contains(&name) {
            command.args(flags);
        }
        anyhow::Ok(command)
    };
    let mut agent_command = build_command("agent")?;
    agent_command.args(["--http", HTTP_ADDRESS]);
    let _agent = lab.start_agent(agent_command)?;
    let mut commands = COMMANDS
        .map(build_command)
        .into_iter()
        .collect::<Result<Vec<_>>>()?;
    let prometheus = Prometheus::start(&lab, HTTP_ADDRESS)?;
    wait_until(TIMEOUT, "the agent to settle and be scraped", || {
        let status = lab.status()?;
        ensure!(status["settled"] == true, "{status}");
        ensure!(!prometheus.query("neighsteer_build_info")?.is_empty());
        Ok(())
    })?;

    let start = Instant::now();
    let is_running = || start.elapsed() < duration && check_interrupted().is_ok();
    let has_traffic = AtomicBool::new(true);
    let mut report = Report::default();
    thread::scope(|scope| {
        let traffic = scope.spawn(|| {
            let pings = keep_busy(&mut lab, udns, &lookalikes, is_running);
            has_traffic.store(false, Ordering::Relaxed);
            pings
        });
        let arp_responder =
            scope.spawn(|| lookalikes.answer_arp_requests(|| has_traffic.load(Ordering::Relaxed)));

        // Poll the commands and the alerts for as long as the traffic runs.
        while is_running() && !traffic.is_finished() {
            for text in poll_alarms(&mut commands, &prometheus)? {
                let text = format!("after {} s: {text}", start.elapsed().as_secs());
                on_alarm(&text);
                report.alarms.push(text);
            }
            report.rounds += 1;
            // Pace the rounds.
            thread::sleep(ROUND_INTERVAL);
        }

        arp_responder
            .join()
            .ok()
            .context("the ARP responder thread panicked")??;
        report.pings = traffic
            .join()
            .ok()
            .context("the traffic thread panicked")??;
        Ok(report)
    })
}

/// Runs each command once. Returns a message for each failed command and each firing alert.
fn poll_alarms(commands: &mut [Command], prometheus: &Prometheus) -> Result<Vec<String>> {
    let mut alarms = Vec::new();
    for (name, command) in COMMANDS.iter().zip(commands) {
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
    Ok(alarms)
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
        // A random pod pings a random host or, one time in four, the gateway.
        let host = rng.u8(1..=HOSTS);
        let [ipv4, ipv6] = match rng.u8(..4) {
            0 => [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()],
            _ => host_addresses(host),
        };
        let network = Network(rng.u16(..=udns));
        let target = if rng.bool() { ipv6 } else { ipv4 };
        if lab.ping(network, target, Duration::from_secs(2))?.is_some() {
            pings += 1;
        }

        // Another host broadcasts an ARP request for the gateway.
        let mac = Mac([2, 0, 0, 0, 8, host]);
        let ip = Ipv4Addr::new(172, 18, 8, host);
        let mut frames = vec![broadcast_arp_request(mac, ip, GATEWAY_IPV4)];
        // Fail the virtual address over to the other host.
        if event % FAILOVER_CYCLE == 0 {
            let failovers_so_far = event / FAILOVER_CYCLE;
            // Hosts 1 and 0 take turns.
            let new_owner = u8::from(failovers_so_far.is_multiple_of(2));
            let mac = Mac([2, 0, 0, 0, 5, new_owner]);
            frames.extend(vec![
                arp_announcement(mac, VIRTUAL_IP);
                ANNOUNCEMENTS_PER_FAILOVER
            ]);
        }
        lab.send_from_outside(&frames, Duration::ZERO)?;

        // Ping the node from outside.
        if event % INBOUND_PING_CYCLE == 0 {
            let mut ping = lab.external_netns().command("ping");
            ping.args(["-c", "1", "-W", "2", &NODE_IPV4.to_string()])
                .output()?;
        }
        if event % LOOKALIKE_CYCLE == 0 {
            lookalikes.send_traffic(lab, Network(rng.u16(1..=udns)), event / LOOKALIKE_CYCLE)?;
        }

        // Add a network, and remove it half a cycle later.
        match event % UDN_CYCLE {
            ADD_UDN_AT => {
                lab.add_udn(udns + 1)?;
            }
            REMOVE_UDN_AT => lab.remove_udn(udns + 1)?,
            _ => {}
        }
        if [ADD_UDN_AT, REMOVE_UDN_AT].contains(&(event % UDN_CYCLE)) {
            // ovnkube-node rewrites the flows whenever a network is added or removed.
            lab.set_flows_with_service(&SERVICE)?;
        }
        // Pace the events.
        thread::sleep(EVENT_INTERVAL);
    }
    Ok(pings)
}
