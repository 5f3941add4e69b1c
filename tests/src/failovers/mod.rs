//! Moves addresses from one machine to another in the ways that real gateways and servers fail
//! over. Shared by the kernel and userspace datapath tests.

mod machine;
mod tap;
mod traffic;
pub mod two_macs;

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::{Duration, Instant},
};

pub use self::{
    machine::{INTERFACE, Machine},
    tap::Tap,
    traffic::{Client, PACE, Server},
};
use crate::{
    healing::{MAX_OUTAGE, status},
    lab::Network,
    rig::{Rig, eventually},
};

/// Maximum acceptable outage if only the periodic probe of the next hop can find the fault.
pub const MAX_HIDDEN_OUTAGE: Duration = Duration::from_secs(15);
/// The same for a MAC that never answers, and so is checked twice a minute.
const MAX_VIRTUAL_MAC_OUTAGE: Duration = Duration::from_secs(35);
/// How long the traffic works before a fault, so that the agent has seen a healthy path.
const WARM_UP: Duration = Duration::from_secs(3);
/// How long the first machine drops the traffic before it gives up its addresses.
const TIME_TO_FAIL_OVER: Duration = Duration::from_secs(3);
/// The number of flows in each family that ECMP spreads over two next hops.
const ECMP_FLOWS: u8 = 24;

/// What the machine that loses the addresses is, and how it behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A gateway that dies as its addresses move.
    DeadGateway,
    /// A gateway that loses its upstream, and still answers probes until it fails over.
    LostUpstream,
    /// A gateway that goes on to send ICMP errors, for IPv6 from a link-local address.
    GatewayErrors,
    /// A gateway that answers probes from a virtual MAC, and forwards from its own.
    VirtualMac,
    /// One of two gateways of an ECMP route.
    Ecmp,
    /// A server that dies as its addresses move.
    DeadServer,
    /// A server that hangs, and still answers probes until it fails over.
    HungServer,
    /// A server that goes on to refuse connections with resets.
    Resets,
    /// A server that goes on to refuse queries with ICMP errors.
    PortUnreachable,
}

impl Kind {
    /// Returns the longest acceptable outage.
    pub(crate) fn limit(self) -> Duration {
        match self {
            Self::VirtualMac => MAX_VIRTUAL_MAC_OUTAGE,
            _ => MAX_OUTAGE,
        }
    }

    fn is_gateway(self) -> bool {
        !matches!(
            self,
            Self::DeadServer | Self::HungServer | Self::Resets | Self::PortUnreachable
        )
    }
}

/// Two machines that share an IPv4 and an IPv6 address, and a pod's traffic that depends on them.
/// Neither machine announces the addresses.
#[derive(Debug)]
pub struct Failover {
    kind: Kind,
    /// The addresses that move, IPv4 first. A gateway's IPv6 address is link-local with
    /// [`Kind::GatewayErrors`].
    pub addresses: [IpAddr; 2],
    /// The addresses that the pod sends to.
    pub destinations: Vec<IpAddr>,
    /// The pod's traffic, IPv4 first.
    pub clients: [Client; 2],
    /// The machine that has the addresses at first.
    pub first: Machine,
    /// The machine that takes them over.
    pub standby: Machine,
    _second_ecmp_gateway: Option<Machine>,
}

impl Failover {
    /// Adds the machines and routes, and waits until the pod on `network` gets answers. `number`,
    /// from 1 to 40, selects the addresses and must be unique in the lab.
    pub fn start(rig: &Rig, network: Network, number: u8, kind: Kind) -> Self {
        let mut addresses = on_link(number, 1);
        if kind == Kind::GatewayErrors {
            addresses[1] = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, number.into(), 1).into();
        }
        let destinations: Vec<IpAddr> = match kind {
            Kind::Ecmp => (1..=ECMP_FLOWS)
                .flat_map(|host| remote(number, host))
                .collect(),
            _ if kind.is_gateway() => remote(number, 1).into(),
            _ => addresses.into(),
        };

        let add_machine = |index: u8| {
            let mut machine = Machine::start(&rig.lab, 100 + 3 * number + index, &destinations);
            if kind.is_gateway() {
                machine.enable_forwarding();
            }
            if kind == Kind::VirtualMac {
                machine.add_virtual_mac();
            }
            machine
        };
        let [first, standby] = [0, 1].map(add_machine);
        first.claim(&addresses);
        if kind == Kind::GatewayErrors {
            first.remove_global_ipv6();
        }
        if kind.is_gateway() {
            add_routes(rig, network, number, addresses);
        }
        let second_ecmp_gateway = (kind == Kind::Ecmp).then(|| {
            let gateway = add_machine(2);
            gateway.claim(&on_link(number, 2));
            add_routes(rig, network, number, on_link(number, 2));
            gateway
        });

        let pod = rig.lab.pod_netns(network);
        let clients = addresses.map(|address| {
            let mut targets = destinations.clone();
            targets.retain(|target| target.is_ipv4() == address.is_ipv4());
            match kind {
                Kind::Resets => Client::connections(&pod, address),
                Kind::Ecmp => Client::queries(&pod, &targets, 2 * PACE),
                _ => Client::queries(&pod, &targets, PACE),
            }
        });
        for machine in [&first].into_iter().chain(&second_ecmp_gateway) {
            for client in &clients {
                wait_for_answer(client, machine, kind);
            }
        }
        Self {
            kind,
            addresses,
            destinations,
            clients,
            first,
            standby,
            _second_ecmp_gateway: second_ecmp_gateway,
        }
    }

    /// Lets the traffic run until the agent has seen that it works.
    pub fn warm_up(&self) {
        self.keep_sending_for(WARM_UP);
    }

    /// Waits until the pod has sent another `duration`'s worth of traffic.
    pub fn keep_sending_for(&self, duration: Duration) {
        self.clients[0].keep_sending_for(duration);
    }

    /// Makes the first machine fail, and moves its addresses. Returns the time of the move.
    pub fn fail_over(&mut self) -> Instant {
        match self.kind {
            Kind::GatewayErrors => self.first.remove_remote(&self.destinations),
            Kind::Resets | Kind::PortUnreachable => self.first.close_ports(),
            _ => self.first.set_hung(true),
        }
        if matches!(self.kind, Kind::LostUpstream | Kind::HungServer) {
            self.keep_sending_for(TIME_TO_FAIL_OVER);
        }
        self.first.release(&self.addresses);
        let move_time = Instant::now();
        self.standby.claim(&self.addresses);
        move_time
    }

    /// Returns for each family how long after `start` the standby first answered, or `None` if
    /// that took longer than `limit`.
    pub fn outages(&self, start: Instant, limit: Duration) -> [Option<Duration>; 2] {
        self.clients
            .each_ref()
            .map(|client| client.time_to_answer(self.standby.signature(), start, limit))
    }

    /// Asserts that the standby answers in both families within `limit` of `start`.
    #[track_caller]
    pub fn assert_heals(&self, rig: &Rig, start: Instant, limit: Duration) {
        assert_all_healed(rig, &[(self.kind, self.outages(start, limit))]);
    }
}

/// Returns an IPv4 and an IPv6 address on the node's subnets.
pub fn on_link(number: u8, host: u8) -> [IpAddr; 2] {
    let group = 100 + number;
    [
        Ipv4Addr::new(172, 18, group, host).into(),
        Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, group.into(), host.into()).into(),
    ]
}

/// Returns an IPv4 and an IPv6 address behind the gateways with this `number`.
fn remote(number: u8, host: u8) -> [IpAddr; 2] {
    [
        Ipv4Addr::new(198, 18, number, host).into(),
        Ipv6Addr::new(0x2001, 0xdb8, number.into(), 0, 0, 0, 0, host.into()).into(),
    ]
}

/// Routes the remote subnets with this `number` through `next_hops`, beside any other next hops.
pub fn add_routes(rig: &Rig, network: Network, number: u8, next_hops: [IpAddr; 2]) {
    let (router, port) = (network.gateway_router(), network.external_port());
    let [ipv4, ipv6] = remote(number, 0);
    let [ipv4_hop, ipv6_hop] = next_hops;
    let arguments = format!(
        "--wait=hv -- --ecmp lr-route-add {router} {ipv4}/24 {ipv4_hop} {port} \
         -- --ecmp lr-route-add {router} {ipv6}/64 {ipv6_hop} {port}"
    );
    rig.nbctl(&arguments.split_whitespace().collect::<Vec<_>>());
}

fn wait_for_answer(client: &Client, machine: &Machine, kind: Kind) {
    eventually(format_args!("{kind:?} to work before the fault"), || {
        let mut answers = client.answers().into_iter();
        answers
            .find(|answer| answer.signature == machine.signature())
            .ok_or("no answer")
    });
}

#[track_caller]
fn assert_all_healed(rig: &Rig, outages: &[(Kind, [Option<Duration>; 2])]) {
    println!("outages of IPv4 and IPv6: {outages:.1?}");
    assert!(
        outages.iter().all(|(_, times)| !times.contains(&None)),
        "traffic did not recover in time; outages: {outages:.1?}, healing status: {}",
        status(rig)
    );
}

/// Plays the failovers whose traffic hides the move, and asserts that each heals within its limit
/// for the pod on `network`.
pub fn assert_misleading_failovers_heal(rig: &Rig, network: Network) {
    let kinds = [
        Kind::VirtualMac,
        Kind::LostUpstream,
        Kind::HungServer,
        Kind::Resets,
        Kind::PortUnreachable,
        Kind::GatewayErrors,
        Kind::Ecmp,
    ];
    let mut failovers: Vec<_> = (1..)
        .zip(kinds)
        .map(|(number, kind)| Failover::start(rig, network, number, kind))
        .collect();
    failovers[0].warm_up();

    // The limits are for single moves, so each waits for the one before it. Only those that take
    // until a routine probe run beside the rest.
    let mut moves = Vec::new();
    for failover in &mut failovers {
        let move_time = failover.fail_over();
        if failover.kind.limit() == MAX_OUTAGE {
            failover.outages(move_time, MAX_OUTAGE);
        }
        moves.push((&*failover, move_time));
    }
    let outages: Vec<_> = moves
        .into_iter()
        .map(|(failover, time)| (failover.kind, failover.outages(time, failover.kind.limit())))
        .collect();
    assert_all_healed(rig, &outages);
}
