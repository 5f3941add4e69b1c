//! Tests that healing repairs stale MACs on the kernel datapath when the uplink is a Linux bond.

use std::time::Duration;

use neighsteer_tests::{
    failovers::{
        assert_misleading_failovers_heal,
        two_macs::{ABSENCE, Role, TwoMacs, assert_outages_within_limits},
    },
    healing::{agent_with_assignments, heal_each_fault},
    lab::{FlowSet, Lab, Network},
    rig::Rig,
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
