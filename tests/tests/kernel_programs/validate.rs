//! Tests NDP validation on a real interface. Depending on the mode, invalid frames are ignored,
//! counted, or dropped before they reach the network stack.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use neighsteer_common::{
    check::{Check, Validate},
    ids::Mac,
};
use neighsteer_datapath::{
    attach::attach,
    detach::detach,
    hook::{Hook, Mode},
    packet::PacketSocket,
    read::Checks,
};
use neighsteer_tests::{
    frames::{HOST_IP6, HOST_MAC, NODE_IP6, ipv6::Ipv6, ndp::Ndp},
    vm,
};
use nix::{
    errno::Errno,
    net::if_::if_nametoindex,
    sched::{CpuSet, sched_getcpu, sched_setaffinity},
    sys::{
        socket::{
            AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, setsockopt,
            socket, sockopt,
        },
        time::TimeVal,
    },
    unistd::Pid,
};

use crate::veth::*;

/// A way to attach the program, and the interfaces to test it with.
struct Setup {
    hook: Hook,
    clsact: bool,
    /// The interface that the program is attached to.
    interface: &'static str,
    /// The interface that frames are sent from.
    sending_interface: &'static str,
}

const SETUPS: [Setup; 4] = [
    Setup {
        hook: Hook::Tc,
        clsact: false,
        interface: UPLINK,
        sending_interface: OUTSIDE,
    },
    Setup {
        hook: Hook::Tc,
        clsact: true,
        interface: UPLINK,
        sending_interface: OUTSIDE,
    },
    Setup {
        hook: Hook::Xdp,
        clsact: false,
        interface: UPLINK,
        sending_interface: OUTSIDE,
    },
    // The loopback driver has no native XDP, so generic XDP is used.
    Setup {
        hook: Hook::Xdp,
        clsact: false,
        interface: "lo",
        sending_interface: "lo",
    },
];

/// NDP is only valid with this hop limit, which proves that no router forwarded it.
const VALID_HOP_LIMIT: u8 = 255;
const ROUTED_HOP_LIMIT: u8 = 64;

/// Builds an NA to the bridge with this hop limit. `index` makes its source address unique.
fn advertisement(hop_limit: u8, index: u16) -> Vec<u8> {
    let mut source = HOST_IP6.segments();
    source[7] = index;
    Ipv6 {
        hop_limit,
        ..Ndp::solicited_advertisement(HOST_IP6, HOST_MAC).packet(source.into(), NODE_IP6)
    }
    .frame(HOST_MAC, Mac(BRIDGE_MAC))
    .to_bytes()
}

fn validation_counters(pair: &VethPair, interface: &str) -> Checks {
    neighsteer_datapath::read::checks(interface, &pair.bpffs()).unwrap()
}

/// Receives the IPv6 packets that reach the network stack, which excludes those dropped by XDP or
/// tc.
struct Receiver {
    socket: OwnedFd,
    interface_index: usize,
}

impl Receiver {
    fn open(interface: &str) -> Self {
        let socket = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::EthIpv6,
        )
        .unwrap();
        let timeout = TimeVal::new(vm::scaled(TIMEOUT).as_secs().cast_signed(), 0);
        setsockopt(&socket, sockopt::ReceiveTimeout, &timeout).unwrap();
        // Pin this thread to one CPU so that frames are delivered in order.
        let mut current_cpu = CpuSet::new();
        current_cpu.set(sched_getcpu().unwrap()).unwrap();
        sched_setaffinity(Pid::from_raw(0), &current_cpu).unwrap();
        Self {
            socket,
            interface_index: if_nametoindex(interface).unwrap() as usize,
        }
    }

    /// Returns the next frame, or an error after the timeout.
    fn next(&self) -> io::Result<Vec<u8>> {
        let mut frame = vec![0; 65_536];
        loop {
            let (length, from) = match recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut frame) {
                Err(Errno::EINTR) => continue,
                received => received?,
            };
            if from.is_some_and(|from| from.ifindex() == self.interface_index) {
                frame.truncate(length);
                return Ok(frame);
            }
        }
    }
}

fn hop_limit_failures(checks: &Checks) -> u64 {
    checks
        .failed
        .iter()
        .filter(|counter| counter.check == Check::HopLimit)
        .map(|counter| counter.packets)
        .sum()
}

#[test]
fn drop_mode_only_drops_invalid_advertisements() {
    let Some(pair) = VethPair::new() else { return };
    ip(&["link", "set", "lo", "up"]);
    for setup in SETUPS {
        let mut options = pair.options(setup.hook);
        options.clsact = setup.clsact;
        options.interface = setup.interface.to_owned();
        let sender = PacketSocket::open(setup.sending_interface).unwrap();
        for (validate, invalid_frame_arrives) in [
            (Validate::Off, true),
            (Validate::Count, true),
            (Validate::Drop, false),
            (Validate::Count, true),
        ] {
            options.validate = validate;
            let attached = attach(&options).unwrap();
            let is_generic = attached.mode == Mode::XdpGeneric;
            assert_eq!(is_generic, setup.interface == "lo", "{}", attached.mode);
            let case = format!("{} {validate}", attached.mode);
            let before = validation_counters(&pair, setup.interface);
            let receiver = Receiver::open(setup.interface);

            let invalid = advertisement(ROUTED_HOP_LIMIT, 1);
            let valid = advertisement(VALID_HOP_LIMIT, 2);
            sender.send(&invalid).unwrap();
            sender.send(&valid).unwrap();
            if invalid_frame_arrives {
                assert_eq!(receiver.next().unwrap(), invalid, "{case}");
            }
            // Delivery is in order, so this also proves that a dropped frame never arrived.
            assert_eq!(receiver.next().unwrap(), valid, "{case}");

            let after = validation_counters(&pair, setup.interface);
            let expected_failures = u64::from(validate != Validate::Off);
            assert_eq!(
                hop_limit_failures(&after) - hop_limit_failures(&before),
                expected_failures,
                "{case}"
            );
            let expected_drops = u64::from(validate == Validate::Drop);
            assert_eq!(after.dropped - before.dropped, expected_drops, "{case}");
        }
        // Four rounds of two frames each. The dropped frame is counted too.
        let counters = neighsteer_datapath::read::counters(setup.interface, &pair.bpffs()).unwrap();
        let packets: u64 = counters.iter().map(|counter| counter.packets).sum();
        assert_eq!(packets, 8, "{}", setup.hook);
        detach(setup.interface, &pair.bpffs()).unwrap();
    }
    assert!(pair.is_clean());
}

#[test]
fn counters_survive_validation_mode_change() {
    let Some(pair) = VethPair::new() else { return };
    let mut options = pair.options(Hook::Tc);
    for (round, validate) in (1..).zip([Validate::Count, Validate::Drop, Validate::Count]) {
        options.validate = validate;
        let attached = attach(&options).unwrap();
        assert_eq!(attached.replaced, round > 1);
        let receiver = Receiver::open(UPLINK);
        let invalid_hop_limit = 1;
        send(&advertisement(invalid_hop_limit, 1));
        send(&advertisement(VALID_HOP_LIMIT, 2));
        // Once the valid frame arrives, the invalid one has been processed too.
        while receiver.next().unwrap() != advertisement(VALID_HOP_LIMIT, 2) {}
        assert_eq!(
            hop_limit_failures(&validation_counters(&pair, UPLINK)),
            round,
            "{validate}"
        );
    }
    assert_eq!(validation_counters(&pair, UPLINK).dropped, 1);
}
