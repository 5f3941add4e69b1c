//! Tests lasting flows, which stay in place when ovnkube-node rewrites the bridge with
//! `replace-flows`.
//!
//! A lease is a short-lived flow that the agent keeps renewing, along with a second flow called its
//! spacer. If the steering lease expires, the lasting flows are removed.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    lab::{
        BRIDGE, BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_MAC, Lab, Network, OvnVersion,
        Release, wait_until,
    },
    redirects::Failovers,
};
use nix::sys::signal::Signal;

use crate::{
    rig::{FLOW_COUNT, LONG_MIRROR_GRACE_FLAG, Rig, TIMEOUT, eventually, has_agent_cookie},
    stopping::restart_during_stream,
    support::{
        COOKIE_PREFIX, NO_LASTING_FLOWS_FLAG, bridge_counter, start_event_driven_agent,
        start_event_driven_agent_with, wait_for_steered_udns,
    },
};

// Tables of br-ex, as they appear in a flow dump.
const LEARNT_REPLY_TABLE: &str = " table=52,";
const RESOLVER_LEASE_TABLE: &str = " table=54,";
const LEASE_SPACER_TABLE: &str = " table=59,";
const REDIRECT_TABLE: &str = " table=53,";
/// Identifies our flows for requests that target a service address.
const SERVICE_REQUEST_FLOW: &str = "priority=111,";

/// Half the steering lease. No flow can expire during a trial that finishes within this time.
const MAX_TRIAL_TIME: Duration = Duration::from_millis(1_500);

/// Returns how many frames the router of a UDN without pods has sent, which are gratuitous ARPs.
fn announcements(lab: &Lab) -> u64 {
    let port = lab.ofport(&Network(50).patch_port()).unwrap().to_string();
    let stats = lab.ofctl_on(BRIDGE, &["dump-ports"], &[&port]).unwrap();
    let (_, received) = stats.split_once("rx pkts=").unwrap();
    received.split_once(',').unwrap().0.parse().unwrap()
}

/// Waits until the new UDN routers have sent their last gratuitous ARP. OVN 25.03 ignores their
/// option `disable_garp_rarp`, and a burst from all routers costs packets, also without the agent.
fn wait_for_startup_announcements(lab: &Lab) {
    const MAX_BACKOFF: Duration = Duration::from_secs(16);
    let (mut last_count, mut last_change) = (0, Instant::now());
    wait_until(4 * TIMEOUT, "OVN's announcements to end", || {
        let count = announcements(lab);
        if count != last_count {
            (last_count, last_change) = (count, Instant::now());
        }
        (last_change.elapsed() > MAX_BACKOFF)
            .then_some(())
            .ok_or(count)
    })
    .unwrap();
}

/// Pings new neighbours while OVN repeats its announcements, and returns how many pings are lost.
fn losses_during_announcements(lab: &Lab, pods: [u16; 4], subnet: u8) -> usize {
    let hosts: Vec<_> = (1..=40)
        .map(|host| IpAddr::from([172, 18, subnet, host]))
        .collect();
    for host in &hosts {
        lab.add_external_host(*host).unwrap();
    }
    let before = announcements(lab);
    let lost: Vec<_> = thread::scope(|scope| {
        let mut pings = Vec::new();
        for (host, pod) in hosts.into_iter().zip(pods.into_iter().cycle()) {
            // Four new neighbours per second fit OVN's meter.
            thread::sleep(Duration::from_millis(250));
            let ping = move || lab.ping(Network(pod), host, Duration::from_secs(10));
            pings.push((pod, scope.spawn(ping)));
        }
        pings
            .into_iter()
            .filter_map(|(pod, ping)| ping.join().unwrap().unwrap().is_none().then_some(pod))
            .collect()
    });
    assert!(announcements(lab) > before, "OVN has sent no burst");
    println!("the networks of the lost pings: {lost:?}");
    lost.len()
}

/// The control for [`wait_for_startup_announcements`]. Without the agent, the first networks lose
/// pings to the bursts, and the last networks also to the resubmit limit.
#[test]
fn bursts_of_announcements_cost_fewer_connections_than_without_agent() {
    let pods = [1, 2, 99, 100];
    let builder = Lab::builder().version(OvnVersion::V25_03).shuffle(false);
    let rig = Rig::from_lab(builder.udns(100).pods_on_networks(pods).start().unwrap());
    let repeat_bursts = "external_ids:garp-max-timeout-sec=8";
    rig.lab
        .vsctl(["set", "Open_vSwitch", ".", repeat_bursts])
        .unwrap();

    let without_agent = losses_during_announcements(&rig.lab, pods, 10);
    let _agent = rig.steering_agent();
    rig.wait_for_lease();
    let with_agent = losses_during_announcements(&rig.lab, pods, 11);
    assert!(
        with_agent < without_agent,
        "{with_agent} pings were lost with the agent, and {without_agent} without it"
    );
}

#[test]
fn churn_and_restarts_do_not_disrupt_traffic_with_100_udns() {
    let labs = [
        (Lab::builder(), &Release::ALL[..]),
        (Lab::builder().vlan(100), &[Release::V1_3]),
    ];
    for (builder, releases) in labs {
        let builder = builder.release(releases[0]).shuffle(false).udns(100);
        let mut rig = Rig::from_lab(builder.pods_on_networks([99, 100]).start().unwrap());
        for release in releases {
            rig.lab.set_release(*release).unwrap();
            rig.lab.clear_mac_bindings().unwrap();
            let mut agent = rig.steering_agent();
            if *release == releases[0] {
                wait_for_startup_announcements(&rig.lab);
            }
            rig.connect_under_churn(&[Network(99), Network(100)], 100);
            restart_during_stream(&rig, &mut agent, Network(100));
            agent.terminate(TIMEOUT).unwrap();
        }
    }
}

#[test]
fn leases_service_flows_and_redirects_survive_replace_flows() {
    for builder in [Lab::builder(), Lab::builder().vlan(100)] {
        let rig = Rig::from_lab(builder.release(Release::V1_3).start().unwrap());
        let lab = &rig.lab;
        let gateway = IpAddr::from(GATEWAY_IPV4);
        let replace_flows = || {
            lab.set_flows_with_service(&[[172, 18, 0, 50].into()])
                .unwrap()
        };
        replace_flows();
        let failovers = eventually("the gateway's bindings to be inserted", || {
            lab.clear_mac_bindings()?;
            let vlan = None;
            Failovers::start(lab, vlan, &[(gateway, GATEWAY_MAC)])
        });
        let agent = start_event_driven_agent_with(&rig, &[LONG_MIRROR_GRACE_FLAG]);
        let our_flows = || -> BTreeSet<String> {
            lab.flows(BRIDGE)
                .unwrap()
                .into_iter()
                .filter(|flow| {
                    flow.starts_with(COOKIE_PREFIX) && !flow.contains(LEARNT_REPLY_TABLE)
                })
                .collect()
        };
        // Announces the `moved` addresses, waits for a flow with each expected fragment, then
        // checks that `replace-flows` deletes none of our flows.
        let assert_flows_survive = |expected_fragments: &[&str], moved: &[_]| {
            let lost = eventually("a trial in which no lease expires", || {
                let started = Instant::now();
                failovers.announce(moved)?;
                let installed = our_flows();
                for fragment in expected_fragments {
                    anyhow::ensure!(
                        installed.iter().any(|flow| flow.contains(fragment)),
                        "no flow contains {fragment}"
                    );
                }

                // Freeze the agent so that it cannot repair or change any flows.
                agent.signal(Signal::SIGSTOP)?;
                let before = our_flows();
                replace_flows();
                let lost = &before - &our_flows();
                agent.signal(Signal::SIGCONT)?;

                let duration = started.elapsed();
                anyhow::ensure!(duration < MAX_TRIAL_TIME, "the trial took {duration:?}");
                Ok(lost)
            });
            assert!(lost.is_empty(), "{lost:#?}");
        };
        let no_moves = [];
        assert_flows_survive(
            &[
                RESOLVER_LEASE_TABLE,
                LEASE_SPACER_TABLE,
                SERVICE_REQUEST_FLOW,
            ],
            &no_moves,
        );
        // A redirect flow rewrites the old MAC until OVN catches up with a move. Stopping
        // ovn-controller keeps it in place.
        failovers.stop_controller().unwrap();
        assert_flows_survive(&[REDIRECT_TABLE], &[(gateway, Mac([2, 0xaa, 0, 0, 0, 1]))]);
    }
}

#[test]
fn switch_restart_and_lease_expiry_are_not_counted_as_flow_loss() {
    let mut rig = Rig::from_lab(Lab::builder().start().unwrap());
    let agent = start_event_driven_agent(&rig);

    // The flows are added at least twice: at startup, and after they disappear.
    let assert_none_lost = |rig: &Rig| {
        rig.wait_for_bridge("our flows to be restored", |bridge| {
            bridge["converged"] == true
                && bridge["watched"] == true
                && bridge["flows_added"]
                    .as_u64()
                    .is_some_and(|count| count >= 2 * FLOW_COUNT as u64)
        });
        assert_eq!(bridge_counter(rig, "flows_lost"), 0);
        assert_eq!(rig.status()["lasting_flows"][BRIDGE], "yes");
    };

    // First, the flows disappear because ovs-vswitchd restarts.
    rig.lab.appctl(Daemon::Vswitchd, &["exit"]).unwrap();
    rig.wait_for_bridge("the flow monitor to disconnect", |bridge| {
        bridge["watched"] == false
    });
    rig.lab.restart_daemon(Daemon::Vswitchd).unwrap();
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    assert_none_lost(&rig);

    // Second, they expire because the frozen agent cannot renew its lease.
    agent.signal(Signal::SIGSTOP).unwrap();
    eventually("our flows to expire", || match rig.our_flows().len() {
        0 => Ok(()),
        left => Err(left),
    });
    agent.signal(Signal::SIGCONT).unwrap();
    wait_for_steered_udns(&rig, &[1, 2, 3]);
    rig.wait_for_lease();
    assert_none_lost(&rig);
}

/// Also covers an upgrade from 0.2.0, which leaves ordinary flows behind.
#[test]
fn startup_converts_between_ordinary_and_lasting_flows() {
    let rig = Rig::from_lab(Lab::builder().run_manager(false).start().unwrap());

    // Each lasting flow is installed as two flows that match on `vlan_tci`.
    for (flags, expected_status, vlan_flows) in [
        (&[NO_LASTING_FLOWS_FLAG][..], "off", 0),
        (&[], "yes", 2 * FLOW_COUNT),
        (&[NO_LASTING_FLOWS_FLAG], "off", 0),
    ] {
        let mut agent = start_event_driven_agent_with(&rig, flags);
        wait_for_steered_udns(&rig, &[1, 2, 3]);
        let mut flows = rig.lab.flows(BRIDGE).unwrap();
        flows.retain(|flow| has_agent_cookie(flow) && flow.contains("vlan_tci="));
        assert_eq!(flows.len(), vlan_flows, "{flows:#?}");
        assert_eq!(rig.status()["lasting_flows"][BRIDGE], expected_status);
        assert_eq!(bridge_counter(&rig, "flows_lost"), 0);
        agent.kill().unwrap();
    }
}

#[test]
fn agent_stands_down_when_ovnkube_enables_steering() {
    let rig = Rig::from_lab(Lab::builder().release(Release::V1_3).start().unwrap());
    let _agent = start_event_driven_agent(&rig);
    rig.lab.set_flows(FlowSet::Steering).unwrap();
    rig.wait_for_bridge("the agent to leave steering to ovnkube-node", |bridge| {
        bridge["standing_down"] == true
    });
    let flows = rig.lab.flows(BRIDGE).unwrap();
    assert!(
        !flows.iter().any(|flow| flow.starts_with(COOKIE_PREFIX)),
        "{flows:#?}"
    );
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_steered_udns(&rig, &[1, 2, 3]);
}

/// tc cannot offload a datapath flow that matches only part of the VLAN priority (PCP).
#[test]
fn tagged_megaflows_match_full_pcp() {
    let rig = Rig::from_lab(Lab::builder().vlan(100).start().unwrap());
    let _agent = start_event_driven_agent(&rig);
    let uplink = rig.lab.ofport(&rig.lab.uplink()).unwrap();
    let packet = format!("in_port={uplink},dl_vlan=100,dl_dst={BRIDGE_MAC},tcp");
    let trace = rig
        .lab
        .appctl(Daemon::Vswitchd, &["ofproto/trace", BRIDGE, &packet])
        .unwrap();
    let megaflow = trace.lines().find(|line| line.starts_with("Megaflow:"));
    assert!(
        megaflow.unwrap().contains("dl_vlan=100,dl_vlan_pcp=0"),
        "{trace}"
    );
}
