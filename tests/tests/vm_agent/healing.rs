//! Stale MACs heal on the kernel's datapath, behind a Linux bond.

use neighsteer_tests::{
    healing::{heal_each_fault, healing_agent},
    lab::{FlowSet, Lab},
    rig::Rig,
    vm,
};

/// One kernel gets a steering agent, and the other an agent that only heals.
#[test]
#[ignore = "needs `cargo xtask vm run`"]
fn each_stale_mac_heals_behind_a_bond() {
    if vm::skip_outside_vm() {
        return;
    }
    let rig = Rig::build(Lab::builder().kernel_datapath(), 1, &[0, 1]);
    rig.lab.make_bare_metal(FlowSet::Legacy).unwrap();
    let flag = if vm::kernel().as_deref() == Some("6.1") {
        "--heal"
    } else {
        "--steer"
    };
    let _agent = healing_agent(&rig, &[flag]);
    heal_each_fault(&rig);
}
