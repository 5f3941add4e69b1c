//! Tests the agent on the Open vSwitch kernel datapath. These tests only run in the VMs started by
//! `cargo xtask vm run`.

mod bare_metal;
mod bond;
mod bursts;
mod costs;
mod dpu;
mod healing;
mod ovs_bond;
mod redirect;
mod shared_lookup;
mod twins;

use std::{fs, process::Command, time::Duration};

use neighsteer_tests::{
    frames::ndp::Ndp,
    lab::{
        AgentProcess, BRIDGE, BRIDGE_MAC, Daemon, FlowSet, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC,
        Lab, NODE_IPV6, Network, Release, binary, wait_until,
    },
    rig::{COOKIE, Rig, STEER, TIMEOUT, eventually, packets_on},
    stream::during_stream,
    vm,
};
use serde_json::Value;

/// Starts a lab on the kernel datapath. Returns `None` outside a VM, where the test is skipped.
fn start_rig() -> Option<Rig> {
    if vm::skip_outside_vm() {
        return None;
    }
    // Disable the simulated ovnkube flow manager, which would delete our flows. These tests read
    // the flows' packet counters even while the agent is down.
    let builder = Lab::builder().run_manager(false).kernel_datapath();
    Some(Rig::new(builder.udns(3).pods_on_networks([1])))
}

/// Starts an agent with `extra_flags` and waits until it is steering.
fn start_steering_agent(rig: &Rig, extra_flags: &[&str]) -> AgentProcess {
    let agent = rig.agent(&[&STEER, extra_flags].concat());
    eventually("steering flows and an attached eBPF program", || {
        let status = rig.status();
        let bridge = &status["steering"][0];
        let converged =
            bridge["converged"] == true && bridge["flows"].as_u64().is_some_and(|count| count > 0);
        let attached = status["datapath"][0]["mode"].is_string();
        if converged && attached {
            Ok(())
        } else {
            Err(format!("{status}, {}", agent.log()))
        }
    });
    agent
}

/// Returns the agent's status. Retries, because a virtual machine may stall and the agent
/// disconnects stalled clients.
fn status(lab: &Lab) -> Value {
    eventually("the agent's status", || lab.status())
}

/// Retries a query subcommand until it prints valid JSON, and returns the result.
fn query(rig: &Rig, command: &[&str]) -> Value {
    let mut command = rig.query(&[command, &["--output", "json"]].concat());
    eventually("valid JSON from the agent", || {
        let output = command.output().unwrap();
        serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))
    })
}

/// Builds a unicast Router Advertisement. Nothing else on the link sends these, so they can be
/// counted exactly.
fn advertisement() -> Vec<u8> {
    Ndp::router_advertisement(GATEWAY_MAC)
        .packet(GATEWAY_IPV6, NODE_IPV6)
        .frame(GATEWAY_MAC, BRIDGE_MAC)
        .to_bytes()
}

/// Returns the eBPF program's count of steered Router Advertisements.
fn steered_ra_count(rig: &Rig) -> u64 {
    let stats = rig.stats().unwrap();
    let uplink = rig.lab.uplink();
    packets_on(&stats, &uplink, "router-advertisement", "steer-ra")
}

/// Waits until our flow for Router Advertisements has matched exactly `frames` frames.
fn wait_until_steered(lab: &Lab, frames: u64) {
    eventually("every frame to match the flow", || {
        let (packets, flows) = lab.flow_counters(&[COOKIE, "icmp_type=134"]).unwrap();
        if packets == frames && flows == 1 {
            Ok(())
        } else {
            Err(format!(
                "{packets} of {frames} frames were counted by {flows} flows"
            ))
        }
    });
}

/// Disables `accept_ra` so that the host does not install routes from the test's advertisements.
fn disable_accept_ra(lab: &Lab) {
    let accept = format!("/proc/sys/net/ipv6/conf/{BRIDGE}/accept_ra");
    lab.node_netns()
        .enter(|| fs::write(accept, "0"))
        .unwrap()
        .unwrap();
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn steering_is_uninterrupted_by_crash_restart_and_detach() {
    let Some(rig) = start_rig() else { return };
    let lab = &rig.lab;
    disable_accept_ra(lab);
    // Lasting flows (those that survive ovnkube-node's flow sync) expire once the agent stops
    // renewing its lease, so killing the agent would lose their counters.
    let flags = ["--no-lasting-flows"];
    let mut first_agent = start_steering_agent(&rig, &flags);
    let (mut sent, ()) = during_stream(lab, &advertisement(), || first_agent.kill().unwrap());
    wait_until_steered(lab, sent);
    assert_eq!(steered_ra_count(&rig), sent);

    // The next agent takes over the existing flows and program.
    let (sent_during_restart, mut second_agent) =
        during_stream(lab, &advertisement(), || start_steering_agent(&rig, &flags));
    sent += sent_during_restart;
    wait_until_steered(lab, sent);
    assert_eq!(steered_ra_count(&rig), sent);
    let status = status(lab);
    assert_eq!(status["steering"][0]["flows_added"], 0, "{status}");

    // Without the program, frames are still steered but no longer counted.
    second_agent.kill().unwrap();
    let detach = || rig.datapath(&["detach", &lab.uplink()]);
    let (sent_during_detach, output) = during_stream(lab, &advertisement(), detach);
    assert!(output.status.success(), "{output:?}");
    wait_until_steered(lab, sent + sent_during_detach);
}

#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn first_connections_succeed_during_flow_churn() {
    if vm::skip_outside_vm() {
        return;
    }
    let builder = Lab::builder()
        .release(Release::V1_3)
        .pods_on_networks([2, 3]);
    let rig = Rig::from_lab(builder.kernel_datapath().start().unwrap());
    let _agent = start_steering_agent(&rig, &[]);
    rig.connect_under_churn(&[Network(2), Network(3)], 100);
}

/// On startup, ovs-vswitchd deletes the existing ingress qdisc and our filter along with it.
#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn filter_removed_by_vswitchd_is_reattached() {
    let Some(mut rig) = start_rig() else { return };
    disable_accept_ra(&rig.lab);
    let offload = "other_config:hw-offload=true";
    rig.lab
        .vsctl(["set", "Open_vSwitch", ".", offload])
        .unwrap();
    rig.lab.restart_daemon(Daemon::Vswitchd).unwrap();

    // The agent does not install its flows until the manager has.
    rig.lab.set_flows(FlowSet::Base).unwrap();
    let mut agent = start_steering_agent(&rig, &["--check-interval", "1"]);
    rig.lab.restart_daemon(Daemon::Vswitchd).unwrap();
    // Only Linux 6.1 uses a tc filter. Newer kernels attach through TCX, which needs no qdisc.
    if vm::kernel().as_deref() == Some("6.1") {
        agent
            .wait_for_log("the eBPF program is not attached any more", TIMEOUT)
            .unwrap();
    }

    let before = steered_ra_count(&rig);
    eventually("a frame to be counted", || {
        rig.lab
            .send_from_outside(&[advertisement()], Duration::ZERO)
            .unwrap();
        let count = steered_ra_count(&rig);
        if count > before { Ok(()) } else { Err(count) }
    });
}

/// The neighbour table limit is only visible in the initial network namespace, so run the agent
/// there, as on a real node.
#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn full_kernel_neighbour_table_raises_incident() {
    let Some(rig) = start_rig() else { return };
    let lab = &rig.lab;
    // Use reachable entries: the kernel does not evict them, and permanent ones are exempt from the
    // limit.
    let mut ip_commands = "link add full type veth peer name other\n\
                    ntable change name arp_cache dev full base_reachable 3600000\n"
        .to_owned();

    for host in 1..=48 {
        ip_commands +=
            &format!("neigh add 192.0.2.{host} lladdr 02:00:00:00:00:01 dev full nud reachable\n");
    }
    let batch = lab.directory().join("neighbours");
    fs::write(&batch, ip_commands).unwrap();
    let fill_status = Command::new("ip").arg("-b").arg(&batch).status().unwrap();
    assert!(fill_status.success());

    // Lower the limit, so that the 48 entries almost fill the table.
    fs::write("/proc/sys/net/ipv4/neigh/default/gc_thresh3", "50").unwrap();
    let mut agent = Command::new(binary().unwrap())
        .args(["agent", "--datapath=none"])
        .args(STEER)
        .args(lab.agent_flags())
        .spawn()
        .unwrap();

    let state_flags =
        ["--state-dir", &lab.state_directory().display().to_string()].map(str::to_owned);
    let wait_for_output = |command: &[&str], flags: &[String], expected: &str| {
        wait_until(TIMEOUT, expected, || {
            let mut command = lab.neighsteer(command).unwrap();
            let output = command.args(flags).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if text.contains(expected) {
                Ok(())
            } else {
                Err(format!("{output:?}"))
            }
        })
    };
    let table_warning = "IPv4 neighbour table has";
    let gateway = GATEWAY_IPV4.to_string();
    let why = ["why", "default", &gateway];
    let reported = wait_for_output(&["incidents"], &state_flags, table_warning)
        .and_then(|()| wait_for_output(&why, &lab.agent_flags(), table_warning));

    // Restore the default limit and stop the agent before reporting any failure.
    fs::write("/proc/sys/net/ipv4/neigh/default/gc_thresh3", "1024").unwrap();
    let result = reported
        .and_then(|()| wait_for_output(&["incidents"], &state_flags, "no incident is open"));
    agent.kill().unwrap();
    agent.wait().unwrap();
    result.unwrap();
}
