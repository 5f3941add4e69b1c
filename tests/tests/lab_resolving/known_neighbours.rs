//! Tests that once the node has resolved a neighbour, every network can reach it straight away, and
//! that stray ARP/NDP frames do not overwrite a working binding.
//!
//! The source is the gateway router that still receives ARP/NDP under steering. The other gateway
//! routers on its bridge are followers.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    thread,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{arp::Arp, broadcast_arp_request, neighbor_solicitation, unicast_solicitation},
    lab::{
        BRIDGE, BRIDGE_MAC, Builder, Daemon, EXTERNAL_INTERFACE, Family, GATEWAY_IPV4,
        GATEWAY_IPV6, GATEWAY_MAC, Lab, NODE_IPV4, NODE_IPV6, Network, OvnVersion, Release,
        TCP_RETRY,
    },
    responder::{reply, with_responders},
    tools::run_checked,
};
use nix::sys::signal::Signal;

use crate::rig::{PING_TIMEOUT, Rig, STEER, eventually};

const GATEWAYS: [IpAddr; 2] = [IpAddr::V4(GATEWAY_IPV4), IpAddr::V6(GATEWAY_IPV6)];
/// MAC used by the simulated firewall and as the sender of stray requests.
const OTHER_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 9]);
/// How long to wait for the resolver's cached reply to expire. There is no way to observe the
/// expiry.
const CACHED_REPLY_EXPIRY: Duration = Duration::from_secs(6);
/// Delay between ARP frames, chosen to stay under OVN's rate limit.
const METERED_PACE: Duration = Duration::from_millis(50);

/// The size of a lab node.
#[derive(Clone, Copy)]
pub struct NodeSize {
    pub udns: u16,
    /// The first `pods` UDNs get one pod each.
    pub pods: u16,
}

fn start_node(version: OvnVersion, release: Release, size: NodeSize) -> Rig {
    start_node_with(Lab::builder().version(version).release(release), size)
}

/// Starts a node with the fan-out flows installed and a pod in each of the first `pods` UDNs.
pub fn start_node_with(builder: Builder, NodeSize { udns, pods }: NodeSize) -> Rig {
    let rig = Rig::from_lab(
        builder
            .udns(udns)
            .pods_on_networks(1..=pods)
            .start()
            .unwrap(),
    );
    // Add static neighbour entries on the external host. Its requests would otherwise repair bad
    // rows.
    for node in [IpAddr::from(NODE_IPV4), NODE_IPV6.into()] {
        let entry = format!("neigh replace {node} lladdr {BRIDGE_MAC} dev {EXTERNAL_INTERFACE}");
        run_checked(
            rig.lab
                .external_netns()
                .command("ip")
                .args(entry.split(' ')),
        );
    }
    rig
}

/// Returns an address on the external network.
pub fn host_address(family: Family, host_number: u8) -> IpAddr {
    match family {
        // The last ten bits differ from the node's. A router that announces the node's address
        // before the lease begins gets all replies with these bits for 12 s, and learns from them.
        Family::Ipv4 => Ipv4Addr::new(172, 18, 62, host_number).into(),
        Family::Ipv6 => Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0x60, host_number.into()).into(),
    }
}

/// Adds an address to the external host and returns it.
pub fn add_host(rig: &Rig, family: Family, host_number: u8) -> IpAddr {
    let host = host_address(family, host_number);
    rig.lab.add_external_host(host).unwrap();
    host
}

/// Adds a host of each family, and pings it from the first UDN.
pub fn add_and_ping_hosts(rig: &Rig, host_number: u8) -> [IpAddr; 2] {
    Family::ALL.map(|family| {
        let host = add_host(rig, family, host_number);
        // On OVN 25.03, new routers send gratuitous ARP requests that can exhaust OVN's meter even
        // without the agent, so retry.
        eventually(format_args!("a reply from {host}"), || {
            rig.lab
                .ping(Network(1), host, TCP_RETRY)
                .unwrap()
                .ok_or("the ping got no reply")
        });
        host
    })
}

/// Waits until every router can reach `hosts` through the shared lookup, which lets the other
/// routers use the MAC bindings of the source (the default network's router).
fn wait_until_shared(rig: &Rig, hosts: &[IpAddr]) {
    wait_for_source_bindings(rig, hosts);
    rig.wait_for_lookup(BRIDGE, "active");
    rig.lab.sync_datapath().unwrap();
}

/// Waits until the source has a binding for each of `hosts`.
pub fn wait_for_source_bindings(rig: &Rig, hosts: &[IpAddr]) {
    eventually(
        "the source to have a binding for every host",
        || match hosts
            .iter()
            .find(|host| !has_mac(rig, Network::DEFAULT, **host, GATEWAY_MAC))
        {
            Some(host) => Err(host),
            None => Ok(()),
        },
    );
}

/// Makes the pods resolve their own routers, so that this step does not affect the test.
pub fn warm_up_pods(rig: &Rig, networks: &[Network]) {
    let connections_per_pod = 1;
    for gateway in GATEWAYS {
        rig.lab
            .connect_together(networks, connections_per_pod, gateway, PING_TIMEOUT)
            .unwrap();
    }
}

#[track_caller]
pub fn assert_connects_without_retry(rig: &Rig, pairs: &[(Network, IpAddr)]) {
    let times = rig.lab.connect_pairs(pairs, PING_TIMEOUT).unwrap();
    let retried = times
        .iter()
        .filter(|time| time.is_none_or(|time| time >= TCP_RETRY));
    assert_eq!(
        retried.count(),
        0,
        "some connections failed or needed a retry (the first pair is {:?}): {times:?}",
        pairs[0]
    );
}

fn has_mac(rig: &Rig, network: Network, host: IpAddr, mac: Mac) -> bool {
    let rows = rig.lab.mac_bindings(host).unwrap();
    rows.iter()
        .any(|row| row.logical_port == network.external_port() && row.mac == mac.to_string())
}

/// Pings each host 20 times over at least two seconds, and asserts that no ping is lost and no
/// binding changes.
#[track_caller]
fn assert_no_loss(rig: &Rig, networks: &[Network], hosts: &[IpAddr], case: &str) {
    for &network in networks.iter().cycle().take(20) {
        thread::sleep(Duration::from_millis(100));
        for &host in hosts {
            assert!(
                !has_mac(rig, network, host, OTHER_MAC),
                "{case}: binding for {host} changed on {network:?}"
            );
            let answer = rig.lab.ping(network, host, PING_TIMEOUT).unwrap();
            assert!(
                answer.is_some(),
                "{case}: {network:?} lost a ping to {host}"
            );
        }
    }
}

pub fn known_neighbours_are_reachable_on_first_attempt(version: OvnVersion) {
    let rig = start_node(version, Release::V1_3, NodeSize { udns: 5, pods: 3 });
    let _agent = rig.steering_agent();
    let hosts = add_and_ping_hosts(&rig, 200);
    wait_until_shared(&rig, &hosts);
    warm_up_pods(&rig, &[Network(2), Network(3)]);

    for host in hosts {
        assert_connects_without_retry(&rig, &[(Network(2), host); 20]);
    }

    // A known neighbour is reachable without any help from ovn-controller.
    let signal = |signal| rig.lab.signal_daemon(Daemon::Controller, signal).unwrap();
    signal(Signal::SIGSTOP);
    let answers = hosts.map(|host| rig.lab.ping(Network(3), host, PING_TIMEOUT));
    signal(Signal::SIGCONT);
    assert!(matches!(answers, [Ok(Some(_)), Ok(Some(_))]), "{answers:?}");

    // One network can connect to 100 known neighbours at once.
    for (family, pace) in [
        (Family::Ipv4, METERED_PACE),
        (Family::Ipv6, METERED_PACE / 10),
    ] {
        let hosts: Vec<_> = (1..=100)
            .map(|host_number| add_host(&rig, family, host_number))
            .collect();
        eventually("the source to have a binding for every host", || {
            let replies: Vec<_> = hosts
                .iter()
                .filter(|host| !has_mac(&rig, Network::DEFAULT, **host, GATEWAY_MAC))
                .map(|host| reply(GATEWAY_MAC, *host))
                .collect();
            rig.lab.send_from_outside(&replies, pace).unwrap();
            if replies.is_empty() {
                Ok(())
            } else {
                Err(format!("{} hosts have no binding", replies.len()))
            }
        });
        wait_until_shared(&rig, &hosts);
        let pairs: Vec<_> = hosts.iter().map(|host| (Network(2), *host)).collect();
        assert_connects_without_retry(&rig, &pairs);
    }
}

pub fn known_neighbours_are_reachable_from_24_networks_at_once(version: OvnVersion) {
    let rig = start_node(version, Release::V1_3, NodeSize { udns: 24, pods: 24 });
    let _agent = rig.steering_agent();
    let networks: Vec<_> = rig.lab.udns().collect();
    let hosts = add_and_ping_hosts(&rig, 1);
    warm_up_pods(&rig, &networks);
    wait_until_shared(&rig, &hosts);
    for host in hosts {
        let pairs: Vec<_> = networks.iter().map(|network| (*network, host)).collect();
        assert_connects_without_retry(&rig, &pairs.repeat(3));
    }
}

pub fn known_neighbours_stay_reachable_despite_proxy_replies(version: OvnVersion) {
    let rig = start_node(version, Release::V1_3, NodeSize { udns: 5, pods: 2 });
    let first = Network(1);
    let second = Network(2);
    // By default, both networks keep the host's MAC. When bindings are only mirrored on demand, the
    // second network sends its own request and may learn the firewall's MAC.
    for (host_number, flags, unaffected_networks) in [
        (1, &[][..], &[first, second][..]),
        (2, &["--mirror=asked"], &[first]),
    ] {
        let _agent = rig.steering_agent_with(&[&STEER, flags].concat());
        rig.wait_for_lease();
        let hosts = add_and_ping_hosts(&rig, host_number);
        if flags.is_empty() {
            wait_until_shared(&rig, &hosts);
        } else {
            thread::sleep(CACHED_REPLY_EXPIRY);
        }
        // A firewall acts as an ARP/NDP proxy: it also replies for the hosts, with its own MAC.
        let firewall = hosts.map(|host| (OTHER_MAC, host));
        let reply_delay = Duration::from_millis(60);
        with_responders(&rig.lab, &firewall, reply_delay, || {
            for host in hosts {
                rig.lab.ping(second, host, Duration::from_secs(1)).unwrap();
            }
            assert_no_loss(
                &rig,
                unaffected_networks,
                &hosts,
                &format!("with a firewall and the flags {flags:?}"),
            );
        })
        .unwrap();
    }
}

/// After a stall, the agent gets the proxy's reply and the source's new row at once, in any order.
pub fn known_neighbours_keep_mac_if_proxy_replies_while_agent_stalls(version: OvnVersion) {
    let rig = start_node(version, Release::V1_3, NodeSize { udns: 5, pods: 2 });
    let (first, second) = (Network(1), Network(2));
    let agent = rig.steering_agent_with(&[&STEER[..], &["--mirror=asked"]].concat());
    rig.wait_for_lease();
    let hosts: Vec<_> = (1..=8)
        .flat_map(|number| add_and_ping_hosts(&rig, number))
        .collect();
    thread::sleep(CACHED_REPLY_EXPIRY);

    for host in hosts {
        let wait_for_source = |mac| {
            eventually(format_args!("the source to have {mac} for {host}"), || {
                let has_mac = has_mac(&rig, Network::DEFAULT, host, mac);
                has_mac.then_some(()).ok_or("it has another MAC")
            });
        };
        rig.ping(second, host);
        agent.signal(Signal::SIGSTOP).unwrap();
        rig.lab
            .send_from_outside(&[reply(OTHER_MAC, host)], Duration::ZERO)
            .unwrap();
        wait_for_source(OTHER_MAC);
        agent.signal(Signal::SIGCONT).unwrap();
        wait_for_source(GATEWAY_MAC);
        assert!(has_mac(&rig, first, host, GATEWAY_MAC), "{host}");
        rig.ping(first, host);
    }
}

#[derive(Clone, Copy)]
enum Delivery {
    /// A broadcast ARP request or a multicast NS.
    Flooded,
    Unicast,
}

/// Sends the node an ARP request or NS claiming that `sender` is at [`OTHER_MAC`].
fn send_request(rig: &Rig, sender: IpAddr, delivery: Delivery) {
    let frame = match (sender, delivery) {
        (IpAddr::V4(ip), Delivery::Flooded) => broadcast_arp_request(OTHER_MAC, ip, NODE_IPV4),
        (IpAddr::V4(ip), Delivery::Unicast) => Arp::request(OTHER_MAC, ip, NODE_IPV4)
            .frame(BRIDGE_MAC)
            .to_bytes(),
        (IpAddr::V6(ip), Delivery::Flooded) => neighbor_solicitation(OTHER_MAC, ip, NODE_IPV6),
        (IpAddr::V6(ip), Delivery::Unicast) => {
            unicast_solicitation(OTHER_MAC, ip, BRIDGE_MAC, NODE_IPV6)
        }
    };
    rig.lab.send_from_outside(&[frame], Duration::ZERO).unwrap();
}

pub fn known_neighbours_ignore_stray_requests_unless_old_mac_is_dead(version: OvnVersion) {
    // With the flows from OVN-Kubernetes' master branch, a request for the node's address only
    // reaches the default network's router.
    let rig = start_node(version, Release::V1_4, NodeSize { udns: 3, pods: 2 });
    let followers = [1, 2].map(Network);
    let check_stray_requests = |host_number, case| {
        let hosts = add_and_ping_hosts(&rig, host_number);
        warm_up_pods(&rig, &followers);
        for host in hosts {
            rig.ping(Network(2), host);
        }
        for (gateway, host) in GATEWAYS.into_iter().zip(hosts) {
            send_request(&rig, gateway, Delivery::Flooded);
            send_request(&rig, host, Delivery::Unicast);
        }
        assert_no_loss(&rig, &followers, &[GATEWAYS, hosts].concat(), case);
    };
    check_stray_requests(1, "without the agent");
    rig.lab.clear_mac_bindings().unwrap();

    let _agent = rig.steering_agent();
    rig.wait_for_lease();

    // If the old MAC no longer replies, a request from a new MAC does update the binding.
    let moved = add_and_ping_hosts(&rig, 2);
    with_responders(
        &rig.lab,
        &moved.map(|host| (OTHER_MAC, host)),
        Duration::ZERO,
        || {
            for host in moved {
                rig.lab.remove_external_host(host).unwrap();
                send_request(&rig, host, Delivery::Flooded);
            }
            eventually("the new MAC in the follower's rows", || {
                match moved
                    .iter()
                    .find(|host| !has_mac(&rig, Network(1), **host, OTHER_MAC))
                {
                    Some(host) => Err(host),
                    None => Ok(()),
                }
            });
        },
    )
    .unwrap();

    check_stray_requests(3, "with the agent");
}

pub fn known_neighbours_keep_mac_while_vswitchd_stalls(version: OvnVersion) {
    /// How long ovs-vswitchd is stopped: several times the probe timeout.
    const STALL: Duration = Duration::from_secs(1);
    let rig = start_node(version, Release::V1_4, NodeSize { udns: 2, pods: 1 });

    let _agent = rig.steering_agent();
    rig.wait_for_lease();
    let hosts = add_and_ping_hosts(&rig, 1);
    wait_until_shared(&rig, &hosts);

    let signal = |signal| rig.lab.signal_daemon(Daemon::Vswitchd, signal).unwrap();
    signal(Signal::SIGSTOP);
    // The eBPF program still reports these frames while ovs-vswitchd is stopped.
    for host in hosts {
        send_request(&rig, host, Delivery::Flooded);
    }

    // We are checking that a timeout does not fire, so there is no condition to wait for.
    thread::sleep(STALL);
    let has_moved = hosts.map(|host| has_mac(&rig, Network(1), host, OTHER_MAC));
    signal(Signal::SIGCONT);
    assert_eq!(has_moved, [false; 2]);
    assert_no_loss(&rig, &[Network(1)], &hosts, "after the stall");
}
