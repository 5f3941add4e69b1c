//! Runs the diagnostic commands against checked-in bundles, which all future releases must be able
//! to read. See docs/contributing/compatibility.md.
//!
//! A bundle is an archive of one node's state, which the commands read with `--from`.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, Output},
};

use neighsteer_tests::lab::binary;
use serde_json::Value;

fn fixture() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/bundles/format-1.tar.gz")
}

/// Builds the command `neighsteer <line> --from <file>`.
fn command(line: &str, file: &Path) -> Command {
    let mut command = Command::new(binary().unwrap());
    command.args(line.split(' ')).arg("--from").arg(file);
    command
}

fn run_json(line: &str) -> Value {
    let output = command(line, &fixture()).arg("-ojson").output().unwrap();
    assert!(matches!(output.status.code(), Some(0 | 1)), "{output:?}");
    let note = String::from_utf8(output.stderr).unwrap();
    assert!(note.contains("node worker-7 as it was at 20"), "{note}");
    assert!(note.contains("a bundle cannot show"), "{note}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn every_command_reads_format_1() {
    let topology = run_json("topology");
    assert_eq!(topology["node"], "worker-7");
    let followers = topology["groups"][0]["followers"].as_array().unwrap();
    assert_eq!(followers.len(), 2);

    let audit = &run_json("audit")[0];
    assert_eq!(audit["steered"], true);
    assert_eq!(audit["lookups"][0]["routers"], 1, "{audit}");

    let bindings = run_json("bindings");
    let gateway = bindings[0]["bindings"]
        .as_array()
        .unwrap()
        .iter()
        .find(|binding| binding["ip"] == "172.18.0.1")
        .unwrap();
    // `right` counts the follower routers that have the correct MAC.
    assert_eq!(gateway["followers"]["right"], 2);
    assert!((0..60_000).contains(&gateway["age_ms"].as_i64().unwrap()));

    assert_eq!(
        run_json("incidents")["open"][0]["cause"],
        "address-disputed"
    );

    // `why` reports a list of checks, called steps. Each names the part of the path it examined.
    for (line, verdict, last_part, last_outcome) in [
        ("why tenant-1 8.8.8.8", "unknown", "answer", "ok"),
        ("why tenant-1 172.18.0.9", "wrong", "incident", "wrong"),
    ] {
        let why = run_json(line);
        let last_step = why["steps"].as_array().unwrap().last().unwrap();
        assert_eq!(why["verdict"], verdict, "{why}");
        assert_eq!(last_step["part"], last_part, "{why}");
        assert_eq!(last_step["outcome"], last_outcome, "{why}");
    }
}

#[test]
fn bundle_can_be_read_from_stdin() {
    let output = command("topology", Path::new("-"))
        .stdin(File::open(fixture()).unwrap())
        .output();
    assert!(String::from_utf8_lossy(&output.unwrap().stdout).contains("bridge br-ex"));
}

#[test]
fn repackaged_bundle_produces_same_output() {
    let directory = tempfile::tempdir().unwrap();
    // `$0` is the fixture. Unpack it, gzip it a second time, and nest it in another archive.
    let script = "mkdir unpacked case-1234 && cp \"$0\" case-1234/node.tar.gz && tar xzf \"$0\" --no-same-owner -C unpacked \
                  && gzip <\"$0\" >twice.tar.gz.gz && tar czf case-1234.tgz case-1234";
    let status = Command::new("sh")
        .args(["-c", script])
        .arg(fixture())
        .current_dir(&directory)
        .status()
        .unwrap();
    assert!(status.success());

    let path = |name: &str| directory.path().join(name);
    let unpacked = fs::read_dir(path("unpacked")).unwrap().next().unwrap();
    let incidents = |path: &Path| command("incidents", path).output().unwrap();
    let expected = incidents(&fixture());
    assert_eq!(expected.status.code(), Some(1));
    for repackaged in [
        fixture().with_file_name("format-1.zip"),
        unpacked.unwrap().path(),
        path("twice.tar.gz.gz"),
        path("case-1234.tgz"),
        // A directory with several copies of the same bundle is treated as one bundle.
        path(""),
    ] {
        assert_eq!(incidents(&repackaged), expected, "{repackaged:?}");
    }
}

#[test]
fn listed_bundle_paths_are_shell_quoted() {
    let directory = tempfile::tempdir().unwrap();
    // Runs `script` with `argument` as its `$0`.
    let shell = |script: &str, argument: &Path| {
        let output = Command::new("sh")
            .args(["-c", script])
            .arg(argument)
            .current_dir(&directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    };
    // Create two nodes' bundles under paths that contain shell metacharacters.
    let two_nodes_script = r#"mkdir "it's (1)" && cd "it's (1)" && cp "$0" '$node.tgz' && tar xzf "$0" --no-same-owner &&
                       sed -i s/worker-7/worker-8/ */manifest.json"#;
    shell(two_nodes_script, &fixture());
    let listing = command("topology", directory.path()).output().unwrap();
    let listing = String::from_utf8(listing.stderr).unwrap();
    let paths: Vec<_> = listing
        .lines()
        .filter_map(|line| line.split_once("--from="))
        .map(|(_, path)| path)
        .collect();
    assert_eq!(paths.len(), 2, "{listing}");
    // Each suggested path must work when pasted into a shell.
    for path in paths {
        shell(
            &format!("\"$0\" topology --from={path}"),
            &binary().unwrap(),
        );
    }
}

/// Unpacks the fixture, replaces `from` with `to` in the file `part`, repacks it with `tar`
/// and runs the command on the result.
fn run_on_modified_bundle(line: &str, part: &str, from: &str, to: &str) -> Output {
    let directory = tempfile::tempdir().unwrap();
    let unpacked = directory.path().join("a");
    let file = directory.path().join("a.tar.gz");
    let tar = |arguments: &[&str], file: &Path| {
        let mut tar = Command::new("tar");
        tar.args(arguments).arg(file).current_dir(&unpacked);
        tar
    };
    fs::create_dir(&unpacked).unwrap();
    let unpack = ["--no-same-owner", "--strip-components=1", "-xzf"];
    assert!(tar(&unpack, &fixture()).status().unwrap().success());

    let part = unpacked.join(part);
    let text = fs::read_to_string(&part).unwrap();
    assert!(text.contains(from), "{part:?}");
    fs::write(part, text.replace(from, to)).unwrap();

    let repack_status = tar(&["-czf"], &file).args(["-C..", "a"]).status().unwrap();
    assert!(repack_status.success());
    command(line, &file).output().unwrap()
}

#[test]
fn control_characters_in_names_are_escaped() {
    let control_characters = r"x\u001b[2J\ny";
    for (line, part, name) in [
        ("topology", "manifest.json", "worker-7"),
        ("topology", "rows/northbound.jsonl", "tenant-1"),
        ("incidents", "agent/incidents.json", "br-ex"),
    ] {
        let output = run_on_modified_bundle(line, part, name, control_characters);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(text.contains(r"x\u001b[2J\u000ay"), "{text}");
        assert!(!text.contains('\x1b'), "{text}");
    }
}

#[test]
fn newer_or_damaged_bundle_is_rejected_with_reason() {
    for (part, (from, to), expected) in [
        (
            "manifest.json",
            (r#""format": 1"#, r#""format": 2"#),
            "use a newer neighsteer",
        ),
        (
            "rows/southbound.jsonl",
            ("uuid", "id"),
            "part rows/southbound.jsonl is damaged",
        ),
        (
            "switch/br-ex.flows",
            ("actions=", ""),
            "part switch/br-ex.flows is damaged",
        ),
    ] {
        let output = run_on_modified_bundle("audit", part, from, to);
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains(expected), "{error}");
        assert_eq!(output.status.code(), Some(2));
        assert!(output.stdout.is_empty());
    }
}

#[test]
fn audit_accepts_and_explains_host_reply_fan_out_from_0_1_0() {
    let last_flow = "cookie=0x0, priority=0, table=0, actions=NORMAL";
    // This flow copies frames for the bridge's MAC to several ports.
    let fan_out = "cookie=0xdeff105, priority=10, table=0, dl_dst=02:42:ac:12:00:03, actions=output:4,output:2,output:3,NORMAL";
    let with_fan_out = format!("{last_flow}\nn_packets=0, n_bytes=0, {fan_out}");
    let output = run_on_modified_bundle("audit", "switch/br-ex.flows", last_flow, &with_fan_out);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains("does not steer the host's ARP replies"),
        "{output:?}"
    );
}
