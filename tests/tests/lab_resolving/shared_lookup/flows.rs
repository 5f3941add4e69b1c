//! Tests when the agent installs and removes the shared lookup flows on br-int, and that followers
//! fall back to resolving on demand without them.
//!
//! The shared lookup lets a router without a binding (a follower) use the binding of the one router
//! that receives ARP/NDP (the source).

use std::{fs, os::unix::net::UnixListener};

use neighsteer_tests::{
    lab::{BRIDGE, Daemon, Lab, Network, wait_until},
    tools::run_checked,
};

use super::{
    COOKIE, MACS, NodeSize, SentFrame, add_hosts_known_to_source, first_frames, insert_bindings,
    lookup_flows, lookup_meter_count, nth_unused_address_pair, start_lookup_agent, start_node,
};
use crate::rig::{Rig, STEER, TIMEOUT, eventually};

#[track_caller]
fn assert_lookup_works(rig: &Rig, host_number: u8) {
    rig.wait_for_lookup(BRIDGE, "active");
    let hosts = nth_unused_address_pair(host_number);
    insert_bindings(rig, Network::DEFAULT, &hosts, MACS[0]);
    assert_eq!(
        first_frames(rig, hosts),
        [SentFrame::DatagramTo(MACS[0]); 2]
    );
}

#[track_caller]
fn assert_resolves_on_demand(rig: &Rig, host_number: u8) {
    for host in add_hosts_known_to_source(rig, host_number..=host_number) {
        rig.ping(Network(1), host);
        let source_and_first_udn = [0, 1];
        rig.wait_for_bindings_on_networks(host, &source_and_first_udn);
    }
}

#[test]
fn lookup_flows_require_steering_in_default_mode() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 1 });
    // Rows for the unspecified address must not break the lookup's self-check.
    let unspecified = ["0.0.0.0", "::"].map(|ip| ip.parse().unwrap());
    for network in rig.lab.networks() {
        insert_bindings(&rig, network, &unspecified, MACS[0]);
    }

    // Observing, a dry run and `doctor` install no flows.
    let mut observer = rig.agent(&[]);
    rig.wait_until_status("the observer to settle", |status| status["settled"] == true);
    rig.run(&["agent", "--dry-run", "--steer"]);
    rig.run(&["doctor", "--steer"]);
    assert_eq!(lookup_flows(&rig), Vec::<String>::new());
    observer.terminate(TIMEOUT).unwrap();

    // A clean stop leaves nothing.
    start_lookup_agent(&rig, &[]).terminate(TIMEOUT).unwrap();
    assert_eq!(lookup_flows(&rig), Vec::<String>::new());
    assert_eq!(lookup_meter_count(&rig), 0);

    // `cleanup` and an observer delete the flows that a crash has left behind.
    let crash = || {
        start_lookup_agent(&rig, &[]).kill().unwrap();
        assert!(
            !lookup_flows(&rig).is_empty(),
            "the flows must survive a crash"
        );
    };
    crash();
    run_checked(&mut rig.command(&["cleanup"]));
    assert_eq!(lookup_flows(&rig), Vec::<String>::new());
    crash();
    let mut observer = rig.agent(&[]);
    wait_until(
        TIMEOUT / 2,
        "an observer to delete the lookup flows",
        || lookup_flows(&rig).pop().map_or(Ok(()), Err),
    )
    .unwrap();
    observer.terminate(TIMEOUT).unwrap();

    // So does an agent with either flag.
    for (host_number, flag) in [(1, "--no-shared-lookup"), (2, "--mirror=asked")] {
        crash();
        let _agent = rig.steering_agent_with(&[&STEER[..], &[flag]].concat());
        rig.wait_for_lookup(BRIDGE, "off");
        eventually(
            format_args!("an agent with {flag} to delete the lookup flows"),
            || match lookup_flows(&rig).pop() {
                Some(flow) => Err(flow),
                None => Ok(()),
            },
        );
        assert_resolves_on_demand(&rig, host_number);
    }

    // Pausing removes the flows, and resuming restores them.
    let _agent = start_lookup_agent(&rig, &[]);
    run_checked(&mut rig.query(&["pause"]));
    assert_eq!(lookup_flows(&rig), Vec::<String>::new());
    assert_eq!(lookup_meter_count(&rig), 0);
    run_checked(&mut rig.query(&["resume"]));
    assert_lookup_works(&rig, 3);
}

#[test]
fn shadowed_lookup_is_reported_and_falls_back_to_resolving() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 1 });
    let _agent = start_lookup_agent(&rig, &[]);
    // The dump is sorted by table, and OVN's table has the lowest number.
    let flows = lookup_flows(&rig);
    let table = flows[0]
        .split(", ")
        .find(|part| part.starts_with("table="))
        .unwrap();
    let shadowing_flow = format!("cookie=0xf0,{table},priority=5,actions=drop");
    rig.lab
        .ofctl_on("br-int", &["add-flow"], &[&shadowing_flow])
        .unwrap();
    assert_resolves_on_demand(&rig, 1);

    let lookup = rig.wait_for_lookup(BRIDGE, "unavailable");
    let reason = lookup["reason"].as_str().unwrap();
    for mut command in [
        rig.query(&["status", "--details"]),
        rig.command(&["doctor", "--steer"]),
    ] {
        let text = String::from_utf8(command.output().unwrap().stdout).unwrap();
        let words: Vec<_> = text.split_whitespace().collect();
        assert!(words.join(" ").contains(reason), "{reason}: {text}");
    }
    assert_resolves_on_demand(&rig, 2);

    rig.lab
        .ofctl_on("br-int", &["del-flows"], &["cookie=0xf0/-1"])
        .unwrap();
    assert_lookup_works(&rig, 3);
}

/// At startup, ovnkube treats any flow on br-int as a sign that ovn-controller is ready, so the
/// agent must not add its flows before OVN's are there.
#[test]
fn deleted_flows_are_restored_only_after_ovn_flows() {
    let mut rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 1 });
    let mut first_agent = start_lookup_agent(&rig, &[]);
    let ours = format!("cookie={COOKIE}/-1");
    rig.lab
        .ofctl_on("br-int", &["del-flows"], &[&ours])
        .unwrap();
    eventually("the lookup flows to be restored", || {
        lookup_flows(&rig).pop().ok_or("there are no lookup flows")
    });
    assert_lookup_works(&rig, 1);

    // Now delete OVN's flows too, with no ovn-controller to restore them.
    rig.lab.kill_daemon(Daemon::Controller).unwrap();
    rig.lab.ofctl_on("br-int", &["del-flows"], &[]).unwrap();
    let assert_br_int_stays_empty = |host_number: u8| {
        rig.wait_until_status("the lookup to become inactive", |status| {
            status["shared_lookup"][BRIDGE]["state"]
                .as_str()
                .is_some_and(|state| state != "active")
        });
        // A mirrored row proves that the agent has run since the deletion.
        let next_hop = format!("172.18.7.{host_number}");
        rig.make_source_learn_next_hop(&next_hop);
        rig.wait_for_bindings_on_networks(next_hop.parse().unwrap(), &[0, 1, 2]);
        assert_eq!(rig.lab.flows("br-int").unwrap(), Vec::<String>::new());
    };
    assert_br_int_stays_empty(1);

    // A new agent also leaves the empty bridge alone.
    first_agent.terminate(TIMEOUT).unwrap();
    let _second_agent = rig.steering_agent();
    assert_br_int_stays_empty(2);

    rig.lab.start_daemon(Daemon::Controller).unwrap();
    assert_lookup_works(&rig, 2);
}

#[test]
fn trace_timeout_does_not_delete_flows() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 1 });
    let mut agent = start_lookup_agent(&rig, &[]);
    let flows = lookup_flows(&rig);
    let pid = rig.lab.pid(Daemon::Vswitchd).unwrap();
    let socket = rig.lab.directory().join(format!("ovs-vswitchd.{pid}.ctl"));
    // The agent tries this socket path before the one the lab's ovs-vswitchd listens on.
    let _never_answers = UnixListener::bind(&socket).unwrap();
    let log_result =
        agent.wait_for_log("the trace of the shared lookup has timed out", 2 * TIMEOUT);
    fs::remove_file(&socket).unwrap();
    log_result.unwrap();
    assert_eq!(lookup_flows(&rig), flows);
    assert_eq!(rig.status()["shared_lookup"][BRIDGE]["state"], "active");
}

/// `ovs-ctl restart` saves flows but not meters. If any flow were rejected during the restore,
/// br-int would be left empty.
#[test]
fn saved_flows_can_be_restored_without_meters() {
    let rig = start_node(Lab::builder(), NodeSize { udns: 2, pods: 1 });
    start_lookup_agent(&rig, &[]).kill().unwrap();
    let ofctl = |arguments: &[&str], operands: &[&str]| {
        let arguments = [&["-OOpenFlow15"], arguments].concat();
        rig.lab.ofctl_on("br-int", &arguments, operands).unwrap()
    };
    let ours = lookup_flows(&rig);
    let file = rig.lab.directory().join("saved.flows");
    fs::write(
        &file,
        ofctl(&["--no-names", "--no-stats", "dump-flows"], &[]),
    )
    .unwrap();
    ofctl(&["del-meters"], &[]);
    ofctl(&["del-flows"], &[]);
    ofctl(&["--bundle", "replace-flows"], &[file.to_str().unwrap()]);
    assert_eq!(lookup_flows(&rig).len(), ours.len());
}
