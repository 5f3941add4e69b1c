//! Tests for the shared lookup, which lets a follower use the source's MAC binding when it has none
//! of its own. If the follower keeps sending, the agent creates a row for it. This module holds the
//! common helpers.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

mod bindings;
mod bridges;
mod flows;
mod packet_ins;
mod previews;
mod rows;
mod streams;

use std::{
    net::{IpAddr, UdpSocket},
    ops::RangeInclusive,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::lab::{
    AgentProcess, BRIDGE, Builder, EXTERNAL_INTERFACE, Family, GATEWAY_MAC, Lab, Network,
    OvnVersion, Release,
};

use crate::{
    idle::in_parallel,
    known_neighbours::{NodeSize, add_host, host_address, start_node_with, warm_up_pods},
    rig::{Rig, STEER, eventually, is_request_from_any_mac, now_ms},
};

/// OpenFlow cookie on the shared lookup flows.
const COOKIE: &str = "0x6e6569676c6f6f6b";
/// MACs that no real host uses, so a router can only have found them in a binding.
const MACS: [Mac; 2] = [Mac([2, 0xaa, 0, 0, 0, 1]), Mac([2, 0xaa, 0, 0, 0, 2])];

/// Runs `test` in parallel on the OVN release selected by `NEIGHSTEER_LAB_OVN` and on the newest
/// release.
fn on_two_releases(test: impl Fn(Builder) + Sync) {
    let newest = Lab::builder().version(OvnVersion::newest());
    in_parallel([Lab::builder(), newest], test);
}

/// Starts a node with a pod in each of the first `size.pods` UDNs, and has each pod resolve its
/// router.
fn start_node(builder: Builder, size: NodeSize) -> Rig {
    let rig = start_node_with(builder.release(Release::V1_3), size);
    warm_up_pods(&rig, &(1..=size.pods).map(Network).collect::<Vec<_>>());
    rig
}

/// Starts a steering agent with extra flags, and waits until the lookup is active.
fn start_lookup_agent(rig: &Rig, flags: &[&str]) -> AgentProcess {
    let agent = rig.steering_agent_with(&[&STEER, flags].concat());
    rig.wait_for_lookup(BRIDGE, "active");
    agent
}

/// Binds `addresses` to `mac` on the network's router.
fn insert_bindings(rig: &Rig, network: Network, addresses: &[IpAddr], mac: Mac) {
    for ip in addresses {
        let ip = ip.to_string();
        let mac = mac.to_string();
        rig.lab
            .insert_mac_binding(network, &ip, &mac, now_ms())
            .unwrap();
    }
    rig.lab.sync_datapath().unwrap();
}

/// Adds IPv4 and IPv6 hosts, and inserts bindings for them on the source only.
fn add_hosts_known_to_source(rig: &Rig, numbers: RangeInclusive<u8>) -> Vec<IpAddr> {
    let hosts: Vec<_> = numbers
        .flat_map(|number| Family::ALL.map(|family| add_host(rig, family, number)))
        .collect();
    insert_bindings(rig, Network::DEFAULT, &hosts, GATEWAY_MAC);
    hosts
}

/// Returns an unused IPv4 address and an unused IPv6 address.
fn nth_unused_address_pair(number: u8) -> [IpAddr; 2] {
    Family::ALL.map(|family| host_address(family, number))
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

fn lookup_meter_count(rig: &Rig) -> usize {
    let meters = rig
        .lab
        .ofctl_on("br-int", &["-OOpenFlow13", "dump-meters"], &[])
        .unwrap();
    meters
        .split("meter=")
        .filter_map(|meter| meter.split(' ').next()?.parse().ok())
        .filter(|id| neighsteer_ovn::mirroring::shared_lookup::is_meter(*id))
        .count()
}

/// The frame a router emits when a pod sends a datagram.
#[derive(Debug, Clone, Copy, PartialEq)]
enum SentFrame {
    DatagramTo(Mac),
    Request,
}

/// Sends one datagram, and returns what arrives on an interface of the external host.
fn first_frame_on(rig: &Rig, interface: &str, network: Network, to: IpAddr) -> SentFrame {
    first_frame(rig, interface, network, to, Requests::Include)
}

/// Like [`first_frames`], but ignores ARP/NDP requests, since the agent also probes absent hosts
/// that keep receiving traffic. A request from the router itself still fails the test, because the
/// datagram never arrives.
fn first_frames_ignoring_requests(rig: &Rig, hosts: [IpAddr; 2]) -> [SentFrame; 2] {
    hosts.map(|host| first_frame(rig, EXTERNAL_INTERFACE, Network(1), host, Requests::Ignore))
}

/// Whether [`first_frame`] may return an ARP request or NS.
#[derive(Clone, Copy, PartialEq)]
enum Requests {
    Include,
    Ignore,
}

fn first_frame(
    rig: &Rig,
    interface: &str,
    network: Network,
    to: IpAddr,
    requests: Requests,
) -> SentFrame {
    const DISCARD_PORT: u16 = 9;
    const PAYLOAD: &[u8] = b"shared lookup";
    let capture = rig
        .lab
        .capture(rig.lab.external_netns(), interface)
        .unwrap();
    pod_socket(rig, network)
        .send_to(PAYLOAD, (to, DISCARD_PORT))
        .unwrap();
    eventually(format_args!("a frame from {network:?} for {to}"), || {
        for frame in capture.frames() {
            if frame.ends_with(PAYLOAD) {
                let destination_mac = Mac(*frame.first_chunk().unwrap());
                return Ok(SentFrame::DatagramTo(destination_mac));
            }
            let is_multicast = frame[0] & 1 == 1;
            // A unicast request is a probe of an existing row.
            if requests == Requests::Include && is_multicast && is_request_from_any_mac(&frame, to)
            {
                return Ok(SentFrame::Request);
            }
        }
        Err("no matching frame was captured")
    })
}

/// Calls [`first_frame_on`] for each host, sending from the first UDN and capturing on the br-ex
/// uplink.
fn first_frames(rig: &Rig, hosts: [IpAddr; 2]) -> [SentFrame; 2] {
    hosts.map(|host| first_frame_on(rig, EXTERNAL_INTERFACE, Network(1), host))
}

fn pod_socket(rig: &Rig, network: Network) -> UdpSocket {
    let pod = rig.lab.pod_netns(network);
    pod.enter(|| UdpSocket::bind("[::]:0")).unwrap().unwrap()
}
