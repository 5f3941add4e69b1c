//! Tests the plugin against large clusters, covering partial failures, timeouts, hostile output,
//! concurrency and memory use.

use std::{
    fs,
    io::Read as _,
    process::Stdio,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use neighsteer_tests::apiserver::Exec;
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use serde_json::{Value, json};

use crate::{
    cluster, error_reply, healthy_agent_reply, incident, incidents_reply, json_reply, node,
    plugin::{Plugin, binary},
};

/// Builds a duplicate-address incident. Odd-numbered nodes include extra fields to simulate a newer
/// agent.
fn disputed_incident(number: usize) -> Value {
    let mut disputed = incident("address-disputed", "172.18.0.9", "2 hosts claim 172.18.0.9");
    if number % 2 == 1 {
        disputed["runbook"] = json!("https://example.org/address-disputed");
        disputed["figures"] = json!({"count": number, "unit": "changes"});
        disputed["new_field"] = json!([{}]);
    }
    disputed
}

#[test]
fn node_failures_are_reported_alongside_other_results() {
    let throttled = AtomicUsize::new(0);
    let raw_reply = |bytes: &[u8]| Exec::Exits(bytes.to_vec(), String::new(), EXIT_OK);
    let mut cluster = cluster(498, move |number, _| match number {
        0..20 => Exec::Hangs,
        20 => Exec::Refused(500, "error dialing backend: no route to host".into()),
        21 => Exec::Refused(403, "admission webhook denied the request".into()),
        22 => Exec::Disconnects(br#"{"left_out": 0, "open": []}"#.into()),
        23 => Exec::Endless,
        24 => raw_reply(b"\xff\x00\x1b[2J"),
        25 => raw_reply(b"{}"),
        26 => raw_reply(&b"[".repeat(1 << 20)),
        27 => raw_reply(b""),
        28 => incidents_reply(vec![disputed_incident(0); 1_001]),
        29 => error_reply("no agent answers on /run/neighsteer/agent.sock"),
        30 => Exec::Exits(Vec::new(), String::new(), 137),
        // This node is throttled twice, and answers the third request.
        31 if throttled.fetch_add(1, Ordering::Relaxed) < 2 => Exec::Refused(429, "later".into()),
        32..42 => Exec::After(
            Duration::from_secs(2),
            incidents_reply([disputed_incident(number)]).into(),
        ),
        42 => incidents_reply([incident(
            "node-address-taken",
            "172.18.0.9",
            "a host claims this node's 172.18.0.9",
        )]),
        43 => incidents_reply([incident("old-mac", "172.18.0.9", "routers have an old MAC")]),
        44 => incidents_reply([
            disputed_incident(44),
            incident("no-answer", "172.18.0.1", "the next hop does not answer"),
        ]),
        45 => incidents_reply([incident(
            "new-cause",
            "x",
            "a cause that a later release added",
        )]),
        _ => incidents_reply([disputed_incident(number)]),
    });
    cluster.add_agent(&node(498), |pod| {
        pod["status"]["containerStatuses"][0]["state"] =
            json!({"waiting": {"reason": "CrashLoopBackOff"}});
    });
    cluster.add_agent(&node(499), |pod| {
        pod["status"] = json!({"phase": "Pending"})
    });

    // The hanging nodes run into the request timeout. Keep it long so that healthy nodes don't time
    // out on a slow machine.
    Plugin::new(cluster).run("incidents --request-timeout 30s --timeout 10m").expect(EXIT_FAULT, &[
        "on 466 of 467 nodes: br-ex: a host claims this node's 172.18.0.9 (node-address-taken, began ",
        "nodes: node-031, node-032, node-033, node-034, node-035 and 461 more; the text is from node-042",
        "reported by only 1 of 467 nodes:\non node-044: br-ex: the next hop does not answer (no-answer",
        "on node-045: br-ex: a cause that a later release added (new-cause",
        "33 of 500 nodes did not answer:",
        "node-018, node-019: no answer within 30s",
        "node-020: the API server answers: error dialing backend: no route to host",
        "node-021: the API server answers: admission webhook denied the request",
        "node-022: the connection ended before the command did",
        "node-023: the answer is larger than 4 MiB",
        "node-024: the answer is invalid",
        "node-025: the answer is invalid: missing field `open`",
        "node-026: the answer is invalid",
        "node-027: the answer is invalid",
        "node-028: the answer is invalid: a list has more than 1000 entries",
        "node-029: no agent answers on /run/neighsteer/agent.sock",
        "node-030: the command ended with exit code 137",
        "node-498: the agent's container is not running: CrashLoopBackOff",
        "node-499: the agent's container is not running: Pending",
    ]);
}

#[test]
fn overall_timeout_applies_when_nodes_hang() {
    let plugin = Plugin::new(cluster(50, |_, _| Exec::Hangs));
    let output = plugin.run("status --parallel 2 --request-timeout 1h --timeout 500ms");
    let expected = "no node answered; node-000, node-001, node-002, node-003, node-004 and 45 more: no answer before the deadline";
    let output = output.expect(EXIT_ERROR, &[expected]);
    assert_eq!(output.stderr.lines().count(), 1);
}

#[test]
fn healthy_cluster_reports_no_problems() {
    let mut cluster = cluster(3, |number, args| match (number, args[0]) {
        (3, "incidents" | "neighbors" | "audit") => {
            error_reply("the host of a DPU has no database")
        }
        _ => healthy_agent_reply(args),
    });
    cluster.add_agent(&node(3), |pod| {
        pod["metadata"]["labels"]["mode"] = json!("dpu-host")
    });
    // A pod that is being replaced, and a tenant's pod with our label.
    cluster.add_agent(&node(0), |pod| pod["status"] = json!({"phase": "Pending"}));
    let tenant_pod = json!({"metadata": {"name": "x", "labels": {"k8s-app": "neighsteer"}}});
    cluster.add("/api/v1/namespaces/tenant/pods", tenant_pod);
    let plugin = Plugin::new(cluster);
    plugin
        .run("incidents")
        .expect(EXIT_OK, &["no incident is open on 3 nodes"]);
    for command in ["status", "check", "neighbors 172.18.0.1"] {
        plugin.run(command).expect(EXIT_OK, &["node-000"]);
    }
}

#[test]
fn control_characters_from_nodes_are_escaped() {
    const CONTROL_TEXT: &str = "a\u{1b}]0;x\u{7}\r\n\u{9b}2J\u{202e}b";
    fn is_address_or_version(text: &str) -> bool {
        text.contains(['.', ':']) && !text.contains(' ')
    }
    /// Appends `CONTROL_TEXT` to every string that does not look like an address or a version.
    fn append_control_text(value: &mut Value) {
        match value {
            Value::String(text) if !is_address_or_version(text) => text.push_str(CONTROL_TEXT),
            Value::Array(items) => {
                for item in items {
                    append_control_text(item);
                }
            }
            Value::Object(fields) => {
                for field in fields.values_mut() {
                    append_control_text(field);
                }
            }
            _ => {}
        }
    }
    let mut cluster = cluster(3, |number, args| match number {
        1 => error_reply(CONTROL_TEXT),
        2 => Exec::Refused(500, CONTROL_TEXT.into()),
        _ if args[0] == "incidents" => {
            incidents_reply([incident(CONTROL_TEXT, CONTROL_TEXT, CONTROL_TEXT)])
        }
        _ => match healthy_agent_reply(args) {
            Exec::Exits(stdout, _, code @ (EXIT_OK | EXIT_FAULT)) => {
                let mut answer = serde_json::from_slice(&stdout).unwrap();
                append_control_text(&mut answer);
                json_reply(&answer, code)
            }
            other => other,
        },
    });
    cluster.add_agent(CONTROL_TEXT, |_| {});
    let pod = json!({"metadata": {"name": "web"}, "spec": {"nodeName": node(0)}});
    cluster.add("/api/v1/namespaces/shop/pods", pod);
    let plugin = Plugin::new(cluster);

    for command in [
        "status",
        "incidents",
        "neighbors 172.18.0.1",
        "check",
        "why shop/web 172.18.0.1",
    ] {
        for format in ["wide", "json", "yaml"] {
            let output = plugin.run(&format!("{command} -o {format}"));
            let output = output.stdout + &output.stderr;
            assert!(output.contains(r"u{1b}]0;x"), "{command}: {output}");
            let is_unsafe = |character: char| {
                (character != '\n' && character.is_control()) || character == '\u{202e}'
            };
            assert!(!output.contains(is_unsafe), "{command}: {output:?}");
        }
    }
}

/// Runs `incidents` against nodes that each return 20 incidents after 100 ms, and returns the peak
/// memory in kB. The run time is only printed, since it depends on machine load.
fn peak_memory_kb(nodes: usize) -> u64 {
    let description = |host| {
        format!("2 hosts claim 172.18.0.{host}, and its MAC changed 12 times in the last minute")
    };
    let open = (0..20).map(|host| {
        incident(
            "address-disputed",
            &format!("172.18.0.{host}"),
            &description(host),
        )
    });
    let answer = Exec::After(Duration::from_millis(100), incidents_reply(open).into());
    let plugin = Plugin::new(cluster(nodes, move |_, _| answer.clone()));
    let mut command = plugin.command(binary());
    command.args(["incidents", "-o", "json", "--request-timeout", "5m"]);
    let start = Instant::now();
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();

    // The report exceeds the pipe buffer, so the process blocks before it exits and can be
    // measured.
    let mut stdout = child.stdout.take().unwrap();
    // Wait for the first byte of the report.
    let mut report = vec![0];
    stdout.read_exact(&mut report).unwrap();
    let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let peak_text = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .unwrap();
    let peak = peak_text.trim_end_matches("kB").trim().parse().unwrap();
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id())).unwrap();

    // Fields 14 and 15 are the user and system time, in ticks of 10 ms.
    let ticks = stat.split(' ').skip(13).take(2);
    let cpu = Duration::from_millis(ticks.map(|field| field.parse::<u64>().unwrap() * 10).sum());
    stdout.read_to_end(&mut report).unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(EXIT_FAULT));

    let time = start.elapsed();
    let report: Value = serde_json::from_slice(&report).unwrap();
    assert_eq!(report["open"].as_array().unwrap().len(), 20);
    assert_eq!(report["open"][19]["nodes"].as_array().unwrap().len(), nodes);
    println!(
        "{nodes} nodes: {time:.2?}, {cpu:.2?} of CPU, {} MB",
        peak / 1_000
    );
    peak
}

#[test]
fn memory_stays_below_100_mb_and_grows_at_most_linearly() {
    let peak_250 = peak_memory_kb(250);
    let peak_500 = peak_memory_kb(500);
    assert!(
        peak_500 < 100_000 && peak_500 < 2 * peak_250,
        "peak memory was {peak_250} kB for 250 nodes and {peak_500} kB for 500"
    );
}

#[test]
fn parallel_flag_sets_concurrency() {
    const PARALLEL: usize = 8;
    let started = AtomicUsize::new(0);
    let running = AtomicUsize::new(0);
    let plugin = Plugin::new(cluster(40, move |_, _| {
        let is_too_many = running.fetch_add(1, Ordering::SeqCst) >= PARALLEL;
        // The first nodes reply only after eight requests have started.
        started.fetch_add(1, Ordering::SeqCst);
        let deadline = Instant::now() + Duration::from_mins(1);
        while started.load(Ordering::SeqCst) < PARALLEL && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        running.fetch_sub(1, Ordering::SeqCst);
        if is_too_many || started.load(Ordering::SeqCst) < PARALLEL {
            error_reply("expected exactly eight concurrent requests")
        } else {
            incidents_reply([])
        }
    }));
    let output = plugin.run(&format!(
        "incidents --parallel {PARALLEL} --request-timeout 2m"
    ));
    output.expect(EXIT_OK, &["no incident is open on 40 nodes"]);
}
