//! Tests the packet-ins that notify the agent when a follower uses the shared lookup. They must be
//! rate-limited, and must not drop traffic or leak payloads.
//!
//! The shared lookup lets a router without a binding (a follower) use the binding of the one router
//! that receives ARP/NDP (the source).

use std::{
    fs,
    net::{IpAddr, UdpSocket},
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::Duration,
};

use neighsteer_tests::{
    frames::hex,
    lab::{BRIDGE, Daemon, Lab, Network},
    stream::with_background_task,
    tools::run_checked,
};

use super::{
    NodeSize, add_hosts_known_to_source, lookup_meter_count, on_two_releases, pod_socket,
    row_count, start_lookup_agent, start_node,
};
use crate::rig::{PING_TIMEOUT, Rig, eventually};

const PAYLOAD: &[u8] = b"a tenant's secret";
const PORT: u16 = 9;

struct Rate {
    burst: usize,
    interval: Duration,
}

const FAST: Rate = Rate {
    burst: 2,
    interval: Duration::from_millis(1),
};
const SLOW: Rate = Rate {
    burst: 1,
    interval: Duration::from_millis(500),
};

/// Sends `burst` datagrams every `interval`, round-robin across `hosts`, and counts them in `sent`.
fn stream(
    socket: &UdpSocket,
    hosts: &[IpAddr],
    Rate { burst, interval }: Rate,
    sent: &AtomicU64,
    stop: &AtomicBool,
) {
    let mut hosts = hosts.iter().cycle();
    while !stop.load(Ordering::Relaxed) {
        for host in hosts.by_ref().take(burst) {
            socket.send_to(PAYLOAD, (*host, PORT)).unwrap();
            sent.fetch_add(1, Ordering::Relaxed);
        }
        // This sleep sets the packet rate.
        thread::sleep(interval);
    }
}

/// Binds the destination port so that the external host does not respond with ICMP errors.
fn bind_sink(rig: &Rig) -> UdpSocket {
    rig.lab
        .external_netns()
        .enter(|| UdpSocket::bind(("::", PORT)))
        .unwrap()
        .unwrap()
}

#[test]
fn slow_stream_is_not_starved_and_payloads_are_not_recorded() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 2 });
    let agent = start_lookup_agent(&rig, &["--log=trace"]);
    let hosts = add_hosts_known_to_source(&rig, 1..=1);
    let _sink = bind_sink(&rig);
    let first_pod = pod_socket(&rig, Network(1));
    let second_pod = pod_socket(&rig, Network(2));
    let sent = AtomicU64::new(0);
    let (ipv4_host, ipv6_host) = hosts.split_at(1);
    // Each slow stream shares either its pod or its destination with the fast one.
    let streams = |stop: &AtomicBool| {
        thread::scope(|scope| {
            scope.spawn(|| stream(&first_pod, ipv4_host, FAST, &sent, stop));
            scope.spawn(|| stream(&first_pod, ipv6_host, SLOW, &sent, stop));
            scope.spawn(|| stream(&second_pod, ipv4_host, SLOW, &sent, stop));
        });
    };
    with_background_task(streams, || {
        eventually("a row for each stream", || {
            match [1, 2].map(|network| row_count(&rig, Network(network), &hosts)) {
                [2, 1] => Ok(()),
                rows => Err(format!("{rows:?}")),
            }
        });
    });

    // The payload must appear in neither the support bundle nor the log.
    let bundle = rig.lab.directory().join("bundle.tar.gz");
    run_checked(rig.command(&["bundle"]).arg(&bundle));
    let unpacked = rig.lab.directory().join("unpacked");
    let mut archive = flate2::read::GzDecoder::new(fs::File::open(bundle).unwrap());
    std::io::copy(&mut archive, &mut fs::File::create(&unpacked).unwrap()).unwrap();
    let bundle_contents = String::from_utf8_lossy(&fs::read(unpacked).unwrap()).into_owned();
    assert!(
        bundle_contents.contains("table=202"),
        "the bundle lacks the lookup's flows"
    );
    for text in [bundle_contents, agent.log()] {
        assert!(!text.contains("secret"));
        assert!(!text.contains(&hex(PAYLOAD)));
    }
}

/// Open vSwitch before mid-2026 would drop these packets if the flow had a meter instruction.
#[test]
fn packets_over_meter_rate_are_still_delivered() {
    on_two_releases(|builder| {
        let rig = start_node(builder, NodeSize { udns: 2, pods: 1 });
        let _agent = start_lookup_agent(&rig, &[]);
        let hosts = add_hosts_known_to_source(&rig, 1..=1);
        let sink = bind_sink(&rig);
        sink.set_read_timeout(Some(PING_TIMEOUT)).unwrap();
        let pod = pod_socket(&rig, Network(1));
        for host in hosts.iter().cycle().take(200) {
            pod.send_to(PAYLOAD, (*host, PORT)).unwrap();
            sink.recv(&mut [0; 64]).unwrap();
        }
    });
}

#[test]
fn packet_ins_stay_limited_after_meter_loss_and_controller_restart() {
    let mut rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 1 });
    let _agent = start_lookup_agent(&rig, &[]);
    // Use enough hosts that most of them still have no row when the test finishes.
    let hosts = add_hosts_known_to_source(&rig, 1..=100);
    let _sink = bind_sink(&rig);
    let pod = pod_socket(&rig, Network(1));
    let sent = AtomicU64::new(0);
    let wait_for_more_packets = |count: u64| {
        let wanted = sent.load(Ordering::Relaxed) + count;
        eventually("more packets to be sent", || {
            if sent.load(Ordering::Relaxed) >= wanted {
                Ok(())
            } else {
                Err("too few packets")
            }
        });
    };
    let messages_sent = |rig: &Rig| rig.lab.coverage("rconn_sent").unwrap();
    let before = messages_sent(&rig);
    with_background_task(
        |stop| stream(&pod, &hosts, FAST, &sent, stop),
        || {
            wait_for_more_packets(1_000);
            // ovn-controller deletes all meters at startup. On a large node, it does not install
            // its flows until seconds later.
            rig.lab
                .ofctl_on("br-int", &["-OOpenFlow13", "del-meters"], &[])
                .unwrap();
            wait_for_more_packets(5_000);
            assert_ne!(lookup_meter_count(&rig), 0);
            rig.lab.restart_daemon(Daemon::Controller).unwrap();
            wait_for_more_packets(5_000);
            rig.wait_for_lookup(BRIDGE, "active");
        },
    );

    // The counter includes every OpenFlow message that ovs-vswitchd sends, even replies.
    let messages = messages_sent(&rig) - before;
    let sent = sent.into_inner();
    println!("{messages} messages for {sent} packets");
    assert!(
        messages < sent / 4,
        "{messages} messages for {sent} packets"
    );
}
