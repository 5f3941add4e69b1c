//! Formats the section of `neighsteer status` that covers Node objects and static bindings for node
//! IPs.

use neighsteer_contract::words::count;
use neighsteer_ovn::mirroring::statics::Strategy;

use crate::agent::api::agent_status::AgentStatus;

/// Describes how followers resolve node IPs and why that strategy was chosen.
pub(in crate::cli) fn describe_strategy(strategy: Strategy, why: &str) -> String {
    let how = match strategy {
        Strategy::Asked => "each gateway router resolves them by ARP or NDP",
        Strategy::Static => "followers have static bindings",
    };
    format!("node IPs: {how}, because {why}")
}

/// Returns the status lines for node IPs. The result is empty if `--nodes` is unset and there are
/// no static bindings to keep or delete.
pub(super) fn lines(status: &AgentStatus) -> Vec<String> {
    let Some(nodes) = &status.nodes else {
        return Vec::new();
    };
    let rows = &nodes.static_rows;
    let source_line = match &nodes.source {
        Some(source) if !source.synced => {
            format!("nodes: none have been read yet from {}", source.source)
        }
        Some(source) => format!(
            "nodes: {} and {} from {}",
            count(source.nodes.known, "Node object"),
            count(source.uplink_states.known, "UplinkState"),
            source.source
        ),
        None if nodes.keep_rows => {
            "nodes: --nodes is not set; static bindings from an earlier run are kept (--keep-rows)"
                .to_owned()
        }
        // The agent is not deleting static bindings and owns none, so there is nothing to report.
        None if !nodes.withdraws && rows.ours == 0 => return Vec::new(),
        None => "nodes: --nodes is not set, so static bindings from an earlier run are deleted"
            .to_owned(),
    };
    let strategy_line = if status.should_steer() {
        match (nodes.strategy, &nodes.why) {
            (Some(strategy), Some(why)) => Some(describe_strategy(strategy, why)),
            _ => None,
        }
    } else if nodes.keep_rows {
        Some("node IPs: static bindings stay as they are (--keep-rows)".to_owned())
    } else {
        Some("node IPs: no bindings, since steering is off or paused".to_owned())
    };
    let rows_line = format!(
        "static bindings: neighsteer owns {} of {}; {} since startup",
        rows.ours,
        count(rows.rows, "row"),
        count(rows.counters.transactions, "transaction")
    );
    let lines = [Some(source_line), strategy_line, Some(rows_line)];
    lines.into_iter().flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        super::tests::{parse_status, problems},
        lines,
    };

    #[test]
    fn section_is_omitted_without_node_source() {
        for status in [json!({}), json!({ "nodes": null })].map(parse_status) {
            assert!(lines(&status).is_empty());
            assert!(problems(&status).is_empty());
        }
    }

    #[test]
    fn sync_errors_and_node_warnings_are_problems() {
        let status = parse_status(json!({"steering_gate": true, "groups": [{}], "nodes": {
            "source": {"source": "manifests in /nodes", "synced": false, "last_error": "no such file",
                "nodes": {"known": 0, "current": false}, "uplink_states": {"known": 0}},
            "strategy": null, "warnings": ["node a has no binding"], "lock": "waiting",
            "static_rows": {"ours": 0, "rows": 4, "counters": {"transactions": 0}},
        }}));
        let problems = problems(&status);
        assert!(problems[0].contains("no such file"), "{problems:?}");
        assert!(problems[1].contains("node a"), "{problems:?}");
        assert!(problems[2].contains("waiting for the lock"), "{problems:?}");
        assert_eq!(lines(&status).len(), 2);
    }

    #[test]
    fn missing_local_node_object_includes_advice() {
        let problems = problems(&parse_status(json!({
            "nodes": {"warnings": ["no node has this chassis"]},
            "node_advice": {"no node has this chassis": "add this node's Node object"},
        })));
        assert!(
            problems[0].contains("; to do: add this node's Node object"),
            "{problems:?}"
        );
    }

    #[test]
    fn strategy_is_shown_with_reason() {
        let status = parse_status(json!({"steering_gate": true, "groups": [{}], "nodes": {
            "source": null, "strategy": "asked", "why": "9000 static bindings are too many", "warnings": [],
            "lock": "held", "static_rows": {"ours": 6, "rows": 10, "counters": {"transactions": 1}},
        }}));
        let lines = lines(&status);
        assert_eq!(
            lines[1],
            "node IPs: each gateway router resolves them by ARP or NDP, because 9000 static \
             bindings are too many"
        );
        assert!(lines[2].contains("owns 6 of 10 rows"), "{lines:?}");
        assert!(problems(&status).is_empty());
    }

    #[test]
    fn strategy_is_hidden_when_not_steering() {
        let nodes = json!({"source": null, "withdraws": true, "strategy": "static",
            "why": "6 static bindings are few", "lock": "held", "static_rows": {"ours": 0, "rows": 0}});
        for (gate, paused) in [(true, true), (false, false)] {
            let status =
                parse_status(json!({"steering_gate": gate, "paused": paused, "nodes": nodes}));
            assert!(lines(&status)[1].starts_with("node IPs: no bindings"));
        }
        let only_foreign_rows = parse_status(json!({"nodes": {"source": null, "withdraws": false,
            "static_rows": {"ours": 0, "rows": 4}}}));
        assert!(lines(&only_foreign_rows).is_empty());
    }
}
