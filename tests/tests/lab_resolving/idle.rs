//! Idle neighbours add nothing to the wire, and OVN's ageing works as without the agent.

use std::{
    env,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    frames::who_has,
    lab::{
        AgentProcess, EXTERNAL_INTERFACE, Family, GATEWAY_MAC, Lab, NODE_IPV4, Network, OvnVersion,
        wait_until,
    },
    responder::reply,
    tools::stdout,
};
use serde_json::json;

use crate::{
    known_neighbours::{add_host, used_hosts, wait_for_source},
    rig::{Rig, STEER, is_request},
};

/// The flags of the agent; `None` is a node without one.
const MODES: [Option<&[&str]>; 3] = [None, Some(&[]), Some(&["--mirror=all"])];

/// The number of idle hosts of each family.
const HOSTS: u8 = 10;

/// Returns the routers' age threshold. A real node has 300 s.
fn threshold() -> Duration {
    let seconds = env::var("NEIGHSTEER_LAB_AGE").map_or(32, |text| text.parse().unwrap());
    Duration::from_secs(seconds)
}

/// Runs `work` on each item in its own thread. This saves time, because the labs mostly wait.
pub fn in_parallel<I: Send, T: Send, const N: usize>(
    items: [I; N],
    work: impl Fn(I) -> T + Sync,
) -> [T; N] {
    thread::scope(|scope| {
        let threads = items.map(|item| scope.spawn(|| work(item)));
        threads.map(|thread| thread.join().unwrap())
    })
}

/// Measures on each release in each mode, once all labs are up.
fn measure<T: Send, const N: usize>(
    modes: [Option<&[&str]>; N],
    udns: u16,
    work: impl Fn(&Rig, bool) -> T + Sync,
) -> [(OvnVersion, [T; N]); 2] {
    let versions = [OvnVersion::V25_03, OvnVersion::newest()];
    let nodes = versions.map(|version| {
        (
            version,
            in_parallel(modes, |mode| start(version, udns, mode)),
        )
    });
    in_parallel(nodes.each_ref(), |(version, nodes)| {
        let results = in_parallel(nodes.each_ref(), |(agent, rig)| work(rig, agent.is_some()));
        (*version, results)
    })
}

fn start(version: OvnVersion, udns: u16, mode: Option<&[&str]>) -> (Option<AgentProcess>, Rig) {
    let builder = Lab::builder().version(version).udns(udns).pods([1]);
    let age = threshold().as_secs().try_into().unwrap();
    let rig = Rig::on(builder.age_threshold(age).start().unwrap());
    let agent = mode.map(|mode| rig.steering_agent_with(&[&STEER, mode].concat()));
    (agent, rig)
}

/// Sends one frame from each host, and counts the node's ARP requests and NS for the hosts during
/// three age thresholds.
fn idle_requests(rig: &Rig, has_agent: bool) -> [usize; 2] {
    let families = Family::ALL.map(|family| {
        (1..=HOSTS)
            .map(|number| add_host(rig, family, number))
            .collect::<Vec<_>>()
    });
    let hosts = families.concat();
    let frames: Vec<_> = hosts
        .iter()
        .map(|host| match *host {
            IpAddr::V4(host) => who_has(GATEWAY_MAC, host, NODE_IPV4),
            // OVN makes no row from an NS.
            IpAddr::V6(_) => reply(GATEWAY_MAC, *host),
        })
        .collect();
    let capture = rig.lab.capture_outside().unwrap();
    let start = Instant::now();
    rig.lab
        .send_from_outside(&frames, Duration::from_millis(50))
        .unwrap();
    if has_agent {
        wait_for_source(rig, &hosts);
    }

    // The window of the measurement.
    thread::sleep((3 * threshold()).saturating_sub(start.elapsed()));
    if has_agent {
        let (incidents, _) = rig.query_json(&["incidents", "--all"]);
        assert_eq!([&incidents["open"], &incidents["over"]], [&json!([]); 2]);
    }
    families.map(|hosts| capture.count(|frame| hosts.iter().any(|host| is_request(frame, *host))))
}

#[test]
fn the_node_sends_no_more_requests_than_without_the_agent() {
    // Not `--mirror all`: OVN probes its unused copies.
    let modes = [None, Some(&[][..])];
    let counts = measure(modes, 20, idle_requests);
    println!("ARP requests and NS with {modes:?}: {counts:?}");
    for (version, [without, with @ ..]) in counts {
        // Without the agent, OVN 25.03 probes a host once or never, by the phase of its timer.
        let max_requests = without.map(|requests| requests.max(HOSTS.into()));
        let is_quiet = with
            .iter()
            .all(|with| with[0] <= max_requests[0] && with[1] <= max_requests[1]);
        assert!(
            is_quiet,
            "OVN {version}: {with:?}, and {without:?} without the agent"
        );
    }
}

/// Pings the hosts for two seconds.
///
/// OVN 26.03 refreshes a row only if its flow's `idle_age` and `duration` differ, and both count whole seconds. So a
/// reply in the row's first second would decide by chance whether the row lives for one threshold or two.
fn use_rows(rig: &Rig, hosts: &[IpAddr]) {
    for _ in 0..5 {
        // The pace of the pings is the test's input: they must span two of OVN's whole seconds.
        thread::sleep(Duration::from_millis(400));
        for host in hosts {
            rig.ping(Network(1), *host);
        }
    }
}

/// In each family, one host dies and one changes its MAC. Returns the times until no router has a row for the dead hosts,
/// and until a pod that keeps sending reaches the others.
fn recovery_times(rig: &Rig, _: bool) -> [Duration; 4] {
    let dead = used_hosts(rig, 1);
    let moved = used_hosts(rig, 2);
    let hosts = [dead[0], dead[1], moved[0], moved[1]];
    wait_for_source(rig, &hosts);
    rig.lab.sync().unwrap();
    use_rows(rig, &hosts);

    for host in dead {
        rig.lab.remove_external_host(host).unwrap();
    }
    let new_mac = [
        "link",
        "set",
        EXTERNAL_INTERFACE,
        "address",
        "02:aa:00:00:00:02",
    ];
    stdout(rig.lab.external_netns().command("ip").args(new_mac));
    let start = Instant::now();
    in_parallel(hosts, |host| {
        wait_until(
            6 * threshold(),
            format_args!("the old MAC of {host} to be removed"),
            || {
                let has_recovered = if dead.contains(&host) {
                    rig.lab.mac_bindings(host).unwrap().is_empty()
                } else {
                    rig.lab
                        .ping(Network(1), host, Duration::from_secs(1))
                        .unwrap()
                        .is_some()
                };
                if has_recovered {
                    Ok(start.elapsed())
                } else {
                    Err("a router still has the old MAC")
                }
            },
        )
        .unwrap()
    })
}

#[test]
fn a_dead_neighbour_expires_and_a_silent_move_is_found_about_as_soon_as_without_the_agent() {
    let times = measure(MODES, 3, recovery_times);
    println!("dead and moved hosts with {MODES:?}: {times:.1?}");
    // ovn-controller checks rows every 3/16 of the threshold, and the labs do not share the phase.
    let tolerance = threshold() / 2;

    // For one threshold after the last reply, each check either refreshes a row or probes it, by a race of milliseconds.
    // So only a probe two checks later is certain. Without any probe, the row would live for about two thresholds.
    let latest_probe = threshold() * 13 / 8;
    // `--mirror all` refreshes its copies up to half a threshold after the source's row.
    let dead_lag = threshold() / 2;
    let moved_lag = Duration::ZERO;

    for (version, [without, auto, all]) in times {
        let limits = without.map(|time| (time + tolerance).max(latest_probe));
        for (with, lags) in [
            (auto, [Duration::ZERO; 4]),
            (all, [dead_lag, dead_lag, moved_lag, moved_lag]),
        ] {
            let is_in_time = (0..4).all(|host| with[host] <= limits[host] + lags[host]);
            assert!(
                is_in_time,
                "OVN {version}: {with:.1?}, and {without:.1?} without the agent"
            );
        }
    }
}

#[test]
fn status_and_doctor_warn_of_no_probes_in_the_default_mode() {
    let rig = Rig::build(Lab::builder().version(OvnVersion::newest()), 3, &[]);
    let _agent = rig.steering_agent();
    let mode = &rig.status()["mirror"]["br-ex"]["mode"];
    assert_eq!([&mode["setting"], &mode["in_use"]], ["auto", "asked"]);
    let status = rig.query(&["status", "--details"]).output().unwrap().stdout;
    let doctor = rig.run(&[&["doctor"], &STEER[..]].concat()).stdout;
    for (text, line) in [(status, "mirror br-ex: "), (doctor, "mirror on br-ex: ")] {
        let text = String::from_utf8(text).unwrap();
        assert!(
            text.contains(line) && !text.contains("expect up to"),
            "{text}"
        );
    }
}
