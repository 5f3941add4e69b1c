//! What `neighsteer status` says of node IPs.

use super::{lock_problem, or_dash};
use crate::{
    agent::{api::status::AgentStatus, bindings::node_ips::NodeBindingsStatus},
    statics::Strategy,
};

/// How followers know node IPs, and why.
pub(in crate::cli) fn sentence(strategy: Strategy, why: &str) -> String {
    let how = match strategy {
        Strategy::Asked => "each gateway router asks for them",
        Strategy::Static => "static bindings",
    };
    format!("node IPs: {how}, since {why}")
}

/// The lines about node IPs.
pub(super) fn lines(status: &AgentStatus) -> Vec<String> {
    let Some(nodes) = &status.nodes else {
        return Vec::new();
    };
    let rows = &nodes.static_rows;
    let first = match &nodes.source {
        Some(it) => format!(
            "nodes: {} of {}, {} UplinkStates",
            it.nodes.known, it.source, it.uplink_states.known
        ),
        None if nodes.keep_rows => {
            "nodes: no source; static bindings of an earlier run stay (--keep-rows)".to_owned()
        }
        None if !nodes.withdraws && rows.ours == 0 => return Vec::new(),
        None => "nodes: no source; static bindings of an earlier run are deleted".to_owned(),
    };
    let second = match (status.should_steer(), nodes.keep_rows) {
        (false, true) => {
            Some("node IPs: static bindings stay as they are (--keep-rows)".to_owned())
        }
        (false, false) => Some("node IPs: no bindings, since steering is off or paused".to_owned()),
        (true, _) => (nodes.strategy.zip(nodes.why.as_ref())).map(|(it, why)| sentence(it, why)),
    };
    let third = format!(
        "static bindings: {} of ours among {} rows known; since the start {} transactions",
        rows.ours, rows.rows, rows.counters.transactions
    );
    let lines = [Some(first), second, Some(third)];
    lines.into_iter().flatten().collect()
}

/// What is not as it should be about nodes.
pub(super) fn problems(nodes: &NodeBindingsStatus) -> Vec<String> {
    let mut problems = Vec::new();
    if let Some(source) = &nodes.source {
        let error = or_dash(source.last_error.as_ref());
        if !source.synced {
            problems.push(format!(
                "no node is known yet, so followers have no bindings of nodes: {error}"
            ));
        } else if !source.nodes.current {
            problems.push(format!(
                "nodes may have changed; the agent keeps what was known: {error}"
            ));
        }
        if let bad @ 1.. = source.nodes.bad_objects + source.uplink_states.bad_objects {
            problems.push(format!("{bad} objects have no readable name: {error}"));
        }
    }
    let rows = &nodes.static_rows;
    for (number, text) in [
        (
            rows.held,
            "static bindings are left alone for a while: the server refused them, or another program writes them",
        ),
        (
            rows.in_the_way,
            "static bindings that are not neighsteer's give followers a wrong MAC for a node: `neighsteer doctor` says how to list them",
        ),
        (
            rows.unreadable,
            "static bindings at our ports have an unreadable address: the agent leaves them alone",
        ),
    ] {
        problems.extend((number > 0).then(|| format!("{number} {text}")));
    }
    problems.extend_from_slice(&nodes.warnings);
    if let Some(error) = &nodes.state_error {
        problems.push(format!("no static binding is written: {error}"));
    }
    problems.extend(lock_problem("static bindings", nodes.lock));
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{
        super::{problems, tests::read},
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
        let status = read(json!({"steering_gate": true, "nodes": {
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
    fn the_strategy_is_shown_with_its_reason() {
        let status = read(json!({"steering_gate": true, "nodes": {
            "source": null, "strategy": "asked", "why": "9000 static rows are too many", "warnings": [],
            "lock": "held", "static_rows": {"ours": 6, "rows": 10, "counters": {"transactions": 1}},
        }}));
        let lines = lines(&status);
        assert_eq!(
            lines[1],
            "node IPs: each gateway router asks for them, since 9000 static rows are too many"
        );
        assert!(lines[2].contains("6 of ours among 10"), "{lines:?}");
        assert!(problems(&status).is_empty());
    }

    #[test]
    fn no_strategy_is_in_force_while_nothing_is_written() {
        let nodes = json!({"source": null, "withdraws": true, "strategy": "static",
            "why": "6 static rows are few", "lock": "held", "static_rows": {"ours": 0, "rows": 0}});
        for (gate, paused) in [(true, true), (false, false)] {
            let status = read(json!({"steering_gate": gate, "paused": paused, "nodes": nodes}));
            assert!(lines(&status)[1].starts_with("node IPs: no bindings"));
        }
        let nobodys = read(json!({"nodes": {"source": null, "withdraws": false,
            "static_rows": {"ours": 0, "rows": 4}}}));
        assert!(lines(&nobodys).is_empty());
    }
}
