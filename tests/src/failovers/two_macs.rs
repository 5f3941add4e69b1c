//! Faults after which two MACs answer ARP and NDP for an address, and only one of them serves. The
//! host and every pod send queries in both families, and each of them has a limit for its outage.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use super::{Client, INTERFACE, Machine, PACE, WARM_UP, add_routes, on_link, remote};
use crate::{
    frames::{
        arp_announcement, broadcast_arp_request, hex, neighbor_solicitation,
        unsolicited_advertisement,
    },
    healing::{MAX_OUTAGE, status},
    lab::{BRIDGE_MAC, NODE_IPV4, NODE_IPV6, Namespace, Network, wait_until},
    rig::{Rig, TIMEOUT},
    tools::run_checked,
};

/// The longest outage of a sender that would lose nothing without the agent.
const MAX_HARM: Duration = Duration::from_secs(3);
/// By this time, Linux has usually given up a former holder's MAC without the agent's help.
pub const ABSENCE: Duration = Duration::from_secs(35);
/// Long enough for the host's own probe.
const TIME_TO_RELAPSE: Duration = Duration::from_secs(12);

/// What the two machines hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The next hop of a route.
    Gateway,
    /// This many addresses of each family.
    Vips(u8),
    /// One address of each family, at a MAC from which no IP packet comes.
    VipWithVirtualMac,
}

impl Role {
    /// Returns the time between two queries of a sender to one address.
    fn period(self) -> Duration {
        match self {
            Self::Vips(2..) => 2 * PACE,
            _ => PACE,
        }
    }
}

/// The latest fault, and how long the senders may be cut off in all since then.
#[derive(Debug)]
struct Fault {
    name: &'static str,
    start: Instant,
    host_limit: Duration,
    pod_limit: Duration,
}

/// Two machines, of which the first holds the addresses, and the node's traffic to them.
pub struct TwoMacs<'a> {
    rig: &'a Rig,
    role: Role,
    addresses: Vec<IpAddr>,
    destinations: Vec<IpAddr>,
    host: Client,
    pods: Vec<(Network, Client)>,
    first: Machine,
    second: Machine,
    fault: Fault,
}

impl std::fmt::Debug for TwoMacs<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}, {}", self.role, self.fault.name)
    }
}

impl<'a> TwoMacs<'a> {
    /// Adds the machines and routes, and waits until all senders get answers. `number` is as in
    /// [`Failover::start`](super::Failover::start).
    pub fn start(rig: &'a Rig, number: u8, role: Role) -> Self {
        let networks = || rig.lab.state().pods.iter().copied().map(Network);
        let addresses: Vec<_> = match role {
            Role::Vips(count) => (1..=count).flat_map(|host| on_link(number, host)).collect(),
            _ => on_link(number, 1).into(),
        };
        let mut destinations = addresses.clone();
        if role == Role::Gateway {
            destinations = remote(number, 1).into();
            for network in networks() {
                add_routes(rig, network, number, on_link(number, 1));
            }
            add_host_routes(rig, number);
        }
        let [first, second] = [0, 1].map(|index| {
            let mut machine = Machine::start(&rig.lab, 100 + 3 * number + index, &destinations);
            if role == Role::VipWithVirtualMac {
                machine.add_virtual_mac();
            }
            machine
        });
        first.claim(&addresses);

        // The senders start in turn, so that their requests do not overflow OVN's meters.
        let start_client = |namespace: &Namespace| {
            let client = Client::queries(namespace, &destinations, role.period());
            wait_for_answers(&client, &destinations, &first);
            client
        };
        Self {
            rig,
            role,
            addresses,
            host: start_client(rig.lab.node_netns()),
            pods: networks()
                .map(|network| (network, start_client(&rig.lab.pod_netns(network))))
                .collect(),
            destinations,
            first,
            second,
            fault: Fault::starting_now("no fault", MAX_HARM, MAX_HARM),
        }
    }

    /// Lets the traffic run until the agent has seen that it works.
    pub fn warm_up(&self) {
        self.host.keep_sending_for(WARM_UP);
    }

    /// Lets the traffic run until the latest fault has this age.
    pub fn keep_sending_until(&self, age: Duration) {
        let time_left = age.saturating_sub(self.fault.start.elapsed());
        self.host.keep_sending_for(time_left);
    }

    /// The second machine takes over with an announcement, which the routers of `networks` miss.
    /// Without the agent, the reply to the host's own probe corrects them after 5 s.
    pub fn fail_over_missed_by(&mut self, networks: &[Network]) {
        self.second.claim(&self.addresses);
        let pod_limit = match self.role {
            // The probes wait for each other.
            Role::Vips(2..) => MAX_OUTAGE + MAX_HARM,
            _ => MAX_OUTAGE,
        };
        let lab = &self.rig.lab;
        lab.while_routers_miss_broadcasts(networks.iter().copied(), || {
            self.fault = Fault::starting_now("missed announcement", MAX_HARM, pod_limit);
            self.announce_second();
            self.first.set_hung(true);
            // Once the host has followed the frames, they have passed the bridge.
            let (signature, start) = (self.second.signature(), self.fault.start);
            self.host.time_to_answer(signature, start, TIMEOUT);
        })
        .unwrap();
    }

    /// The second machine takes over, and only resolves the node. The first refuses the traffic.
    pub fn fail_over_with_request(&mut self) {
        self.second.claim(&self.addresses);
        self.fault = Fault::starting_now("request for the node", MAX_HARM, MAX_OUTAGE);
        let mac = self.second.mac();
        self.send_from_second(|address| match address {
            IpAddr::V4(ip) => broadcast_arp_request(mac, ip, NODE_IPV4),
            IpAddr::V6(ip) => neighbor_solicitation(mac, ip, NODE_IPV6),
        });
        self.first.close_ports();
    }

    /// The second machine takes over with an announcement, which the routers of `networks` miss. The
    /// first goes on answering, as a former primary does, and the second does not serve yet.
    pub fn begin_slow_failover(&mut self, networks: &[Network]) {
        self.second.set_hung(true);
        self.second.claim(&self.addresses);
        let lab = &self.rig.lab;
        lab.while_routers_miss_broadcasts(networks.iter().copied(), || {
            self.fault = Fault::starting_now("slow failover", MAX_HARM, MAX_HARM);
            self.announce_second();
            let mac = self.second.mac().to_string();
            let last = self.addresses.last().unwrap().to_string();
            // Once the host has followed the frames, they have passed the bridge.
            wait_until(TIMEOUT, "the host to have the announced MAC", || {
                let entry = run_checked(
                    lab.node_netns()
                        .command("ip")
                        .args(["neigh", "show", &last]),
                );
                entry.contains(&mac).then_some(()).ok_or(entry)
            })
            .unwrap();
        })
        .unwrap();
    }

    /// Lets the second machine serve `delay` after [`TwoMacs::begin_slow_failover`], and asserts that
    /// all senders have its answers at once.
    pub fn end_slow_failover(&mut self, delay: Duration) {
        self.keep_sending_until(delay);
        self.second.set_hung(false);
        self.fault = Fault::starting_now("slow successor", MAX_HARM, MAX_HARM);
        self.keep_sending_until(MAX_HARM);
        for (name, client, _) in self.senders() {
            let mut answers = client.answers();
            answers.retain(|answer| answer.time > self.fault.start);
            let is_former = answers
                .iter()
                .any(|answer| answer.signature == self.first.signature());
            assert!(
                !is_former,
                "{self:?}: {name} uses the former holder\n{}",
                status(self.rig)
            );
        }
    }

    /// Moves the addresses without an announcement, and waits until all senders have followed.
    pub fn move_silently(&mut self) {
        self.first.set_hung(true);
        self.first.release(&self.addresses);
        self.second.claim(&self.addresses);
        for (_, client, _) in self.senders() {
            wait_for_answers(client, &self.destinations, &self.second);
        }
        self.fault = Fault::starting_now("silent move", MAX_HARM, MAX_HARM);
    }

    /// After [`TwoMacs::move_silently`], the first machine answers ARP and NDP again.
    pub fn bring_former_holder_back(&mut self) {
        self.first.claim(&self.addresses);
        self.fault = Fault::starting_now("former holder is back", MAX_HARM, MAX_HARM);
    }

    /// Sends the request to all hosts with which OVN probes a row of `network` after a minute.
    pub fn probe_as_router(&self, network: Network) {
        let lab = &self.rig.lab;
        let port = lab.ofport(&network.patch_port()).unwrap();
        for address in &self.addresses {
            let frame = match *address {
                IpAddr::V4(ip) => broadcast_arp_request(BRIDGE_MAC, NODE_IPV4, ip),
                IpAddr::V6(ip) => neighbor_solicitation(BRIDGE_MAC, NODE_IPV6, ip),
            };
            let packet = format!("in_port={port} packet={} actions=table", hex(&frame));
            lab.ofctl_on("br-ex", &["packet-out"], &[&packet]).unwrap();
        }
    }

    fn announce_second(&self) {
        let mac = self.second.mac();
        self.send_from_second(|address| match address {
            IpAddr::V4(ip) => arp_announcement(mac, ip),
            IpAddr::V6(ip) => unsolicited_advertisement(mac, ip),
        });
    }

    fn send_from_second(&self, frame_for: impl Fn(IpAddr) -> Vec<u8>) {
        let frames: Vec<_> = self.addresses.iter().copied().map(frame_for).collect();
        let (lab, sender) = (&self.rig.lab, self.second.namespace());
        lab.send(sender, INTERFACE, &frames, Duration::ZERO)
            .unwrap();
    }

    /// Returns each sender's name, traffic and limit.
    fn senders(&self) -> impl Iterator<Item = (String, &Client, Duration)> {
        let pods = self.pods.iter();
        pods.map(|(network, client)| (network.name(), client, self.fault.pod_limit))
            .chain([("host".to_owned(), &self.host, self.fault.host_limit)])
    }

    /// Prints each sender's longest outage in each family, and returns the lines above the limit.
    fn excessive_outages(&self) -> Vec<String> {
        let describe = |(name, client, limit): (String, &Client, Duration)| {
            let outages = [false, true].map(|is_ipv6| {
                let family = self
                    .destinations
                    .iter()
                    .filter(|ip| ip.is_ipv6() == is_ipv6);
                let outages =
                    family.map(|ip| self.role.period() * client.lost_since(*ip, self.fault.start));
                outages.max().unwrap()
            });
            let line = format!("{self:?}, {name}: IPv4 and IPv6 lost {outages:.1?} of {limit:?}");
            println!("{line}");
            outages.iter().any(|outage| *outage > limit).then_some(line)
        };
        self.senders().filter_map(describe).collect()
    }
}

impl Fault {
    fn starting_now(name: &'static str, host_limit: Duration, pod_limit: Duration) -> Self {
        Self {
            name,
            start: Instant::now(),
            host_limit,
            pod_limit,
        }
    }
}

fn wait_for_answers(client: &Client, destinations: &[IpAddr], machine: &Machine) {
    // The checks of a virtual MAC are half a minute apart.
    wait_until(2 * TIMEOUT, "answers from each address", || {
        let mut answers = client.answers();
        answers.retain(|answer| answer.signature == machine.signature());
        let is_silent = |ip: &&IpAddr| answers.iter().all(|answer| answer.address != **ip);
        destinations.iter().find(is_silent).map_or(Ok(()), Err)
    })
    .unwrap();
}

fn add_host_routes(rig: &Rig, number: u8) {
    let ([ipv4, ipv6], [ipv4_hop, ipv6_hop]) = (remote(number, 1), on_link(number, 1));
    let commands = format!(
        "route add {ipv4} via {ipv4_hop} src {NODE_IPV4}\n\
         route add {ipv6} via {ipv6_hop} src {NODE_IPV6}\n"
    );
    rig.lab.node_netns().ip(&commands).unwrap();
}

/// Watches each case for 12 s or more, and asserts that no sender has lost more than
/// its limit since the fault.
#[track_caller]
pub fn assert_outages_within_limits(rig: &Rig, cases: &[TwoMacs<'_>]) {
    for case in cases {
        case.keep_sending_until(TIME_TO_RELAPSE.max(case.fault.pod_limit + MAX_HARM));
    }
    let lines: Vec<_> = cases.iter().flat_map(TwoMacs::excessive_outages).collect();
    assert!(lines.is_empty(), "{lines:#?}\n{}", status(rig));
}
