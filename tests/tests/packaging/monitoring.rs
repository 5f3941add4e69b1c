//! Validates the Prometheus alert rules with promtool, and checks that the rules and the dashboard
//! only query metrics that the agent exports.

use std::process::Command;

use neighsteer::agent::api::metrics;
use neighsteer_tests::monitoring::{folder, queries};

fn promtool(arguments: &[&str]) {
    let output = Command::new("promtool")
        .args(arguments)
        .current_dir(folder())
        .output()
        .unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&printed)
    );
}

#[test]
fn alert_rules_pass_promtool_tests() {
    promtool(&["check", "rules", "--lint-fatal", "rules.yaml"]);
    promtool(&["test", "rules", "rules-test.yaml"]);
}

#[test]
fn rules_and_dashboard_query_only_metrics_that_exist() {
    let exported_names: Vec<String> = metrics::METRICS
        .iter()
        .map(|metric| {
            if metric.is_counter {
                format!("{}_total", metric.name)
            } else {
                metric.name.to_owned()
            }
        })
        .collect();
    let mut checked = 0;
    for query in queries().unwrap() {
        let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for word in
            words.filter(|word| word.starts_with("neighsteer_") || word.starts_with("process_"))
        {
            assert!(
                exported_names.iter().any(|name| name == word),
                "the agent does not export {word}, which is used in {query}"
            );
            checked += 1;
        }
    }
    assert!(checked >= 15, "only {checked} metric names were found");
}

#[test]
fn alerts_link_to_troubleshooting_page() {
    let page = include_str!("../../../docs/troubleshooting.md");
    let rules = std::fs::read_to_string(folder().join("rules.yaml")).unwrap();
    let alerts: Vec<_> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() >= 8);
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        // An alert without its own section links to the section for the incident's cause.
        let anchor = if page.contains(&format!("\n### {name}\n")) {
            name.to_lowercase()
        } else {
            "{{ $labels.cause }}".to_owned()
        };
        let link = format!("/docs/troubleshooting.md#{anchor}\"\n");
        assert!(alert.contains(&link), "{alert}");
    }
}

#[test]
fn alerts_include_node_and_dashboard_filters_by_node() {
    let rules = std::fs::read_to_string(folder().join("rules.yaml")).unwrap();
    for alert in rules.split("- alert: ").skip(1) {
        let summary = "summary: \"{{ or $labels.node $labels.instance }}: ";
        assert!(alert.contains(summary), "{alert}");
    }
    let dashboard = std::fs::read(folder().join("dashboard.json")).unwrap();
    let dashboard: serde_json::Value = serde_json::from_slice(&dashboard).unwrap();
    // The dashboard has a drop-down variable for the node, and one for its instances.
    let node_variable = &dashboard["templating"]["list"][1];
    let instance_variable = &dashboard["templating"]["list"][2];
    assert_eq!(
        node_variable["query"],
        "label_values(neighsteer_build_info, node)"
    );
    // `.*` also matches series without a `node` label, in case Prometheus does not add one.
    assert_eq!(node_variable["allValue"], ".*");
    let instance_query = instance_variable["query"].as_str().unwrap();
    assert!(
        instance_query.contains("{node=~\"$node\"}"),
        "{instance_query}"
    );
}

#[test]
fn dashboard_shows_each_mode_and_the_need_for_steering() {
    let dashboard = std::fs::read_to_string(folder().join("dashboard.json")).unwrap();
    for metric in [
        "healing ",
        "healing_repairs_total",
        "steering ",
        "needs_steering",
        "suspended",
    ] {
        assert!(
            dashboard.contains(&format!("neighsteer_{metric}")),
            "{metric}"
        );
    }
}
