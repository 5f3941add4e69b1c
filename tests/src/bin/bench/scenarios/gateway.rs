//! Measures gateway failover time: how long a pod's packets are still sent to the old MAC after the
//! gateway announces a new one with a gratuitous ARP.

use std::{
    net::{Ipv4Addr, UdpSocket},
    ops::Range,
    os::fd::{AsRawFd as _, OwnedFd},
    sync::mpsc::{Receiver, RecvTimeoutError},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    control_plane,
    demo::{report_activity, wait_until_idle},
    frames::arp_announcement,
    lab::{
        BRIDGE, EXTERNAL_INTERFACE, GATEWAY_IPV4, GATEWAY_MAC, Lab, LabError, Network,
        packet_socket, wait_until,
    },
    performance::Figure,
    southbound::now,
};
use nix::{
    errno::Errno,
    sys::socket::{MsgFlags, recv, send},
};

use crate::{
    mirror::{Mirror, MirrorKind},
    node::{self, AGE_THRESHOLD_SECS},
    plan::Plan,
};

/// An address behind the gateway.
const DESTINATION: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 7);
const DISCARD_PORT: u16 = 9;
/// Combined length of the Ethernet and IPv4 headers.
const HEADERS_LEN: usize = 34;
/// Byte ranges of fields within those headers.
const DESTINATION_MAC_FIELD: Range<usize> = 0..6;
const ETHERTYPE_FIELD: Range<usize> = 12..14;
const DESTINATION_IP_FIELD: Range<usize> = 30..34;
const ETHERTYPE_IPV4: [u8; 2] = [0x08, 0x00];
/// Interval between the pod's datagrams. This sets the resolution of the measurement.
const SEND_INTERVAL: Duration = Duration::from_millis(1);
/// How long traffic must flow before the new MAC is announced.
const WARM_UP: Duration = Duration::from_millis(300);
/// Time allowed for updating one router's row.
const ROW_UPDATE_ALLOWANCE: Duration = Duration::from_millis(3);
/// The failover is considered to have failed if traffic has not switched to the new MAC within this
/// time.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for the pod's first packet, and for all routers to have a row.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The agent delays a neighbour's fourth MAC change within a minute, so each turn uses a fresh
/// agent and stops at three.
const FAILOVERS_PER_TURN: usize = 3;
/// Cookie match for the agent's redirect flows, which rewrite the old MAC to the new one until
/// the routers' MAC bindings are updated.
const REDIRECT_COOKIE: &str = "cookie=0x6e65696772646972/-1";
const COMPARED_VARIANTS: [MirrorKind; 4] = [
    // No mirror runs: the bridge copies the announcement to every router.
    MirrorKind::FanOut,
    MirrorKind::Reference,
    MirrorKind::Default,
    MirrorKind::NoRedirect,
];

/// The duration of each failover, or [`None`] if traffic never switched to the new MAC.
type Samples = Vec<Option<Duration>>;

pub(crate) fn measure(lab: &Lab, _: &Plan, figures: &mut Vec<Figure>) -> anyhow::Result<()> {
    for kind in COMPARED_VARIANTS {
        report_activity(kind.name());
        let samples = measure_turn(lab, kind).context(kind.name())?;
        figures.push(figure(kind.name(), lab.state().udns, &samples));
    }
    set_gateway_mac(lab, GATEWAY_MAC)?;
    Ok(lab.clear_mac_bindings()?)
}

/// Builds the figure for one variant. The median is omitted if most failovers timed out.
fn figure(variant: &str, udns: u16, samples: &Samples) -> Figure {
    let waits: Vec<_> = samples
        .iter()
        .map(|time| time.map(|time| time.as_secs_f64() * 1e3))
        .collect();
    let failovers = samples.len();
    let timeouts = failovers - samples.iter().flatten().count();
    let mut figure = Figure::of_waits("failover", variant, udns, "ms", &waits, TIMEOUT);
    if timeouts > 0 {
        let seconds = TIMEOUT.as_secs();
        figure.note = Some(format!(
            "no packet had the new MAC after {seconds} s in {timeouts} of {failovers} failovers"
        ));
    }
    figure
}

fn measure_turn(lab: &Lab, kind: MirrorKind) -> anyhow::Result<Samples> {
    // Start with a MAC that has never been used for another address.
    let mut mac = random_mac();
    set_gateway_mac(lab, mac)?;
    let mut mirror = Mirror::start(lab, kind, AGE_THRESHOLD_SECS)?;
    insert_rows(lab, mac)?;
    let mut samples = Samples::new();
    for failover in 0..FAILOVERS_PER_TURN {
        if kind == MirrorKind::FanOut && failover > 0 {
            // With fan-out, some routers may have missed the last announcement. Reset all rows.
            lab.clear_mac_bindings()?;
            insert_rows(lab, mac)?;
        }
        wait_for_rows(lab, mac)?;
        mirror.settle()?;
        wait_for_no_redirect(lab)?;
        lab.sync()?;
        wait_until_idle(lab)?;
        // Let OVN's rate limit recover, so that it does not drop the announcement.
        control_plane::wait_for_meter_refill();

        let old = mac;
        mac = random_mac();
        let time = node::measure_under_load(
            |stop| send_datagrams(lab, stop),
            || fail_over(lab, old, mac),
        )?;
        samples.push(time);
        if time.is_none() {
            break;
        }
    }
    Ok(samples)
}

fn random_mac() -> Mac {
    let [a, b, c, d] = fastrand::u32(..).to_be_bytes();
    Mac([0x02, 0xee, a, b, c, d])
}

/// Changes the MAC that the gateway uses to answer OVN's probes, without sending a gratuitous ARP.
fn set_gateway_mac(lab: &Lab, mac: Mac) -> anyhow::Result<()> {
    let mut ip = lab.external_netns().command("ip");
    ip.args([
        "link",
        "set",
        EXTERNAL_INTERFACE,
        "address",
        &mac.to_string(),
    ]);
    ensure!(
        ip.status()?.success(),
        "cannot set the gateway's MAC to {mac}"
    );
    Ok(())
}

/// Sends datagrams from the last UDN's pod through the gateway.
fn send_datagrams(lab: &Lab, stop: &Receiver<()>) -> anyhow::Result<()> {
    let pod = lab.pod_netns(Network(lab.state().udns));
    let socket = pod.enter(|| UdpSocket::bind("0.0.0.0:0"))??;
    while stop.recv_timeout(SEND_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        socket.send_to(&[0], (DESTINATION, DISCARD_PORT))?;
    }
    Ok(())
}

/// Announces a new MAC, and measures the time until the pod's packets switch to it for good.
fn fail_over(lab: &Lab, old: Mac, new: Mac) -> anyhow::Result<Option<Duration>> {
    let (socket, _) = lab
        .external_netns()
        .enter(|| packet_socket(EXTERNAL_INTERFACE))??;
    let warm_up_start = wait_for_streak(&socket, old, WARM_UP, SETUP_TIMEOUT)?;
    warm_up_start.context("the pod's packets do not reach the gateway")?;

    set_gateway_mac(lab, new)?;
    // Drain the socket so that the backlog doesn't delay reading new packets.
    while recv(socket.as_raw_fd(), &mut [0], MsgFlags::MSG_DONTWAIT).is_ok() {}
    // Keep watching for longer than the row updates take, to catch a redirect that is removed too
    // early.
    let min_streak = WARM_UP + ROW_UPDATE_ALLOWANCE * u32::from(lab.state().udns);
    let announcement = arp_announcement(new, GATEWAY_IPV4);
    let start = Instant::now();
    send(socket.as_raw_fd(), &announcement, MsgFlags::empty())?;
    let switched_at = wait_for_streak(&socket, new, min_streak, TIMEOUT)?;
    Ok(switched_at.map(|instant| instant - start))
}

/// Waits until the pod's packets have been addressed to `mac` continuously for `min_streak`.
/// Returns the start of that period, or `None` on timeout.
fn wait_for_streak(
    socket: &OwnedFd,
    mac: Mac,
    min_streak: Duration,
    timeout: Duration,
) -> anyhow::Result<Option<Instant>> {
    let start = Instant::now();
    let mut streak_start: Option<Instant> = None;
    let mut frame = [0; HEADERS_LEN];
    loop {
        match recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
            Ok(HEADERS_LEN)
                if frame[ETHERTYPE_FIELD] == ETHERTYPE_IPV4
                    && frame[DESTINATION_IP_FIELD] == DESTINATION.octets() =>
            {
                if frame[DESTINATION_MAC_FIELD] != mac.0 {
                    streak_start = None;
                } else if streak_start.is_none() {
                    streak_start = Some(Instant::now());
                }
            }
            Ok(_) | Err(Errno::EAGAIN | Errno::EINTR) => {}
            Err(error) => return Err(error).context("cannot read the gateway's interface"),
        }
        match streak_start {
            Some(streak_start) if streak_start.elapsed() >= min_streak => {
                return Ok(Some(streak_start));
            }
            None if start.elapsed() >= timeout => return Ok(None),
            _ => {}
        }
    }
}

/// Inserts a gateway binding for every router, as if all networks had traffic. The default
/// network's row comes last, because the mirror's copies of it would race with the other inserts.
fn insert_rows(lab: &Lab, mac: Mac) -> anyhow::Result<()> {
    let gateway = GATEWAY_IPV4.to_string();
    let mac = mac.to_string();
    for network in lab.networks().rev() {
        match lab.insert_mac_binding(network, &gateway, &mac, u64::try_from(now())?) {
            // A transaction error means that the router has already resolved the gateway.
            Ok(()) | Err(LabError::Transaction { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn wait_for_rows(lab: &Lab, mac: Mac) -> anyhow::Result<()> {
    let routers = lab.networks().count();
    let mac = mac.to_string();
    wait_until(
        SETUP_TIMEOUT,
        "all routers to have the gateway's MAC",
        || {
            let rows = lab
                .mac_bindings(GATEWAY_IPV4.into())
                .map_err(|error| error.to_string())?;
            match rows.iter().filter(|row| row.mac == mac).count() {
                count if count >= routers => Ok(()),
                count => Err(format!("only {count} of {routers} routers have it")),
            }
        },
    )?;
    Ok(())
}

/// Waits for the previous redirect to end, so that it does not affect the next failover.
fn wait_for_no_redirect(lab: &Lab) -> anyhow::Result<()> {
    wait_until(SETUP_TIMEOUT, "the last redirect to end", || {
        let flows = lab.ofctl_on(BRIDGE, &["--no-stats", "dump-flows"], &[REDIRECT_COOKIE]);
        match flows.map_err(|error| error.to_string())? {
            flows if flows.contains("actions=") => Err(flows),
            _ => Ok(()),
        }
    })?;
    Ok(())
}
