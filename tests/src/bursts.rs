//! Sends the first packets to many new hosts at once. Each is a single UDP datagram, so a slow
//! machine delays a packet, but only a fault loses it.

use std::net::{Ipv4Addr, UdpSocket};

use anyhow::{Context as _, Result, ensure};

use crate::{
    control_plane,
    lab::{BRIDGE, Builder, Daemon, GATEWAY_IPV4, Lab, Network},
    rig::{Rig, STEER, TIMEOUT},
};

/// The packets of a burst. OVN's meters pass 25.
const PACKETS: u8 = 22;

/// Adds `count` external hosts in 172.18.`subnet`.0/24.
///
/// # Errors
/// If a lab operation fails.
pub fn add_hosts(lab: &Lab, subnet: u8, count: u8) -> Result<Vec<Ipv4Addr>> {
    let hosts: Vec<_> = (1..=count)
        .map(|host| Ipv4Addr::new(172, 18, subnet, host))
        .collect();
    for &host in &hosts {
        lab.add_external_host(host.into())?;
    }
    Ok(hosts)
}

/// Waits until OVN's meters are full, and sends one datagram from each network's pod to each host.
///
/// # Errors
/// If a datagram does not arrive.
pub fn deliver(lab: &Lab, networks: &[Network], hosts: &[Ipv4Addr]) -> Result<()> {
    let bind = || UdpSocket::bind("0.0.0.0:0");
    let server = lab.external_netns().enter(bind)??;
    server.set_read_timeout(Some(TIMEOUT))?;
    let port = server.local_addr()?.port();
    let mut clients = Vec::new();
    for &network in networks {
        clients.push(lab.pod_netns(network).enter(bind)??);
    }
    control_plane::wait_for_meter_refill();
    for &host in hosts {
        for client in &clients {
            client.send_to(b"first", (host, port))?;
        }
    }
    let sent = hosts.len() * clients.len();
    for arrived in 0..sent {
        server
            .recv(&mut [0; 8])
            .with_context(|| format!("{arrived} of {sent} packets from {networks:?} arrived"))?;
    }
    Ok(())
}

/// The number of rows that the mirror has written for followers that requested them.
#[must_use]
pub fn requested_copies(rig: &Rig) -> u64 {
    rig.wait_for_status("the mirror's counters", |status| {
        let writes = status.pointer(&format!("/mirror/{BRIDGE}/counters/writes"))?;
        Some(
            writes
                .get("asked")
                .and_then(serde_json::Value::as_u64)
                .unwrap_or(0),
        )
    })
}

/// The packets that the meters of the integration bridge have dropped.
fn meter_drops(lab: &Lab) -> Result<u64> {
    let stats = lab.ofctl_on("br-int", &["-OOpenFlow15", "meter-stats"], &[])?;
    let bands = stats
        .split_whitespace()
        .filter_map(|word| word.strip_prefix("packet_count:"));
    bands.map(|count| Ok(count.parse::<u64>()?)).sum()
}

/// Checks bursts from one and from two UDNs, with `mode` as the value of `--mirror`.
///
/// # Errors
/// If a first packet is lost, a meter drops a packet, or a transaction fails.
pub fn check_first_contacts(builder: Builder, mode: &str) -> Result<()> {
    let rig = Rig::new(builder.udns(3).pods_on_networks([0, 1, 2]));
    let lab = &rig.lab;
    let agent = rig.steering_agent_with(&[&STEER[..], &["--mirror", mode]].concat());
    rig.wait_for_lease();
    let both = [Network(1), Network(2)];
    rig.ping(Network::DEFAULT, GATEWAY_IPV4.into());
    rig.wait_for_bindings_on_networks(GATEWAY_IPV4.into(), &[0, 1, 2, 3]);
    lab.sync_datapath()?;
    for network in both {
        // The pod resolves its own router, which has its copy of the gateway's row by now.
        rig.ping(network, GATEWAY_IPV4.into());
    }

    let drops = meter_drops(lab)?;
    deliver(lab, &[Network(1)], &add_hosts(lab, 30, 1)?)?;
    ensure!(
        requested_copies(&rig) == 0,
        "OVN should write the row for a single host"
    );
    deliver(lab, &[Network(1)], &add_hosts(lab, 31, PACKETS)?)?;
    deliver(lab, &both, &add_hosts(lab, 33, PACKETS / 2)?)?;
    let drops = meter_drops(lab)? - drops;
    ensure!(drops == 0, "the meters dropped {drops} packets");
    ensure!(
        requested_copies(&rig) > 0,
        "the mirror should write the rows in a burst"
    );
    for log in [lab.daemon_log(Daemon::Controller)?, agent.log()] {
        ensure!(!log.contains("constraint violation"), "{log}");
    }
    Ok(())
}
