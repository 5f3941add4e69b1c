//! Compares the results of `why`, `audit` and `bindings` with pings from real pods in a lab.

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

use neighsteer::{
    datapath::{neighbor_socket::NeighborSocket, packet::PacketSocket},
    gateway::{Form, Received},
    ids::Mac,
};
use neighsteer_tests::{
    lab::{EXTERNAL_INTERFACE, FlowSet, Lab, Network, wait_until},
    stream::with_background_task,
    tools::stdout,
};

use crate::rig::Rig;

const ONE: Mac = Mac([0x52, 0, 0, 0, 0, 0xa]);
const OTHER: Mac = Mac([0x52, 0, 0, 0, 0, 0xb]);
/// One run of `why` may take 20 s.
const TIMEOUT: Duration = Duration::from_secs(90);

/// Starts a node with OVN-Kubernetes' fan-out flows, two UDNs, and pods in the default network and the first UDN.
fn node() -> Rig {
    let rig = Rig::build(Lab::builder(), 2, &[0, 1]);
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    rig
}

/// Waits until a command ends with this code and prints all these texts. A stalled daemon can miss a probe.
fn expect(code: i32, texts: &[&str], mut run: impl FnMut() -> Output) {
    wait_until(TIMEOUT, format!("exit code {code} with {texts:?}"), || {
        let output = run();
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let is_expected =
            output.status.code() == Some(code) && texts.iter().all(|wanted| text.contains(wanted));
        if !is_expected {
            return Err(format!("{}: {text}", output.status));
        }
        println!("{text}");
        Ok(())
    })
    .unwrap();
}

fn run_why(rig: &Rig, arguments: &str) -> Output {
    let mut command = vec!["why"];
    command.extend(arguments.split(' '));
    rig.run(&command)
}

fn why(rig: &Rig, arguments: &str, code: i32, texts: &[&str]) {
    expect(code, texts, || run_why(rig, arguments));
}

/// Checks that a pod's ping is answered, or that it is not.
fn ping(rig: &Rig, network: u16, address: &str, is_answered: bool) {
    let ping = || {
        let timeout = Duration::from_secs(1);
        rig.lab
            .ping(Network(network), address.parse().unwrap(), timeout)
            .unwrap()
    };
    // The datapath's cached flows outlive a change for a moment.
    wait_until(
        TIMEOUT,
        format!("a ping of {address}: {is_answered}"),
        || {
            if ping().is_some() == is_answered {
                Ok(())
            } else {
                Err("the ping had the opposite result")
            }
        },
    )
    .unwrap();
}

fn succeed(mut command: Command, arguments: &str) {
    stdout(command.args(arguments.split(' ')));
}

fn nbctl(rig: &Rig, arguments: &str) {
    succeed(rig.lab.tool("ovn-nbctl"), arguments);
    rig.lab.sync().unwrap();
}

fn add_flow(rig: &Rig, flow: &str) {
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[flow]).unwrap();
}

fn tagged(mut frame: Vec<u8>, vlan: u8) -> Vec<u8> {
    frame.splice(12..12, [0x81, 0, 0, vlan]);
    frame
}

/// Runs `test` while a host outside responds to each ARP request for an address on a VLAN with these frames.
fn with_host(rig: &Rig, (address, vlan): (Ipv4Addr, u16), frames: &[Vec<u8>], test: impl FnOnce()) {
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
                .and_then(|(_, frame)| Received::parse(&frame));
            if request.is_some_and(|request| {
                request.form == Form::Request(address) && request.vlan == vlan
            }) {
                for frame in frames {
                    socket.send(frame).unwrap();
                }
            }
        }
    };
    with_background_task(respond, test);
}
