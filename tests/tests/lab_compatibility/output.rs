//! Tests that the JSON fields, exit codes, HTTP routes and metrics of the last release still work.
//!
//! Output is reduced to "facts", such as a JSON path and its type. In the `output.txt` fixture,
//! each unindented line starts a step. The indented lines below it are the facts expected from that
//! step.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::Ipv4Addr,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    frames,
    lab::{BRIDGE, BRIDGE_MAC, GATEWAY_IPV4, GATEWAY_IPV6, GATEWAY_MAC, Lab, Network, wait_until},
    monitoring::http_get,
    rig::STATIC_BINDINGS,
};
use serde_json::Value;

use crate::{
    fixtures, removed,
    rig::{PING_TIMEOUT, Rig, STEER, TIMEOUT},
};

const HTTP: &str = "127.0.0.1:9477";
/// The address that two hosts claim, to raise an incident.
const CONTESTED_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 9);
const UNUSED_IP: Ipv4Addr = Ipv4Addr::new(172, 18, 0, 77);

type Facts = BTreeSet<String>;

/// Checks or records the output from each step in the scenario.
struct Steps<'a> {
    rig: &'a Rig,
    /// Expected facts, keyed by step. When recording, this collects the observed facts instead.
    facts: BTreeMap<String, Facts>,
    /// One error per step that was missing an expected fact.
    failures: Vec<String>,
}

impl<'a> Steps<'a> {
    fn new(rig: &'a Rig) -> Self {
        let facts = if fixtures::recording_dir().is_some() {
            BTreeMap::new()
        } else {
            read_released_facts()
        };
        Self {
            rig,
            facts,
            failures: Vec::new(),
        }
    }

    /// Polls `observe` until it returns every fact expected for `step`.
    fn expect_facts(&mut self, step: &str, observe: impl Fn() -> Facts) {
        if fixtures::recording_dir().is_some() {
            let facts = leaf_facts(&observe());
            self.facts.insert(step.to_owned(), facts);
            return;
        }
        let released = self.facts.remove(step).unwrap_or_default();
        let timeout = if self.failures.is_empty() {
            // Allow extra time, because an incident only opens once the problem has persisted for a
            // while.
            TIMEOUT * 3
        } else {
            // The test has already failed, so do not wait long for the remaining steps.
            TIMEOUT / 2
        };
        let result = wait_until(timeout, step, || {
            let current = observe();
            // A field that was null in the recording may now have any type.
            let is_kept = |fact: &&String| match fact.strip_suffix("null") {
                Some(path) => current.iter().any(|other| other.starts_with(path)),
                None => current.contains(*fact),
            };
            let missing_facts: String = released
                .iter()
                .filter(|fact| !is_kept(fact))
                .map(|fact| format!("\n  {fact}"))
                .collect();
            if missing_facts.is_empty() {
                Ok(())
            } else {
                Err(missing_facts)
            }
        });
        if let Err(error) = result {
            self.failures.push(error.to_string());
        }
    }

    /// Runs a command line and checks its output. `$UPLINK` and `$LAB` expand to the lab's uplink
    /// and directory.
    fn check_command(&mut self, phase: &str, line: &str) {
        let lab = &self.rig.lab;
        let expanded = line
            .replace("$UPLINK", &lab.uplink())
            .replace("$LAB", &lab.directory().to_string_lossy());
        let bpffs = self.rig.bpffs();
        self.expect_facts(&format!("{phase}: {line}"), || {
            let mut command = lab.neighsteer(&["--output=json"]).unwrap();
            command
                .envs(lab.shell_environment())
                .env("NEIGHSTEER_BPFFS", bpffs);
            let output = command.args(expanded.split(' ')).output().unwrap();
            let mut facts = json_facts(&String::from_utf8_lossy(&output.stdout));
            // Ignore the exit code from `doctor`, which depends on the machine.
            if !facts.is_empty() && line != "doctor" {
                facts.insert(format!("exit code {}", output.status.code().unwrap()));
            }
            facts
        });
    }

    /// Fetches `path` from the agent and checks the status line, content type and body.
    fn check_route(&mut self, path: &str) {
        let node = self.rig.lab.node_netns();
        self.expect_facts(&format!("GET {path}"), || {
            let response = http_get(node, HTTP, path).unwrap_or_default();
            let Some((head, body)) = response.split_once("\r\n\r\n") else {
                return Facts::new();
            };
            let header_facts = head
                .lines()
                .filter(|line| line.starts_with("HTTP/") || line.starts_with("content-type"));
            let body_facts = if path == "/metrics" {
                metric_facts(body)
            } else {
                json_facts(body)
            };
            header_facts.map(str::to_owned).chain(body_facts).collect()
        });
    }

    /// Writes the fixture when recording. Otherwise, asserts that every step ran and passed.
    fn finish(self) {
        if let Some(fixture_dir) = fixtures::recording_dir() {
            let mut lines = Vec::new();
            for (step, facts) in self.facts {
                if !facts.is_empty() {
                    lines.push(step);
                    lines.extend(facts.iter().map(|fact| format!("  {fact}")));
                }
            }
            return fixtures::write_lines(&fixture_dir.join("output.txt"), lines);
        }
        assert!(self.failures.is_empty(), "{}", self.failures.join("\n"));
        assert!(
            self.facts.is_empty(),
            "these recorded steps were not run: {:?}",
            self.facts.keys()
        );
    }
}

/// Reads the expected facts of each step from `output.txt`.
fn read_released_facts() -> BTreeMap<String, Facts> {
    let mut facts = BTreeMap::<String, Facts>::new();
    let text = fixtures::read_from_last_release("output.txt");
    let is_removed = |fact: &str| {
        let mut rests = removed::OUTPUT
            .iter()
            .filter_map(|path| fact.strip_prefix(path));
        rests.any(|rest| rest.starts_with([' ', '.', '[']))
    };
    let mut step = "";
    for line in text.lines() {
        match line.strip_prefix("  ") {
            Some(fact) if is_removed(fact) => {}
            Some(fact) => {
                let step_facts = facts.entry(step.to_owned()).or_default();
                step_facts.insert(fact.to_owned());
            }
            None => step = line,
        }
    }
    facts
}

/// Leaves out non-empty objects and arrays, since their children imply that they exist.
fn leaf_facts(facts: &Facts) -> Facts {
    let has_children = |fact: &String| {
        let prefix = match fact.rsplit_once(' ') {
            Some((path, "object")) => format!("{path}."),
            Some((path, "array")) => format!("{path}[]"),
            _ => return false,
        };
        facts.iter().any(|other| other.starts_with(&prefix))
    };
    facts
        .iter()
        .filter(|fact| !has_children(fact))
        .cloned()
        .collect()
}

/// Returns the path and the type of each value in one or more JSON documents.
fn json_facts(text: &str) -> Facts {
    let documents = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    let documents: Vec<Value> = documents.map_while(Result::ok).collect();
    let fact = |(path, value): (String, &Value)| {
        let kind = match value {
            Value::Null => "null",
            Value::Bool(_) => "boolean",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        format!("{path} {kind}")
    };
    documents
        .iter()
        .flat_map(fixtures::flatten)
        .map(fact)
        .collect()
}

/// Returns each metric's name, type and label names.
fn metric_facts(text: &str) -> Facts {
    let mut facts = Facts::new();
    for line in text.lines() {
        if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
            facts.insert(name_and_type.to_owned());
        } else if !line.starts_with('#')
            && let Some((name, labels)) = line.split_once('{')
        {
            let labels = labels.split(',').filter_map(|pair| pair.split_once('='));
            facts.extend(labels.map(|(label, _)| format!("{name} label {label}")));
        }
    }
    facts
}

#[test]
fn commands_and_routes_keep_released_output() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    let lab = &rig.lab;
    let manifests = lab.manifests().unwrap();
    let peer = lab.add_peer_node(1).unwrap();
    manifests.write_peer(&peer).unwrap();
    lab.add_host_neighbours(BRIDGE, peer.addresses(), peer.mac())
        .unwrap();

    // `neighbors` prints the host's entry for the gateway, so make sure that one exists.
    let gateway = [GATEWAY_IPV4.into(), GATEWAY_IPV6.into()];
    lab.add_host_neighbours(BRIDGE, gateway, GATEWAY_MAC)
        .unwrap();
    let nodes_dir = manifests
        .directory()
        .strip_prefix(lab.directory())
        .unwrap()
        .display()
        .to_string();

    // Target an unrelated address so that the gateway routers do not learn from these requests.
    let conflicting_requests = [0xa, 0xb].map(|host| {
        frames::broadcast_arp_request(Mac([0x52, 0, 0, 0, 0, host]), CONTESTED_IP, UNUSED_IP)
    });
    fs::write(
        lab.directory().join("frame.hex"),
        frames::hex(&conflicting_requests[0]),
    )
    .unwrap();
    rig.make_source_learn_next_hop("172.18.7.7");

    let mut steps = Steps::new(&rig);
    let dry_run = format!(
        "agent --dry-run {} --nodes $LAB/{nodes_dir} {STATIC_BINDINGS}",
        STEER.join(" ")
    );
    let classify = format!("classify --bridge-mac {BRIDGE_MAC} $LAB/frame.hex");
    let trace = "trace --arp-reply --from 172.18.0.9/52:00:00:00:00:0a";
    for line in [
        "version",
        "config show",
        &classify,
        &dry_run,
        "flows",
        "flows --diff",
        "bindings",
        "doctor",
        "audit",
    ] {
        steps.check_command("without an agent", line);
    }

    let nodes = manifests.directory().to_str().unwrap();
    let flags = [
        &STEER[..],
        &["--nodes", nodes, STATIC_BINDINGS, "--http", HTTP],
    ]
    .concat();
    let mut agent = rig.agent(&flags);
    let all_networks = [0, 1, 2];
    rig.wait_for_bindings_on_networks("172.18.7.7".parse().unwrap(), &all_networks);

    let ping = || {
        lab.ping(Network(1), GATEWAY_IPV4.into(), PING_TIMEOUT)
            .unwrap()
            .ok_or("no reply")
    };
    wait_until(TIMEOUT, "a reply from the gateway", ping).unwrap();

    let mut watch = lab
        .neighsteer(&["bindings", "--watch", "--output=json"])
        .unwrap();
    watch.envs(lab.shell_environment());
    let watch = lab.start_agent(watch).unwrap();
    let has_started = || {
        if watch.log().contains("follower_count") {
            Ok(())
        } else {
            Err(watch.log())
        }
    };
    wait_until(TIMEOUT, "the first record of bindings --watch", has_started).unwrap();

    rig.make_source_learn_next_hop("172.18.7.8");
    // While recording there are no expected facts to wait for, so wait a fixed time.
    let wait_if_recording = || {
        if fixtures::recording_dir().is_some() {
            thread::sleep(Duration::from_secs(10));
        }
    };
    wait_if_recording();
    if let Some(fixture_dir) = fixtures::recording_dir() {
        fs::copy(
            lab.state_directory().join("state.json"),
            fixture_dir.join("state.json"),
        )
        .unwrap();
    }

    for line in [
        "status",
        "stats",
        "bindings --all",
        "topology",
        "audit",
        trace,
        "why default 172.18.0.1 --passive",
    ] {
        steps.check_command("with an agent", line);
    }

    thread::scope(|scope| {
        // Keep two hosts claiming the same address until this closure returns.
        let (_stop_on_drop, stop_signal) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stop_signal.recv_timeout(Duration::from_millis(200))
                == Err(RecvTimeoutError::Timeout)
            {
                lab.send_from_outside(&conflicting_requests, Duration::ZERO)
                    .unwrap();
            }
        });
        wait_if_recording();
        for line in ["neighbors", "incidents", "events --recent"] {
            steps.check_command("with an incident", line);
        }
        // Run `doctor` during the incident, since it prints no advice on a healthy node.
        steps.check_command("with an agent", "doctor");
        for path in [
            "/",
            "/metrics",
            "/healthz",
            "/readyz",
            "/status",
            "/neighbors",
            "/incidents",
            "/rates",
        ] {
            steps.check_route(path);
        }
    });
    steps.expect_facts("with an agent: bindings --watch", || {
        json_facts(&watch.log())
    });

    for line in ["pause", "resume"] {
        steps.check_command("with an agent", line);
    }
    // A clean stop would leave no flows for `cleanup` to list.
    agent.kill().unwrap();
    for line in ["cleanup", "attach $UPLINK", "detach $UPLINK"] {
        steps.check_command("after the agent", line);
    }
    steps.finish();
}
