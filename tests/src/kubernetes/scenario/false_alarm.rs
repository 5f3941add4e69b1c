//! Recognises a false alarm that older releases raise on a healthy cluster, so that the upgrade
//! tests can tolerate it.
//!
//! OVN sends neighbour probes from a router's masquerade address, which is the same on every node.
//! Older agents mistake a probe from another node for a MAC change on that address. The current
//! agent must not raise any alarm.

use anyhow::{Result, ensure};
use serde_json::Value;

/// The version string reported by all affected releases.
pub(super) const AFFECTED_VERSION: &str = "0.1.0";
/// Prefixes of the lab's masquerade addresses.
const MASQUERADE: [&str; 2] = ["169.254.0.", "fd69::"];

fn mentions_masquerade_address(text: &str) -> bool {
    MASQUERADE.iter().any(|prefix| text.contains(prefix))
}

/// Checks that the agent's `status` output reports the false alarm and no other problems.
pub(super) fn ensure_only_problem(status: &str) -> Result<()> {
    let problems: Vec<_> = status
        .lines()
        .filter(|line| line.starts_with("problem:"))
        .collect();
    let is_false_alarm =
        !problems.is_empty() && problems.into_iter().all(mentions_masquerade_address);
    ensure!(is_false_alarm, "the agent has a problem:\n{status}");
    Ok(())
}

/// Checks that the only finding in the plugin's `status` and `incidents` JSON is the false alarm
/// from older agents.
pub(super) fn ensure_only_finding(status: &Value, incidents: &Value) -> Result<()> {
    let is_empty = |list: &Value| list.as_array().is_some_and(Vec::is_empty);
    let is_healthy_old_agent =
        |node: &Value| node["version"] == AFFECTED_VERSION && is_empty(&node["problems"]);
    let are_healthy = status["nodes"]
        .as_object()
        .is_some_and(|nodes| nodes.values().all(is_healthy_old_agent));
    let all_responded =
        status["unanswered"] == serde_json::json!({}) && is_empty(&status["without_agent"]);
    ensure!(
        are_healthy && all_responded,
        "expected a healthy {AFFECTED_VERSION} agent to respond on every node: {status}"
    );
    let is_false_alarm = |incident: &Value| {
        incident["subject"]
            .as_str()
            .is_some_and(mentions_masquerade_address)
    };
    let open = incidents["open"].as_array();
    ensure!(
        open.is_some_and(|open| !open.is_empty() && open.iter().all(is_false_alarm)),
        "expected the known false alarm and no other open incident: {incidents}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_masquerade_alarms_from_old_agents_are_tolerated() {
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
