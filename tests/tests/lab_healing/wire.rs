//! Helpers that simulate external hosts with unusual ARP and NDP behaviour, such as replying late
//! or ignoring unicast, and send one-way traffic to them.

use std::{
    net::{IpAddr, UdpSocket},
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::packet::PacketSocket;
use neighsteer_tests::{
    lab::{EXTERNAL_INTERFACE, Network},
    responder::reply,
    rig::{Rig, is_request},
    stream::with_background_task,
};

const DISCARD_PORT: u16 = 9;

/// A simulated host that only responds to ARP requests and neighbour solicitations.
#[derive(Clone, Copy)]
pub(crate) struct Host {
    pub(crate) mac: Mac,
    pub(crate) ip: IpAddr,
    pub(crate) delay: Duration,
    pub(crate) ignores_unicast: bool,
}

impl Host {
    pub(crate) fn new(mac: Mac, ip: IpAddr, delay: Duration) -> Self {
        Self {
            mac,
            ip,
            delay,
            ignores_unicast: false,
        }
    }
}

/// The frames that the external network has received so far.
#[derive(Default)]
pub(crate) struct ReceivedFrames(Mutex<Vec<Vec<u8>>>);

impl ReceivedFrames {
    pub(crate) fn matching(&self, predicate: impl Fn(&[u8]) -> bool) -> Vec<Vec<u8>> {
        let frames = self.0.lock().unwrap();
        frames
            .iter()
            .filter(|frame| predicate(frame))
            .cloned()
            .collect()
    }
}

/// Runs `work` while a background thread answers requests on behalf of `hosts`.
pub(crate) fn with_hosts<T>(
    rig: &Rig,
    hosts: &[Host],
    work: impl FnOnce(&ReceivedFrames) -> T,
) -> T {
    let outside = rig.lab.external_netns();
    let socket = outside
        .enter(|| PacketSocket::open(EXTERNAL_INTERFACE))
        .unwrap()
        .unwrap();
    let frames = ReceivedFrames::default();
    let serve = |stop: &AtomicBool| {
        let mut replies: Vec<(Instant, Vec<u8>)> = Vec::new();
        while !stop.load(Ordering::Relaxed) {
            for (_, reply) in replies.extract_if(.., |(due, _)| *due <= Instant::now()) {
                socket.send(&reply).unwrap();
            }
            let Some(frame) = socket
                .next_until(Instant::now() + Duration::from_millis(10))
                .unwrap()
            else {
                continue;
            };
            for host in hosts.iter().filter(|host| is_request(&frame, host.ip)) {
                let is_multicast = frame[0] & 1 == 1;
                let accepts_unicast = frame.starts_with(&host.mac.0) && !host.ignores_unicast;
                if is_multicast || accepts_unicast {
                    replies.push((Instant::now() + host.delay, reply(host.mac, host.ip)));
                }
            }
            frames.0.lock().unwrap().push(frame.clone());
        }
    };
    let ((), result) = with_background_task(serve, || work(&frames));
    result
}

/// Runs `work` while a network's pod sends UDP to each address five times a second.
pub(crate) fn while_sending_udp<T>(
    rig: &Rig,
    network: Network,
    addresses: &[IpAddr],
    work: impl FnOnce() -> T,
) -> T {
    let socket = rig
        .lab
        .pod_netns(network)
        .enter(|| UdpSocket::bind("[::]:0"))
        .unwrap()
        .unwrap();
    let send = |stop: &AtomicBool| {
        while !stop.load(Ordering::Relaxed) {
            for address in addresses {
                socket.send_to(b"x", (*address, DISCARD_PORT)).unwrap();
            }
            // Five packets a second.
            thread::sleep(Duration::from_millis(200));
        }
    };
    let ((), result) = with_background_task(send, work);
    result
}

/// Returns whether `frame` is a UDP packet addressed to `ip`.
pub(crate) fn is_udp_for(frame: &[u8], ip: IpAddr) -> bool {
    const ETHERTYPE_IPV4: [u8; 2] = [0x08, 0x00];
    const ETHERTYPE_IPV6: [u8; 2] = [0x86, 0xdd];
    const UDP: u8 = 17;

    // Compare the EtherType, the IP protocol and the destination address.
    match ip {
        IpAddr::V4(ip) => {
            frame[12..14] == ETHERTYPE_IPV4 && frame[23] == UDP && frame[30..34] == ip.octets()
        }
        IpAddr::V6(ip) => {
            frame[12..14] == ETHERTYPE_IPV6 && frame[20] == UDP && frame[38..54] == ip.octets()
        }
    }
}
