//! Tests how `status`, `neighbors`, `why` and `check` merge the output from multiple nodes.
//!
//! `cluster` mocks the agents with a closure that takes the node's number and the command's
//! arguments. `recorded` loads the saved output of a real agent. Expected table rows are written
//! with runs of spaces collapsed.

use neighsteer_tests::apiserver::NODES;
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use serde_json::{Value, json};

use crate::{
    FIRST_MAC, SECOND_MAC, cluster, error_reply, healthy_agent_reply, incident, json_reply, node,
    now_ms, plugin::Plugin, recorded, unjudged,
};

#[test]
fn status_lists_nodes_and_groups_shared_problems() {
    let mut cluster = cluster(5, |number, _| {
        let mut status = unjudged(if number == 0 {
            "status"
        } else {
            "status-steered"
        });
        status["ovn_version"] = Value::Null;
        match number {
            1 => status["ovn_version"] = json!("26.03.1"),
            2 => status["paused"] = json!(true),
            3.. => {
                status["incidents"] = json!([incident("no-answer", "172.18.0.1", "no reply")]);
                status["problems"] = json!([
                    {"found": "database OVN_Southbound is disconnected", "advice": null},
                    {"found": "no reply", "advice": "find the host", "is_incident": true},
                ]);
            }
            _ => {}
        }
        let exit_code = if number >= 3 { EXIT_FAULT } else { EXIT_OK };
        json_reply(&status, exit_code)
    });
    cluster.add(NODES, json!({"metadata": {"name": "windows-1"}}));
    let plugin = Plugin::new(cluster);
    plugin.run("status").expect(
        EXIT_FAULT,
        &[
            "NOT OK: database OVN_Southbound is disconnected (on node-003; NOT OK on 2 of 5 nodes)\n\
         NODE VERSION OVN NETWORKS STATE INCIDENTS PROBLEMS\nnode-003 0.8.0 - 11 steering 1 1\n",
            "node-000 0.8.0 - 11 observing 0 0\n\
         node-001 0.8.0 26.03.1 11 steering 0 0\nnode-002 0.8.0 - 11 paused 0 0\n",
            "problems:\n node-003, node-004: database OVN_Southbound is disconnected\n\n",
            "nodes without an agent:\n windows-1",
        ],
    );
    // Columns: INCIDENTS PROBLEMS MODE BRIDGES POD IMAGE
    let wide = ["0 0 full br-ex agent-node-001 neighsteer:0.1.0"];
    plugin
        .run("status --node node-001 -o wide")
        .expect(EXIT_OK, &wide);
    let json = plugin.run("-o json status").json();
    assert_eq!(json["nodes"]["node-002"]["state"], "paused");
    let yaml: Value = serde_saphyr::from_str(&plugin.run("status -oyaml").stdout).unwrap();
    assert_eq!(yaml, json);
}

/// Builds an entry for 172.18.0.9 that the source router has bound to `mac`, and that was last seen
/// `seconds_ago`.
fn neighbor(mac: &str, seconds_ago: i64) -> Value {
    let mut entry = recorded("neighbors")[0].take();
    entry["address"] = json!("172.18.0.9");
    entry["role"] = Value::Null;
    entry["source"] = json!(mac);
    entry["routers"] = json!(11);
    entry["claims"][0]["mac"] = json!(mac);
    entry["claims"][0]["last_ms"] = json!(now_ms() - seconds_ago * 1_000);
    entry
}

#[test]
fn neighbors_reports_owner_and_mac_mismatches() {
    let mut cluster = cluster(5, |number, args| {
        let entry = match number {
            0 => neighbor(FIRST_MAC, 600),
            1 => neighbor(FIRST_MAC, 1_200),
            2 => neighbor(SECOND_MAC, 3_600),
            // This node's clock is a day ahead.
            3 => neighbor(SECOND_MAC, -86_400),
            _ => return json_reply(&json!([]), EXIT_OK),
        };
        let query = args[1];
        let is_match = entry["address"] == query || entry["source"] == query;
        let entries = if is_match { json!([entry]) } else { json!([]) };
        json_reply(&entries, EXIT_OK)
    });
    let gateway = json!({"default": {"mac-address": FIRST_MAC, "ip-addresses": ["fd00::3/64"]}});
    let annotations = json!({"k8s.ovn.org/l3-gateway-config": gateway.to_string()});
    cluster.add(
        NODES,
        json!({"metadata": {"name": "egress-1", "annotations": annotations}}),
    );
    cluster.add(
        "/apis/k8s.ovn.org/v1/egressips",
        json!({
            "metadata": {"name": "blue"}, "spec": {"egressIPs": ["172.18.0.9"]},
            "status": {"items": [{"egressIP": "172.18.0.9", "node": "egress-1"}]},
        }),
    );
    cluster.add("/api/v1/services", json!({
        "metadata": {"name": "web", "namespace": "shop"}, "spec": {"clusterIPs": ["None"], "externalIPs": ["172.18.0.9"]},
        "status": {"loadBalancer": {"ingress": [{"hostname": "web.example"}, {"ip": "172.18.0.50"}]}},
    }));
    let plugin = Plugin::new(cluster);

    for query in ["172.18.0.9", "52-54-00-00-00-0A"] {
        plugin.run(&format!("neighbors {query}")).expect(EXIT_FAULT, &[
            "172.18.0.9 on br-ex is at 52:54:00:00:00:0a (Node egress-1), last seen 10 min ago by node-000",
            "belongs to: EgressIP blue (assigned to egress-1), Service shop/web (external IP)",
            "same MAC: 2 of 5 nodes: node-000, node-001",
            "other MAC: node-002, node-003: gateway routers have 52:54:00:00:00:0b",
        ]);
    }

    let unknown_address_lines = [
        "172.18.0.50 is unknown on 5 nodes",
        "belongs to: Service shop/web (load balancer)",
    ];
    plugin
        .run("neighbors 172.18.0.50")
        .expect(EXIT_OK, &unknown_address_lines);
    plugin
        .run("neighbors fd00:0::3")
        .expect(EXIT_OK, &["belongs to: Node egress-1"]);
    plugin
        .run("neighbors web")
        .expect(EXIT_ERROR, &["neither an IP address nor a MAC address"]);
}

#[test]
fn why_distinguishes_node_faults_from_segment_faults() {
    let mut cluster = cluster(20, |number, args| {
        // The pod runs on node 7. The other nodes check from the default network.
        assert_eq!(args[1], if number == 7 { "shop/web" } else { "default" });
        let destination = args[2];
        match (destination, number) {
            // .1 fails only on the pod's node, .77 on every node, and .3 on all but node 0.
            ("172.18.0.1", 7) | ("172.18.0.77", _) | ("172.18.0.3", 1..) => {
                let failed_check = recorded("why-wrong");
                json_reply(&failed_check, EXIT_FAULT)
            }
            // This agent cannot send a probe, because it lacks NET_RAW.
            ("172.18.0.2", _) => {
                let mut why = recorded("why");
                why["steps"][1]["outcome"] = json!("unknown");
                why["steps"][1]["found"] =
                    json!("172.18.0.2 was seen last at 02:42:ac:12:00:01; it was not asked");
                json_reply(&why, EXIT_OK)
            }
            _ => healthy_agent_reply(args),
        }
    });

    for (name, spec) in [
        ("web", json!({"nodeName": node(7)})),
        ("pending", json!({})),
        ("host", json!({"nodeName": node(7), "hostNetwork": true})),
        ("far", json!({"nodeName": "windows-1"})),
    ] {
        cluster.add(
            "/api/v1/namespaces/shop/pods",
            json!({"metadata": {"name": name}, "spec": spec}),
        );
    }

    let plugin = Plugin::new(cluster);
    for (arguments, code, text) in [
        (
            "web 172.18.0.1",
            EXIT_FAULT,
            "the check passes on 5 of 5 other nodes: look at node-007, its cable and its switch port",
        ),
        (
            "web 172.18.0.77",
            EXIT_FAULT,
            "the check also fails on 5 of 5 other nodes: the fault is not limited to node-007",
        ),
        (
            "web 172.18.0.3 --others 99",
            EXIT_FAULT,
            "the check also fails on 18 of 19 other nodes: look at what those nodes have in common",
        ),
        (
            "web 172.18.0.4",
            EXIT_OK,
            "from the pod shop/web on node-007, network default, to 172.18.0.4\nok route",
        ),
        (
            "web 172.18.0.2",
            EXIT_ERROR,
            "no check failed, but it is unknown whether 172.18.0.2 is reachable",
        ),
        (
            "web 172.18.0.2 --passive --others 0",
            EXIT_OK,
            // The result of the step named "wire" is unknown.
            "unknown wire",
        ),
        (
            "gone 172.18.0.1",
            EXIT_ERROR,
            "cannot get the pod shop/gone: pods \"gone\" not found",
        ),
        (
            "pending 172.18.0.1",
            EXIT_ERROR,
            "is not scheduled to a node",
        ),
        ("host 172.18.0.1", EXIT_ERROR, "uses the host's network"),
        (
            "far 172.18.0.1",
            EXIT_ERROR,
            "is on windows-1, which has no agent",
        ),
    ] {
        plugin
            .run(&format!("why shop/{arguments}"))
            .expect(code, &[text]);
    }
    let with_kind_prefix = plugin.run("why -n shop pod/web 172.18.0.4");
    with_kind_prefix.expect(EXIT_OK, &["from the pod shop/web on node-007"]);
}

#[test]
fn audit_prints_verdict_for_unsteered_bridge() {
    let plugin = Plugin::new(cluster(1, |_, args| match args[0] {
        "audit" => {
            let need = json!({"answer": "yes", "summary": "needs steering"});
            let verdict = json!({"limit": "below", "description": "", "need": need});
            let audit =
                json!({"bridge": "br-ex", "steered": false, "lookups": [], "verdict": verdict});
            json_reply(&json!([audit]), EXIT_OK)
        }
        _ => healthy_agent_reply(args),
    }));
    plugin
        .run("audit")
        .expect(EXIT_OK, &["node-000: br-ex needs steering"]);
}

#[test]
fn check_reports_resubmit_usage_and_steering_blockers() {
    let audit_reply = |limit: &str, resubmits: u32, answer: &str, room: Option<u32>| {
        let frame = json!({"lookups": resubmits, "routers": 60, "over_limit": limit == "over"});
        let need = json!({"answer": answer, "room": room});
        let verdict = json!({"limit": limit, "description": "", "need": need});
        json_reply(
            &json!([{"bridge": "br-ex", "steered": false, "lookups": [frame], "verdict": verdict}]),
            EXIT_FAULT,
        )
    };
    let plugin = Plugin::new(cluster(6, move |number, args| match (number, args[0]) {
        (1, "audit") => audit_reply("near", 3_480, "soon", Some(10)),
        (2, "audit") => audit_reply("over", 4_097, "yes", Some(0)),
        (3, "audit") => json_reply(&recorded("audit-steered"), EXIT_OK),
        (4, "audit") => audit_reply("unknown", 0, "unknown", None),
        (4, "agent") => {
            let mut run = recorded("dry-run");
            run["bridges"][0]["standing_down"] = json!(true);
            json_reply(&run, EXIT_OK)
        }
        (5, "doctor") => {
            let check = json!({"check": "ovn-northd", "verdict": "error", "found": "it is down", "advice": "start it"});
            json_reply(&json!([check]), EXIT_FAULT)
        }
        (5, _) => error_reply("no database"),
        _ => healthy_agent_reply(args),
    }));
    plugin.run("check").expect(
        EXIT_FAULT,
        &[
            // Columns: NODE BRIDGE NETWORKS STEP AT-ONCE RESUBMITS ROOM ERRORS WARNINGS FLOWS ROWS
            "node-000 br-ex 11 heal 2 639 14 0 0 63 0",
            "node-001 br-ex 11 steer-soon - 3480 10 0 0",
            "node-002 br-ex 11 steer - >4096 0 0 0",
            "node-003 br-ex 11 steered - 61 - 0 0",
            "node-004 br-ex 11 unknown - 0 - 0 1",
            "node-005 - - - - - - 3 0 - -",
            "1 of 6 nodes is over the limit of 4,096 resubmits, and 1 is near it",
            "node-005: doctor: ovn-northd: it is down; to do: start it",
            "node-005: dry run: no database",
            "node-004: dry run: bridge br-ex: another program steers it",
        ],
    );
    plugin
        .run("check --node node-000,node-003")
        .expect(EXIT_OK, &["0 of 2 nodes are over"]);
}

#[test]
fn check_shows_audit_verdict_and_headroom() {
    let plugin = Plugin::new(cluster(2, |number, args| {
        // `room` is how many more networks fit. The table must take it from `need`, not `verdict`.
        let (needs_steering, spare_networks) = if number == 1 { ("yes", 0) } else { ("no", 14) };
        let need = json!({"answer": needs_steering, "room": spare_networks});
        let verdict = json!({"limit": "below", "resubmits": 639, "room": 59, "description": "", "need": need});
        let audit = json!({"bridge": "br-ex", "steered": false, "lookups": [], "verdict": verdict});
        match args[0] {
            "audit" => json_reply(&json!([audit]), EXIT_FAULT),
            _ => healthy_agent_reply(args),
        }
    }));
    let lines = [
        // Columns: NODE BRIDGE NETWORKS STEP AT-ONCE RESUBMITS ROOM
        "node-000 br-ex 11 nothing - 639 14",
        "node-001 br-ex 11 steer - 639 0",
        "1 of 2 nodes needs steering, and 0 will need it soon\n",
    ];
    plugin.run("check").expect(EXIT_OK, &lines);
}

#[test]
fn too_old_agent_gets_one_error() {
    let mut cluster = cluster(2, |number, args| match (number, args[0]) {
        (0, "status") => {
            let mut status = unjudged("status");
            status["version"] = json!("0.3.0");
            json_reply(&status, EXIT_OK)
        }
        (0, "audit") => {
            let audit = json!({"bridge": "br-ex", "steered": false, "lookups": []});
            json_reply(&json!([audit]), EXIT_OK)
        }
        (0, "why") => {
            let why = json!({"router": "GR_a", "address": "172.18.0.1", "steps": []});
            json_reply(&why, EXIT_OK)
        }
        _ => healthy_agent_reply(args),
    });
    let pod = json!({"metadata": {"name": "web"}, "spec": {"nodeName": node(0)}});
    cluster.add("/api/v1/namespaces/shop/pods", pod);
    let plugin = Plugin::new(cluster);
    let error = "node-000: the agent is too old: upgrade it to 0.4.0 or later";
    for (command, code) in [
        ("status", EXIT_FAULT),
        ("check", EXIT_FAULT),
        ("audit", EXIT_FAULT),
        ("why shop/web 172.18.0.1", EXIT_ERROR),
    ] {
        let output = plugin.run(command).expect(code, &[error]);
        let text = output.stdout + &output.stderr;
        assert_eq!(text.matches("node-000:").count(), 1, "{text}");
    }
}
