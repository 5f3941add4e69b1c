//! A false alarm that earlier releases raise on a healthy cluster. The upgrade tests must tolerate it.
//!
//! OVN probes a neighbour from a router's masquerade address, which the routers of all nodes share. An earlier agent takes
//! another node's probe for a change of that address's MAC. The current agent must raise no alarm at all.

use anyhow::{Result, ensure};
use serde_json::Value;

/// The version that all earlier releases print.
pub(super) const EARLIER_VERSION: &str = "0.1.0";
/// The start of each masquerade address of a lab.
const MASQUERADE: [&str; 2] = ["169.254.0.", "fd69::"];

fn names_masquerade_address(text: &str) -> bool {
    MASQUERADE.iter().any(|prefix| text.contains(prefix))
}

/// Fails unless the text of an agent's `status` has problems, and all of them are the false alarm.
pub(super) fn ensure_only_problem(status: &str) -> Result<()> {
    let problems: Vec<_> = status
        .lines()
        .filter(|line| line.starts_with("problem:"))
        .collect();
    let is_known = !problems.is_empty() && problems.into_iter().all(names_masquerade_address);
    ensure!(is_known, "the agent has a problem:\n{status}");
    Ok(())
}

/// Fails if the JSON of the plugin's `status` and `incidents` has any finding but the false alarm of earlier agents.
pub(super) fn ensure_only_finding(status: &Value, incidents: &Value) -> Result<()> {
    let is_empty = |list: &Value| list.as_array().is_some_and(Vec::is_empty);
    let is_earlier =
        |node: &Value| node["version"] == EARLIER_VERSION && is_empty(&node["problems"]);
    let are_healthy = status["nodes"]
        .as_object()
        .is_some_and(|nodes| nodes.values().all(is_earlier));
    let all_answer =
        status["unanswered"] == serde_json::json!({}) && is_empty(&status["without_agent"]);
    ensure!(are_healthy && all_answer, "{status}");
    let is_known = |incident: &Value| {
        incident["subject"]
            .as_str()
            .is_some_and(names_masquerade_address)
    };
    let open = incidents["open"].as_array();
    ensure!(
        open.is_some_and(|open| !open.is_empty() && open.iter().all(is_known)),
        "{incidents}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_an_earlier_agent_may_raise_the_alarm_and_only_for_a_masquerade_address() {
        let passes = |version: &str, subject: &str| {
            let node = json!({"version": version, "problems": []});
            let status = json!({"nodes": {"a": node}, "unanswered": {}, "without_agent": []});
            ensure_only_finding(&status, &json!({"open": [{"subject": subject}]})).is_ok()
        };
        assert!(passes("0.1.0", "169.254.0.11"));
        assert!(!passes("0.2.0", "169.254.0.11"));
        assert!(!passes("0.1.0", "172.18.0.1"));
        let alarm = "problem: 169.254.0.11 is at 02:42:ac:12:00:0c\n";
        ensure_only_problem(alarm).unwrap();
        ensure_only_problem(&format!("{alarm}problem: no database")).unwrap_err();
    }
}
