//! The part of `neighsteer status` about Node objects and static bindings of node IPs.

use crate::{
    agent::api::agent_status::AgentStatus, cli::commands::plural::count, statics::Strategy,
};

/// The line that says how followers get the MACs of node IPs, and why.
pub(in crate::cli) fn sentence(strategy: Strategy, why: &str) -> String {
    let how = match strategy {
        Strategy::Asked => "each gateway router resolves them by ARP or NDP",
        Strategy::Static => "followers have static bindings",
    };
    format!("node IPs: {how}, because {why}")
}

/// The lines about node IPs; none if the agent has no `--nodes` and no static bindings to keep or delete.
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
            "nodes: --nodes is not set; static bindings of an earlier run stay (--keep-rows)"
                .to_owned()
        }
        None if !nodes.withdraws && rows.ours == 0 => return Vec::new(),
        None => {
            "nodes: --nodes is not set, so static bindings of an earlier run are deleted".to_owned()
        }
    };
    let strategy_line = match (status.should_steer(), nodes.keep_rows) {
        (false, true) => {
            Some("node IPs: static bindings stay as they are (--keep-rows)".to_owned())
        }
        (false, false) => Some("node IPs: no bindings, since steering is off or paused".to_owned()),
        (true, _) => nodes
            .strategy
            .zip(nodes.why.as_ref())
            .map(|(strategy, why)| sentence(strategy, why)),
    };
    let rows_line = format!(
        "static bindings: neighsteer owns {} of {}; {} since the start",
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
        super::tests::{problems, read},
        lines,
    };

    #[test]
    fn an_agent_without_a_source_of_nodes_says_nothing_of_them() {
        for status in [json!({}), json!({ "nodes": null })].map(read) {
            assert!(lines(&status).is_empty());
            assert!(problems(&status).is_empty());
        }
    }

    #[test]
    fn nodes_that_are_not_known_and_what_is_wrong_with_them_are_problems() {
        let status = read(json!({"steering_gate": true, "groups": [{}], "nodes": {
            "source": {"source": "manifests in /nodes", "synced": false, "last_error": "no such file",
                "nodes": {"known": 0, "current": false}, "uplink_states": {"known": 0}},
            "strategy": null, "warnings": ["node a has no binding"], "lock": "waiting",
            "static_rows": {"ours": 0, "rows": 4, "counters": {"transactions": 0}},
        }}));
        let problems = problems(&status);
        assert!(problems[0].contains("no such file"), "{problems:?}");
        assert!(problems[1].contains("node a"), "{problems:?}");
        assert!(problems[2].contains("waits for it"), "{problems:?}");
        assert_eq!(lines(&status).len(), 2);
    }

    #[test]
    fn a_missing_node_object_of_this_node_comes_with_what_to_do() {
        let warning = crate::statics::Warning::OwnNodeUnknown.to_string();
        let problems = problems(&read(json!({"nodes": {"warnings": [warning]}})));
        assert!(
            problems[0].contains("; to do: add this node's Node object"),
            "{problems:?}"
        );
    }

    #[test]
    fn the_strategy_is_shown_with_its_reason() {
        let status = read(json!({"steering_gate": true, "groups": [{}], "nodes": {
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
    fn no_strategy_is_in_force_while_nothing_is_written() {
        let nodes = json!({"source": null, "withdraws": true, "strategy": "static",
            "why": "6 static bindings are few", "lock": "held", "static_rows": {"ours": 0, "rows": 0}});
        for (gate, paused) in [(true, true), (false, false)] {
            let status = read(json!({"steering_gate": gate, "paused": paused, "nodes": nodes}));
            assert!(lines(&status)[1].starts_with("node IPs: no bindings"));
        }
        let only_foreign_rows = read(json!({"nodes": {"source": null, "withdraws": false,
            "static_rows": {"ours": 0, "rows": 4}}}));
        assert!(lines(&only_foreign_rows).is_empty());
    }
}
