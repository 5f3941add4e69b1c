//! Tests for faults on the node itself, such as dead daemons, missing ports and bad flows. When a
//! fault stops pods from opening new connections, `status` must identify the failing component
//! until it is repaired.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::atomic::{AtomicU16, Ordering},
    time::{Duration, Instant},
};

use neighsteer_tests::{
    exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK, EXIT_UNKNOWN},
    lab::{AgentProcess, BRIDGE, Daemon, FlowSet, Lab, Network, Release, wait_until},
};
use nix::sys::signal::Signal;

use crate::{
    alerts::assert_alert_fires,
    faults::{Mode, all_incidents, start_node},
    open_incidents,
    rig::{Rig, STEER, TIMEOUT, eventually},
};

/// Starts a node with the flows of OVN-Kubernetes v1.3.
pub(crate) fn start_v1_3_node(mode: Mode) -> (Rig, AgentProcess) {
    start_node(Lab::builder().release(Release::V1_3), mode)
}

#[derive(Clone, Copy, PartialEq)]
enum Family {
    Ipv4,
    Ipv6,
}

fn add_new_host(rig: &Rig, family: Family) -> IpAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0x4001);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let [high, low] = number.to_be_bytes();
    let host = if family == Family::Ipv4 {
        Ipv4Addr::new(172, 18, high, low).into()
    } else {
        Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 0, number).into()
    };
    rig.lab.add_external_host(host).unwrap();
    host
}

/// Returns whether a UDN pod can reach a previously unseen neighbour over both IPv4 and IPv6.
fn can_connect(rig: &Rig) -> bool {
    [Family::Ipv4, Family::Ipv6].into_iter().all(|family| {
        let reply = rig.lab.ping(
            Network(1),
            add_new_host(rig, family),
            Duration::from_secs(1),
        );
        matches!(reply, Ok(Some(_)))
    })
}

fn try_connect(rig: &Rig) -> Result<(), &'static str> {
    if can_connect(rig) {
        Ok(())
    } else {
        Err("a ping got no reply")
    }
}

/// Runs `status`, and returns whether the node is healthy along with the output.
pub(crate) fn status(rig: &Rig) -> (bool, String) {
    let output = rig.query(&["status"]).output().unwrap();
    (
        output.status.success(),
        String::from_utf8(output.stdout).unwrap(),
    )
}

/// Waits until `status` fails and prints `expected`.
fn wait_for_error(rig: &Rig, expected: &str) {
    wait_until(TIMEOUT * 2, expected, || {
        let (is_healthy, text) = status(rig);
        if !is_healthy && text.contains(expected) {
            Ok(())
        } else {
            Err(text)
        }
    })
    .unwrap();
}

/// Like [`wait_for_error`], but new connections must fail too.
#[track_caller]
fn wait_for_outage(rig: &Rig, expected: &str) {
    let start = Instant::now();
    wait_until(TIMEOUT * 2, expected, || {
        let works = can_connect(rig);
        let (is_healthy, text) = status(rig);
        if !works && !is_healthy && text.contains(expected) {
            Ok(())
        } else {
            Err(format!("the pod can connect: {works}\n{text}"))
        }
    })
    .unwrap();
    println!(
        "`{expected}` was reported after {:.0?}; open incidents: {:?}",
        start.elapsed(),
        open_incidents(rig)
    );
}

#[track_caller]
fn wait_for_recovery(rig: &Rig) {
    wait_until(TIMEOUT * 2, "the pod to connect", || try_connect(rig)).unwrap();
    wait_until(TIMEOUT * 2, "a healthy status", || {
        let (is_healthy, text) = status(rig);
        if is_healthy { Ok(()) } else { Err(text) }
    })
    .unwrap();
}

#[track_caller]
pub(crate) fn assert_prints(rig: &Rig, command: &[&str], code: i32, expected: &str) {
    let output = rig.run(command);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code() == Some(code) && text.contains(expected),
        "{command:?}: {text}{}",
        output.status
    );
}

/// Waits until all open incidents have the given `cause`, then checks that the alert fires and that
/// `audit`, `doctor` and `why` report it.
#[track_caller]
fn assert_reported_everywhere(rig: &Rig, cause: &str, expected: &str) {
    wait_for_outage(rig, expected);
    eventually("incidents with other causes to close", || {
        let open = open_incidents(rig);
        if open.iter().all(|key| key.starts_with(cause)) {
            Ok(())
        } else {
            Err(format!("{open:?}"))
        }
    });
    assert_alert_fires(rig, "NeighsteerNodeAtRisk", &format!("cause='{cause}'"));

    let host = add_new_host(rig, Family::Ipv6).to_string();
    for command in [
        &["audit"][..],
        &["doctor"],
        &["why", "tenant-1", &host, "--passive"],
    ] {
        assert_prints(rig, command, EXIT_FAULT, expected);
    }
}

/// Stalls and then kills a daemon. `expected` holds the status text for `[stalled, killed]`, or
/// `None` if pods should be unaffected.
fn stall_and_kill(rig: &mut Rig, daemon: Daemon, expected: Option<[&str; 2]>) {
    let check = |rig: &Rig, expected: Option<&str>| match expected {
        Some(expected) => wait_for_outage(rig, expected),
        None => eventually(daemon.name(), || try_connect(rig)),
    };
    rig.lab.signal_daemon(daemon, Signal::SIGSTOP).unwrap();
    check(rig, expected.map(|[stalled, _]| stalled));
    rig.lab.signal_daemon(daemon, Signal::SIGCONT).unwrap();
    wait_for_recovery(rig);

    rig.lab.kill_daemon(daemon).unwrap();
    check(rig, expected.map(|[_, killed]| killed));
    rig.lab.start_daemon(daemon).unwrap();
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_recovery(rig);
}

#[test]
fn stalled_or_dead_ovn_controller_is_reported() {
    let (mut rig, _agent) = start_v1_3_node(Mode::Steering);
    let expected = [
        "ovn-controller does not answer",
        "ovn-controller is not running",
    ];
    stall_and_kill(&mut rig, Daemon::Controller, Some(expected));
}

#[test]
fn stalled_or_dead_ovs_vswitchd_is_reported() {
    let (mut rig, _agent) = start_v1_3_node(Mode::Observing);
    let expected = [
        "ovs-vswitchd does not answer",
        "ovs-vswitchd is not running",
    ];
    stall_and_kill(&mut rig, Daemon::Vswitchd, Some(expected));
}

#[test]
fn pods_depend_on_southbound_but_not_northbound_or_northd() {
    let (mut rig, _agent) = start_v1_3_node(Mode::Observing);
    stall_and_kill(
        &mut rig,
        Daemon::Southbound,
        Some([
            "OVN_Southbound does not answer",
            "not connected to the southbound database",
        ]),
    );
    for daemon in [Daemon::Northbound, Daemon::Northd] {
        stall_and_kill(&mut rig, daemon, None);
    }
}

#[test]
fn stalled_or_dead_ovs_database_is_reported() {
    let (mut rig, _agent) = start_v1_3_node(Mode::Steering);
    rig.lab
        .signal_daemon(Daemon::OvsDatabase, Signal::SIGSTOP)
        .unwrap();
    wait_for_error(&rig, "Open_vSwitch does not answer");
    rig.lab.kill_daemon(Daemon::OvsDatabase).unwrap();
    wait_for_outage(&rig, "Open_vSwitch is disconnected");
    rig.lab.start_daemon(Daemon::OvsDatabase).unwrap();
    wait_for_recovery(&rig);
}

#[test]
fn daemon_restarts_raise_no_incidents() {
    let (mut rig, _agent) = start_v1_3_node(Mode::Steering);
    for daemon in [
        Daemon::Controller,
        Daemon::Northd,
        Daemon::Northbound,
        Daemon::Southbound,
        Daemon::OvsDatabase,
        Daemon::Vswitchd,
    ] {
        rig.lab.restart_daemon(daemon).unwrap();
        rig.lab.set_flows(FlowSet::Legacy).unwrap();
        wait_for_recovery(&rig);
    }
    assert!(all_incidents(&rig).is_empty(), "{:?}", all_incidents(&rig));
}

#[test]
fn stopped_ovn_controller_makes_why_fail_or_report_unknown() {
    let (mut rig, _agent) = start_v1_3_node(Mode::Steering);
    let known_host = add_new_host(&rig, Family::Ipv4);
    rig.ping(Network(1), known_host);
    // ovn-controller can send the first packet before it has installed the row's flow.
    rig.wait_for_bindings_on_networks(known_host, &[0, 1]);
    rig.nbctl(&["--wait=hv", "sync"]);
    rig.lab.stop_daemon(Daemon::Controller).unwrap();
    let expected = "ovn-controller is not running";
    assert_reported_everywhere(&rig, "daemon-down", expected);

    // `bindings` gets the mirror's mode from the agent.
    let state = rig.lab.state_directory().display().to_string();
    assert_prints(
        &rig,
        &["bindings", "--state-dir", &state],
        EXIT_OK,
        expected,
    );
    rig.ping(Network(1), known_host);
    let known_host = known_host.to_string();
    let unknown = "unknown  binding";
    assert_prints(
        &rig,
        &["why", "tenant-1", &known_host],
        EXIT_UNKNOWN,
        expected,
    );
    assert_prints(
        &rig,
        &["why", "tenant-1", &known_host, "--passive"],
        EXIT_UNKNOWN,
        unknown,
    );

    let bundle = rig
        .lab
        .directory()
        .join("case.tar.gz")
        .display()
        .to_string();
    rig.run(&["bundle", &bundle]);
    assert_prints(&rig, &["audit", "--from", &bundle], EXIT_FAULT, expected);
    assert_prints(
        &rig,
        &["why", "tenant-1", &known_host, "--from", &bundle],
        EXIT_UNKNOWN,
        unknown,
    );
}

#[test]
fn removed_or_renumbered_uplink_is_reported() {
    let (rig, _agent) = start_v1_3_node(Mode::Steering);
    let uplink = rig.lab.uplink();
    let old_port = rig.lab.ofport(&uplink).unwrap();
    let assert_why_reports = |expected: &str| {
        let output = rig.run(&["why", "tenant-1", "172.18.0.1"]);
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(EXIT_ERROR), "{text}");
        let unknown_network_advice = "give a UDN";
        assert!(
            text.contains(expected) && !text.contains(unknown_network_advice),
            "{text}"
        );
    };
    rig.lab.vsctl(["del-port", BRIDGE, &uplink]).unwrap();
    // The incident is not open yet.
    assert_why_reports("uplink");
    wait_for_outage(&rig, "is not a working port of br-ex");
    assert_alert_fires(&rig, "NeighsteerNodeAtRisk", "cause='port-missing'");
    wait_for_outage(&rig, &format!("is not steering: the uplink {uplink} "));
    assert_why_reports(&format!("the uplink {uplink} is not a working port"));
    rig.lab.vsctl(["add-port", BRIDGE, &uplink]).unwrap();
    let expected = format!("stale port number {old_port},");
    assert_reported_everywhere(&rig, "stale-flows", &expected);
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_recovery(&rig);
}

#[test]
fn renumbered_patch_port_is_reported() {
    let (rig, _agent) = start_node(
        Lab::builder().release(Release::V1_1).vlan(100),
        Mode::Observing,
    );
    rig.lab
        .vsctl([
            "set",
            "Interface",
            &Network(1).patch_port(),
            "ofport_request=77",
        ])
        .unwrap();
    assert_reported_everywhere(
        &rig,
        "stale-flows",
        "lack the patch port (77) of network tenant-1",
    );
    assert_prints(
        &rig,
        &["why", "tenant-2", "172.18.0.1"],
        EXIT_OK,
        "nothing is wrong",
    );
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_recovery(&rig);
}

#[test]
fn follower_without_egress_flows_is_reported() {
    let (rig, _agent) = start_v1_3_node(Mode::Steering);
    let udn1_port = rig.lab.ofport(&Network(1).patch_port()).unwrap();
    let udn2_port = rig.lab.ofport(&Network(2).patch_port()).unwrap();
    let delete_flows_from = |port| {
        // 0xdeff105 is ovnkube-node's cookie, and the mask -1 matches it exactly.
        let flows = format!("cookie=0xdeff105/-1,in_port={port}");
        rig.lab.ofctl_on(BRIDGE, &["del-flows"], &[&flows]).unwrap();
    };
    delete_flows_from(udn2_port);
    assert_prints(&rig, &["doctor"], EXIT_FAULT, "of network tenant-2");
    delete_flows_from(udn1_port);
    assert_reported_everywhere(&rig, "stale-flows", "of networks tenant-1, tenant-2");
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_recovery(&rig);
}

#[test]
fn steering_flows_do_not_mask_missing_ovnkube_flows() {
    let (rig, _agent) = start_v1_3_node(Mode::Steering);
    // With these flows, the bridge does not look newly started, so the agent keeps steering.
    for flow in [
        "priority=3,tcp,actions=NORMAL",
        "priority=3,udp,actions=NORMAL",
    ] {
        rig.lab.ofctl_on(BRIDGE, &["add-flow"], &[flow]).unwrap();
    }
    rig.lab
        .ofctl_on(BRIDGE, &["del-flows"], &["cookie=0xdeff105/-1"])
        .unwrap();
    let expected = "has no ovnkube-node flow";
    wait_for_outage(&rig, expected);
    assert_prints(&rig, &["doctor"], EXIT_FAULT, expected);
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_recovery(&rig);
}

#[test]
fn flows_dropping_replies_or_requests_are_reported() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    for flow in [
        "priority=998,arp,arp_op=2",
        "priority=999,icmp6,icmp_type=135",
    ] {
        rig.lab
            .ofctl_on(BRIDGE, &["add-flow"], &[&format!("{flow},actions=drop")])
            .unwrap();
    }
    wait_for_outage(&rig, "priority=998");
    wait_for_outage(&rig, "drops the neighbour solicitations");
    assert_alert_fires(&rig, "NeighsteerNodeAtRisk", "cause='frames-dropped'");
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_recovery(&rig);
}

#[test]
fn no_forward_and_no_receive_ports_are_reported() {
    let (rig, _agent) = start_v1_3_node(Mode::Steering);
    for (name, action) in [
        (rig.lab.uplink(), "forward"),
        (Network(1).patch_port(), "receive"),
    ] {
        let port = rig.lab.ofport(&name).unwrap().to_string();
        let mod_port = |action: &str| {
            rig.lab
                .ofctl_on(BRIDGE, &["mod-port"], &[&port, action])
                .unwrap()
        };
        mod_port(&format!("no-{action}"));
        assert_reported_everywhere(
            &rig,
            "frames-dropped",
            &format!("mod-port br-ex {port} {action}"),
        );
        mod_port(action);
        wait_for_recovery(&rig);
    }
}

#[test]
fn drop_flow_on_integration_bridge_is_reported() {
    let (rig, _agent) = start_v1_3_node(Mode::Observing);
    let flow = "table=9,priority=999,arp,arp_op=2";
    rig.lab
        .ofctl_on("br-int", &["add-flow"], &[&format!("{flow},actions=drop")])
        .unwrap();
    wait_for_outage(&rig, "lost behind the patch port");
    rig.lab
        .ofctl_on("br-int", &["--strict", "del-flows"], &[flow])
        .unwrap();
    wait_for_recovery(&rig);
}

#[test]
fn replies_lost_by_single_follower_are_reported() {
    let (rig, _agent) = start_v1_3_node(Mode::Steering);
    let port = Network(1).external_port();
    rig.nbctl(&["lrp-set-enabled", &port, "disabled"]);
    assert_reported_everywhere(&rig, "frames-dropped", "do not reach network tenant-1");
    rig.nbctl(&["lrp-set-enabled", &port, "enabled"]);
    wait_for_recovery(&rig);
}

#[test]
fn missing_or_foreign_flow_on_last_follower_is_reported() {
    let (rig, _agent) = start_v1_3_node(Mode::Steering);
    let port = rig.lab.ofport(&Network(2).patch_port()).unwrap();
    for (verb, flow, expected) in [
        (
            "del-flows",
            "cookie=0xdeff105/-1,ip",
            ") of network tenant-2",
        ),
        (
            "add-flow",
            "cookie=0xbad,priority=999,arp,actions=drop",
            "drops the ARP requests of network tenant-2",
        ),
    ] {
        rig.lab
            .ofctl_on(BRIDGE, &[verb], &[&format!("in_port={port},{flow}")])
            .unwrap();
        wait_for_error(&rig, expected);
        assert_prints(&rig, &["doctor"], EXIT_FAULT, expected);
        rig.lab.set_flows(FlowSet::Legacy).unwrap();
        wait_for_recovery(&rig);
    }
}

#[test]
fn observer_reports_harmful_no_flood_flags_without_clearing_them() {
    let (rig, _agent) = start_v1_3_node(Mode::Observing);
    rig.lab.set_no_flood(Network(1), true).unwrap();
    let before = rig.lab.bridge_state().unwrap();
    assert_reported_everywhere(&rig, "no-flood", "ovs-ofctl mod-port br-ex");
    assert_eq!(rig.lab.bridge_state().unwrap(), before);
    rig.lab.clear_no_flood().unwrap();
    wait_for_recovery(&rig);
}

/// Lasting flows are those that survive ovnkube-node's flow sync.
#[test]
fn audit_does_not_advise_no_flood_without_lasting_flows() {
    let rig = Rig::new(Lab::builder().release(Release::V1_3).udns(2));
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let _agent = rig.agent(&[&STEER[..], &["--no-lasting-flows"]].concat());
    rig.wait_for_lease();
    assert_prints(&rig, &["audit"], EXIT_OK, "do not set no-flood by hand");
}

#[test]
fn dead_mirror_is_reported_without_repeated_requests() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    rig.lab.set_flows(FlowSet::Steering).unwrap();
    // The agent defers to these upstream steering flows, but nothing mirrors for them.
    rig.wait_for_bridge("the agent to defer", |bridge| {
        bridge["standing_down"] == true
    });
    wait_for_outage(&rig, "nothing mirrors its bindings");
    assert_alert_fires(&rig, "NeighsteerNodeAtRisk", "cause='not-mirrored'");

    let host = add_new_host(&rig, Family::Ipv4).to_string();
    assert_prints(
        &rig,
        &["why", "tenant-1", &host],
        EXIT_FAULT,
        "nothing mirrors its bindings",
    );
    assert_prints(
        &rig,
        &["why", "default", &host],
        EXIT_OK,
        "nothing is wrong",
    );
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    wait_for_recovery(&rig);
}
