//! A stream that began on the shared lookup does not depend on it for long.

use std::{
    net::{IpAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use neighsteer_tests::{
    lab::{BRIDGE, Daemon, Lab, Network, OvnVersion, wait_until},
    stream::with_background_task,
    tools::stdout,
};

use super::{agent, known_hosts, lookup_flows, pod_socket, row_count, start};
use crate::{
    idle::in_parallel,
    rig::{Rig, TIMEOUT, eventually},
};

const PACE: Duration = Duration::from_millis(20);
/// The max time until a stream gets its own row.
const ESTABLISHED: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
enum Leaving {
    Pause,
    SteerFalse,
    Cleanup,
    Stop,
    Kill,
}

/// Sends datagrams from the first UDN's pod to hosts, which echo them. `event` runs once the router has
/// rows for the hosts. Returns how many datagrams got no echo.
fn lost_during(rig: &mut Rig, hosts: &[IpAddr], event: impl FnOnce(&mut Rig)) -> usize {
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
    let echoes = || {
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
            thread::sleep(PACE);
            missing -= echoes();
        }
        missing
    };
    let (mut missing, ()) = with_background_task(stream, || {
        wait_until(ESTABLISHED, "the streams' rows", || {
            let rows = row_count(rig, Network(1), hosts);
            if rows == hosts.len() {
                Ok(())
            } else {
                Err(rows)
            }
        })
        .unwrap();
        rig.lab.sync().unwrap();
        event(rig);
        rig.lab.sync_datapath().unwrap();
        for host in hosts {
            rig.ping(Network(1), *host);
        }
    });
    let _some_are_lost = wait_until(Duration::from_secs(2), "the last echoes", || {
        missing -= echoes();
        if missing == 0 { Ok(()) } else { Err(missing) }
    });
    missing
}

fn restart_ovn_controller(rig: &mut Rig) {
    let restart = |rig: &mut Rig| rig.lab.restart_daemon(Daemon::Controller).unwrap();
    let hosts = known_hosts(rig, 100..=100);
    for host in &hosts {
        rig.ping(Network(1), *host);
    }
    let without = lost_during(rig, &hosts, restart);

    let _agent = agent(rig, &[]);
    let hosts = known_hosts(rig, 101..=101);
    let with = lost_during(rig, &hosts, restart);
    assert!(
        with <= without,
        "{with} lost, and {without} without the agent"
    );
    eventually("our flows", || lookup_flows(rig).pop().ok_or("none"));
    rig.wait_for_lookup(BRIDGE, "active");
}

fn leave(rig: &mut Rig, way: Leaving) {
    let mut agent = agent(rig, &[]);
    let number = way as u8 + 1;
    let hosts = known_hosts(rig, number..=number);
    let lost = lost_during(rig, &hosts, |rig| {
        match way {
            Leaving::Pause => drop(stdout(&mut rig.query(&["pause"]))),
            Leaving::Kill => agent.kill().unwrap(),
            _ => assert!(agent.terminate(TIMEOUT).unwrap().success()),
        }
        let deadline = match way {
            Leaving::Pause => Duration::ZERO,
            Leaving::Cleanup => {
                stdout(&mut rig.command(&["cleanup"]));
                Duration::ZERO
            }
            Leaving::SteerFalse => {
                agent = rig.agent(&[]);
                // The observer must delete the flows before they expire.
                TIMEOUT / 2
            }
            Leaving::Stop | Leaving::Kill => 2 * TIMEOUT,
        };
        wait_until(deadline, format_args!("no flow after {way:?}"), || {
            lookup_flows(rig).pop().map_or(Ok(()), Err)
        })
        .unwrap();
    });
    assert_eq!(lost, 0, "{way:?}");
}

#[test]
fn a_stream_loses_nothing_more_through_a_restart_of_ovn_controller_and_each_way_of_leaving() {
    use Leaving::{Cleanup, Kill, Pause, SteerFalse, Stop};
    let newest = || Lab::builder().version(OvnVersion::newest());
    // The labs mostly wait, two of them for the flows to expire.
    let labs: [(_, &[Leaving]); 4] = [
        (Lab::builder(), &[Stop]),
        (newest(), &[Kill]),
        (Lab::builder(), &[SteerFalse, Pause]),
        (newest(), &[Cleanup]),
    ];
    in_parallel(labs, |(builder, ways)| {
        let mut rig = start(builder, 2, 1);
        if !matches!(ways, [Stop | Kill]) {
            restart_ovn_controller(&mut rig);
        }
        for way in ways {
            leave(&mut rig, *way);
        }
    });
}
