//! Packets that are lost while rows age, and while a gateway changes its MAC.

use std::{
    net::{Ipv4Addr, UdpSocket},
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use neighsteer_tests::{
    frames::arp_announcement,
    lab::{EXTERNAL_INTERFACE, GATEWAY_IPV4, GATEWAY_MAC, Lab, Network},
};
use serde::Serialize;

use crate::{
    mirror::node::{self, AGE_S},
    ways::Way,
};

/// The age threshold meanwhile, seconds.
const SHORT_S: u32 = 10;
/// How long pods talk: rows age some times.
const TIME: Duration = Duration::from_secs(45);
/// Packets a second of each kind.
const RATE: u32 = 20;
/// Of the gateway's machine too: one that is pinged, one that never answers, and one that is idle.
const HOSTS: [Ipv4Addr; 3] = [
    Ipv4Addr::new(172, 18, 17, 1),
    Ipv4Addr::new(172, 18, 17, 2),
    Ipv4Addr::new(172, 18, 17, 3),
];
/// Where packets go that nobody answers.
const PORT: u16 = 4_242;
const TIMEOUT: Duration = Duration::from_secs(10);

/// With one way to mirror.
#[derive(Serialize)]
pub(crate) struct Run {
    pub(crate) way: Way,
    /// Packets a kind.
    pub(crate) sent: u32,
    /// Pings to the gateway, which gets another MAC.
    pub(crate) gateway: u32,
    /// Pings to another neighbour.
    pub(crate) steady: u32,
    /// Packets that nobody answers.
    pub(crate) one_way: u32,
    /// Pings to a neighbour that was idle for longer than rows live: of two.
    pub(crate) idle: u32,
}

/// Counts them with each way.
///
/// # Errors
/// When lab or agent do not do their part.
pub(crate) fn measure(lab: &Lab, udns: u16) -> anyhow::Result<Vec<Run>> {
    node::age(lab, SHORT_S)?;
    let runs = [(Way::All, "--mirror=all"), (Way::Asked, "--mirror=asked")];
    let runs = runs.map(|(way, flag)| run(lab, Network(udns), way, flag));
    node::age(lab, AGE_S)?;
    runs.into_iter().collect()
}

fn run(lab: &Lab, pod: Network, way: Way, flag: &str) -> anyhow::Result<Run> {
    eprintln!("  {way:?}: losses in {} s", TIME.as_secs());
    lab.clear_mac_bindings()?;
    let _agent = node::agent(lab, &[flag])?;
    for host in HOSTS {
        lab.add_external_host(host.into())?;
    }
    let [steady, one_way, idle] = HOSTS;
    let ping = || lab.ping(pod, idle.into(), TIMEOUT);
    let mut idle_lost = u32::from(ping()?.is_none());
    let gateway = pings(lab, pod, GATEWAY_IPV4)?;
    let steady_pings = pings(lab, pod, steady)?;
    let receiver = lab
        .external_netns()
        .enter(|| UdpSocket::bind((one_way, PORT)))??;
    receiver.set_nonblocking(true)?;
    let sent = RATE * u32::try_from(TIME.as_secs())?;
    let sender = lab
        .pod_netns(pod)
        .enter(|| UdpSocket::bind("0.0.0.0:0"))??;
    let start = Instant::now();
    let mut received = 0;
    for number in 0..sent {
        // The rate that is wanted, not a wait for something to be true.
        thread::sleep((Duration::from_secs(1) / RATE * number).saturating_sub(start.elapsed()));
        sender.send_to(&[0], (one_way, PORT))?;
        while receiver.recv(&mut [0]).is_ok() {
            received += 1;
        }
        if number == sent / 2 {
            move_gateway(lab)?;
        }
    }
    let [gateway, steady_lost] = [gateway, steady_pings].map(lost);
    while receiver.recv(&mut [0]).is_ok() {
        received += 1;
    }
    idle_lost += u32::from(ping()?.is_none());
    for host in HOSTS {
        lab.remove_external_host(host.into())?;
    }
    Ok(Run {
        way,
        sent,
        gateway: gateway?,
        steady: steady_lost?,
        one_way: sent - received,
        idle: idle_lost,
    })
}

/// The gateway, and with it all of the external host, gets another MAC, and says so.
fn move_gateway(lab: &Lab) -> anyhow::Result<()> {
    let mut mac = GATEWAY_MAC;
    mac.0[5] ^= fastrand::u8(1..);
    let mut ip = lab.external_netns().command("ip");
    ip.args([
        "link",
        "set",
        EXTERNAL_INTERFACE,
        "address",
        &mac.to_string(),
    ]);
    ensure!(ip.status()?.success(), "the gateway keeps its MAC");
    let hosts = HOSTS.into_iter().chain([GATEWAY_IPV4]);
    let said: Vec<_> = hosts.map(|host| arp_announcement(mac, host)).collect();
    Ok(lab.send_from_outside(&said, Duration::ZERO)?)
}

/// Pings all the time.
fn pings(lab: &Lab, pod: Network, address: Ipv4Addr) -> anyhow::Result<Child> {
    let mut command = lab.pod_netns(pod).command("ping");
    let interval = (1.0 / f64::from(RATE)).to_string();
    let count = (RATE * u32::try_from(TIME.as_secs())?).to_string();
    command.args(["-n", "-q", "-i", &interval, "-c", &count, "-W", "10"]);
    let command = command.arg(address.to_string()).stdout(Stdio::piped());
    command.spawn().context("cannot run ping")
}

/// How many were not answered.
fn lost(pings: Child) -> anyhow::Result<u32> {
    let output = pings.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut numbers = text
        .lines()
        .find(|line| line.contains("packets transmitted"))
        .into_iter()
        .flat_map(|line| line.split(' '))
        .filter_map(|word| word.parse::<u32>().ok());
    let (sent, received) = numbers
        .next()
        .zip(numbers.next())
        .context("ping says nothing")?;
    Ok(sent - received)
}
