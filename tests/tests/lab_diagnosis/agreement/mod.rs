//! Tests that `status`, `doctor`, `top`, the page, and the plugin's `status` and `check` name the
//! same findings, on a node and on its bundle.
//!
//! Other tests show that the agent detects each fault, which takes up to minutes. Here a relay in
//! front of a real agent's control socket puts the fault into the agent's status.

mod cases;

use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    os::unix::net::{UnixListener, UnixStream},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    sync::{Arc, Mutex},
    thread,
};

use neighsteer_tests::{
    apiserver::Cluster,
    browser::Browser,
    exit_code::{EXIT_FAULT, EXIT_OK},
    lab::{Daemon, binary},
    plugin::{self, Plugin, PluginOutput},
};
use serde_json::{Value, json};

use crate::{
    page::{HTTP, wait_for_text},
    rig::{Rig, STEER},
};

const SOCKET: &str = "agent.sock";

/// The node as its users see it: a state directory whose socket answers with `status`.
struct Node {
    rig: Rig,
    state_directory: PathBuf,
    status: Arc<Mutex<Value>>,
    /// The output of the commands that the plugin runs in the pod, by subcommand.
    outputs: Arc<Mutex<BTreeMap<&'static str, Output>>>,
}

/// Passes each request but that for the status to the agent. A client that sends nothing ends this.
fn relay(listener: &UnixListener, agent: &Path, status: &Mutex<Value>) {
    for client in listener.incoming() {
        let mut client = client.unwrap();
        let mut request = String::new();
        if BufReader::new(&client).read_line(&mut request).unwrap() == 0 {
            return;
        }
        let mut answer = format!("{}\n", status.lock().unwrap());
        if !request.contains("\"status\"") {
            let mut agent = UnixStream::connect(agent).unwrap();
            agent.write_all(request.as_bytes()).unwrap();
            answer.clear();
            agent.read_to_string(&mut answer).unwrap();
        }
        client.write_all(answer.as_bytes()).unwrap();
    }
}

/// Sets the fields of `changes`. A list of one object changes the first element.
fn patch(value: &mut Value, changes: &Value) {
    match (value, changes) {
        (Value::Object(fields), Value::Object(changes)) => {
            for (name, change) in changes {
                patch(fields.entry(name).or_insert(Value::Null), change);
            }
        }
        (Value::Array(items), Value::Array(changes))
            if !items.is_empty() && !changes.is_empty() =>
        {
            patch(&mut items[0], &changes[0]);
        }
        (value, changes) => *value = changes.clone(),
    }
}

/// Removes white space and a terminal's escape sequences.
fn letters(text: &str) -> String {
    let parts = format!("m{text}");
    parts
        .split('\u{1b}')
        .filter_map(|part| part.split_once(|c: char| c.is_ascii_alphabetic()))
        .flat_map(|(_sequence, text)| text.split_whitespace())
        .collect()
}

impl Node {
    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = self.rig.lab.neighsteer(arguments).unwrap();
        command.envs(self.rig.lab.shell_environment());
        command.env("NEIGHSTEER_BPFFS", self.rig.bpffs());
        command.env("NEIGHSTEER_STATE_DIR", &self.state_directory);
        command.output().unwrap()
    }

    /// Runs a command with JSON output, and keeps the output for the plugin.
    fn json(&self, arguments: &[&'static str]) -> Value {
        let output = self.run(&[arguments, &["--output=json"]].concat());
        let json = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
        self.outputs.lock().unwrap().insert(arguments[0], output);
        json
    }

    /// Returns the first screen of `top`.
    fn top(&self) -> String {
        let line = format!("stty cols 200 rows 40; {} top", binary().unwrap().display());
        let mut terminal = Command::new("script")
            .args(["--quiet", "/dev/null", "--command", &line])
            .env("NEIGHSTEER_STATE_DIR", &self.state_directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut screen = BufReader::new(terminal.stdout.take().unwrap());
        let mut text = Vec::new();
        // `top` reads keys once it has begun to draw.
        screen.read_until(0x1b, &mut text).unwrap();
        terminal.stdin.as_mut().unwrap().write_all(b"q").unwrap();
        screen.read_to_end(&mut text).unwrap();
        terminal.wait().unwrap();
        format!(
            "\u{1b}{}",
            String::from_utf8_lossy(&text)
                .split_once('\u{1b}')
                .unwrap()
                .1
        )
    }

    /// Checks that all commands name the findings of `status`, and returns its text.
    fn assert_agreement(
        &self,
        status: Value,
        level: &str,
        plugin: &Plugin,
        page: &mut Browser,
    ) -> String {
        *self.status.lock().unwrap() = status;
        // The command derives `health` and `problems` from the other fields, as the agent does.
        let status = self.json(&["status"]);
        *self.status.lock().unwrap() = status.clone();
        let health = &status["health"];
        let items = health["items"].as_array().unwrap().iter();
        let findings: Vec<_> = items.map(|item| item["text"].as_str().unwrap()).collect();
        let headline = findings.first().copied().or(health["summary"].as_str());
        let statement = format!("{level}: {}", headline.unwrap());
        println!("{statement}");
        assert_eq!(findings.is_empty(), level == "OK", "{health}");

        let bundle = plugin.folder.path().join("node.tar.gz");
        std::fs::write(&bundle, self.run(&["bundle", "-"]).stdout).unwrap();
        let code = if level == "NOT OK" {
            EXIT_FAULT
        } else {
            EXIT_OK
        };
        let output = self.run(&["status"]);
        assert_eq!(output.status.code(), Some(code));
        let text = String::from_utf8(output.stdout).unwrap();
        let script = format!(
            "health({status}); [...document.querySelectorAll('#state, #health')].map(it => it.textContent).join()"
        );
        let page = page.evaluate(&script).unwrap();
        for (name, screen) in [
            ("status", &*text),
            ("top", &self.top()),
            ("the page", page.as_str().unwrap()),
        ] {
            let plain = |text: &str| letters(text).replace('`', "");
            assert!(
                plain(screen).starts_with(&plain(&statement)),
                "{name}: {screen}"
            );
            for finding in &findings {
                assert!(plain(screen).contains(&plain(finding)), "{name}: {screen}");
            }
        }
        for line in ["status", "status --from node.tar.gz"] {
            let output = plugin.run(line);
            assert_eq!(output.code, Some(code), "{output:?}");
            assert!(output.stdout.starts_with(&statement), "{output:?}");
        }

        let doctor = self.json(&["doctor"]);
        for finding in &findings {
            let names_it = |check: &Value| {
                check["verdict"] != "ok" && check["found"].as_str().unwrap().contains(finding)
            };
            assert!(doctor.as_array().unwrap().iter().any(names_it), "{doctor}");
        }
        let [live, recorded] = ["check -o json", "check -o json --from node.tar.gz"].map(|line| {
            let report = plugin.run(line).json();
            let node = report["nodes"]
                .as_object()
                .unwrap()
                .values()
                .next()
                .unwrap();
            ["errors", "warnings"].map(|severity| {
                let messages = node[severity].as_array().unwrap().iter();
                let messages = messages.filter_map(|text| text.as_str()?.strip_prefix("agent: "));
                messages.map(str::to_owned).collect::<Vec<_>>()
            })
        });
        assert_eq!(live, recorded);
        let messages = live.concat();
        assert_eq!(messages.len(), findings.len(), "{messages:?}");
        for finding in findings {
            assert!(
                messages.iter().any(|text| text.starts_with(finding)),
                "{messages:?}"
            );
        }
        text
    }
}

#[test]
fn commands_agree_on_each_kind_of_finding_on_the_node_and_on_its_bundle() {
    let rig = Rig::with_udns(1);
    let _agent = rig.steering_agent_with(&[&STEER[..], &["--http", HTTP]].concat());
    rig.wait_for_lookup("br-ex", "active");
    let healthy = rig.wait_for_status("a healthy node with a verdict", |status| {
        (status["health"]["level"] == "OK" && status["resubmits"]["br-ex"].is_object())
            .then(|| status.clone())
    });
    let mut page = Browser::open(rig.lab.node_netns(), &format!("http://{HTTP}/")).unwrap();
    wait_for_text(&mut page, "#state", "OK", || {});

    let folder = tempfile::tempdir().unwrap();
    let agent_socket = rig.lab.state_directory().join(SOCKET);
    let node = Node {
        rig,
        state_directory: folder.path().to_owned(),
        status: Arc::new(Mutex::new(healthy.clone())),
        outputs: Arc::default(),
    };
    let listener = UnixListener::bind(folder.path().join(SOCKET)).unwrap();
    let status = Arc::clone(&node.status);
    let relay = thread::spawn(move || relay(&listener, &agent_socket, &status));

    node.json(&["audit"]);
    node.json(&["agent", "--dry-run=counts", "--steer"]);
    let outputs = Arc::clone(&node.outputs);
    let mut cluster = Cluster::new(move |_, argv| outputs.lock().unwrap()[argv[1]].clone().into());
    cluster.add_agent("node-1", |_| {});
    let plugin = Plugin::new(cluster);

    let faults = cases::incidents().chain(cases::problems());
    let cases = [(json!({}), "OK")]
        .into_iter()
        .chain(faults.map(|changes| (changes, "NOT OK")))
        .chain(
            cases::warnings()
                .into_iter()
                .map(|changes| (changes, "WARNING")),
        );
    let mut printed = String::new();
    for (changes, level) in cases {
        let mut status = healthy.clone();
        patch(&mut status, &changes);
        printed += &node.assert_agreement(status, level, &plugin, &mut page);
    }
    UnixStream::connect(folder.path().join(SOCKET)).unwrap();
    relay.join().unwrap();

    let mut missing = cases::sentences();
    assert!(missing.len() > 20, "the sources were misread: {missing:?}");
    missing.retain(|sentence| !printed.contains(sentence));
    assert!(missing.is_empty(), "add cases that print {missing:#?}");
}

#[test]
fn bundle_of_a_node_that_has_lost_a_database_names_that_fault() {
    let mut rig = Rig::with_udns(1);
    let _agent = rig.steering_agent();
    rig.lab.kill_daemon(Daemon::Northbound).unwrap();
    rig.wait_until_status("a lost database", |status| {
        status["databases"]["OVN_Northbound"]["connected"] == false
    });
    let bundle = rig.lab.directory().join("bundle.tar.gz");
    let recording = rig.run(&["bundle", bundle.to_str().unwrap()]);
    assert!(recording.status.success(), "{recording:?}");
    let mut check = Command::new(plugin::binary());
    let output = check.args(["check", "--from"]).arg(bundle).output();
    let finding = "agent: database OVN_Northbound is disconnected";
    PluginOutput::from(output.unwrap()).expect(EXIT_FAULT, &[finding]);
}
