//! A bundle gives the answers that its node gave, and every JSON answer names its node.

use std::{
    collections::BTreeSet,
    env, fs,
    net::Ipv4Addr,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Output},
    time::Duration,
};

use neighsteer::ids::Mac;
use neighsteer_tests::{
    frames,
    lab::{Daemon, FlowSet, GATEWAY_IPV4, Lab, Network, binary, wait_until},
    monitoring::http_get,
};
use serde_json::Value;
use tempfile::TempDir;

use crate::rig::{PING, Rig, STEER, now_ms};

const TIMEOUT: Duration = Duration::from_secs(180);
const NODE: &str = "worker-7";
const HTTP: &str = "127.0.0.1:9477";
const NOBODY: u32 = 65_534;
const SECRET: &str = "s3cr3t-v4lue";

/// The exit code and the JSON.
type Answer = (Option<i32>, Value);

/// Builds a command on the node, with JSON output.
fn command(rig: &Rig, line: &str) -> Command {
    let mut command = rig.lab.neighsteer(&["--output=json"]).unwrap();
    command.envs(rig.lab.shell_environment());
    command.env("NEIGHSTEER_BPFFS", rig.bpffs());
    command.args(line.split_whitespace());
    command
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs a command and removes the fields that differ by design in a bundle: ages, and why no probe was sent.
fn answer(mut command: Command) -> Answer {
    fn clean(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.remove("age_ms");
                if fields.get("part").is_some_and(|part| part == "wire") {
                    fields.remove("advice");
                }
                for field in fields.values_mut() {
                    clean(field);
                }
            }
            Value::Array(values) => {
                for item in values {
                    clean(item);
                }
            }
            Value::String(text) => *text = text.replace("this is a bundle", "--passive is given"),
            _ => {}
        }
    }
    let output = command.output().unwrap();
    let json = serde_json::from_slice(&output.stdout);
    let mut json = json.unwrap_or_else(|_| stderr(&output).into());
    clean(&mut json);
    (output.status.code(), json)
}

/// A folder outside the lab, which every user can read.
struct Laptop(TempDir);

impl Laptop {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::set_permissions(folder.path(), fs::Permissions::from_mode(0o755)).unwrap();
        // Copy in another process: running a file that this process had open for writing can fail with ETXTBSY.
        let mut install = Command::new("install");
        install.arg(binary().unwrap()).arg(folder.path());
        assert!(install.status().unwrap().success());
        Self(folder)
    }

    fn file(&self) -> PathBuf {
        self.0.path().join("case.tar.gz")
    }

    /// Records the node by standard output. Returns the warnings.
    fn record(&self, rig: &Rig, flags: &str) -> Result<String, String> {
        let output = command(rig, &format!("bundle - {flags}")).output().unwrap();
        fs::write(self.file(), &output.stdout).unwrap();
        fs::set_permissions(self.file(), fs::Permissions::from_mode(0o644)).unwrap();
        if output.status.success() {
            Ok(stderr(&output))
        } else {
            Err(stderr(&output))
        }
    }

    /// Reads the bundle as a user without any privilege.
    fn read(&self, line: &str) -> Answer {
        let mut command = Command::new(self.0.path().join("neighsteer"));
        command.env_clear().uid(NOBODY).gid(NOBODY);
        command.arg("--output=json").args(line.split_whitespace());
        command.arg("--from").arg(self.file());
        answer(command)
    }

    /// Records bundles until these commands give the same output for the bundle as for the live node.
    fn same_answers(&self, rig: &Rig, flags: &str, lines: &[(&str, i32)]) -> Vec<Answer> {
        let (common_flags, _) = flags.split_once("--address").unwrap_or((flags, ""));
        wait_until(TIMEOUT, "the same answers", || {
            let warnings = self.record(rig, flags)?;
            // If a daemon stalls, the bundle lacks a part, so retry.
            let is_stall =
                |line: &str| line.contains("bundle lacks") && !line.contains("no agent answers");
            if warnings.lines().any(is_stall) {
                return Err(warnings);
            }
            let answers = lines.iter().map(|(line, code)| {
                let live = answer(command(rig, &format!("{line} {common_flags}")));
                let recorded = self.read(line);
                let text = &live.1;
                let other = &recorded.1;
                let difference = format!("{line}: {:?} {text}, {:?} {other}", live.0, recorded.0);
                if live == recorded && live.0 == Some(*code) {
                    Ok(live)
                } else {
                    Err(difference)
                }
            });
            answers.collect::<Result<_, String>>()
        })
        .unwrap()
    }

    /// Returns the content of the bundle's files that match `pattern`.
    fn unpacked(&self, pattern: &str) -> Vec<u8> {
        let mut tar = Command::new("tar");
        tar.arg("-xzOf").arg(self.file());
        let output = tar.args(["--wildcards", pattern]).output().unwrap();
        assert!(output.status.success(), "{}", stderr(&output));
        output.stdout
    }
}

/// Pings the gateway from a pod, and makes two hosts claim one address until an incident opens.
fn cause_traffic(rig: &Rig) {
    let address = Ipv4Addr::new(172, 18, 0, 9);
    let other = Ipv4Addr::new(172, 18, 0, 77);
    let claims =
        [0xa, 0xb].map(|last| frames::who_has(Mac([0x52, 0, 0, 0, 0, last]), address, other));
    wait_until(TIMEOUT, "a reply of the gateway", || {
        let reply = rig.lab.ping(Network(1), GATEWAY_IPV4.into(), PING);
        reply.unwrap().ok_or("no reply")
    })
    .unwrap();
    wait_until(TIMEOUT, "an incident", || {
        rig.lab.send_from_outside(&claims, Duration::ZERO).unwrap();
        let (code, incidents) = answer(command(rig, "incidents"));
        if code == Some(1) {
            Ok(())
        } else {
            Err(incidents)
        }
    })
    .unwrap();
}

#[test]
fn a_user_without_privileges_gets_the_live_answers_from_a_bundle_after_the_lab_has_ended() {
    let rig = Rig::start(2, &[1]);
    let laptop = Laptop::new();
    let secret = format!("external_ids:k8s-api-token={SECRET}");
    rig.lab.vsctl(["set", "open", ".", &secret]).unwrap();
    let agent = rig.steering_agent_with(&[&STEER[..], &["--node-name", NODE]].concat());
    cause_traffic(&rig);
    let lines = [
        ("topology", 0),
        ("audit", 0),
        ("bindings --all", 0),
        ("why tenant-1 172.18.0.1 --passive", 0),
        ("why tenant-1 8.8.8.8 --passive", 0),
        ("why default 2001:db8::8 --passive", 0),
        ("why tenant-2 172.18.0.99 --passive", 0),
    ];
    let answers = laptop.same_answers(&rig, "--address 172.18.0.99", &lines);

    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(!text(&laptop.unpacked("*")).contains(SECRET));
    assert!(text(&laptop.unpacked("*/open-vswitch.jsonl")).contains("k8s-api-token"));
    let manifest: Value = serde_json::from_slice(&laptop.unpacked("*/manifest.json")).unwrap();
    for program in ["neighsteer", "agent", "ovs-vswitchd", "ovn-northd", "linux"] {
        assert!(manifest["versions"][program].is_string(), "{manifest}");
    }
    let capture = rig.lab.directory().join("events.pcapng");
    fs::write(&capture, laptop.unpacked("*/events.pcapng")).unwrap();
    let classify = format!("classify {}", capture.display());
    let frames = command(&rig, &classify).output().unwrap().stdout;
    assert!(text(&frames).contains("arp-request"));
    if let Some(fixture) = env::var_os("NEIGHSTEER_TEST_BUNDLE") {
        fs::copy(laptop.file(), fixture).unwrap();
    }

    // The incident ends by itself, so it has a bundle of its own.
    let other = Laptop::new();
    let incidents = wait_until(TIMEOUT, "the same incidents", || {
        other.record(&rig, "")?;
        let live = answer(command(&rig, "incidents --all"));
        let is_same = live == other.read("incidents --all") && live.1.is_object();
        if is_same {
            Ok(live)
        } else {
            Err(live.1.to_string())
        }
    })
    .unwrap();
    assert!(incidents.1.to_string().contains("address-disputed"));

    drop((agent, rig));
    for ((line, _), live) in lines.iter().zip(answers) {
        assert_eq!(laptop.read(line), live, "{line}");
    }
    assert_eq!(other.read("incidents --all"), incidents);
    let (code, unknown) = laptop.read("why tenant-2 172.18.0.98");
    assert_eq!((code, &unknown["verdict"]), (Some(2), &"unknown".into()));
    assert!(unknown.to_string().contains("--address 172.18.0.98"));
}

#[test]
fn a_bundle_of_a_node_without_an_agent_has_its_faults_and_names_what_could_not_be_read() {
    let mut rig = Rig::unmanaged(2, &[]);
    let laptop = Laptop::new();
    rig.lab.set_flows(FlowSet::Legacy).unwrap();
    for (network, mac) in [(0, "02:aa:00:00:00:01"), (1, "02:aa:00:00:00:02")] {
        let inserted = rig
            .lab
            .insert_mac_binding(Network(network), "172.18.0.9", mac, now_ms());
        inserted.unwrap();
    }

    let ports = rig.lab.openflow_ports().unwrap();
    let port = ports[&Network(1).patch_port()];
    let flow = format!("priority=900,ip,in_port={port},nw_dst=8.8.8.8,actions=drop");
    rig.lab.ofctl_on("br-ex", &["add-flow"], &[&flow]).unwrap();
    let lines = [
        ("audit", 1),
        ("bindings", 1),
        ("why tenant-1 172.18.0.9 --passive", 0),
        ("why tenant-1 9.9.9.9 --passive", 0),
    ];
    laptop.same_answers(&rig, "", &lines);
    assert!(!laptop.unpacked("*/mac-bindings-later.jsonl").is_empty());

    let (code, error) = laptop.read("incidents");
    assert_eq!(code, Some(2));
    assert!(error.to_string().contains("no agent answers"), "{error}");
    // A flow treats this address differently from the one that the bundle traced.
    let dropped = "why tenant-1 8.8.8.8 --passive";
    assert_eq!(laptop.read(dropped).0, Some(2));
    laptop.same_answers(&rig, "--address 8.8.8.8", &[(dropped, 1)]);

    rig.lab.stop_daemon(Daemon::Southbound).unwrap();
    wait_until(TIMEOUT, "a bundle with the other parts", || {
        let warnings = laptop.record(&rig, "")?;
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

    let flows = String::from_utf8(laptop.unpacked("*/br-ex.flows")).unwrap();
    assert!(flows.contains("nw_dst=8.8.8.8"), "{flows}");
    let (code, error) = laptop.read("topology");
    assert_eq!(code, Some(2));
    assert!(error.to_string().contains("OVN_Southbound"), "{error}");

    let file = rig.lab.directory().join("case.tar.gz");
    let to_file = format!("bundle {}", file.display());
    fs::write(&file, "kept").unwrap();
    assert_eq!(answer(command(&rig, &to_file)).0, Some(2));
    assert_eq!(fs::read_to_string(&file).unwrap(), "kept");

    fs::remove_file(&file).unwrap();
    rig.lab.stop_daemon(Daemon::OvsDatabase).unwrap();
    let (code, error) = answer(command(&rig, &to_file));
    assert!(error.to_string().contains("nothing to record"), "{error}");
    assert_eq!((code, file.exists()), (Some(2), false));
}

#[test]
fn a_bundle_of_a_dpu_knows_its_representor() {
    let rig = Rig::build(Lab::builder().manager(false), 1, &[]);
    let laptop = Laptop::new();
    rig.lab.become_dpu("pf0hpf").unwrap();
    let flags = format!("--mode dpu --sysfs {}", rig.lab.sysfs().display());
    for flags in [flags.clone(), flags + " --host-representor br-ex=pf0hpf"] {
        let answers = laptop.same_answers(&rig, &flags, &[("topology", 0), ("audit", 1)]);
        let host = answers[0].1["groups"][0]["host"].to_string();
        assert!(host.contains("pf0hpf"), "{host}");
    }
}

/// Checks that `text` has JSON objects, and that each top-level object has the node's name in `field`.
fn names_the_node(text: &str, field: &str) -> Result<(), String> {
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
    let lines = help.lines().take_while(|line| *line != "Options:");
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names
        .filter(|name| !name.is_empty())
        .map(Into::into)
        .collect()
}

#[test]
fn every_command_and_route_with_json_names_the_node() {
    let rig = Rig::start(1, &[1]);
    let lab = &rig.lab;
    let flags = ["--node-name", NODE, "--http", HTTP];
    let mut agent = rig.steering_agent_with(&[&STEER[..], &flags].concat());
    cause_traffic(&rig);

    // `classify` reads captures of any node, and the others print no JSON.
    let mut checked = BTreeSet::from(["classify", "top", "help"].map(String::from));
    let mut check = |line: &str, field, variable: Option<&str>| {
        checked.extend(line.split(' ').next().map(String::from));
        wait_until(TIMEOUT, line, || {
            let mut command = command(&rig, line);
            command.envs(variable.map(|node| ("NEIGHSTEER_NODE_NAME", node)));
            let output = command.current_dir(lab.directory()).output().unwrap();
            names_the_node(&String::from_utf8_lossy(&output.stdout), field)
                .map_err(|text| text + &stderr(&output))
        })
        .unwrap();
    };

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
        check(line, "node", None);
    }

    // In these two commands, the released field `node` has another meaning.
    check("neighbors", "node_name", None);
    let watch = lab.start_agent(command(&rig, "bindings --watch")).unwrap();
    wait_until(TIMEOUT, "bindings --watch", || {
        names_the_node(&watch.log(), "node_name")
    })
    .unwrap();

    let get = |path: &str| http_get(lab.node_netns(), HTTP, path).unwrap_or_default();
    let routes = wait_until(TIMEOUT, "the list of routes", || {
        let answer = get("/none");
        let routes = answer
            .split_once("try ")
            .map(|(_, routes)| routes.to_owned());
        routes.ok_or(answer)
    });
    let routes = routes.unwrap();
    let mut json_routes = 0;

    for path in routes
        .split([' ', ',', '\n'])
        .filter(|word| word.starts_with('/'))
    {
        json_routes += wait_until(TIMEOUT, path, || {
            let answer = get(&path.replace("/why", "/why?from=default&address=172.18.0.1"));
            let (head, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
            let is_json = head.contains("application/json");
            if !head.contains(" 200 ")
                || is_json && !head.contains(&format!("neighsteer-node: {NODE}"))
            {
                return Err(answer);
            }
            match path {
                _ if !is_json => return Ok(0),
                // The keys of this object are bridge names.
                "/rates" => {}
                "/neighbors" => names_the_node(body, "node_name")?,
                _ => names_the_node(body, "node")?,
            }
            Ok(1)
        })
        .unwrap();
    }
    assert!(json_routes >= 4, "{routes}");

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
