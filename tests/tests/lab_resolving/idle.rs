//! Compares nodes with and without the agent to check that it causes no extra ARP/NDP traffic for
//! idle neighbours and does not interfere with OVN's MAC binding ageing.

use std::{
    env,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use neighsteer_tests::{
    frames::broadcast_arp_request,
    lab::{
        AgentProcess, EXTERNAL_INTERFACE, Family, GATEWAY_MAC, Lab, NODE_IPV4, Network, OvnVersion,
        wait_until,
    },
    responder::reply,
    tools::run_checked,
};
use serde_json::json;

use crate::{
    known_neighbours::{add_and_ping_hosts, add_host, wait_for_source_bindings},
    rig::{Rig, STEER, is_request},
};

/// The agent's extra flags, or `None` to run the node without an agent.
type Mode = Option<&'static [&'static str]>;

const NO_AGENT: Mode = None;
const DEFAULT_AGENT: Mode = Some(&[]);
const MIRROR_ALL: Mode = Some(&["--mirror=all"]);
const MODES: [Mode; 3] = [NO_AGENT, DEFAULT_AGENT, MIRROR_ALL];

/// Number of idle hosts per address family.
const HOSTS_PER_FAMILY: u8 = 10;

/// A running lab node and its agent, if it has one.
struct Node {
    agent: Option<AgentProcess>,
    rig: Rig,
}

/// Returns the MAC binding age threshold for the lab's routers. Production nodes use 300 s.
fn age_threshold() -> Duration {
    let seconds = env::var("NEIGHSTEER_LAB_AGE").map_or(32, |text| text.parse().unwrap());
    Duration::from_secs(seconds)
}

/// Runs `work` on each item in its own thread. This saves time, because the labs mostly wait.
pub fn in_parallel<I: Send, T: Send, const N: usize>(
    items: [I; N],
    work: impl Fn(I) -> T + Sync,
) -> [T; N] {
    thread::scope(|scope| {
        items
            .map(|item| scope.spawn(|| work(item)))
            .map(|thread| thread.join().unwrap())
    })
}

/// Starts a lab for every combination of OVN version and mode, then runs `work` on all of them in
/// parallel. Returns each version with its results, in the order of `modes`.
fn measure<T: Send, const N: usize>(
    modes: [Mode; N],
    udns: u16,
    work: impl Fn(&Node) -> T + Sync,
) -> [(OvnVersion, [T; N]); 2] {
    let versions = [OvnVersion::V25_03, OvnVersion::newest()];
    let nodes_by_version = versions.map(|version| {
        (
            version,
            in_parallel(modes, |mode| start_node(version, udns, mode)),
        )
    });
    in_parallel(nodes_by_version.each_ref(), |(version, nodes)| {
        let results = in_parallel(nodes.each_ref(), &work);
        (*version, results)
    })
}

fn start_node(version: OvnVersion, udns: u16, mode: Mode) -> Node {
    let builder = Lab::builder()
        .version(version)
        .udns(udns)
        .pods_on_networks([1]);
    let threshold_seconds = age_threshold().as_secs().try_into().unwrap();
    let rig = Rig::from_lab(builder.age_threshold(threshold_seconds).start().unwrap());
    let agent = mode.map(|flags| rig.steering_agent_with(&[&STEER, flags].concat()));
    Node { agent, rig }
}

/// Sends one frame from each host, then leaves the hosts idle for three age thresholds. Returns how
/// many requests the node sent for them, as `[ARP, NS]`.
fn idle_requests(node: &Node) -> [usize; 2] {
    let rig = &node.rig;
    let has_agent = node.agent.is_some();
    let hosts_by_family = Family::ALL.map(|family| {
        (1..=HOSTS_PER_FAMILY)
            .map(|number| add_host(rig, family, number))
            .collect::<Vec<_>>()
    });
    let hosts = hosts_by_family.concat();
    let frames: Vec<_> = hosts
        .iter()
        .map(|host| match *host {
            IpAddr::V4(host) => broadcast_arp_request(GATEWAY_MAC, host, NODE_IPV4),
            // OVN does not create a binding from an NS, so send an NA.
            IpAddr::V6(_) => reply(GATEWAY_MAC, *host),
        })
        .collect();
    let capture = rig.lab.capture_outside().unwrap();
    let start = Instant::now();
    rig.lab
        .send_from_outside(&frames, Duration::from_millis(50))
        .unwrap();
    if has_agent {
        wait_for_source_bindings(rig, &hosts);
    }

    // Sleep for the rest of the measurement window.
    thread::sleep((3 * age_threshold()).saturating_sub(start.elapsed()));
    if has_agent {
        let (incidents, _) = rig.query_json(&["incidents", "--all"]);
        assert_eq!(incidents["open"], json!([]));
        let closed_incidents = &incidents["over"];
        assert_eq!(*closed_incidents, json!([]));
    }
    hosts_by_family
        .map(|hosts| capture.count(|frame| hosts.iter().any(|host| is_request(frame, *host))))
}

#[test]
fn idle_neighbours_cause_no_extra_requests() {
    // Skip `--mirror all`, since OVN probes the unused rows that it creates.
    let modes = [NO_AGENT, DEFAULT_AGENT];
    let udns = 20;
    let counts = measure(modes, udns, idle_requests);
    println!("ARP requests and NS sent in modes {modes:?}: {counts:?}");
    for (version, [baseline, with_agent]) in counts {
        // Without the agent, OVN 25.03 probes each host at most once, depending on when its timer
        // fires. Always allow one probe per host.
        let [max_arp, max_ns] = baseline.map(|requests| requests.max(HOSTS_PER_FAMILY.into()));
        let [arp, ns] = with_agent;
        assert!(
            arp <= max_arp && ns <= max_ns,
            "OVN {version}: sent {with_agent:?} requests with the agent and {baseline:?} without it"
        );
    }
}

/// Pings the hosts for two seconds.
///
/// OVN 26.03 only refreshes a row if its flow's `idle_age` and `duration` differ, and both have
/// one-second resolution. If the only reply arrived within the row's first second, the row would
/// randomly live for either one threshold or two.
fn keep_rows_in_use(rig: &Rig, hosts: &[IpAddr]) {
    for _ in 0..5 {
        // Space the pings out so that they span two ticks of OVN's one-second clock.
        thread::sleep(Duration::from_millis(400));
        for host in hosts {
            rig.ping(Network(1), *host);
        }
    }
}

/// Removes one host per family and silently changes the MAC of another, then measures recovery.
///
/// Returns `[dead IPv4, dead IPv6, moved IPv4, moved IPv6]`. Recovery is complete when no router
/// has a row for a dead host, or when a pod that keeps sending can reach a moved host again.
fn recovery_times(node: &Node) -> [Duration; 4] {
    let rig = &node.rig;
    let dead = add_and_ping_hosts(rig, 1);
    let moved = add_and_ping_hosts(rig, 2);
    let hosts = [dead[0], dead[1], moved[0], moved[1]];
    wait_for_source_bindings(rig, &hosts);
    rig.lab.sync().unwrap();
    keep_rows_in_use(rig, &hosts);

    for host in dead {
        rig.lab.remove_external_host(host).unwrap();
    }
    let set_mac_arguments = [
        "link",
        "set",
        EXTERNAL_INTERFACE,
        "address",
        "02:aa:00:00:00:02",
    ];
    run_checked(
        rig.lab
            .external_netns()
            .command("ip")
            .args(set_mac_arguments),
    );
    let start = Instant::now();
    in_parallel(hosts, |host| {
        wait_until(
            6 * age_threshold(),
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
fn agent_does_not_delay_recovery_from_dead_or_moved_hosts() {
    let udns = 3;
    let times = measure(MODES, udns, recovery_times);
    println!("recovery times for dead and moved hosts in modes {MODES:?}: {times:.1?}");
    // ovn-controller checks rows every 3/16 of the threshold, and the labs' timers are not in sync.
    let tolerance = age_threshold() / 2;

    // The node without an agent can be fast by luck, so always allow enough time for a probe.
    // ovn-controller is certain to probe a row by 11/8 of the threshold (one threshold plus two
    // checks). A row that is never probed lives for about 16/8, which must still fail the test.
    let always_allowed = age_threshold() * 13 / 8;
    // `--mirror all` refreshes its copies up to half a threshold after the source's row.
    let dead_host_lag = age_threshold() / 2;
    let moved_host_lag = Duration::ZERO;

    for (version, [baseline, default_agent, mirror_all]) in times {
        let limits = baseline.map(|time| (time + tolerance).max(always_allowed));
        for (with_agent, extra_allowances) in [
            (default_agent, [Duration::ZERO; 4]),
            (
                mirror_all,
                [dead_host_lag, dead_host_lag, moved_host_lag, moved_host_lag],
            ),
        ] {
            for (index, time) in with_agent.into_iter().enumerate() {
                assert!(
                    time <= limits[index] + extra_allowances[index],
                    "OVN {version}: recovery took {with_agent:.1?} with the agent and \
                     {baseline:.1?} without it"
                );
            }
        }
    }
}

#[test]
fn default_mode_does_not_warn_about_probes() {
    let rig = Rig::new(Lab::builder().version(OvnVersion::newest()).udns(3));
    let _agent = rig.steering_agent();
    let mode = &rig.status()["mirror"]["br-ex"]["mode"];
    assert_eq!(mode["setting"], "auto");
    // "asked" means that bindings are mirrored on demand.
    assert_eq!(mode["in_use"], "asked");
    assert_eq!(mode["warning"], json!(null));

    let status = run_checked(&mut rig.query(&["status", "--details"]));
    assert!(status.contains("mirror br-ex: "), "{status}");
    assert!(!status.contains("warning: bridge br-ex"), "{status}");

    let doctor = String::from_utf8(rig.run(&[&["doctor"], &STEER[..]].concat()).stdout).unwrap();
    let verdicts: Vec<_> = doctor
        .lines()
        .filter(|line| line.contains("mirror on br-ex: "))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    assert_eq!(verdicts, ["ok"], "{doctor}");
}
