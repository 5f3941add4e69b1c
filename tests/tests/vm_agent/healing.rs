//! Tests that healing repairs stale MACs on the kernel datapath when the uplink is a Linux bond.

use std::time::Duration;

use aya::programs::TcAttachType;
use neighsteer_tests::{
    failovers::{
        assert_misleading_failovers_heal,
        two_macs::{ABSENCE, Role, TwoMacs, assert_outages_within_limits},
    },
    healing::{
        agent_with_assignments, assert_host_move_heals, heal_each_fault, healing_agent,
        routed_streams,
    },
    lab::{BRIDGE, FlowSet, Lab, Network},
    other_program::{OtherProgram, assert_no_incident_so_far},
    rig::Rig,
    tools::run_checked,
    vm,
};

/// How long an announced machine takes to serve.
const TIME_TO_SERVE: Duration = Duration::from_secs(15);

/// To cover both modes, the agent runs with `--heal` on Linux 6.1 and with `--steer` on the other
/// kernel.
#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn stale_macs_are_healed_behind_bond() {
    if vm::skip_outside_vm() {
        return;
    }
    let rig = Rig::new(
        Lab::builder()
            .kernel_datapath()
            .udns(1)
            .pods_on_networks([0, 1]),
    );
    rig.lab.make_bare_metal(FlowSet::Legacy).unwrap();
    let flag = if vm::kernel().as_deref() == Some("6.1") {
        "--heal"
    } else {
        "--steer"
    };
    let _agent = agent_with_assignments(&rig, flag);
    assert_former_holders_get_no_traffic(&rig);
    heal_each_fault(&rig);
    assert_misleading_failovers_heal(&rig, Network(1));
}

/// netobserv's mode `tc` deletes the clsact qdisc, and ends the chain at priority 1.
#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn filter_in_a_new_qdisc_is_named_if_it_hides_packets() {
    if vm::skip_outside_vm() {
        return;
    }
    let builder = Lab::builder().kernel_datapath().udns(1);
    let rig = Rig::from_lab(builder.pods_on_networks([1]).start().unwrap());
    let _agent = healing_agent(&rig, &["--heal"]);
    let _streams = routed_streams(&rig, Network(1));
    let is_clsact = rig.status()["datapath"][0]["mode"] == "clsact";
    let delete_qdisc = || {
        let mut tc = rig.lab.node_netns().command("tc");
        run_checked(tc.args(["qdisc", "del", "dev", &rig.lab.uplink(), "clsact"]));
    };
    if is_clsact {
        delete_qdisc();
    }
    let _other = OtherProgram::as_filter(&rig, TcAttachType::Ingress);
    // With TCX, our program runs before all filters.
    if is_clsact {
        rig.wait_until_status("the filter to be named", |status| {
            let reason = status["datapath"][0]["hidden"].as_str();
            reason.is_some_and(|it| it.contains("tc_pass (tc filter of priority 1)"))
        });
        delete_qdisc();
        rig.wait_until_status("the packets to be seen again", |status| {
            status["datapath"][0]["hidden"].is_null()
                && status["healing"][BRIDGE]["state"] == "active"
        });
    }
    assert_no_incident_so_far(&rig);
    assert_host_move_heals(&rig, Network(1));
}

/// A former gateway and a VIP's former holder answer ARP and NDP, and serve nothing. Another former
/// holder still answers traffic, while its successor starts slowly.
fn assert_former_holders_get_no_traffic(rig: &Rig) {
    let mut gateway = TwoMacs::start(rig, 20, Role::Gateway);
    let mut vip = TwoMacs::start(rig, 21, Role::Vips(1));
    let mut slow = TwoMacs::start(rig, 22, Role::Vips(1));
    vip.warm_up();
    vip.move_silently();
    // OVN probes a row after a minute, so the other faults begin late.
    vip.keep_sending_until(ABSENCE - TIME_TO_SERVE);
    slow.begin_slow_failover(&[Network(1)]);
    gateway.fail_over_missed_by(&[Network(1)]);
    vip.keep_sending_until(ABSENCE);
    vip.bring_former_holder_back();
    slow.end_slow_failover(TIME_TO_SERVE);
    assert_outages_within_limits(rig, &[gateway, vip, slow]);
}
