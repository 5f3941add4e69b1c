//! Tests that a long-lived stream soon moves from the shared lookup to its own row, so that it is
//! unaffected when the lookup flows disappear.
//!
//! The shared lookup lets a router without a binding (a follower) use the binding of the one router
//! that receives ARP/NDP (the source).

use std::{
    net::{IpAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use neighsteer_tests::{
    lab::{BRIDGE, Daemon, Lab, Network, OvnVersion, wait_until},
    stream::with_background_task,
    tools::run_checked,
};

use super::{
    NodeSize, add_hosts_known_to_source, lookup_flows, pod_socket, row_count, start_lookup_agent,
    start_node,
};
use crate::{
    idle::in_parallel,
    rig::{Rig, TIMEOUT, eventually},
};

const SEND_INTERVAL: Duration = Duration::from_millis(20);
/// How long a stream may run before its router must have a row for it.
const ROW_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
enum Shutdown {
    Pause,
    RestartAsObserver,
    Cleanup,
    Stop,
    Kill,
}

/// Streams datagrams from the first UDN's pod to echo servers on `hosts`, and runs `event` once the
/// router has rows for them. Returns the number of datagrams lost.
fn datagrams_lost_during(rig: &mut Rig, hosts: &[IpAddr], event: impl FnOnce(&mut Rig)) -> usize {
    let client = pod_socket(rig, Network(1));
    let bind = |host: &IpAddr| {
        rig.lab
            .external_netns()
            .enter(|| UdpSocket::bind((*host, 0)))
    };
    let servers: Vec<_> = hosts
        .iter()
        .map(|host| bind(host).unwrap().unwrap())
        .collect();

    for socket in servers.iter().chain([&client]) {
        socket.set_nonblocking(true).unwrap();
    }
    let echo_and_count_replies = || {
        for server in &servers {
            while let Ok((_, from)) = server.recv_from(&mut [0]) {
                server.send_to(&[0], from).unwrap();
            }
        }
        std::iter::from_fn(|| client.recv(&mut [0]).ok()).count()
    };
    let stream = |stop: &AtomicBool| {
        let mut missing = 0;
        while !stop.load(Ordering::Relaxed) {
            for server in &servers {
                client.send_to(&[0], server.local_addr().unwrap()).unwrap();
                missing += 1;
            }
            // Pace the stream at a steady rate.
            thread::sleep(SEND_INTERVAL);
            missing -= echo_and_count_replies();
        }
        missing
    };
    let (mut missing, ()) = with_background_task(stream, || {
        wait_until(
            ROW_TIMEOUT,
            "the router to get a row for each stream",
            || {
                let rows = row_count(rig, Network(1), hosts);
                if rows == hosts.len() {
                    Ok(())
                } else {
                    Err(rows)
                }
            },
        )
        .unwrap();
        rig.lab.sync().unwrap();
        event(rig);
        rig.lab.sync_datapath().unwrap();
        for host in hosts {
            rig.ping(Network(1), *host);
        }
    });

    // A timeout means that datagrams were lost, which the return value reports.
    let _ = wait_until(Duration::from_secs(2), "the remaining echo replies", || {
        missing -= echo_and_count_replies();
        if missing == 0 { Ok(()) } else { Err(missing) }
    });
    missing
}

fn assert_controller_restart_adds_no_loss(rig: &mut Rig) {
    let restart = |rig: &mut Rig| rig.lab.restart_daemon(Daemon::Controller).unwrap();
    let hosts = add_hosts_known_to_source(rig, 100..=100);
    for host in &hosts {
        rig.ping(Network(1), *host);
    }
    let baseline_loss = datagrams_lost_during(rig, &hosts, restart);

    let _agent = start_lookup_agent(rig, &[]);
    let hosts = add_hosts_known_to_source(rig, 101..=101);
    let agent_loss = datagrams_lost_during(rig, &hosts, restart);
    assert!(
        agent_loss <= baseline_loss,
        "lost {agent_loss} datagrams with the agent, but only {baseline_loss} without it"
    );
    eventually("the lookup flows to be restored", || {
        lookup_flows(rig).pop().ok_or("there are no lookup flows")
    });
    rig.wait_for_lookup(BRIDGE, "active");
}

fn assert_lossless_shutdown(rig: &mut Rig, method: Shutdown) {
    let mut agent = start_lookup_agent(rig, &[]);
    // Use different hosts for each method, so that they have no rows yet.
    let number = method as u8 + 1;
    let hosts = add_hosts_known_to_source(rig, number..=number);
    let lost = datagrams_lost_during(rig, &hosts, |rig| {
        let removal_timeout = match method {
            Shutdown::Pause => {
                run_checked(&mut rig.query(&["pause"]));
                Duration::ZERO
            }
            Shutdown::Cleanup => {
                assert!(agent.terminate(TIMEOUT).unwrap().success());
                run_checked(&mut rig.command(&["cleanup"]));
                Duration::ZERO
            }
            Shutdown::RestartAsObserver => {
                assert!(agent.terminate(TIMEOUT).unwrap().success());
                agent = rig.agent(&[]);
                Duration::ZERO
            }
            Shutdown::Stop => {
                assert!(agent.terminate(TIMEOUT).unwrap().success());
                Duration::ZERO
            }
            Shutdown::Kill => {
                agent.kill().unwrap();
                2 * TIMEOUT
            }
        };
        wait_until(
            removal_timeout,
            format_args!("the lookup flows to disappear after {method:?}"),
            || match lookup_flows(rig).pop() {
                Some(flow) => Err(flow),
                None => Ok(()),
            },
        )
        .unwrap();
    });
    assert_eq!(lost, 0, "datagrams were lost during {method:?}");
}

#[test]
fn stream_survives_controller_restart_and_agent_shutdown() {
    use Shutdown::{Cleanup, Kill, Pause, RestartAsObserver, Stop};
    let newest = || Lab::builder().version(OvnVersion::newest());
    // Run the labs in parallel since they are mostly idle. One of them has to wait for the flows
    // to expire.
    let labs: [(_, &[Shutdown]); 4] = [
        (Lab::builder(), &[Stop]),
        (newest(), &[Kill]),
        (Lab::builder(), &[RestartAsObserver, Pause]),
        (newest(), &[Cleanup]),
    ];
    in_parallel(labs, |(builder, methods)| {
        let mut rig = start_node(builder, NodeSize { udns: 2, pods: 1 });
        if !matches!(methods, [Stop | Kill]) {
            assert_controller_restart_adds_no_loss(&mut rig);
        }
        for method in methods {
            assert_lossless_shutdown(&mut rig, *method);
        }
    });
}
