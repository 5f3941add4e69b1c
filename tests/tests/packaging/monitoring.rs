//! Alert rules and the dashboard: checked and tested by promtool, and their queries name metrics that exist.

use std::process::Command;

use neighsteer::agent::metrics;
use neighsteer_tests::monitoring::{folder, queries};

fn promtool(arguments: &[&str]) {
    let output = Command::new("promtool")
        .args(arguments)
        .current_dir(folder())
        .output()
        .unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&said)
    );
}

#[test]
fn alerts_come_and_go_as_their_tests_say() {
    promtool(&["check", "rules", "--lint-fatal", "rules.yaml"]);
    promtool(&["test", "rules", "rules-test.yaml"]);
}

#[test]
fn rules_and_dashboard_ask_only_for_metrics_that_exist() {
    let known: Vec<String> = metrics::METRICS
        .iter()
        .map(|metric| {
            if metric.is_counter {
                format!("{}_total", metric.name)
            } else {
                metric.name.to_owned()
            }
        })
        .collect();
    let mut asked = 0;
    for query in queries().unwrap() {
        let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        for word in
            words.filter(|word| word.starts_with("neighsteer_") || word.starts_with("process_"))
        {
            assert!(known.iter().any(|name| name == word), "{word} in {query}");
            asked += 1;
        }
    }
    assert!(asked >= 15, "{asked}");
}

#[test]
fn each_alert_links_to_a_section_of_the_troubleshooting_page() {
    let page = include_str!("../../../docs/troubleshooting.md");
    let rules = std::fs::read_to_string(folder().join("rules.yaml")).unwrap();
    let alerts: Vec<_> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() >= 8);
    for alert in alerts {
        let name = alert.lines().next().unwrap();
        let anchor = if page.contains(&format!("\n### {name}\n")) {
            name.to_lowercase()
        } else {
            "{{ $labels.cause }}".to_owned()
        };
        let link = format!("/docs/troubleshooting.md#{anchor}\"\n");
        assert!(alert.contains(&link), "{alert}");
    }
}
