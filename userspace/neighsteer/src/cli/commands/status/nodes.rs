//! What `neighsteer status` says of node IPs.

use serde_json::Value;

use super::{fill, items, lock_problem};

/// How followers know node IPs, and why.
pub(in crate::cli) fn sentence(strategy: &str, why: &str) -> String {
    let how = match strategy {
        "asked" => "each gateway router asks for them",
        _ => "static bindings",
    };
    format!("node IPs: {how}, since {why}")
}

/// The lines about node IPs.
pub(super) fn lines(status: &Value) -> Vec<String> {
    let nodes = &status["nodes"];
    let (source, rows) = (&nodes["source"], &nodes["static_rows"]);
    let is_kept = nodes["keep_rows"] == true;
    let first = if nodes.is_null() {
        return Vec::new();
    } else if !source.is_null() {
        "nodes: {nodes.known} of {source}, {uplink_states.known} UplinkStates"
    } else if is_kept {
        "nodes: no source; static bindings of an earlier run stay (--keep-rows)"
    } else if nodes["withdraws"] != true && rows["ours"] == 0 {
        return Vec::new();
    } else {
        "nodes: no source; static bindings of an earlier run are deleted"
    };
    let is_off = status["steering_gate"] == false || status["paused"] == true;
    let second = match nodes["strategy"].as_str() {
        _ if is_off && is_kept => {
            Some("node IPs: static bindings stay as they are (--keep-rows)".to_owned())
        }
        _ if is_off => Some("node IPs: no bindings, since steering is off or paused".to_owned()),
        strategy => strategy.map(|strategy| sentence(strategy, &fill("{why}", nodes))),
    };
    let third = "static bindings: {ours} of ours among {rows} rows known; since the start {counters.transactions} transactions";
    let lines = [Some(fill(first, source)), second, Some(fill(third, rows))];
    lines.into_iter().flatten().collect()
}

/// What is not as it should be about nodes.
pub(super) fn problems(status: &Value) -> Vec<String> {
    let nodes = &status["nodes"];
    let (source, rows) = (&nodes["source"], &nodes["static_rows"]);
    let known = &source["nodes"];
    let mut problems = Vec::new();
    if source["synced"] == false {
        let text = "no node is known yet, so followers have no bindings of nodes: {last_error}";
        problems.push(fill(text, source));
    } else if known["current"] == false {
        let text = "nodes may have changed; the agent keeps what was known: {last_error}";
        problems.push(fill(text, source));
    }
    let bad = [known, &source["uplink_states"]].map(|it| it["bad_objects"].as_u64());
    let bad: u64 = bad.into_iter().flatten().sum();
    if bad > 0 {
        let error = fill("{last_error}", source);
        problems.push(format!("{bad} objects have no readable name: {error}"));
    }
    for (key, template) in [
        (
            "held",
            "{held} static bindings are left alone for a while: the server refused them, or another program writes them",
        ),
        (
            "in_the_way",
            "{in_the_way} static bindings that are not neighsteer's give followers a wrong MAC for a node: `neighsteer doctor` says how to list them",
        ),
        (
            "unreadable",
            "{unreadable} static bindings at our ports have an unreadable address: the agent leaves them alone",
        ),
    ] {
        if rows[key].as_u64() > Some(0) {
            problems.push(fill(template, rows));
        }
    }
    let warnings = items(&nodes["warnings"]).iter();
    problems.extend(warnings.filter_map(|it| Some(it.as_str()?.to_owned())));
    if nodes["state_error"].is_string() {
        problems.push(fill("no static binding is written: {state_error}", nodes));
    }
    problems.extend(lock_problem("static bindings", &nodes["lock"]));
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_agent_without_a_source_of_nodes_says_nothing_of_them() {
        for status in [json!({}), json!({ "nodes": null })] {
            assert!(lines(&status).is_empty());
            assert!(problems(&status).is_empty());
        }
    }

    #[test]
    fn nodes_that_are_not_known_and_what_is_wrong_with_them_are_problems() {
        let status = json!({"nodes": {
            "source": {"source": "manifests in /nodes", "synced": false, "last_error": "no such file",
                "nodes": {"known": 0, "current": false}, "uplink_states": {"known": 0}},
            "strategy": null, "warnings": ["node a has no binding"], "lock": "waiting",
            "static_rows": {"ours": 0, "rows": 4, "counters": {"transactions": 0}},
        }});
        let problems = problems(&status);
        assert!(problems[0].contains("no such file"), "{problems:?}");
        assert!(problems[1].contains("node a"), "{problems:?}");
        assert!(problems[2].contains("waits for it"), "{problems:?}");
        assert_eq!(lines(&status).len(), 2);
    }

    #[test]
    fn the_strategy_is_shown_with_its_reason() {
        let status = json!({"nodes": {
            "source": null, "strategy": "asked", "why": "9000 static rows are too many", "warnings": [],
            "lock": "held", "static_rows": {"ours": 6, "rows": 10, "counters": {"transactions": 1}},
        }});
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
            let status = json!({"steering_gate": gate, "paused": paused, "nodes": nodes});
            assert!(lines(&status)[1].starts_with("node IPs: no bindings"));
        }
        let nobodys = json!({"nodes": {"source": null, "withdraws": false,
            "static_rows": {"ours": 0, "rows": 4}}});
        assert!(lines(&nobodys).is_empty());
    }
}
