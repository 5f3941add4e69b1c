//! Tests NDP validation on a real interface. Depending on the mode, invalid frames are ignored,
//! counted, or dropped before they reach the network stack.

use std::{io, os::fd::AsRawFd as _, os::fd::OwnedFd};

use neighsteer::datapath::packet::PacketSocket;
use neighsteer::datapath::{self, Checks, Hook, Mode};
use neighsteer_common::{Check, Validate};
use neighsteer_tests::frames::{HOST_IP6, HOST_MAC, Ipv6, Mac, NODE_IP6, Ndp};
use neighsteer_tests::vm;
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
struct AttachMethod {
    hook: Hook,
    clsact: bool,
    /// The interface that the program is attached to.
    interface: &'static str,
    /// The interface that frames are sent from.
    outside: &'static str,
}

const ATTACH_METHODS: [AttachMethod; 4] = [
    AttachMethod {
        hook: Hook::Tc,
        clsact: false,
        interface: UPLINK,
        outside: OUTSIDE,
    },
    AttachMethod {
        hook: Hook::Tc,
        clsact: true,
        interface: UPLINK,
        outside: OUTSIDE,
    },
    AttachMethod {
        hook: Hook::Xdp,
        clsact: false,
        interface: UPLINK,
        outside: OUTSIDE,
    },
    // The loopback driver has no native XDP, so generic XDP is used.
    AttachMethod {
        hook: Hook::Xdp,
        clsact: false,
        interface: "lo",
        outside: "lo",
    },
];

/// Builds an NA to the bridge with this hop limit. `index` makes its source address unique.
fn advertisement(hop_limit: u8, index: u16) -> Vec<u8> {
    let mut source = HOST_IP6.segments();
    source[7] = index;
    Ipv6 {
        hop_limit,
        ..Ndp::advertisement(HOST_IP6, true, HOST_MAC).packet(source.into(), NODE_IP6)
    }
    .frame(HOST_MAC, Mac(BRIDGE_MAC))
    .to_bytes()
}

fn checks(pair: &VethPair, interface: &str) -> Checks {
    datapath::checks(interface, &pair.bpffs()).unwrap()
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
    for method in ATTACH_METHODS {
        let mut options = pair.options(method.hook);
        options.clsact = method.clsact;
        options.interface = method.interface.to_owned();
        let outside = PacketSocket::open(method.outside).unwrap();
        for (validate, arrives) in [
            (Validate::Off, true),
            (Validate::Count, true),
            (Validate::Drop, false),
            (Validate::Count, true),
        ] {
            options.validate = validate;
            let attached = datapath::attach(&options).unwrap();
            let is_generic = attached.mode == Mode::XdpGeneric;
            assert_eq!(is_generic, method.interface == "lo", "{}", attached.mode);
            let case = format!("{} {validate}", attached.mode);
            let before = checks(&pair, method.interface);
            let receiver = Receiver::open(method.interface);

            let invalid = advertisement(64, 1);
            let valid = advertisement(255, 2);
            outside.send(&invalid).unwrap();
            outside.send(&valid).unwrap();
            if arrives {
                assert_eq!(receiver.next().unwrap(), invalid, "{case}");
            }
            // Delivery is in order, so this also proves that a dropped frame never arrived.
            assert_eq!(receiver.next().unwrap(), valid, "{case}");

            let after = checks(&pair, method.interface);
            let expected_failures = u64::from(validate != Validate::Off);
            assert_eq!(
                hop_limit_failures(&after) - hop_limit_failures(&before),
                expected_failures,
                "{case}"
            );
            let dropped = u64::from(validate == Validate::Drop);
            assert_eq!(after.dropped - before.dropped, dropped, "{case}");
        }
        // Four rounds of two frames each. The dropped frame is counted too.
        let counters = datapath::counters(method.interface, &pair.bpffs()).unwrap();
        let packets: u64 = counters.iter().map(|counter| counter.packets).sum();
        assert_eq!(packets, 8, "{}", method.hook);
        datapath::detach(method.interface, &pair.bpffs()).unwrap();
    }
    assert!(pair.is_clean());
}

#[test]
fn counters_survive_validation_mode_change() {
    let Some(pair) = VethPair::new() else { return };
    let mut options = pair.options(Hook::Tc);
    for (index, validate) in (1..).zip([Validate::Count, Validate::Drop, Validate::Count]) {
        options.validate = validate;
        let attached = datapath::attach(&options).unwrap();
        assert_eq!(attached.replaced, index > 1);
        let receiver = Receiver::open(UPLINK);
        send(&advertisement(1, 1));
        send(&advertisement(255, 2));
        while receiver.next().unwrap() != advertisement(255, 2) {}
        assert_eq!(
            hop_limit_failures(&checks(&pair, UPLINK)),
            index,
            "{validate}"
        );
    }
    assert_eq!(checks(&pair, UPLINK).dropped, 1);
}
