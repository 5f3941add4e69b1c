//! Tests the plugin commands used during a rollout, such as `doctor`, `audit`, `pause` and
//! `resume`. Also covers per-node caveats, namespace selection and shell completion.
//!
//! `cluster` mocks the agents with a closure that takes the node's number and the command's
//! arguments. Expected table rows are written with runs of spaces collapsed.

use std::sync::atomic::{AtomicUsize, Ordering};

use neighsteer_tests::apiserver::Exec;
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use serde_json::{Value, json};

use crate::{
    cluster, error_reply, healthy_agent_reply, incident, json_reply, node, now_ms, plugin::Plugin,
    recorded, unjudged,
};

#[test]
fn doctor_and_audit_group_findings_and_keep_node_verdicts() {
    let plugin = Plugin::new(cluster(4, |number, args| match (number, args[0]) {
        (0 | 1, "doctor") => {
            let verdict = if number == 0 { "warning" } else { "error" };
            let check = json!({"check": "ovn-northd", "verdict": verdict, "found": "it is slow", "advice": "wait"});
            let exit_code = if number == 0 { EXIT_OK } else { EXIT_FAULT };
            json_reply(&json!([check]), exit_code)
        }
        (0 | 1, "audit") => {
            assert_eq!(args[1..3], ["--bridge", "br-ex"]);
            let mut audits = recorded("audit");
            audits[0]["descriptions"] = json!(["it is not steered"]);
            json_reply(&audits, EXIT_OK)
        }
        (_, "audit") => json_reply(&recorded("audit"), EXIT_FAULT),
        _ => healthy_agent_reply(args),
    }));
    let lines = [
        "NODE CHECKS ERRORS WARNINGS\nnode-000 1 0 1\nnode-001 1 1 0\n",
        "errors:\n node-001: ovn-northd: it is slow; to do: wait",
    ];
    plugin.run("doctor").expect(EXIT_FAULT, &lines);
    plugin
        .run("doctor --node node-000")
        .expect(EXIT_OK, &["warnings:"]);
    let observing_section = "only observe:\n node-000, node-001: br-ex: it is not steered";
    let findings_section = "findings:\n node-002, node-003: br-ex: fan-out";
    let audit = "audit --bridge br-ex";
    plugin.run(audit).expect(
        EXIT_FAULT,
        // The columns are NODE, BRIDGE, STEERED and RESUBMITS.
        &["node-002 br-ex no 639", observing_section, findings_section],
    );
    plugin
        .run(&format!("{audit} --node node-000"))
        .expect(EXIT_OK, &[]);
}

#[test]
fn bindings_counts_rows_and_keeps_node_verdicts() {
    let plugin = Plugin::new(cluster(2, |number, args| {
        assert_eq!(args, ["bindings", "--output", "json"]);
        // Only node 1 has a wrong row.
        let wrong_rows = usize::from(number == 1);
        let total = json!({"right": 5, "missing": 1, "stale": 0, "wrong": wrong_rows, "expiring": 0, "other_datapath": 0});
        let bridge = json!({"bridge": "br-ex", "bindings": vec![json!({}); 5_000], "followers": [{}, {}], "total": total});
        let exit_code = if number == 0 { EXIT_OK } else { EXIT_FAULT };
        json_reply(&json!([bridge]), exit_code)
    }));
    let lines = [
        // NODE, BRIDGE, BINDINGS, FOLLOWERS, RIGHT, MISSING, STALE, WRONG and SHARED.
        "node-001 br-ex 5000 2 5 1 0 1 0",
        "lists the rows:\n node-001\n",
    ];
    plugin.run("bindings").expect(EXIT_FAULT, &lines);
    let report = plugin
        .run("-v 6 bindings --node node-000 -o json")
        .expect(EXIT_OK, &[])
        .json();
    assert_eq!(report["nodes"]["node-000"]["bridges"][0]["followers"], 2);
    let version = plugin.run("version --client -o json").json();
    assert_eq!(version["version"], env!("CARGO_PKG_VERSION"));
}

#[test]
fn pause_and_resume_report_progress_on_selected_nodes() {
    let plugin = Plugin::new(cluster(5, |number, args| {
        let mut answer =
            json!({"paused": args[0] == "pause", "changed": number != 1, "settled": true});
        match number {
            2 => answer["static_bindings_left"] = json!(7),
            3 => {
                let log = "2026-01-01T00:00:00.000000Z  WARN neighsteer::cli: the pause state cannot be saved\n";
                return Exec::Exits(answer.to_string().into(), log.to_owned(), EXIT_OK);
            }
            4 => return error_reply("this node was contacted although it was not selected"),
            _ => {}
        }
        let exit_code = if number == 2 { EXIT_FAULT } else { EXIT_OK };
        json_reply(&answer, exit_code)
    }));
    plugin
        .run("pause --node node-000,node-001,node-002,node-003")
        .expect(
            EXIT_FAULT,
            &[
                "node-000, node-003: paused\n",
                "node-001: was already paused",
                "node-002: paused, but 7 static bindings and 0 scan limits are not deleted yet",
                "caveats:\n node-003: the pause state cannot be saved",
            ],
        );
    plugin
        .run("resume --node node-000")
        .expect(EXIT_OK, &["node-000: resumed"]);
    plugin
        .run("resume --all-nodes")
        .expect(EXIT_FAULT, &["node-000, node-003: resumed"]);
    plugin
        .run("resume --all-nodes --node node-000")
        .expect(EXIT_ERROR, &["cannot be used with --node"]);
}

#[test]
fn pause_requires_explicit_node_selection() {
    static PAUSES: AtomicUsize = AtomicUsize::new(0);
    let plugin = Plugin::new(cluster(2, |_, _| {
        PAUSES.fetch_add(1, Ordering::SeqCst);
        json_reply(
            &json!({"paused": true, "changed": true, "settled": true}),
            EXIT_OK,
        )
    }));
    for (line, error) in [
        ("pause", "or pass --all-nodes"),
        ("pause --node-selector=", "or pass --all-nodes"),
        ("--node node-000 pause --all-nodes", "cannot be used with"),
    ] {
        plugin.run(line).expect(EXIT_ERROR, &[error]);
    }
    assert_eq!(PAUSES.load(Ordering::SeqCst), 0);
    plugin
        .run("pause --all-nodes")
        .expect(EXIT_OK, &["node-000, node-001: paused"]);
}

#[test]
fn closed_incidents_are_merged_and_exit_zero() {
    let plugin = Plugin::new(cluster(2, |number, args| {
        let mut closed = incident("no-answer", "172.18.0.1", "no reply");
        closed["last_ms"] = json!(now_ms() - 600_000 * (number as i64 + 1));
        let closed_incidents = if args.contains(&"--all") {
            vec![closed]
        } else {
            Vec::new()
        };
        let not_seen = json!({"br-ex": "frames are offloaded"});
        json_reply(
            &json!({"open": [], "over": closed_incidents, "left_out": 0, "not_seen": not_seen}),
            EXIT_OK,
        )
    }));
    let closed_section = "over:\non 2 of 2 nodes: br-ex: no reply (no-answer, ended 10 min ago)";
    plugin.run("incidents --all").expect(
        EXIT_OK,
        &[
            "no incident is open",
            closed_section,
            "node-000, node-001: br-ex: frames are offloaded",
        ],
    );
    assert_eq!(plugin.run("incidents -o json").json().get("over"), None);
}

#[test]
fn status_shows_problems_and_caveats() {
    let plugin = Plugin::new(cluster(1, |_, _| {
        let mut status = unjudged("status");
        status["problems"] = json!([
            {"found": "a lock is lost", "advice": "wait", "is_incident": false},
            {"found": "no reply", "advice": null, "is_incident": true},
        ]);
        status["groups"][0]["not_counted"] = json!("it has no uplink");
        status["shared_lookup"] = json!({
            "br-ex": {"state": "unavailable", "reason": "no table"},
        });
        json_reply(&status, EXIT_FAULT)
    }));
    plugin.run("status").expect(
        EXIT_FAULT,
        &[
            // The row of node 0 ends with its STATE, INCIDENTS and PROBLEMS.
            "observing 0 1\n",
            "node-000: a lock is lost; to do: wait",
            "node-000: frames of br-ex are not counted: it has no uplink",
            "caveats:\n node-000: bridge br-ex: the shared lookup is unavailable: no table;",
        ],
    );
}

#[test]
fn neighbors_reports_nodes_with_unread_routers() {
    let plugin = Plugin::new(cluster(2, |number, _| {
        let mut neighbors = recorded("neighbors");
        let unread_routers = if number == 0 { 0 } else { 499 };
        neighbors[0]["routers_not_read"] = json!(unread_routers);
        json_reply(&neighbors, EXIT_OK)
    }));
    let caveat = "br-ex: gateway routers whose rows were not read or compared: 499";
    plugin
        .run("neighbors 172.18.0.1")
        .expect(EXIT_OK, &[&format!("caveats:\n node-001: {caveat}")]);
    let json = plugin.run("neighbors 172.18.0.1 -o json").json();
    assert_eq!(json["caveats"], json!({"node-001": [caveat]}));
}

#[test]
fn check_counts_rows_at_scale() {
    const FOLLOWERS: usize = 499;
    const OTHER_NODES: usize = 499;
    const ROWS: usize = FOLLOWERS * OTHER_NODES;
    let plugin = Plugin::new(cluster(500, |number, args| {
        if args[0] != "agent" {
            return healthy_agent_reply(args);
        }
        let mut dry_run = recorded("dry-run");
        // Node 0 exceeds the plugin's usual limit of 1,000 entries in a list.
        let warning_count = if number == 0 { 1_001 } else { 0 };
        dry_run["nodes"] =
            json!({"static_rows": ROWS, "warnings": vec!["example warning"; warning_count]});
        assert_eq!(args[1], "--dry-run=counts");
        json_reply(&dry_run, EXIT_OK)
    }));
    let report = plugin.run("check -o json --request-timeout 10m");
    assert_eq!(report.code, Some(EXIT_OK), "{}", report.stderr);

    let report = report.json();
    for number in 0..500 {
        assert_eq!(report["nodes"][node(number)]["writes"]["rows"], ROWS);
    }
}

/// Builds a cluster with pods named `web` in these namespaces, and agents in `ovn-kubernetes` and
/// `agents`. Each mock agent puts its own pod name in the `router` field of its `why` report, so
/// that a test can see which agent was queried.
fn plugin_with_pods(namespaces: &[&str]) -> Plugin {
    let mut cluster = neighsteer_tests::apiserver::Cluster::new(|pod, _| {
        let mut why = recorded("why");
        why["router"] = json!(pod);
        json_reply(&why, EXIT_OK)
    });
    cluster.add_agent(&node(0), |_| {});
    // The pod in `shop` belongs to a tenant. It has the agent's label but must never be used.
    for (namespace, name) in [("agents", "custom"), ("shop", "impostor")] {
        let agent = json!({
            "metadata": {"name": name, "labels": {"k8s-app": "neighsteer"}},
            "spec": {"nodeName": node(0), "containers": [{"name": "agent"}]},
            "status": {"containerStatuses": [{"name": "agent", "state": {"running": {}}}]},
        });
        cluster.add(&format!("/api/v1/namespaces/{namespace}/pods"), agent);
    }
    for namespace in namespaces {
        let pod = json!({"metadata": {"name": "web"}, "spec": {"nodeName": node(0)}});
        cluster.add(&format!("/api/v1/namespaces/{namespace}/pods"), pod);
    }
    Plugin::new(cluster)
}

/// For `why`, `-n` normally selects the pod's namespace. It selects the agents' namespace instead if
/// the pod is given with a different namespace, or if it contains agents and the pod exists in the
/// context's namespace.
#[test]
fn namespace_flag_resolves_to_pod_or_agent_namespace() {
    for (pod_namespaces, flags, expected_pod, expected_agent) in [
        (&["shop"][..], "-n shop web", "shop/web", "agent-node-000"),
        (&["shop"], "-n shop shop/web", "shop/web", "agent-node-000"),
        (
            &["default", "bank"],
            "-n bank web",
            "bank/web",
            "agent-node-000",
        ),
        (
            &["default", "shop"],
            "-n shop --agent-namespace agents web",
            "shop/web",
            "custom",
        ),
        (&["shop"], "-n agents shop/web", "shop/web", "custom"),
        (&["default"], "-n agents web", "default/web", "custom"),
        (
            &["default"],
            "-n ovn-kubernetes web",
            "default/web",
            "agent-node-000",
        ),
    ] {
        let output =
            plugin_with_pods(pod_namespaces).run(&format!("why {flags} 172.18.0.1 -o json"));
        let report: Value = output.json();
        assert_eq!(report["pod"], expected_pod, "{flags}");
        assert_eq!(report["router"], expected_agent, "{flags}");
    }
}

#[test]
fn completion_suggests_commands_flags_and_resources() {
    let plugin = plugin_with_pods(&["bank"]);
    let program = crate::plugin::binary().with_file_name("kubectl_complete-neighsteer");
    // The output ends with a Cobra directive: `:4` turns off file name completion, `:0` allows it.
    for (line, expected) in [
        ("pau", "pause :4"),
        ("incidents --al", "--all :4"),
        ("-o json status --node ", "node-000 :4"),
        ("status -o y", "yaml :4"),
        ("status --output=w", "wide :4"),
        ("--context ", "tested :4"),
        ("why -n bank ", "web :4"),
        ("why --context= -n bank ", "web :4"),
        ("why --passive bank/w", "bank/web :4"),
        ("why --context gone ", ":4"),
        ("incidents --from ", ":0"),
    ] {
        let output = plugin.command(&program).args(line.split(' ')).output();
        let text = String::from_utf8(output.unwrap().stdout).unwrap();
        let candidates: Vec<_> = text
            .lines()
            .map(|line| line.split('\t').next().unwrap())
            .collect();
        assert_eq!(candidates.join(" "), expected, "{line}");
    }
}

#[test]
fn status_waits_for_the_agents_and_not_for_the_network() {
    static QUERIES: AtomicUsize = AtomicUsize::new(0);
    let plugin = Plugin::new(cluster(2, |number, _| {
        let mut status = unjudged("status");
        status["steering_gate"] = json!(true);
        status["incidents"] = json!([incident("no-answer", "172.18.0.9", "no reply")]);
        status["problems"] = json!([{"found": "no reply", "advice": null, "is_incident": true}]);
        if number == 1 {
            status["settled"] = json!(false);
            status["suspended"] = json!({"br-ex": "no lock"});
        } else {
            match QUERIES.fetch_add(1, Ordering::SeqCst) {
                0 => return error_reply("no agent answers"),
                queries => status["settled"] = json!(queries > 1),
            }
        }
        json_reply(&status, EXIT_FAULT)
    }));
    plugin.run("status --wait --node node-000").expect(
        EXIT_OK,
        &["waiting: no healthy agent on node-000", "steering 1 0"],
    );
    plugin.run("status --node node-000").expect(EXIT_FAULT, &[]);
    plugin
        .run("status --wait=100ms")
        .expect(EXIT_FAULT, &["suspended 1 0"]);
    plugin
        .run("status --wait=0 --node node-009")
        .expect(EXIT_ERROR, &["no agent pod"]);
}

#[test]
fn status_does_not_pass_a_refused_reload_or_a_node_without_usable_bridge() {
    let plugin = Plugin::new(cluster(2, |number, _| {
        let mut status = unjudged("status");
        status["settled"] = json!(true);
        if number == 0 {
            status["reload_error"] = json!("invalid TOML");
        } else {
            status["groups"] = json!([]);
            status["skipped"] = json!([{}]);
        }
        json_reply(&status, EXIT_OK)
    }));
    plugin
        .run("status --wait=0 --node node-000")
        .expect(EXIT_FAULT, &["invalid TOML"]);
    plugin
        .run("status --wait=0 --node node-001")
        .expect(EXIT_FAULT, &["all bridges are left out"]);
}

#[test]
fn status_waits_until_the_agent_has_loaded_its_file() {
    static QUERIES: AtomicUsize = AtomicUsize::new(0);
    let plugin = Plugin::new(cluster(1, |_, _| {
        let mut status = unjudged("status");
        status["settings"] = match QUERIES.fetch_add(1, Ordering::SeqCst) {
            0 | 1 => json!({"state": "changed", "reason": "the file has new settings"}),
            _ => json!({"state": "applied", "reason": null}),
        };
        json_reply(&status, EXIT_OK)
    }));
    let statement = "NOT OK: the file has new settings (on node-000)\n";
    plugin
        .run("status --wait=0")
        .expect(EXIT_FAULT, &[statement]);
    plugin
        .run("status --wait")
        .expect(EXIT_OK, &["waiting: no healthy agent on node-000"]);
}

#[test]
fn status_waits_until_the_agent_listens_on_its_ports() {
    static QUERIES: AtomicUsize = AtomicUsize::new(0);
    let plugin = Plugin::new(cluster(1, |_, _| {
        let mut status = unjudged("status");
        if QUERIES.fetch_add(1, Ordering::SeqCst) < 2 {
            status["listen_errors"] = json!({"0.0.0.0:9478": "Address in use"});
        }
        json_reply(&status, EXIT_OK)
    }));
    let statement =
        "NOT OK: the agent cannot listen on 0.0.0.0:9478: Address in use (on node-000)\n";
    plugin
        .run("status --wait=0")
        .expect(EXIT_FAULT, &[statement]);
    plugin
        .run("status --wait")
        .expect(EXIT_OK, &["waiting: no healthy agent on node-000"]);
}

#[test]
fn status_begins_with_the_statement_of_the_worst_agent() {
    let plugin = Plugin::new(cluster(3, |number, _| {
        let (level, kind) = [
            ("WARNING", "warning"),
            ("NOT OK", "incident"),
            ("NOT OK", "critical-incident"),
        ][number];
        let mut status = unjudged("status");
        let items = json!([{"kind": kind, "text": format!("a {kind}"), "details": []}]);
        status["health"] = json!({"level": level, "summary": node(number), "items": items});
        json_reply(&status, EXIT_OK)
    }));
    for (line, code, statement) in [
        (
            "status",
            EXIT_FAULT,
            "NOT OK: a critical-incident (on node-002; NOT OK on 2 of 3",
        ),
        (
            "status --node node-000",
            EXIT_OK,
            "WARNING: a warning (on node-000)\n",
        ),
        (
            "status --wait=0",
            EXIT_OK,
            "WARNING: a critical-incident (on node-002; WARNING on 3 of 3 nodes); --wait does",
        ),
    ] {
        let warning = "warnings:\n node-000: a warning";
        let text = plugin.run(line).expect(code, &[warning]).stdout;
        assert!(text.starts_with(statement), "{text}");
    }
}
