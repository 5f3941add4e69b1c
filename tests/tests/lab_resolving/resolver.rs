//! Tests the resolver, which merges the followers' ARP/NDP requests into one request on the wire.
//! Also checks that followers quickly recover when the agent stalls or exits.
//!
//! The resolver holds a lease, a flow that expires unless the agent renews it. Without the lease,
//! requests bypass the agent. The manager is the lab's stand-in for ovnkube-node.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames::{arp_announcement, arp_reply, hex, neighbor_solicitation},
    lab::{
        AgentProcess, BRIDGE, BRIDGE_MAC, Daemon, FlowSet, Lab, NODE_IPV4, NODE_IPV6, Network,
        OvnVersion, TCP_RETRY, wait_until,
    },
};
use nix::{sys::signal::Signal, unistd::Pid};

use crate::{
    relay::{host_ipv4, host_ipv6},
    rig::{LockHolder, PING_TIMEOUT, Rig, STEER, TIMEOUT, eventually, is_request, now_ms},
    scenarios::MIRROR_ON_DEMAND,
};

// Tables of br-ex, as they appear in a flow dump.
const LEARNT_REPLY_TABLE: &str = " table=52,";
const RESOLVER_LEASE_TABLE: &str = " table=54,";
const DISCARD_PORT: u16 = 9;

/// Waits for OVN's meters, which allow 25 packets per second, to refill.
fn wait_for_meters() {
    wait_for_duration("OVN's meters to refill", Duration::from_millis(1_100));
}

/// Waits for a state that depends only on the elapsed time.
fn wait_for_duration(what: &str, duration: Duration) {
    let start = Instant::now();
    eventually(what, || {
        if start.elapsed() > duration {
            Ok(())
        } else {
            Err("not yet")
        }
    });
}

pub fn concurrent_connections_share_one_request_without_retries(version: OvnVersion) {
    let udns: Vec<_> = (1..=20).collect();
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(20)
            .pods_on_networks(udns.iter().copied()),
    );

    let _agent = rig.steering_agent_with(&STEER);
    let capture = rig.lab.capture_outside().unwrap();
    let mut hosts =
        (1..=40).flat_map(|host| [IpAddr::from(host_ipv4(host)), host_ipv6(host.into()).into()]);
    let announcement_count = || capture.count(|frame| is_request(frame, NODE_IPV4.into()));
    for (network_count, connections_per_network) in [(20, 1), (12, 2), (7, 2), (6, 4)] {
        let networks: Vec<_> = (1..=network_count).map(Network).collect();
        for is_in_family in [IpAddr::is_ipv4, IpAddr::is_ipv6] {
            // Retry with a new host until an attempt is undisturbed.
            loop {
                let host = hosts.find(is_in_family).unwrap();
                rig.lab.add_external_host(host).unwrap();
                let announcements_before = announcement_count();
                wait_for_meters();
                rig.wait_for_lease();
                let times = rig
                    .lab
                    .connect_together(&networks, connections_per_network, host, PING_TIMEOUT)
                    .unwrap();
                // On OVN 25.03, each new router sends five gratuitous ARP requests, which can
                // exhaust OVN's meter even without the agent. Retry if that happened.
                if announcement_count() > announcements_before {
                    continue;
                }
                let connected_first_try =
                    |time: &Option<Duration>| time.is_some_and(|time| time < TCP_RETRY);
                assert!(times.iter().all(connected_first_try), "{host}: {times:?}");
                let requests = capture.count(|frame| is_request(frame, host));
                // The request is retransmitted after 100 ms without a reply, which can happen on a
                // busy machine. Retry in that case too.
                let slowest_ms = times.iter().flatten().max().unwrap().as_millis();
                assert!(
                    requests as u128 <= 1 + slowest_ms / 100,
                    "sent {requests} requests for {host}; connected in {times:?}; resolver: {}",
                    rig.status()["resolver"]
                );
                if requests == 1 {
                    break;
                }
            }
        }
    }
}

pub fn scan_does_not_revalidate_per_address(version: OvnVersion) {
    const ADDRESSES: u8 = 200;
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(2)
            .pods_on_networks([1]),
    );
    let _agent = rig.steering_agent_with(&STEER);
    rig.wait_for_lease();
    // ovs-vswitchd counts how often a flow table change makes it revalidate its datapath.
    let revalidations = || rig.lab.coverage("rev_flow_table").unwrap();
    let pod = rig.lab.pod_netns(Network(1));
    let socket = pod.enter(|| UdpSocket::bind("[::]:0")).unwrap().unwrap();
    let capture = rig.lab.capture_outside().unwrap();
    let before = revalidations();
    // Use IPv6 because OVN does not rate-limit it. Send the requests one at a time so that their
    // revalidations cannot be batched.
    for host in (1..=ADDRESSES).map(|host| host_ipv6(host.into())) {
        socket.send_to(b"scan", (host, DISCARD_PORT)).unwrap();
        eventually("the NS to leave the node", || {
            let requests = capture.count(|frame| is_request(frame, host.into()));
            if requests > 0 { Ok(()) } else { Err(host) }
        });
    }
    let new_revalidations = revalidations() - before;
    assert!(
        new_revalidations < u64::from(ADDRESSES) / 8,
        "the scan caused {new_revalidations} revalidations"
    );
}

/// Injects a burst of solicitations from a router's port in a single bundle, simulating a fast
/// ovn-controller.
fn send_ns_burst(rig: &Rig, network: Network) {
    let port = rig.lab.ofport(&network.patch_port()).unwrap();
    let packet_out_line = |host| {
        let packet = hex(&neighbor_solicitation(
            BRIDGE_MAC,
            NODE_IPV6,
            host_ipv6(host),
        ));
        format!("packet-out in_port={port} packet={packet} actions=table\n")
    };
    let file = rig.lab.directory().join("burst");
    fs::write(
        &file,
        (1_000..2_000).map(packet_out_line).collect::<String>(),
    )
    .unwrap();
    let file = file.display().to_string();
    rig.lab
        .ofctl_on(BRIDGE, &["-OOpenFlow14", "bundle"], &[&file])
        .unwrap();
}

pub fn ns_flood_bypasses_agent_queue(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(2)
            .pods_on_networks([1, 2]),
    );
    let agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    rig.lab.pause_manager().unwrap();
    rig.wait_for_lease();
    let host = host_ipv4(1).into();
    rig.lab.add_external_host(host).unwrap();
    let pod = rig.lab.pod_netns(Network(1));
    let socket = pod.enter(|| UdpSocket::bind("[::]:0")).unwrap().unwrap();

    // Inject the NS directly. On a busy machine, ovn-controller generates fewer than 500 per second
    // from a scan, too few to be treated as a flood.
    eventually("the flooding router to bypass the agent", || {
        send_ns_burst(&rig, Network(1));
        let flows = rig.lab.flows(BRIDGE).unwrap();
        let is_bypass =
            |flow: &String| flow.contains(RESOLVER_LEASE_TABLE) && flow.contains("in_port=");
        if flows.iter().any(is_bypass) {
            Ok(())
        } else {
            Err("there is no bypass flow")
        }
    });
    let capture = rig.lab.capture_outside().unwrap();
    thread::scope(|scope| {
        let (_stop_on_drop, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut unused_addresses = (host_ipv6(1).to_bits()..).map(Ipv6Addr::from_bits);
            while stopped.recv_timeout(Duration::from_millis(5)) == Err(RecvTimeoutError::Timeout) {
                for address in unused_addresses.by_ref().take(50) {
                    socket.send_to(b"scan", (address, DISCARD_PORT)).unwrap();
                }
            }
        });
        let is_scan = |frame: &[u8]| (1..=50).any(|host| is_request(frame, host_ipv6(host).into()));
        eventually("an NS from the scan to leave the node", || {
            if capture.count(is_scan) > 0 {
                Ok(())
            } else {
                Err("no NS was captured")
            }
        });
        // Retry, because ovn-controller's own queue drops packets from every network during a
        // flood.
        eventually("a ping from another network to succeed", || {
            rig.lab
                .ping(Network(2), host, TCP_RETRY)
                .unwrap()
                .ok_or("the ping got no reply")
        });
    });
    assert!(
        agent.log().contains("is flooding neighbour solicitations"),
        "{}",
        agent.log()
    );

    let mut learnt = rig.lab.flows(BRIDGE).unwrap();
    learnt.retain(|flow| flow.contains(LEARNT_REPLY_TABLE));
    assert_eq!(
        learnt,
        Vec::<String>::new(),
        "a pod's packets must not modify the flow tables"
    );
    rig.wait_for_lease();
}

/// Stops the agent, steals its lock, freezes it and kills it. After each fault, a follower must
/// resolve a new neighbour in each family.
fn assert_followers_survive_agent_failure(rig: &Rig, flags: &[&str]) {
    let mut number = 0;
    let mut assert_resolves = || {
        number += 1;
        for host in [
            IpAddr::from(host_ipv4(number)),
            host_ipv6(number.into()).into(),
        ] {
            rig.lab.add_external_host(host).unwrap();
            // Alternate between the two followers.
            rig.ping(Network(1 + u16::from(number % 2)), host);
        }
    };
    let start_agent = || {
        let agent = rig.agent(flags);
        rig.wait_for_lease();
        agent
    };

    let mut agent = start_agent();
    assert!(agent.terminate(TIMEOUT).unwrap().success());
    assert!(
        !rig.has_lease(),
        "a clean shutdown should release the lease"
    );
    assert_resolves();

    let mut agent = start_agent();
    let holder = LockHolder::steal(rig);
    rig.wait_for_lease_removal();
    assert_resolves();
    drop(holder);
    rig.wait_for_lease();

    agent.signal(Signal::SIGSTOP).unwrap();
    rig.wait_for_lease_removal();
    assert_resolves();
    agent.signal(Signal::SIGCONT).unwrap();
    rig.wait_for_lease();

    agent.kill().unwrap();
    let outage = rig.wait_for_lease_removal();
    assert!(
        outage < Duration::from_secs(3),
        "the lease took {outage:?} to expire"
    );
    assert_resolves();
}

pub fn followers_survive_agent_failure_with_manager(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(2)
            .pods_on_networks([1, 2]),
    );
    // Once the agent is gone, the manager's next `replace-flows` restores the fan-out.
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    assert_followers_survive_agent_failure(&rig, &MIRROR_ON_DEMAND);
}

pub fn followers_survive_agent_failure_without_manager(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .run_manager(false)
            .udns(2)
            .pods_on_networks([1, 2]),
    );
    // The pods still need the NAT flows, so install them under a different cookie from
    // ovnkube-node's.
    let flows = rig.lab.manager_flows().unwrap();
    let nat_flows: String = flows
        .lines()
        .filter(|flow| flow.contains("ct(") || flow.contains("ct_state"))
        .map(|flow| flow.replace("0xdeff105", "0x1") + "\n")
        .collect();
    let file = rig.lab.directory().join("pods.flows");
    fs::write(&file, nat_flows).unwrap();
    let file = file.display().to_string();
    rig.lab
        .ofctl_on(
            "br-ex",
            &["-OOpenFlow13", "--bundle", "replace-flows"],
            &[&file],
        )
        .unwrap();
    assert_followers_survive_agent_failure(
        &rig,
        &[&MIRROR_ON_DEMAND[..], &["--flows", "complete"]].concat(),
    );
}

/// Queries are served on the main thread. Simulate a slow query by stopping just that thread with
/// ptrace.
pub fn first_packet_is_not_blocked_by_main_thread(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(2)
            .pods_on_networks([1, 2]),
    );
    let agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    rig.lab.pause_manager().unwrap();
    rig.wait_for_lease();
    let bypassed_count = || {
        rig.status()["resolver"]["br-ex"]["bypassed"]
            .as_u64()
            .unwrap()
    };
    let before = bypassed_count();

    let main_thread = Pid::from_raw(agent.pid().cast_signed());
    nix::sys::ptrace::seize(main_thread, nix::sys::ptrace::Options::empty()).unwrap();
    nix::sys::ptrace::interrupt(main_thread).unwrap();
    nix::sys::wait::waitpid(main_thread, None).unwrap();
    let host = host_ipv4(1).into();
    rig.lab.add_external_host(host).unwrap();
    let connections_per_network = 1;
    let times = rig.lab.connect_together(
        &[Network(1), Network(2)],
        connections_per_network,
        host,
        PING_TIMEOUT,
    );
    nix::sys::ptrace::detach(main_thread, None).unwrap();
    let times = times.unwrap();
    let connected_first_try = |time: &Option<Duration>| time.is_some_and(|time| time < TCP_RETRY);
    assert!(times.iter().all(connected_first_try), "{times:?}");
    assert_eq!(
        bypassed_count(),
        before,
        "the request should not bypass the resolver"
    );
}

/// The agent sees the new owner's announcement first, and then a delayed packet-in carrying the old
/// owner's reply.
pub fn late_packet_in_does_not_undo_failover(version: OvnVersion) {
    let old_mac = Mac([2, 0xaa, 0, 0, 0, 1]);
    let new_mac = Mac([2, 0xaa, 0, 0, 0, 2]);
    let rig = Rig::new(Lab::builder().version(version).udns(1));
    let moved = host_ipv4(1);
    // Announced last. Once its row changes, the earlier frames have been processed.
    let marker = host_ipv4(2);
    for (ip, network) in [
        (moved, Network::DEFAULT),
        (moved, Network(1)),
        (marker, Network(1)),
    ] {
        let ip = ip.to_string();
        let mac = old_mac.to_string();
        rig.lab
            .insert_mac_binding(network, &ip, &mac, now_ms())
            .unwrap();
    }

    rig.lab.sync().unwrap();
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    rig.wait_for_lease();
    let check_has_new_mac = |ip: Ipv4Addr| {
        let rows = rig.lab.mac_bindings(ip.into()).unwrap();
        let all_updated = rows.iter().all(|row| row.mac == new_mac.to_string());
        if all_updated {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    };
    let send = |frames: &[Vec<u8>]| rig.lab.send_from_outside(frames, Duration::ZERO).unwrap();
    let signal = |signal| rig.lab.signal_daemon(Daemon::Vswitchd, signal).unwrap();

    // Stopping ovs-vswitchd delays the packet-in, while the eBPF program still reports frames.
    signal(Signal::SIGSTOP);
    send(&[
        arp_reply(old_mac, moved, BRIDGE_MAC, NODE_IPV4),
        arp_announcement(new_mac, moved),
    ]);
    let written = wait_until(TIMEOUT, "the rows to get the new MAC", || {
        check_has_new_mac(moved)
    });
    signal(Signal::SIGCONT);
    written.unwrap();
    rig.lab.sync_datapath().unwrap();
    send(&[arp_announcement(new_mac, marker)]);
    eventually("the marker's row to get the new MAC", || {
        check_has_new_mac(marker)
    });
    rig.lab.sync().unwrap();
    eventually("the rows to end up with the new MAC", || {
        check_has_new_mac(moved)
    });
}

pub fn mass_failover_leaves_no_stale_macs(version: OvnVersion) {
    move_a_thousand_addresses(version, |_rig, _agent, announce| announce());
}

pub fn moves_lost_in_stall_are_counted_and_fixed_on_reannouncement(version: OvnVersion) {
    move_a_thousand_addresses(version, |rig, agent, announce| {
        agent.signal(Signal::SIGSTOP).unwrap();
        announce();
        wait_for_duration(
            "the queued MAC changes to become stale",
            Duration::from_secs(3),
        );
        agent.signal(Signal::SIGCONT).unwrap();
        rig.wait_until_status("the lost MAC changes to be counted", |status| {
            status["resolver"]["br-ex"]["lost_mac_changes"]
                .as_u64()
                .is_some_and(|lost| lost >= 1_000)
        });
        announce();
    });
}

/// Passes `scenario` a callback that announces a new MAC for 1,000 addresses, then waits until
/// every row is updated.
fn move_a_thousand_addresses(
    version: OvnVersion,
    scenario: impl Fn(&Rig, &AgentProcess, &dyn Fn()),
) {
    const NEW_MAC: Mac = Mac([2, 0xaa, 0, 0, 0, 2]);
    let rig = Rig::new(Lab::builder().version(version).udns(2));
    let addresses = (0..1_000)
        .map(|number| Ipv4Addr::from_bits(Ipv4Addr::new(172, 18, 16, 0).to_bits() + number));

    // Every third address has a row on one follower but not on the source.
    let networks_with_row: [&[u16]; 3] = [&[0, 1, 2], &[0, 1], &[2]];
    let mut row_count = 0;
    for (ip, networks) in addresses.clone().zip(networks_with_row.into_iter().cycle()) {
        row_count += networks.len();
        for network in networks {
            let ip = ip.to_string();
            let old_mac = "02:aa:00:00:00:01";
            rig.lab
                .insert_mac_binding(Network(*network), &ip, old_mac, now_ms())
                .unwrap();
        }
    }

    rig.lab.sync().unwrap();
    let agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    rig.wait_until_status("the resolver to rely on eBPF for broadcasts", |status| {
        let resolver = &status["resolver"]["br-ex"];
        resolver["lease"] == true && resolver["broadcast_packet_ins"] == false
    });
    let announcements: Vec<_> = addresses.map(|ip| arp_announcement(NEW_MAC, ip)).collect();
    scenario(&rig, &agent, &|| {
        rig.lab
            .send_from_outside(&announcements, Duration::ZERO)
            .unwrap();
    });
    eventually("the new MAC in all rows", || {
        let rows = rig.lab.all_mac_bindings().unwrap();
        let updated = rows
            .iter()
            .filter(|row| row.mac == NEW_MAC.to_string())
            .count();
        if updated == row_count {
            Ok(())
        } else {
            Err(updated)
        }
    });
}

/// The pods keep sending traffic, which makes OVN probe the bindings on their routers.
pub fn row_expires_when_probes_are_unanswered(version: OvnVersion) {
    let builder = Lab::builder().version(version).age_threshold(5);
    let rig = Rig::new(builder.udns(2).pods_on_networks([1, 2]));
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    let host = host_ipv4(1);
    rig.lab.add_external_host(host.into()).unwrap();
    rig.ping(Network(1), host.into());
    rig.ping(Network(2), host.into());
    let status = rig
        .lab
        .external_netns()
        .command("ip")
        .args(["address", "flush", "to", &format!("{host}/32")])
        .status()
        .unwrap();
    assert!(status.success());

    eventually("the host's rows to expire", || {
        for udn in [1, 2] {
            let timeout = Duration::from_millis(200);
            rig.lab.ping(Network(udn), host.into(), timeout).unwrap();
        }
        let rows = rig.lab.mac_bindings(host.into()).unwrap();
        if rows.is_empty() {
            Ok(())
        } else {
            Err(format!("{rows:?}"))
        }
    });
}

pub fn reply_from_host_reaches_waiting_follower(version: OvnVersion) {
    let rig = Rig::new(
        Lab::builder()
            .version(version)
            .udns(3)
            .pods_on_networks([2]),
    );
    let _agent = rig.steering_agent_with(&MIRROR_ON_DEMAND);
    rig.lab.pause_manager().unwrap();
    rig.wait_for_lease();
    let address = host_ipv4(1);
    let pod = rig.lab.pod_netns(Network(2));
    let socket = pod.enter(|| UdpSocket::bind("0.0.0.0:0")).unwrap().unwrap();
    socket.send_to(b"first", (address, DISCARD_PORT)).unwrap();
    rig.wait_until_status("the follower's request to be pending", |status| {
        status["mirror"]["br-ex"]["unanswered"] == 1
    });

    // Linux ignores a request whose sender is one of its own addresses, so the test sends the
    // reply.
    let reply = [arp_reply(BRIDGE_MAC, address, BRIDGE_MAC, NODE_IPV4)];
    rig.lab
        .send(rig.lab.node_netns(), "br-ex", &reply, Duration::ZERO)
        .unwrap();
    let macs = rig.wait_for_bindings_on_networks(address.into(), &[0, 2]);
    assert_eq!(macs, [BRIDGE_MAC.to_string(), BRIDGE_MAC.to_string()]);
}
