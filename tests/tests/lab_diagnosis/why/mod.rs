//! Tests that the diagnoses from `why`, `audit` and `bindings` agree with what happens when a real
//! pod sends a ping. This module holds the shared helpers.

mod agent;
mod forwarding;
mod next_hops;
mod routes;
mod shared_lookup;
mod side_effects;
mod wire;

use std::{
    net::Ipv4Addr,
    process::{Command, Output},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::{neighbor_socket::NeighborSocket, packet::PacketSocket};
use neighsteer_ovn::model::gateway::{FrameKind, ReceivedFrame};
use neighsteer_tests::{
    lab::{EXTERNAL_INTERFACE, FlowSet, Lab, Network, wait_until},
    stream::with_background_task,
    tools::run_checked,
};

use crate::rig::Rig;

const MAC_A: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
const MAC_B: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);
/// Allows for several retries, since a single `why` run can take 20 s.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a node with OVN-Kubernetes' fan-out flows, two UDNs, and pods in the default network and
/// the first UDN.
fn start_node() -> Rig {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([0, 1]));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    rig
}

/// Reruns a command until it exits with `code` and prints every string in `expected`. Retrying is
/// necessary because a stalled daemon can miss a probe.
fn expect_output(code: i32, expected: &[&str], mut run: impl FnMut() -> Output) {
    wait_until(
        TIMEOUT,
        format!("exit code {code} with {expected:?}"),
        || {
            let output = run();
            let text =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            let is_expected = output.status.code() == Some(code)
                && expected.iter().all(|wanted| text.contains(wanted));
            if !is_expected {
                return Err(format!("{}: {text}", output.status));
            }
            println!("{text}");
            Ok(())
        },
    )
    .unwrap();
}

fn run_why(rig: &Rig, arguments: &str) -> Output {
    let mut command = vec!["why"];
    command.extend(arguments.split(' '));
    rig.run(&command)
}

fn expect_why(rig: &Rig, arguments: &str, code: i32, expected: &[&str]) {
    expect_output(code, expected, || run_why(rig, arguments));
}

fn expect_reachable(rig: &Rig, network: Network, address: &str) {
    ping_until(rig, network, address, true);
}

fn expect_unreachable(rig: &Rig, network: Network, address: &str) {
    ping_until(rig, network, address, false);
}

/// Pings `address` from a pod until the outcome matches `expects_reply`.
fn ping_until(rig: &Rig, network: Network, address: &str, expects_reply: bool) {
    let ping = || {
        let timeout = Duration::from_secs(1);
        rig.lab
            .ping(network, address.parse().unwrap(), timeout)
            .unwrap()
    };
    // Retry, because cached datapath flows briefly outlive a configuration change.
    wait_until(
        TIMEOUT,
        format!("a ping to {address} (reply expected: {expects_reply})"),
        || {
            if ping().is_some() == expects_reply {
                Ok(())
            } else {
                Err("the ping had the opposite result")
            }
        },
    )
    .unwrap();
}

fn run_with_args(mut command: Command, arguments: &str) {
    run_checked(command.args(arguments.split(' ')));
}

fn nbctl(rig: &Rig, arguments: &str) {
    run_with_args(rig.lab.tool("ovn-nbctl"), arguments);
    rig.lab.sync().unwrap();
}

fn add_flow(rig: &Rig, flow: &str) {
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[flow]).unwrap();
}

fn with_vlan_tag(mut frame: Vec<u8>, vlan: u8) -> Vec<u8> {
    // Insert an 802.1Q tag after the two MAC addresses.
    frame.splice(12..12, [0x81, 0, 0, vlan]);
    frame
}

/// Runs `test` while an external host sends `frames` in response to every ARP request for `address`
/// on `vlan`.
fn with_replying_host(
    rig: &Rig,
    address: Ipv4Addr,
    vlan: u16,
    frames: &[Vec<u8>],
    test: impl FnOnce(),
) {
    let outside = rig.lab.external_netns();
    let socket = outside
        .enter(|| PacketSocket::open(EXTERNAL_INTERFACE).unwrap())
        .unwrap();
    let listener = outside.enter(|| NeighborSocket::open().unwrap()).unwrap();
    let respond = |is_done: &AtomicBool| {
        while !is_done.load(Ordering::Relaxed) {
            let frame = listener.next_until(Instant::now() + Duration::from_millis(100));
            let request = frame
                .unwrap()
                .and_then(|(_, frame)| ReceivedFrame::parse(&frame));
            let should_reply = request.is_some_and(|request| {
                request.form == FrameKind::Request(address) && request.vlan == vlan
            });
            if should_reply {
                for frame in frames {
                    socket.send(frame).unwrap();
                }
            }
        }
    };
    with_background_task(respond, test);
}
