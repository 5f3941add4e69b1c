//! Tests that intact bundles open, and that no command gives an all-clear for a damaged one.

use std::{fs, path::PathBuf, process::Command};

use flate2::{Crc, read::GzDecoder};
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use serde_json::{Value, json};

use super::{PluginOutput, Workdir, binary};

/// Unpacks a bundle without checksums into the folder `node`, and returns the bundle's path.
fn unpack(workdir: &Workdir) -> PathBuf {
    unpack_recording(workdir, "format-1")
}

fn unpack_recording(workdir: &Workdir, name: &str) -> PathBuf {
    let dir = workdir.dir.path().join("node");
    let tarball = format!("{}/tests/bundles/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    tar::Archive::new(GzDecoder::new(fs::File::open(tarball).unwrap()))
        .unpack(&dir)
        .unwrap();
    fs::read_dir(dir).unwrap().next().unwrap().unwrap().path()
}

fn edit_json(file: PathBuf, edit: impl FnOnce(&mut Value)) {
    let mut value = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    edit(&mut value);
    fs::write(file, value.to_string()).unwrap();
}

fn neighsteer(workdir: &Workdir, command: &str) -> PluginOutput {
    let program = neighsteer_tests::lab::binary().unwrap();
    workdir
        .command(program, &format!("{command} --from node"))
        .output()
        .unwrap()
        .into()
}

#[test]
fn older_bundle_with_an_empty_or_shortened_file_is_not_judged() {
    let workdir = Workdir::new();
    let bundle = unpack(&workdir);
    let command = "bindings";
    for table in ["northbound", "open-vswitch", "routing"] {
        neighsteer(&workdir, command).expect(EXIT_OK, &[]);
        let part = format!("rows/{table}.jsonl");
        let intact = fs::read_to_string(bundle.join(&part)).unwrap();
        let lines: Vec<_> = intact.split_inclusive('\n').collect();
        for kept in [0, lines.len() * 2 / 3] {
            fs::write(bundle.join(&part), lines[..kept].concat()).unwrap();
            let expected = format!("{part} is damaged");
            workdir.check_from("node").expect(EXIT_ERROR, &[&expected]);
            neighsteer(&workdir, command).expect(EXIT_ERROR, &[&expected]);
        }
        // The agent's own findings do not depend on the rows.
        neighsteer(&workdir, "incidents").expect(EXIT_FAULT, &["is damaged", "address-disputed"]);
        fs::write(bundle.join(&part), intact).unwrap();
    }
    for (part, content) in [("agent/metrics.txt", ""), ("rows/northbound.jsonl", "{")] {
        let intact = fs::read(bundle.join(part)).unwrap();
        fs::write(bundle.join(part), content).unwrap();
        workdir
            .check_from("node")
            .expect(EXIT_ERROR, &[part, "run this command on the original"]);
        fs::write(bundle.join(part), intact).unwrap();
    }
    workdir.check_from("node").expect(EXIT_OK, &[]);

    edit_json(bundle.join("manifest.json"), |manifest| {
        manifest["parts"]["rows/meters.jsonl"] = json!(1)
    });
    fs::write(bundle.join("rows/meters.jsonl"), "").unwrap();
    let expected = ["rows/meters.jsonl is damaged: it is empty"];
    workdir.check_from("node").expect(EXIT_ERROR, &expected);
    neighsteer(&workdir, "audit").expect(EXIT_ERROR, &expected);
    workdir
        .check_from(".")
        .expect(EXIT_FAULT, &["of 3 nodes", "<unread>"]);
}

#[test]
fn rows_and_flows_that_a_faulty_node_can_lack_are_no_damage() {
    let workdir = Workdir::new();
    let bundle = unpack_recording(&workdir, "0.5.0-needs-steering");
    let every_line = "";
    for (part, lost) in [
        ("rows/static-mac-bindings.jsonl", "tenant.2"),
        ("rows/static-mac-bindings.jsonl", every_line),
        ("rows/mac-bindings.jsonl", every_line),
        ("rows/southbound.jsonl", "etor-"),
        ("rows/southbound.jsonl", every_line),
        ("rows/meters.jsonl", r#""table":"Meter"#),
        ("switch/br-ex.flows", every_line),
    ] {
        let intact = fs::read_to_string(bundle.join(part)).unwrap();
        let lines = intact.split_inclusive('\n');
        let kept: String = lines.filter(|line| !line.contains(lost)).collect();
        assert!(kept.len() < intact.len(), "{part}");
        fs::write(bundle.join(part), kept).unwrap();
        for output in [workdir.check_from("node"), neighsteer(&workdir, "topology")] {
            let text = output.stdout + &output.stderr;
            assert!(text.contains("has no checksums"), "{part}: {text}");
            assert!(!text.contains("damaged"), "{part}: {text}");
        }
        fs::write(bundle.join(part), intact).unwrap();
    }
}

#[test]
fn bundle_of_0_5_0_without_meters_or_with_half_its_northbound_rows_is_not_judged() {
    for (part, kept) in [("rows/meters.jsonl", 0), ("rows/northbound.jsonl", 205)] {
        let workdir = Workdir::new();
        let file = unpack_recording(&workdir, "0.5.0-needs-steering").join(part);
        let rows = fs::read_to_string(&file).unwrap();
        let rows: String = rows.split_inclusive('\n').take(kept).collect();
        fs::write(file, rows).unwrap();
        let expected = format!("{part} is damaged");
        workdir.check_from("node").expect(EXIT_ERROR, &[&expected]);
        neighsteer(&workdir, "audit").expect(EXIT_ERROR, &[&expected]);
    }
}

#[test]
fn bundles_of_releases_open_with_their_findings() {
    for (name, command, code, finding) in [
        ("format-1", "incidents", EXIT_FAULT, "address-disputed"),
        ("0.1.0-healthy", "audit", EXIT_OK, "is steered"),
        ("0.2.0-healthy", "audit", EXIT_OK, "is steered"),
        ("0.2.0-no-answer", "incidents", EXIT_FAULT, "172.18.7.7"),
        ("0.3.0-healthy", "audit", EXIT_OK, "is steered"),
        ("0.3.0-no-answer", "incidents", EXIT_FAULT, "172.18.7.7"),
        ("0.4.0-healthy", "audit", EXIT_OK, "is steered"),
        ("0.4.0-no-answer", "incidents", EXIT_FAULT, "172.18.7.7"),
        (
            "0.5.0-masquerade-binding-missing",
            "why default 172.18.0.1",
            EXIT_OK,
            "172.18.0.1",
        ),
        ("0.5.0-needs-steering", "audit", EXIT_OK, "needs steering"),
        ("0.6.0-healthy", "audit", EXIT_OK, "is steered"),
        ("0.6.0-no-carrier", "incidents", EXIT_FAULT, "no-carrier"),
        ("0.7.0-healthy", "audit", EXIT_OK, "is steered"),
        ("0.7.0-no-carrier", "incidents", EXIT_FAULT, "no-carrier"),
        ("0.8.0-healthy", "audit", EXIT_OK, "is steered"),
        ("0.8.0-no-carrier", "incidents", EXIT_FAULT, "no-carrier"),
    ] {
        let workdir = Workdir::new();
        let manifest = unpack_recording(&workdir, name).join("manifest.json");
        let has_checksums = fs::read_to_string(manifest).unwrap().contains("checksums");
        let found = neighsteer(&workdir, command).expect(code, &[finding]);
        for output in [found, workdir.check_from("node")] {
            let text = output.stdout + &output.stderr;
            assert_ne!(output.code, Some(EXIT_ERROR), "{name}: {text}");
            assert!(!text.contains("damaged"), "{name}: {text}");
            assert_ne!(
                text.contains("no checksums"),
                has_checksums,
                "{name}: {text}"
            );
        }
    }
}

#[test]
fn every_committed_bundle_opens_with_both_programs_and_a_healthy_one_is_healthy() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bundles");
    let node_cli = neighsteer_tests::lab::binary().unwrap();
    let shared = ["incidents", "audit", "bindings", "why default 172.18.0.1"];
    let of_plugin = ["status", "check", "neighbors 172.18.0.1"];
    let of_plugin = shared.iter().chain(&of_plugin).map(|it| (binary(), it));
    let of_node = shared.iter().chain(&["topology"]);
    let commands: Vec<_> = of_plugin
        .chain(of_node.map(|it| (node_cli.clone(), it)))
        .collect();
    let mut healthy_bundles = 0;
    for entry in fs::read_dir(folder).unwrap() {
        let bundle = entry.unwrap().path();
        let is_healthy = bundle.to_string_lossy().ends_with("-healthy.tar.gz");
        healthy_bundles += usize::from(is_healthy);
        for (program, line) in &commands {
            let mut command = Command::new(program);
            command.args(line.split(' ')).arg("--from").arg(&bundle);
            let output = PluginOutput::from(command.env_clear().output().unwrap());
            let codes: &[_] = if is_healthy {
                &[EXIT_OK]
            } else if line.starts_with("why") {
                // Without traces for the address, the result is unknown.
                &[EXIT_OK, EXIT_FAULT, EXIT_ERROR]
            } else {
                &[EXIT_OK, EXIT_FAULT]
            };
            let text = format!("{}{}", output.stdout, output.stderr);
            let is_right = codes.contains(&output.code.unwrap())
                && !output.stdout.is_empty()
                && !text.contains("too old")
                && (*line != &"status" || !is_healthy || text.starts_with("OK: "));
            assert!(is_right, "{command:?}: {output:?}");
        }
    }
    assert!(healthy_bundles >= 6);
}

#[test]
fn faults_in_a_bundle_without_a_list_of_problems_are_found() {
    for (field, value, problem) in [
        ("/settled", json!(false), "a bridge has not converged"),
        (
            "/databases/OVN_Southbound/connected",
            json!(false),
            "database OVN_Southbound is disconnected",
        ),
        (
            "/datapath/0/error",
            json!("no BTF"),
            "the eBPF program is not attached",
        ),
    ] {
        let workdir = Workdir::new();
        let bundle = unpack_recording(&workdir, "0.1.0-healthy");
        edit_json(bundle.join("agent/status.json"), |status| {
            *status.pointer_mut(field).unwrap() = value;
        });
        let output = workdir.command(binary(), "status --from node").output();
        PluginOutput::from(output.unwrap()).expect(EXIT_FAULT, &[&format!("NOT OK: {problem}")]);
        workdir.check_from("node").expect(EXIT_OK, &[problem]);
    }
}

#[test]
fn check_names_the_open_incidents_in_bundles_of_releases_and_nothing_in_healthy_ones() {
    for (name, incident) in [
        ("format-1", Some("(address-disputed)")),
        ("0.1.0-healthy", None),
        ("0.2.0-healthy", None),
        ("0.2.0-no-answer", Some("(no-answer)")),
        ("0.3.0-healthy", None),
        ("0.3.0-no-answer", Some("(no-answer)")),
        ("0.4.0-healthy", None),
        ("0.4.0-no-answer", Some("(no-answer)")),
        ("0.6.0-healthy", None),
        ("0.6.0-no-carrier", Some("(no-carrier)")),
        ("0.7.0-healthy", None),
        ("0.7.0-no-carrier", Some("(no-carrier)")),
        ("0.8.0-healthy", None),
        ("0.8.0-no-carrier", Some("(no-carrier)")),
    ] {
        let workdir = Workdir::new();
        unpack_recording(&workdir, name);
        let output = workdir
            .check_from("node")
            .expect(EXIT_OK, incident.as_slice());
        let findings = output.stdout.matches(": agent: ").count();
        assert_eq!(findings, usize::from(incident.is_some()), "{name}");
    }
}

#[test]
fn changed_byte_in_any_file_with_a_checksum_is_found() {
    let workdir = Workdir::new();
    let bundle = unpack(&workdir);
    let mut parts = Vec::new();
    edit_json(bundle.join("manifest.json"), |manifest| {
        parts.extend(manifest["parts"].as_object().unwrap().keys().cloned());
        for part in &parts {
            let mut crc = Crc::new();
            crc.update(&fs::read(bundle.join(part)).unwrap());
            manifest["checksums"][part] = json!({ "bytes": crc.amount(), "crc32": crc.sum() });
        }
    });
    let status = || {
        PluginOutput::from(
            workdir
                .command(binary(), "status --from node")
                .output()
                .unwrap(),
        )
    };
    workdir.check_from("node").expect(EXIT_OK, &[]);
    neighsteer(&workdir, "topology").expect(EXIT_OK, &[]);
    status().expect(EXIT_FAULT, &["steering"]);
    for part in parts {
        let intact = fs::read(bundle.join(&part)).unwrap();
        let mut changed = intact.clone();
        *changed.last_mut().unwrap() = b' ';
        fs::write(bundle.join(&part), changed).unwrap();
        let expected = format!("{part} is damaged: its checksum");
        workdir.check_from("node").expect(EXIT_ERROR, &[&expected]);
        neighsteer(&workdir, "incidents").expect(EXIT_ERROR, &[&expected]);
        status().expect(EXIT_ERROR, &["damaged"]);
        fs::write(bundle.join(&part), intact).unwrap();
    }

    let part = "rows/northbound.jsonl";
    edit_json(bundle.join("manifest.json"), |manifest| {
        manifest["checksums"].as_object_mut().unwrap().remove(part);
    });
    workdir
        .check_from("node")
        .expect(EXIT_ERROR, &[part, "no checksum"]);
}

/// With `node-name = ""`, agents up to 0.7.0 record bundles without a name.
#[test]
fn bundles_without_a_node_name_open() {
    let workdir = Workdir::new();
    let folder = workdir.dir.path().join("nameless");
    fs::create_dir(&folder).unwrap();
    for (copy, later_ms) in [("one", 0), ("two", 1)] {
        let bundle = unpack_recording(&workdir, "0.7.0-healthy");
        let named = workdir.check_from("node");
        edit_json(bundle.join("manifest.json"), |manifest| {
            manifest["node"] = json!("");
            // Identical manifests would be copies of one bundle.
            manifest["at_ms"] = json!(manifest["at_ms"].as_i64().unwrap() + later_ms);
        });
        let nameless = workdir.check_from("node");
        assert_eq!(nameless.code, named.code, "{}", nameless.stderr);
        assert!(!nameless.stdout.contains("damaged"), "{}", nameless.stdout);
        neighsteer(&workdir, "audit").expect(EXIT_OK, &["is steered"]);
        fs::rename(bundle, folder.join(copy)).unwrap();
    }
    let mut incidents = workdir.command(binary(), "incidents --from nameless");
    PluginOutput::from(incidents.output().unwrap()).expect(EXIT_OK, &["2 nodes"]);
}
