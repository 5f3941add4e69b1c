//! Injects faults and checks that the agent's metrics trigger the expected Prometheus alerts from
//! the Helm chart.

use std::{collections::BTreeSet, fs, process::Command};

use neighsteer_tests::{
    frames::arp_announcement,
    lab::{Daemon, EXTERNAL_INTERFACE, GATEWAY_IPV4, Lab, NODE_IPV4, Network, wait_until},
    monitoring::{Prometheus, folder},
};
use serde_json::json;

use crate::{
    HTTP, MAC_B,
    faults::{Mode, send, send_from_pod, start_node},
    get_from_agent,
    rig::{Rig, TIMEOUT},
};

/// Uses `promtool` to assert that `alert` would fire with `labels` if the agent's current metrics
/// stayed unchanged for 16 minutes.
#[track_caller]
pub(crate) fn assert_alert_fires(rig: &Rig, alert: &str, labels: &str) {
    let metrics = get_from_agent(rig, "/metrics");
    let series: Vec<_> = metrics
        .lines()
        .filter(|line| line.starts_with("neighsteer_"))
        .map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            // In promtool's notation, `+0x20` repeats the value 20 more times.
            json!({"series": series, "values": format!("{value}+0x20")})
        })
        .collect();
    let test = json!({
        "rule_files": [folder().join("rules.yaml")],
        "tests": [{"interval": "1m", "input_series": series, "promql_expr_test": [{
            "expr": format!("count(ALERTS{{alertstate='firing',alertname='{alert}',{labels}}})"),
            "eval_time": "16m",
            "exp_samples": [{"labels": "{}", "value": 1}],
        }]}],
    });

    let file = rig.lab.directory().join("alert.json");
    fs::write(&file, test.to_string()).unwrap();
    let output = Command::new("promtool")
        .args(["test", "rules"])
        .arg(file)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Repeats a fault until Prometheus fires exactly the `expected` alerts, given as "name cause".
fn wait_for_alerts(rig: &Rig, expected: &[&str], fault: impl Fn()) {
    let prometheus = Prometheus::start(&rig.lab, HTTP).unwrap();
    let expected: BTreeSet<_> = expected.iter().map(ToString::to_string).collect();
    wait_until(TIMEOUT * 5, format!("{expected:?}"), || {
        fault();
        let firing = prometheus
            .query("ALERTS{alertstate='firing'}")
            .unwrap_or_default();
        let firing: BTreeSet<_> = firing
            .iter()
            .map(|alert| {
                ["alertname", "cause"]
                    .map(|label| alert["metric"][label].as_str().unwrap_or_default())
                    .join(" ")
            })
            .collect();
        if firing == expected {
            Ok(())
        } else {
            Err(format!("{firing:?}"))
        }
    })
    .unwrap();
}

#[test]
fn dead_gateway_and_address_conflict_fire_alerts() {
    let (rig, _agent) = start_node(Lab::builder(), Mode::Steering);
    let mut ip = rig.lab.external_netns().command("ip");
    ip.args(["-4", "addr", "flush", "dev", EXTERNAL_INTERFACE]);
    assert!(ip.status().unwrap().success());

    let expected = [
        "NeighsteerNodeAtRisk node-address-taken",
        "NeighsteerNextHopFails no-answer",
    ];
    wait_for_alerts(&rig, &expected, || {
        send(&rig, &[arp_announcement(MAC_B, NODE_IPV4)]);
        send_from_pod(&rig, Network(1), &[GATEWAY_IPV4.into()]);
    });
    assert_alert_fires(&rig, "NeighsteerIncident", "cause='no-answer'");
}

#[test]
fn dead_ovn_controller_fires_single_alert() {
    let (mut rig, _agent) = start_node(Lab::builder(), Mode::Observing);
    rig.lab.kill_daemon(Daemon::Controller).unwrap();
    wait_for_alerts(&rig, &["NeighsteerNodeAtRisk daemon-down"], || {
        send_from_pod(&rig, Network(1), &[GATEWAY_IPV4.into()]);
    });
}
