//! A follower without a row uses the source's binding, and gets a row if it keeps sending.

mod bindings;
mod bridges;
mod flows;
mod packet_ins;
mod review;
mod rows;
mod streams;

use std::{
    net::{IpAddr, UdpSocket},
    ops::RangeInclusive,
};

use neighsteer_tests::{
    frames::Mac,
    lab::{
        AgentProcess, BRIDGE, Builder, EXTERNAL_INTERFACE, Family, GATEWAY_MAC, Lab, Network,
        OvnVersion, Release,
    },
};

use crate::{
    idle::in_parallel,
    known_neighbours::{add_host, host, rig_of, warm_up},
    rig::{Rig, STEER, eventually, is_request_of_any_mac, now_ms},
};

/// The cookie of the lookup's flows.
const COOKIE: &str = "0x6e6569676c6f6f6b";
/// No host on the wire has these MACs, so only a binding can make a router send to them.
const MACS: [Mac; 2] = [Mac([2, 0xaa, 0, 0, 0, 1]), Mac([2, 0xaa, 0, 0, 0, 2])];

/// Runs a test on the release of `NEIGHSTEER_LAB_OVN` and on the newest one, side by side.
fn on_two_releases(test: impl Fn(Builder) + Sync) {
    let newest = Lab::builder().version(OvnVersion::newest());
    in_parallel([Lab::builder(), newest], test);
}

/// Starts a node with pods in its first UDNs, which have resolved their routers.
fn start(builder: Builder, udns: u16, pods: u16) -> Rig {
    let rig = rig_of(builder.release(Release::LATEST), udns, pods);
    warm_up(&rig, &(1..=pods).map(Network).collect::<Vec<_>>());
    rig
}

/// Starts a steering agent with extra flags, and waits until the lookup is active.
fn agent(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let agent = rig.steering_agent_with(&[&STEER, flags].concat());
    rig.wait_for_lookup(BRIDGE, "active");
    agent
}

/// Gives one router rows for these addresses.
fn learn(rig: &Rig, network: Network, addresses: &[IpAddr], mac: Mac) {
    for ip in addresses {
        let ip = ip.to_string();
        let mac = mac.to_string();
        rig.lab
            .insert_mac_binding(network, &ip, &mac, now_ms())
            .unwrap();
    }
    rig.lab.sync_datapath().unwrap();
}

/// Adds hosts of both families that only the source has a row for.
fn known_hosts(rig: &Rig, numbers: RangeInclusive<u8>) -> Vec<IpAddr> {
    let hosts: Vec<_> = numbers
        .flat_map(|number| Family::ALL.map(|family| add_host(rig, family, number)))
        .collect();
    learn(rig, Network::DEFAULT, &hosts, GATEWAY_MAC);
    hosts
}

/// Returns an address of each family that no host has.
fn absent_hosts(number: u8) -> [IpAddr; 2] {
    Family::ALL.map(|family| host(family, number))
}

/// Counts the rows that the network's router has for `hosts`.
fn row_count(rig: &Rig, network: Network, hosts: &[IpAddr]) -> usize {
    let rows = rig.lab.all_mac_bindings().unwrap();
    rows.iter()
        .filter(|row| row.logical_port == network.external_port())
        .filter(|row| hosts.contains(&row.ip.parse().unwrap()))
        .count()
}

fn lookup_flows(rig: &Rig) -> Vec<String> {
    let mut flows = rig.lab.flows("br-int").unwrap();
    flows.retain(|flow| flow.starts_with(&format!("cookie={COOKIE}")));
    flows
}

fn lookup_meters(rig: &Rig) -> usize {
    let meters = rig
        .lab
        .ofctl_on("br-int", &["-OOpenFlow13", "dump-meters"], &[])
        .unwrap();
    let ids = meters
        .split("meter=")
        .filter_map(|meter| meter.split(' ').next()?.parse().ok());
    ids.filter(|id| neighsteer_ovn::shared_lookup::is_meter(*id))
        .count()
}

/// What a router sends for a pod's datagram.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Sent {
    DatagramTo(Mac),
    Request,
}

/// Sends one datagram, and returns what arrives on an interface of the external host.
fn sent_on(rig: &Rig, interface: &str, network: Network, to: IpAddr) -> Sent {
    first_frame(rig, interface, network, to, true)
}

/// Works like [`sent`], but ignores requests, because healing also sends them for absent hosts that
/// keep getting datagrams. If the router itself sends a request, the datagram never arrives.
fn datagrams(rig: &Rig, hosts: [IpAddr; 2]) -> [Sent; 2] {
    hosts.map(|host| first_frame(rig, EXTERNAL_INTERFACE, Network(1), host, false))
}

fn first_frame(
    rig: &Rig,
    interface: &str,
    network: Network,
    to: IpAddr,
    accepts_request: bool,
) -> Sent {
    const PAYLOAD: &[u8] = b"shared lookup";
    let capture = rig
        .lab
        .capture(rig.lab.external_netns(), interface)
        .unwrap();
    pod_socket(rig, network).send_to(PAYLOAD, (to, 9)).unwrap();
    eventually(format_args!("a frame of {network:?} for {to}"), || {
        for frame in capture.frames() {
            if frame.ends_with(PAYLOAD) {
                return Ok(Sent::DatagramTo(Mac(*frame.first_chunk().unwrap())));
            }
            // A unicast request is a probe of an existing row.
            if accepts_request && frame[0] & 1 == 1 && is_request_of_any_mac(&frame, to) {
                return Ok(Sent::Request);
            }
        }
        Err("none")
    })
}

/// Calls [`sent_on`] for each host, from the first UDN and on br-ex's uplink.
fn sent(rig: &Rig, hosts: [IpAddr; 2]) -> [Sent; 2] {
    hosts.map(|host| sent_on(rig, EXTERNAL_INTERFACE, Network(1), host))
}

fn pod_socket(rig: &Rig, network: Network) -> UdpSocket {
    let pod = rig.lab.pod_netns(network);
    pod.enter(|| UdpSocket::bind("[::]:0")).unwrap().unwrap()
}
