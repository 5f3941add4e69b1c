//! Tests that commands produce the same output from a support bundle as on the live node, and that
//! all JSON output includes the node name.

use std::{
    collections::BTreeSet,
    env, fs,
    net::Ipv4Addr,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use neighsteer_common::ids::Mac;
use neighsteer_tests::{
    exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK, EXIT_UNKNOWN},
    frames,
    lab::{Daemon, FlowSet, GATEWAY_IPV4, Lab, Network, binary, wait_until},
    monitoring::http_get,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::rig::{PING_TIMEOUT, Rig, STEER, now_ms};

const TIMEOUT: Duration = Duration::from_secs(180);
const NODE: &str = "worker-7";
const HTTP: &str = "127.0.0.1:9477";
const NOBODY_ID: u32 = 65_534;
const NO_FLAGS: &str = "";
const SECRET: &str = "s3cr3t-v4lue";

/// A command's exit code and JSON output.
type CommandResult = (Option<i32>, Value);

/// Builds a command that runs on the node with JSON output.
fn json_command(rig: &Rig, line: &str) -> Command {
    let mut command = rig.lab.neighsteer(&["--output=json"]).unwrap();
    command.envs(rig.lab.shell_environment());
    command.env("NEIGHSTEER_BPFFS", rig.bpffs());
    command.args(line.split_whitespace());
    command
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a command and normalises the fields that are expected to differ in a bundle: ages, and the
/// reason no probe was sent.
fn run_normalised(mut command: Command) -> CommandResult {
    fn normalise(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.remove("age_ms");
                let is_probe_step = fields.get("part").is_some_and(|part| part == "wire");
                if is_probe_step {
                    fields.remove("advice");
                }
                for field in fields.values_mut() {
                    normalise(field);
                }
            }
            Value::Array(values) => {
                for item in values {
                    normalise(item);
                }
            }
            // These are the two reasons that `why` gives for not sending a probe.
            Value::String(text) => {
                *text = text.replace("this is a bundle", "--passive was specified")
            }
            _ => {}
        }
    }
    let output = command.output().unwrap();
    let mut json =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| stderr(&output).into());
    normalise(&mut json);
    (output.status.code(), json)
}

/// A world-readable directory outside the lab, standing in for the machine where a bundle is
/// analysed.
struct Laptop(TempDir);

impl Laptop {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        // Copy in another process: running a file that this process had open for writing can fail
        // with ETXTBSY.
        let mut install = Command::new("install");
        install.arg(binary().unwrap()).arg(dir.path());
        assert!(install.status().unwrap().success());
        Self(dir)
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("bundle.tar.gz")
    }

    /// Saves the bundle that `neighsteer bundle -` writes to stdout, and returns any warnings.
    fn record(&self, rig: &Rig, flags: &str) -> Result<String, String> {
        let output = json_command(rig, &format!("bundle - {flags}"))
            .output()
            .unwrap();
        fs::write(self.file(), &output.stdout).unwrap();
        fs::set_permissions(self.file(), fs::Permissions::from_mode(0o644)).unwrap();
        if output.status.success() {
            Ok(stderr(&output))
        } else {
            Err(stderr(&output))
        }
    }

    /// Runs a command against the bundle as an unprivileged user.
    fn run_on_bundle(&self, line: &str) -> CommandResult {
        let mut command = Command::new(self.0.path().join("neighsteer"));
        command.env_clear().uid(NOBODY_ID).gid(NOBODY_ID);
        command.arg("--output=json").args(line.split_whitespace());
        command.arg("--from").arg(self.file());
        run_normalised(command)
    }

    /// Records bundles until each command produces the same output from the bundle as on the live
    /// node. `cases` pairs each command with its expected exit code.
    fn assert_matches_live(
        &self,
        rig: &Rig,
        flags: &str,
        cases: &[(&str, i32)],
    ) -> Vec<CommandResult> {
        // `--address` comes last, and only the `bundle` command accepts it.
        let (common_flags, _) = flags.split_once("--address").unwrap_or((flags, ""));
        wait_until(TIMEOUT, "bundle and live output to match", || {
            let warnings = self.record(rig, flags)?;
            // A stalled daemon leaves the bundle incomplete, so retry. A missing agent is not a
            // stall, because some tests run without one.
            let reports_stall =
                |line: &str| line.contains("bundle lacks") && !line.contains("no agent answers");
            if warnings.lines().any(reports_stall) {
                return Err(warnings);
            }
            let mut live_results = Vec::new();
            for (line, expected_code) in cases {
                let live = run_normalised(json_command(rig, &format!("{line} {common_flags}")));
                let recorded = self.run_on_bundle(line);
                let (live_code, live_json) = &live;
                let (recorded_code, recorded_json) = &recorded;
                if live != recorded || *live_code != Some(*expected_code) {
                    return Err(format!(
                        "`{line}` returned {live_code:?} {live_json} on the node, \
                         and {recorded_code:?} {recorded_json} from the bundle"
                    ));
                }
                live_results.push(live);
            }
            Ok(live_results)
        })
        .unwrap()
    }

    /// Extracts the files matching `pattern` from the bundle and returns their contents.
    fn extract(&self, pattern: &str) -> Vec<u8> {
        let mut tar = Command::new("tar");
        tar.arg("-xzOf").arg(self.file());
        let output = tar.args(["--wildcards", pattern]).output().unwrap();
        assert!(output.status.success(), "{}", stderr(&output));
        output.stdout
    }
}

/// Pings the gateway from a pod, and makes two hosts claim one address until an incident opens.
fn generate_traffic(rig: &Rig) {
    let address = Ipv4Addr::new(172, 18, 0, 9);
    let target = Ipv4Addr::new(172, 18, 0, 77);
    let claims = [0xa, 0xb]
        .map(|last| frames::broadcast_arp_request(Mac([0x52, 0, 0, 0, 0, last]), address, target));
    wait_until(TIMEOUT, "a reply from the gateway", || {
        let reply = rig.lab.ping(Network(1), GATEWAY_IPV4.into(), PING_TIMEOUT);
        reply.unwrap().ok_or("no reply")
    })
    .unwrap();
    wait_until(TIMEOUT, "an incident", || {
        rig.lab.send_from_outside(&claims, Duration::ZERO).unwrap();
        let (code, incidents) = run_normalised(json_command(rig, "incidents"));
        if code == Some(EXIT_FAULT) {
            Ok(())
        } else {
            Err(incidents)
        }
    })
    .unwrap();
}

#[test]
fn unprivileged_offline_replay_matches_live_output() {
    let rig = Rig::new(Lab::builder().udns(2).pods_on_networks([1]));
    let laptop = Laptop::new();
    let secret = format!("external_ids:snmp-community={SECRET}");
    rig.lab.vsctl(["set", "open", ".", &secret]).unwrap();
    let agent = rig.steering_agent_with(&[&STEER[..], &["--node-name", NODE]].concat());
    generate_traffic(&rig);
    let cases = [
        ("topology", EXIT_OK),
        ("audit", EXIT_OK),
        ("bindings --all", EXIT_OK),
        ("why tenant-1 172.18.0.1 --passive", EXIT_OK),
        ("why tenant-1 8.8.8.8 --passive", EXIT_OK),
        ("why default 2001:db8::8 --passive", EXIT_OK),
        ("why tenant-2 172.18.0.99 --passive", EXIT_OK),
    ];
    let live_results = laptop.assert_matches_live(&rig, "--address 172.18.0.99", &cases);

    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(!text(&laptop.extract("*")).contains(SECRET));
    assert!(text(&laptop.extract("*/open-vswitch.jsonl")).contains("system-id"));
    let manifest: Value = serde_json::from_slice(&laptop.extract("*/manifest.json")).unwrap();
    for program in ["neighsteer", "agent", "ovs-vswitchd", "ovn-northd", "linux"] {
        assert!(manifest["versions"][program].is_string(), "{manifest}");
    }
    let capture = rig.lab.directory().join("events.pcapng");
    fs::write(&capture, laptop.extract("*/events.pcapng")).unwrap();
    let classify = format!("classify {}", capture.display());
    let frames = json_command(&rig, &classify).output().unwrap().stdout;
    assert!(text(&frames).contains("arp-request"));
    // Set this variable to save the bundle as a test fixture.
    if let Some(fixture) = env::var_os("NEIGHSTEER_TEST_BUNDLE") {
        fs::copy(laptop.file(), fixture).unwrap();
    }

    // The incident eventually closes, so compare it using a separate bundle.
    let second_laptop = Laptop::new();
    let incidents = wait_until(TIMEOUT, "bundle and live incidents to match", || {
        second_laptop.record(&rig, NO_FLAGS)?;
        let live = run_normalised(json_command(&rig, "incidents --all"));
        let (_, live_json) = &live;
        let is_same =
            live == second_laptop.run_on_bundle("incidents --all") && live_json.is_object();
        if is_same {
            Ok(live)
        } else {
            Err(live_json.to_string())
        }
    })
    .unwrap();
    let (_, incidents_json) = &incidents;
    assert!(incidents_json.to_string().contains("address-disputed"));

    // The bundles must still give the same results after the node is gone.
    drop((agent, rig));
    for ((line, _), live) in cases.iter().zip(live_results) {
        assert_eq!(laptop.run_on_bundle(line), live, "{line}");
    }
    assert_eq!(second_laptop.run_on_bundle("incidents --all"), incidents);
    let (code, unknown) = laptop.run_on_bundle("why tenant-2 172.18.0.98");
    assert_eq!(code, Some(EXIT_UNKNOWN));
    assert_eq!(unknown["verdict"], "unknown");
    assert!(unknown.to_string().contains("--address 172.18.0.98"));
}

#[test]
fn agentless_bundle_preserves_faults_and_reports_missing_parts() {
    let mut rig = Rig::new(Lab::builder().run_manager(false).udns(2));
    let laptop = Laptop::new();
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    for (network, mac) in [
        (Network::DEFAULT, "02:aa:00:00:00:01"),
        (Network(1), "02:aa:00:00:00:02"),
    ] {
        rig.lab
            .insert_mac_binding(network, "172.18.0.9", mac, now_ms())
            .unwrap();
    }

    let ports = rig.lab.openflow_ports().unwrap();
    let port = ports[&Network(1).patch_port()];
    let flow = format!("priority=900,ip,in_port={port},nw_dst=8.8.8.8,actions=drop");
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[&flow]).unwrap();
    let cases = [
        ("audit", EXIT_FAULT),
        ("bindings", EXIT_FAULT),
        ("why tenant-1 172.18.0.9 --passive", EXIT_OK),
        ("why tenant-1 9.9.9.9 --passive", EXIT_OK),
    ];
    laptop.assert_matches_live(&rig, NO_FLAGS, &cases);
    assert!(!laptop.extract("*/mac-bindings-later.jsonl").is_empty());

    let (code, error) = laptop.run_on_bundle("incidents");
    assert_eq!(code, Some(EXIT_ERROR));
    assert!(error.to_string().contains("no agent answers"), "{error}");
    // The drop flow treats this address differently from the one traced in the bundle, so the
    // result is unknown.
    let dropped = "why tenant-1 8.8.8.8 --passive";
    let (code, _) = laptop.run_on_bundle(dropped);
    assert_eq!(code, Some(EXIT_UNKNOWN));
    laptop.assert_matches_live(&rig, "--address 8.8.8.8", &[(dropped, EXIT_FAULT)]);

    rig.lab.stop_daemon(Daemon::Southbound).unwrap();
    wait_until(TIMEOUT, "a bundle with switch and Northbound data", || {
        let warnings = laptop.record(&rig, NO_FLAGS)?;
        assert!(warnings.contains("rows/southbound.jsonl"), "{warnings}");
        let has_other_parts =
            !warnings.contains("switch/") && !warnings.contains("northbound.jsonl");
        if has_other_parts {
            Ok(())
        } else {
            Err(warnings)
        }
    })
    .unwrap();

    let flows = String::from_utf8(laptop.extract("*/br-ex.flows")).unwrap();
    assert!(flows.contains("nw_dst=8.8.8.8"), "{flows}");
    let (code, error) = laptop.run_on_bundle("topology");
    assert_eq!(code, Some(EXIT_ERROR));
    assert!(error.to_string().contains("OVN_Southbound"), "{error}");

    // `bundle` must not overwrite an existing file.
    let file = rig.lab.directory().join("bundle.tar.gz");
    let bundle_to_file = format!("bundle {}", file.display());
    fs::write(&file, "kept").unwrap();
    let (code, _) = run_normalised(json_command(&rig, &bundle_to_file));
    assert_eq!(code, Some(EXIT_ERROR));
    assert_eq!(fs::read_to_string(&file).unwrap(), "kept");

    fs::remove_file(&file).unwrap();
    rig.lab.stop_daemon(Daemon::OvsDatabase).unwrap();
    let (code, error) = run_normalised(json_command(&rig, &bundle_to_file));
    assert!(error.to_string().contains("nothing to record"), "{error}");
    assert_eq!(code, Some(EXIT_ERROR));
    assert!(!file.exists());
}

#[test]
fn dpu_bundle_includes_representor() {
    let rig = Rig::new(Lab::builder().run_manager(false).udns(1));
    let laptop = Laptop::new();
    rig.lab.become_dpu("pf0hpf").unwrap();
    let flags = format!("--mode dpu --sysfs {}", rig.lab.sysfs().display());
    for flags in [flags.clone(), flags + " --host-representor br-ex=pf0hpf"] {
        let live_results = laptop.assert_matches_live(
            &rig,
            &flags,
            &[("topology", EXIT_OK), ("audit", EXIT_FAULT)],
        );
        let (_, topology) = &live_results[0];
        let host = topology["groups"][0]["host"].to_string();
        assert!(host.contains("pf0hpf"), "{host}");
    }
}

/// Checks that `text` contains at least one JSON object, and that `field` holds the node name in
/// every top-level object.
fn check_node_name(text: &str, field: &str) -> Result<(), String> {
    let documents = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    let objects: Vec<_> = documents
        .map_while(Result::ok)
        .flat_map(|document| match document {
            Value::Array(objects) => objects,
            object => vec![object],
        })
        .collect();
    let is_named = !objects.is_empty() && objects.iter().all(|object| object[field] == NODE);
    if is_named {
        Ok(())
    } else {
        Err(text.to_owned())
    }
}

/// Returns the commands that `--help` lists.
fn all_commands(binary: &Path) -> BTreeSet<String> {
    let help = Command::new(binary).arg("--help").output().unwrap().stdout;
    let help = String::from_utf8(help).unwrap();
    help.lines()
        .take_while(|line| *line != "Options:")
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .filter(|name| !name.is_empty())
        .map(Into::into)
        .collect()
}

/// Requests every HTTP route of the agent, and checks the node name in each JSON response.
fn assert_json_routes_include_node_name(lab: &Lab) {
    let get = |path: &str| http_get(lab.node_netns(), HTTP, path).unwrap_or_default();
    // The response for an unknown path lists all routes.
    let routes = wait_until(TIMEOUT, "the list of routes", || {
        let answer = get("/none");
        answer
            .split_once("try ")
            .map(|(_, routes)| routes.to_owned())
            .ok_or(answer)
    })
    .unwrap();
    let mut json_routes = 0;

    for path in routes
        .split([' ', ',', '\n'])
        .filter(|word| word.starts_with('/'))
    {
        let is_json_route = wait_until(TIMEOUT, path, || {
            let answer = get(&path.replace("/why", "/why?from=default&address=172.18.0.1"));
            let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
            let is_json = head.contains("application/json");
            if !head.contains(" 200 ") {
                return Err(answer);
            }
            if !is_json {
                return Ok(false);
            }
            if !head.contains(&format!("neighsteer-node: {NODE}")) {
                return Err(answer);
            }
            match path {
                // This object is keyed by bridge name.
                "/rates" => {}
                "/neighbors" => check_node_name(body, "node_name")?,
                _ => check_node_name(body, "node")?,
            }
            Ok(true)
        })
        .unwrap();
        if is_json_route {
            json_routes += 1;
        }
    }
    assert!(json_routes >= 4, "{routes}");
}

#[test]
fn all_json_output_includes_node_name() {
    let rig = Rig::new(Lab::builder().udns(1).pods_on_networks([1]));
    let lab = &rig.lab;
    let flags = ["--node-name", NODE, "--http", HTTP];
    let mut agent = rig.steering_agent_with(&[&STEER[..], &flags].concat());
    generate_traffic(&rig);

    // Exempt `classify`, which can read captures from any node, and the commands without JSON
    // output.
    let mut checked = BTreeSet::from(["classify", "top", "help"].map(String::from));
    let mut check = |line: &str, field, node_name_env: Option<&str>| {
        if let Some(command_name) = line.split(' ').next() {
            checked.insert(command_name.to_owned());
        }
        wait_until(TIMEOUT, line, || {
            let mut command = json_command(&rig, line);
            if let Some(node) = node_name_env {
                command.env("NEIGHSTEER_NODE_NAME", node);
            }
            let output = command.current_dir(lab.directory()).output().unwrap();
            check_node_name(&String::from_utf8_lossy(&output.stdout), field)
                .map_err(|text| text + &stderr(&output))
        })
        .unwrap();
    };

    let no_name_in_env = None;
    // These commands must get the node's name from the agent.
    for line in [
        "status",
        "stats",
        "flows",
        "flows --diff",
        "bindings",
        "events --recent",
        "incidents",
        "topology",
        "audit",
        "trace --arp-reply --from 172.18.0.9/52:00:00:00:00:0a",
        "why default 172.18.0.1 --passive",
        "doctor",
        "bundle",
        "config show",
        "version",
        "agent --dry-run",
        "pause",
        "resume",
    ] {
        check(line, "node", no_name_in_env);
    }

    // These two commands use `node_name`, because `node` already means something else in their
    // released output.
    check("neighbors", "node_name", no_name_in_env);
    let watch = lab
        .start_agent(json_command(&rig, "bindings --watch"))
        .unwrap();
    wait_until(TIMEOUT, "bindings --watch", || {
        check_node_name(&watch.log(), "node_name")
    })
    .unwrap();

    assert_json_routes_include_node_name(lab);

    agent.terminate(TIMEOUT).unwrap();
    let uplink = lab.uplink();
    for line in [
        "cleanup",
        &format!("attach {uplink}"),
        &format!("detach {uplink}"),
    ] {
        check(line, "node", Some(NODE));
    }
    assert_eq!(checked, all_commands(&binary().unwrap()));
}
