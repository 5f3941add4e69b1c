//! Runs `neighsteer-lab demo` end to end and checks its report.

use std::process::Command;

use neighsteer_tests::lab::OvnVersion;
use serde_json::Value;

#[test]
fn demo_succeeds_on_small_node_and_prints_json() {
    check_demo(OvnVersion::default());
}

#[test]
fn demo_succeeds_on_newest_ovn() {
    check_demo(OvnVersion::newest());
}

fn check_demo(ovn: OvnVersion) {
    let ovn = &ovn.to_string();
    let output = Command::new(env!("CARGO_BIN_EXE_neighsteer-lab"))
        .args(["demo", "--udns", "5", "--output", "json", "--ovn", ovn])
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{stderr}");
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(report["udns"], 5);
    assert_eq!(report["ovnkube"], "v1.3");
    assert_eq!(report["legacy"]["arp_reply"]["routers_that_learn"], 6);
    assert_eq!(report["steered"]["arp_reply"]["routers_that_learn"], 1);
    assert_eq!(report["steered"]["routers_with_binding"], 6);
    assert_eq!(report["steered"]["together"]["connections"], 30);
    // Progress is written to stderr, as plain lines when it is not a terminal.
    assert!(
        stderr.contains(&format!("bringing up OVN {ovn} with 5 UDNs")),
        "{stderr}"
    );
    let running = report["versions"]["ovn"].as_str().unwrap();
    assert!(running.starts_with(ovn), "{report}");
}

#[test]
fn demo_rejects_zero_udns() {
    let output = Command::new(env!("CARGO_BIN_EXE_neighsteer-lab"))
        .args(["demo", "--udns", "0"])
        .output()
        .unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("--udns"));
}
