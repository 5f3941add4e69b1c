//! Tests that a node can switch to OVN-Kubernetes' built-in steering and back without losing
//! connectivity.
//!
//! While OVN-Kubernetes steers the bridge, the agent "stands down": it removes its own flows and
//! stops mirroring.

use std::{
    net::IpAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use neighsteer_tests::{
    lab::{FlowSet, GATEWAY_IPV4, Lab, Network},
    stream::with_background_task,
};
use serde_json::Value;

use super::support::{Nodes, Peers};
use crate::rig::{Rig, TIMEOUT, eventually, now_ms};

const GATEWAY: IpAddr = IpAddr::V4(GATEWAY_IPV4);
const NO_PROBLEMS: &[(Network, &str)] = &[];
const NEIGHBOUR_MAC: &str = "02:aa:00:00:00:09";
const WRONG_MAC: &str = "02:aa:00:00:00:99";

fn wait_for_stand_down(rig: &Rig) {
    rig.wait_for_bridge("the agent to stand down", |bridge| {
        bridge["standing_down"] == true && bridge["converged"] == true
    });
}

fn wait_for_stand_down_to_end(rig: &Rig) {
    rig.wait_for_bridge("the stand-down to end", |bridge| {
        bridge["standing_down"] == false && bridge["converged"] == true
    });
}

/// Returns a `(router, problem kind)` pair for each problem in the findings of `audit`.
fn row_problems(findings: &[Value]) -> Vec<(String, String)> {
    let mut problems = Vec::new();
    for finding in findings {
        let Some(fields) = finding.as_object() else {
            continue;
        };
        let router = finding["router"].as_str().unwrap_or_default();
        // Each kind of problem, such as `missing` or `wrong`, is a field that lists IPs.
        for (kind, ips) in fields {
            if ips.as_array().is_some_and(|ips| !ips.is_empty()) {
                problems.push((router.to_owned(), kind.clone()));
            }
        }
    }
    problems
}

/// Waits until `audit` reports exactly the given `(network, problem kind)` pairs.
fn wait_for_audit(rig: &Rig, expected: &[(Network, &str)]) {
    let expected: Vec<_> = expected
        .iter()
        .map(|(network, kind)| (network.gateway_router(), (*kind).to_owned()))
        .collect();
    eventually("the expected audit findings", || {
        let output = rig.run(&["audit", "--output", "json"]);
        let audits: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let Some(findings) = audits[0]["findings"].as_array() else {
            return Err(format!("{output:?}"));
        };
        let only_row_findings = findings.iter().all(|finding| finding["finding"] == "rows");
        if only_row_findings && row_problems(findings) == expected {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
}

#[test]
fn handover_to_ovn_kubernetes_and_back_loses_no_packets() {
    let nodes = Nodes::new(
        Rig::new(
            Lab::builder()
                .run_manager(false)
                .udns(2)
                .pods_on_networks([1]),
        ),
        Peers(1),
    );
    let rig = &nodes.rig;
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    let mut agent = nodes.agent(&[]);
    nodes.wait_for_static_rows();
    rig.ping(Network(1), GATEWAY);
    rig.wait_for_bindings_on_networks(GATEWAY, &[0, 1, 2]);
    let ping_until_stopped = |stop: &AtomicBool| {
        let mut answered = 0;
        let mut lost = 0;
        while !stop.load(Ordering::Relaxed) {
            let answer = rig.lab.ping(Network(1), GATEWAY, Duration::from_secs(1));
            if answer.unwrap().is_some() {
                answered += 1;
            } else {
                lost += 1;
            }
        }
        (answered, lost)
    };
    let ((answered, lost), ()) = with_background_task(ping_until_stopped, || {
        // Simulate ovnkube-node restarting with its own feature gate enabled.
        rig.lab.set_flows(FlowSet::Steering).unwrap();
        wait_for_stand_down(rig);
        assert_eq!(rig.our_flows(), Vec::<String>::new());
        wait_for_audit(rig, NO_PROBLEMS);
        assert_eq!(nodes.written_rows(), nodes.expected_rows());

        // Neither an observe-only agent nor `cleanup` removes anything that OVN-Kubernetes'
        // steering needs.
        agent.terminate(TIMEOUT).unwrap();
        let manifest_directory = nodes.manifests.directory().to_str().unwrap();
        agent = rig.agent(&["--nodes", manifest_directory]);
        wait_for_stand_down(rig);
        rig.wait_until_status("static rows to sync", |status| {
            status["nodes"]["static_rows"]["synced"] == true
        });

        agent.terminate(TIMEOUT).unwrap();
        let cleanup = rig.run(&["cleanup"]);
        assert!(cleanup.status.success(), "{cleanup:?}");
        wait_for_audit(rig, NO_PROBLEMS);
        assert_eq!(nodes.written_rows(), nodes.expected_rows());

        // While standing down, `audit` still reports missing and wrong follower rows.
        let insert_row = |network, mac| {
            // Backdate the row, so that `audit` does not assume it is still being mirrored.
            let timestamp = now_ms() - 20_000;
            rig.lab
                .insert_mac_binding(network, "172.18.7.7", mac, timestamp)
                .unwrap();
        };
        insert_row(Network::DEFAULT, NEIGHBOUR_MAC);
        agent = nodes.agent(&[]);
        wait_for_stand_down(rig);
        wait_for_audit(rig, &[(Network(1), "missing"), (Network(2), "missing")]);
        insert_row(Network(1), NEIGHBOUR_MAC);
        insert_row(Network(2), WRONG_MAC);
        wait_for_audit(rig, &[(Network(2), "wrong")]);
        rig.lab
            .delete_mac_binding(Network(2), "172.18.7.7")
            .unwrap();
        insert_row(Network(2), NEIGHBOUR_MAC);
        wait_for_audit(rig, NO_PROBLEMS);

        // Simulate ovnkube-node restarting with its feature gate disabled.
        rig.lab.set_flows(FlowSet::Legacy).unwrap();
        wait_for_stand_down_to_end(rig);
        rig.insert_source_binding("172.18.7.8");
        rig.wait_until_known_to_all("172.18.7.8".parse().unwrap());
        assert_eq!(nodes.written_rows(), nodes.expected_rows());
    });
    assert!(answered > 0);
    assert_eq!(lost, 0, "pings were lost ({answered} succeeded)");
}
