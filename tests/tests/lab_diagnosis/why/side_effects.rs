//! Tests that probing with `why` does not break working traffic. A broadcast probe can draw a late
//! reply from a second host, such as a firewall, so `why` also sends unicast requests to the MAC
//! that the routers were already using.

use std::{
    collections::VecDeque,
    net::IpAddr,
    process::Stdio,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_datapath::{neighbor_socket::NeighborSocket, packet::PacketSocket};
use neighsteer_tests::{
    control_plane::wait_for_meter_refill,
    exit_code::{EXIT_ERROR, EXIT_FAULT},
    lab::{Daemon, EXTERNAL_INTERFACE, FlowSet, Lab, Network, packet_socket},
    responder::{reply, with_responders},
    stream::with_background_task,
    tools::run_checked,
};
use nix::{
    net::if_::if_nametoindex,
    sys::signal::{Signal, kill},
    unistd::{Pid, read},
};

use super::{MAC_A, MAC_B, expect_reachable, expect_why, run_why, run_with_args, start_node};
use crate::rig::{Rig, TIMEOUT, eventually, is_request};

/// The IDs of the default network and the two UDNs that `start_node` creates.
const ALL_NETWORKS: [u16; 3] = [0, 1, 2];
/// How long the firewall of `count_probe_broadcasts` takes to reply.
const FIREWALL_DELAY: Duration = Duration::from_millis(400);

/// Returns the router ports whose row for `address` has a MAC other than `mac`.
fn ports_with_other_mac(rig: &Rig, address: IpAddr, mac: &str) -> Vec<String> {
    rig.lab
        .mac_bindings(address)
        .unwrap()
        .into_iter()
        .filter(|row| row.mac != mac)
        .map(|row| row.logical_port)
        .collect()
}

fn assert_late_firewall_does_not_steal_traffic(rig: &Rig) {
    let server = rig.lab.add_peer_node(1).unwrap();
    let mac = server.mac().to_string();
    let [ipv4, ipv6] = server.addresses();
    let long_delay = Duration::from_millis(600);
    let short_delay = Duration::from_millis(20);
    for (address, delay) in [(ipv4, long_delay), (ipv6, short_delay)] {
        for network in [Network::DEFAULT, Network(1)] {
            expect_reachable(rig, network, &address.to_string());
        }
        // Let the token bucket of OVN's meter fill again after the pings.
        wait_for_meter_refill();
        let firewall = [(MAC_B, address)];
        with_responders(&rig.lab, &firewall, delay, || {
            let output = run_why(rig, &format!("tenant-1 {address}"));
            let text = String::from_utf8(output.stdout).unwrap();
            assert_eq!(
                ports_with_other_mac(rig, address, &mac),
                Vec::<String>::new(),
                "{text}"
            );
            for network in [Network::DEFAULT, Network(1)] {
                rig.ping(network, address);
            }
            assert!(text.contains("2 hosts answer"), "{text}");
            assert!(text.contains(&format!("sent only to {mac}")), "{text}");
            assert!(!text.contains("changed the binding"), "{text}");
        })
        .unwrap();
    }
}

/// With 21 routers, OVN's meter drops most copies of any reply that arrives right after the
/// firewall has replied.
#[test]
fn routers_keep_working_mac_despite_late_firewall_reply() {
    let rig = Rig::new(Lab::builder().udns(20).pods_on_networks([0, 1]));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    assert_late_firewall_does_not_steal_traffic(&rig);
}

#[test]
fn steered_routers_keep_working_mac_despite_late_firewall_reply() {
    let rig = start_node();
    let _agent = rig.steering_agent();
    assert_late_firewall_does_not_steal_traffic(&rig);
}

/// Runs `why` against an active server while a firewall also answers for its address, 400 ms later.
/// Calls `on_broadcast` with the 1-based index and frame for each broadcast request, and returns
/// how many were sent.
fn count_probe_broadcasts(
    rig: &Rig,
    address: IpAddr,
    on_broadcast: impl Fn(usize, Vec<u8>) + Sync,
) -> usize {
    expect_reachable(rig, Network(1), &address.to_string());
    rig.wait_for_bindings_on_networks(address, &ALL_NETWORKS);

    let open = || packet_socket(EXTERNAL_INTERFACE).unwrap();
    let (socket, _) = rig.lab.external_netns().enter(open).unwrap();
    let count_broadcasts = |stop: &AtomicBool| {
        let mut broadcasts = 0;
        let mut frame = [0; 128];
        while !stop.load(Ordering::Relaxed) {
            if let Ok(length) = read(&socket, &mut frame)
                && frame.starts_with(&[0xff; 6])
                && is_request(&frame, address)
            {
                broadcasts += 1;
                on_broadcast(broadcasts, frame[..length].to_vec());
            }
        }
        broadcasts
    };

    let firewall = [(MAC_B, address)];
    let run = || {
        with_background_task(count_broadcasts, || {
            run_why(rig, &format!("tenant-1 {address}"))
        })
    };
    let (broadcasts, output) = with_responders(&rig.lab, &firewall, FIREWALL_DELAY, run).unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("2 hosts answer"), "{text}");
    broadcasts
}

/// Watches the host's requests for `address` until `stop` is set. Returns the longest time by which
/// the machine has delayed a reply of the server or the firewall.
fn longest_stall(lab: &Lab, address: IpAddr, server: Mac, stop: &AtomicBool) -> Duration {
    let open = || {
        (
            NeighborSocket::open().unwrap(),
            if_nametoindex("br-ex").unwrap(),
        )
    };
    let (socket, bridge) = lab.node_netns().enter(open).unwrap();
    // Each host's MAC and delay, and the times at which its outstanding replies are due.
    let mut hosts = [(server, Duration::ZERO), (MAC_B, FIREWALL_DELAY)]
        .map(|(mac, delay)| (mac, delay, VecDeque::new()));
    let mut longest = Duration::ZERO;
    while !stop.load(Ordering::Relaxed) {
        let frame = socket.next_frame(Instant::now() + FIREWALL_DELAY).unwrap();
        let Some(frame) = frame.filter(|frame| frame.interface_index == bridge as usize) else {
            continue;
        };
        let (destination, source) = (&frame.bytes[..6], &frame.bytes[6..12]);
        for (mac, delay, due_times) in &mut hosts {
            let is_for_host = destination == mac.0 || destination == [0xff; 6];
            if frame.is_outgoing && is_for_host && is_request(&frame.bytes, address) {
                due_times.push_back(Instant::now() + *delay);
            } else if source == mac.0
                && let Some(due) = due_times.pop_front()
            {
                longest = longest.max(due.elapsed());
            }
        }
    }
    longest
}

#[test]
fn two_broadcasts_are_enough_to_find_a_slow_firewall() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    let [address, _] = server.addresses();
    let mac = server.mac();
    // `why` rightly asks again if two replies in a row are 500 ms late in all.
    let harmful_stall = Duration::from_millis(250);
    let broadcasts = eventually("a probe that no stall has prolonged", || {
        let (stall, broadcasts) = with_background_task(
            |stop| longest_stall(&rig.lab, address, mac, stop),
            || count_probe_broadcasts(&rig, address, |_broadcast_number, _request| {}),
        );
        if stall > harmful_stall && broadcasts > 2 {
            Err(format!(
                "{broadcasts} broadcasts, with a stall of {stall:?}"
            ))
        } else {
            Ok(broadcasts)
        }
    });
    assert_eq!(broadcasts, 2);
}

/// OVN, the host and the agent can all send unrelated unicast probes while `why` is running.
#[test]
fn unrelated_unanswered_probe_does_not_hide_firewall() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    let [address, _] = server.addresses();
    let open = || PacketSocket::open("br-ex").unwrap();
    let host_socket = rig.lab.node_netns().enter(open).unwrap();
    count_probe_broadcasts(&rig, address, |broadcast_number, mut request| {
        if broadcast_number <= 2 {
            // Resend the request as a unicast to a MAC that nobody has.
            request[..6].copy_from_slice(&MAC_A.0);
            host_socket.send(&request).unwrap();
        }
    });
}

#[test]
fn host_neighbour_entry_survives_late_firewall_reply() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    let mac = server.mac();
    let ip_command = || rig.lab.node_netns().command("ip");
    for address in server.addresses() {
        let set_entry = format!("neigh replace {address} lladdr {mac} dev br-ex nud stale");
        run_with_args(ip_command(), &set_entry);
        let firewall = [(MAC_B, address)];
        let delay = Duration::from_millis(600);
        with_responders(&rig.lab, &firewall, delay, || {
            let output = run_why(&rig, &format!("tenant-1 {address}"));
            let text = String::from_utf8(output.stdout).unwrap();
            let host_entry =
                run_checked(ip_command().args(["neigh", "show", &address.to_string()]));
            assert!(host_entry.contains(&mac.to_string()), "{host_entry}{text}");
            assert!(text.contains(&format!("sent only to {mac}")), "{text}");
        })
        .unwrap();
    }
}

#[test]
fn host_neighbour_entry_survives_when_routers_use_firewall_mac() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    let mac = server.mac();
    let ip_command = || rig.lab.node_netns().command("ip");
    let [address, _] = server.addresses();
    let firewall = [(MAC_B, address)];
    let delay = Duration::from_millis(20);
    with_responders(&rig.lab, &firewall, delay, || {
        eventually("the firewall's MAC on all routers", || {
            rig.lab
                .external_netns()
                .enter(|| PacketSocket::open(EXTERNAL_INTERFACE))
                .unwrap()
                .unwrap()
                .send(&reply(MAC_B, address))
                .unwrap();
            let rows = rig.lab.mac_bindings(address).unwrap().len();
            if rows == rig.lab.networks().count() {
                Ok(())
            } else {
                Err(rows)
            }
        });
        let set_entry = format!("neigh replace {address} lladdr {mac} dev br-ex nud stale");
        run_with_args(ip_command(), &set_entry);
        let text = String::from_utf8(run_why(&rig, &format!("tenant-1 {address}")).stdout).unwrap();
        let host_entry = run_checked(ip_command().args(["neigh", "show", &address.to_string()]));
        assert!(host_entry.contains(&mac.to_string()), "{host_entry}{text}");
        assert!(text.contains(&format!("sent only to {mac}")), "{text}");
    })
    .unwrap();
}

#[test]
fn concurrent_probes_detect_firewall_and_preserve_bindings() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    let [address, _] = server.addresses();
    expect_reachable(&rig, Network(1), &address.to_string());
    rig.wait_for_bindings_on_networks(address, &ALL_NETWORKS);
    let firewall = [(MAC_B, address)];
    let delay = Duration::from_millis(300);
    let outputs = with_responders(&rig.lab, &firewall, delay, || {
        let mut command = rig.command(&["why", "tenant-1", &address.to_string()]);
        // Start both processes before waiting for either.
        let mut spawn_why = || command.stdout(Stdio::piped()).spawn().unwrap();
        [spawn_why(), spawn_why()].map(|why| why.wait_with_output().unwrap())
    });
    let mac = server.mac().to_string();
    for output in outputs.unwrap() {
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(text.contains("2 hosts answer"), "{text}");
        assert!(text.contains(&format!("sent only to {mac}")), "{text}");
    }
    assert_eq!(
        ports_with_other_mac(&rig, address, &mac),
        Vec::<String>::new()
    );
}

#[test]
fn interrupted_probe_preserves_bindings() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    let [address, _] = server.addresses();
    expect_reachable(&rig, Network(1), &address.to_string());
    rig.wait_for_bindings_on_networks(address, &ALL_NETWORKS);

    for signal in [Signal::SIGINT, Signal::SIGHUP] {
        let listener = rig
            .lab
            .external_netns()
            .enter(NeighborSocket::open)
            .unwrap()
            .unwrap();
        let firewall = [(MAC_B, address)];
        let delay = Duration::from_millis(600);
        let output = with_responders(&rig.lab, &firewall, delay, || {
            let mut command = rig.command(&["why", "tenant-1", &address.to_string()]);
            let why = command.stderr(Stdio::piped()).spawn().unwrap();
            // Send the signal as soon as the probe appears on the wire.
            let deadline = Instant::now() + TIMEOUT;
            loop {
                let frame = listener.next_frame(deadline).unwrap().unwrap().bytes;
                if is_request(&frame, address) {
                    break;
                }
            }
            kill(Pid::from_raw(why.id().cast_signed()), signal).unwrap();
            why.wait_with_output().unwrap()
        })
        .unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(
            errors.contains("the checks were interrupted by a signal"),
            "{errors}"
        );
        assert_eq!(output.status.code(), Some(EXIT_ERROR));
        assert_eq!(
            ports_with_other_mac(&rig, address, &server.mac().to_string()),
            Vec::<String>::new()
        );
    }
}

#[test]
fn why_reports_unicast_only_host_and_every_changed_row() {
    let rig = start_node();
    let mut host = rig.lab.add_peer_node(1).unwrap();
    let [ipv4, ipv6] = host.addresses();
    for address in [ipv4, ipv6] {
        expect_reachable(&rig, Network(1), &address.to_string());
        rig.wait_for_bindings_on_networks(address, &ALL_NETWORKS);
    }

    let disable_multicast = "-6 route flush table local type multicast";
    run_with_args(host.namespace().command("ip"), disable_multicast);
    let expected = ["answers unicast only", "MLD snooping"];
    expect_why(&rig, &format!("tenant-1 {ipv6}"), EXIT_FAULT, &expected);
    expect_reachable(&rig, Network(1), &ipv6.to_string());

    host.set_mac(MAC_B).unwrap();
    let text = String::from_utf8(run_why(&rig, &format!("tenant-1 {ipv4}")).stdout).unwrap();
    let changes = text.lines().find(|line| line.contains("probe has changed"));
    for network in rig.lab.networks() {
        let is_reported = changes.is_some_and(|line| line.contains(&network.gateway_router()));
        assert!(is_reported, "{text}");
    }
    eventually("the new MAC on all routers", || {
        let stale = ports_with_other_mac(&rig, ipv4, &MAC_B.to_string());
        if stale.is_empty() {
            Ok(())
        } else {
            Err(stale.join(" "))
        }
    });
}

#[test]
fn probe_preserves_bindings_while_ovn_controller_is_busy() {
    let rig = start_node();
    let server = rig.lab.add_peer_node(1).unwrap();
    let [address, _] = server.addresses();
    count_probe_broadcasts(&rig, address, |broadcast_number, _| {
        if broadcast_number == 1 {
            rig.lab
                .signal_daemon(Daemon::Controller, Signal::SIGSTOP)
                .unwrap();
            // Simulate a recompute that takes longer than the probe.
            std::thread::sleep(Duration::from_secs(6));
            rig.lab
                .signal_daemon(Daemon::Controller, Signal::SIGCONT)
                .unwrap();
        }
    });
    rig.lab.sync().unwrap();
    assert_eq!(
        ports_with_other_mac(&rig, address, &server.mac().to_string()),
        Vec::<String>::new()
    );
}
