//! Tests for `--mode dpu-host`. The agent runs on the machine that hosts the DPU, where there are
//! no OVN databases, so it only observes traffic.

use neighsteer_tests::{exit_code::EXIT_ERROR, lab::BRIDGE_MAC};

use super::support::{attached_interfaces, wait_for_attachments};
use crate::rig::{Rig, STEER, TIMEOUT, eventually};

#[test]
fn steering_gate_is_rejected_in_dpu_host_mode() {
    let rig = Rig::with_udns(1);
    let mut agent = rig.agent(&[&STEER[..], &["--mode", "dpu-host"]].concat());
    let status = agent.wait(TIMEOUT).unwrap();
    assert_eq!(status.code(), Some(EXIT_ERROR));
    let log = agent.log();
    assert!(
        log.contains("disable-udn-arp-ndp-flood cannot be used with --mode dpu-host"),
        "{log}"
    );
    assert!(attached_interfaces(&rig).is_empty());
}

#[test]
fn host_interface_is_tracked_across_creation_and_rename() {
    let rig = Rig::with_udns(1);
    let _agent = rig.agent(&[
        "--mode",
        "dpu-host",
        "--host-interface",
        "later",
        "--check-interval",
        "3600",
    ]);
    rig.wait_until_status("the agent to start", |status| status["mode"] == "dpu-host");
    assert!(attached_interfaces(&rig).is_empty());

    let ip = |arguments: &str| {
        let mut command = rig.lab.node_netns().command("ip");
        let status = command.args(arguments.split(' ')).status().unwrap();
        assert!(status.success(), "{arguments}");
    };
    ip("link add later type veth peer name later-peer");
    ip(&format!("link set later address {BRIDGE_MAC}"));
    wait_for_attachments(&rig, &["later"]);

    ip("link del later");
    eventually(
        "the program to be removed with its interface",
        || match attached_interfaces(&rig) {
            none if none.is_empty() => Ok(()),
            some => Err(format!("{some:?}")),
        },
    );

    ip("link add later type veth peer name later-peer");
    wait_for_attachments(&rig, &["later"]);
    // Rename the interface to a name under which a deleted interface left stale BPF pins.
    ip("link add taken type veth peer name taken-peer");
    let attach = rig.datapath(&["attach", "taken"]);
    assert!(attach.status.success(), "{attach:?}");
    ip("link del taken");
    ip("link set later name taken");
    wait_for_attachments(&rig, &["taken"]);
}

#[test]
fn database_commands_fail_with_hint_to_run_on_dpu() {
    let rig = Rig::with_udns(1);
    for command in ["flows", "topology", "bindings", "audit"] {
        let output = rig.run(&[command, "--mode", "dpu-host"]);
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(EXIT_ERROR), "{command}: {text}");
        assert!(text.contains("run this on the DPU"), "{command}: {text}");
    }
    let cleaned = rig.run(&["cleanup", "--mode", "dpu-host"]);
    assert!(cleaned.status.success(), "{cleaned:?}");
}
