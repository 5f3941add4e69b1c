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
        "host0",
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
    ip("link add host0 type veth peer name host0-peer");
    ip(&format!("link set host0 address {BRIDGE_MAC}"));
    wait_for_attachments(&rig, &["host0"]);

    ip("link del host0");
    eventually("the program to be removed with its interface", || {
        let attached = attached_interfaces(&rig);
        if attached.is_empty() {
            Ok(())
        } else {
            Err(format!("{attached:?}"))
        }
    });

    ip("link add host0 type veth peer name host0-peer");
    wait_for_attachments(&rig, &["host0"]);
    // Rename the interface to a name under which a deleted interface left stale BPF pins.
    ip("link add stale0 type veth peer name stale0-peer");
    let attach = rig.datapath(&["attach", "stale0"]);
    assert!(attach.status.success(), "{attach:?}");
    ip("link del stale0");
    ip("link set host0 name stale0");
    wait_for_attachments(&rig, &["stale0"]);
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
