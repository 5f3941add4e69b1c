//! Tests running commands offline with `--from`, using bundles recorded on one or more nodes.
//!
//! The node CLI is the `neighsteer` binary that runs on a node.

use std::{fs, io::Read as _, path::Path, process::Command};

use flate2::read::GzDecoder;
use neighsteer_tests::exit_code::{EXIT_ERROR, EXIT_FAULT, EXIT_OK};
use tempfile::TempDir;

use crate::plugin::{self, PluginOutput};

const BUNDLE: &[u8] = include_bytes!("../bundles/format-1.tar.gz");

/// Creates a directory with the checked-in worker-7 bundle and an uncompressed copy relabelled as
/// worker-8.
fn bundle_dir() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("worker-7.tar.gz"), BUNDLE).unwrap();
    let mut tar = Vec::new();
    GzDecoder::new(BUNDLE).read_to_end(&mut tar).unwrap();
    let name = br#""node": "worker-7""#;
    let offset = tar
        .windows(name.len())
        .position(|window| window == name)
        .unwrap();
    // The digit comes just before the closing quote.
    let digit_offset = offset + name.len() - 2;
    tar[digit_offset] = b'8';
    fs::write(dir.path().join("other.tar"), tar).unwrap();
    dir
}

fn run_program(program: &Path, dir: &TempDir, line: &str) -> PluginOutput {
    Command::new(program)
        .env_clear()
        .env("HOME", dir.path())
        .current_dir(dir)
        .args(line.split(' '))
        .output()
        .unwrap()
        .into()
}

#[test]
fn plugin_merges_all_bundles_in_directory() {
    let dir = bundle_dir();
    let run = |line: &str| run_program(&plugin::binary(), &dir, &format!("{line} --from ."));
    let recording_note = "worker-7, worker-8: recorded ";
    run("incidents").expect(
        EXIT_FAULT,
        &[
            "on 2 of 2 nodes: br-ex: ",
            "(address-disputed, began",
            recording_note,
        ],
    );
    // The last columns are STATE, INCIDENTS and PROBLEMS.
    let end_of_first_row = "steering 1 0\nworker-8";
    run("status").expect(EXIT_FAULT, &[end_of_first_row, "lists no problems"]);
    run("neighbors 172.18.0.9").expect(EXIT_FAULT, &["duplicate: claimed by"]);
    run("audit").expect(EXIT_OK, &["worker-7 br-ex yes", "worker-8 br-ex yes"]);
    run("bindings").expect(EXIT_OK, &["worker-7 br-ex", "worker-8 br-ex"]);
    let why = "why tenant-1 172.18.0.9";
    run(why).expect(
        EXIT_ERROR,
        &["bundles for worker-7, worker-8: name the pod's node with --node"],
    );
    run(&format!("{why} --node worker-8")).expect(EXIT_FAULT, &["on worker-8", "WRONG incident"]);
    run("incidents --node worker-9").expect(EXIT_ERROR, &["there is no bundle for worker-9"]);
    run("pause").expect(EXIT_ERROR, &["--from supports status"]);
}

#[test]
fn damaged_bundle_is_reported_as_unresponsive_node() {
    let dir = bundle_dir();
    fs::write(
        dir.path().join("worker-7.tar.gz"),
        &BUNDLE[..BUNDLE.len() - 1],
    )
    .unwrap();
    let expected = ["1 of 2 nodes did not answer:\n worker-7: its bundle is damaged"];
    run_program(&plugin::binary(), &dir, "incidents --from .").expect(EXIT_FAULT, &expected);
}

#[test]
fn node_cli_lists_bundles_when_path_is_ambiguous() {
    let dir = bundle_dir();
    let node_cli = neighsteer_tests::lab::binary().unwrap();
    let listing = run_program(node_cli.as_ref(), &dir, "topology --from .");
    // Each bundle is listed with its date. Match only the first two digits of the year.
    let listing = listing.expect(EXIT_ERROR, &["node worker-7 at 20", "it has 2 bundles"]);
    assert_eq!(listing.stdout, "");
    let line = listing
        .stderr
        .lines()
        .find(|line| line.starts_with("node worker-8"))
        .unwrap();
    // The line ends with the flag that selects this bundle.
    let flag = line.rsplit(' ').next().unwrap();
    run_program(node_cli.as_ref(), &dir, &format!("topology {flag}"))
        .expect(EXIT_OK, &["this is node worker-8"]);
}

#[test]
fn plugin_and_node_cli_warn_about_empty_bundle() {
    let dir = bundle_dir();
    let node_cli = neighsteer_tests::lab::binary().unwrap();
    fs::write(dir.path().join("other.tar"), "").unwrap();
    for program in [node_cli.as_ref(), &*plugin::binary()] {
        let expected = [
            "warning: cannot search for bundles: ./other.tar: ",
            "worker-7",
        ];
        run_program(program, &dir, "incidents --from .").expect(EXIT_FAULT, &expected);
    }
}

#[test]
fn missing_manifest_is_an_error_but_damaged_log_is_not() {
    let dir = bundle_dir();
    let run = |line: &str| run_program(&plugin::binary(), &dir, line);
    fs::write(dir.path().join("ovn.log.gz"), &BUNDLE[..100]).unwrap();
    run("audit --from .").expect(EXIT_OK, &["worker-7", "worker-8"]);
    // An empty bundle, and one that is truncated before its manifest can be read.
    for bytes in [&[][..], &BUNDLE[..100]] {
        fs::write(dir.path().join("worker-7.tar.gz"), bytes).unwrap();
        run("audit --from .").expect(
            EXIT_FAULT,
            &["1 of 2 nodes did not answer:\n ./worker-7.tar.gz"],
        );
        run("audit --from . --node worker-8").expect(EXIT_OK, &["worker-8"]);
    }
}

#[test]
fn repeated_or_nonexistent_from_path_is_rejected() {
    let dir = bundle_dir();
    let run = |line: &str| run_program(&plugin::binary(), &dir, line);
    run("audit --from other.tar/nope").expect(EXIT_ERROR, &["the archive has no entry nope"]);
    run("--from other.tar audit --from worker-7.tar.gz")
        .expect(EXIT_ERROR, &["--from takes one path"]);
}

#[test]
fn node_flags_before_and_after_subcommand_are_merged() {
    let line = "--node worker-7 -o wide --from . audit --node worker-8";
    run_program(&plugin::binary(), &bundle_dir(), line)
        .expect(EXIT_OK, &["worker-7 br-ex", "worker-8 br-ex"]);
}

#[test]
fn plugin_and_node_cli_read_from_pipe() {
    let dir = bundle_dir();
    let node_cli = neighsteer_tests::lab::binary().unwrap();
    for program in [node_cli.as_ref(), &*plugin::binary()] {
        for script in [
            "cat other.tar | \"$0\" audit --from -",
            "cat other.tar | \"$0\" audit --from /dev/stdin",
            "\"$0\" audit --from /dev/stdin <other.tar",
            "tar c other.tar | \"$0\" audit --from /dev/fd/3/other.tar 3<&0 </dev/null",
        ] {
            let mut shell = Command::new("sh");
            let shell = shell.args(["-c", script]).arg(program).current_dir(&dir);
            PluginOutput::from(shell.output().unwrap()).expect(EXIT_OK, &["worker-8", "br-ex"]);
        }
    }
}

#[test]
fn plugin_rejects_bundle_with_duplicate_entries() {
    let dir = bundle_dir();
    let mut tar = fs::read(dir.path().join("other.tar")).unwrap();
    // Append a second copy of the archive.
    tar.extend_from_within(..);
    fs::write(dir.path().join("other.tar"), tar).unwrap();
    let expected = ["worker-8: its bundle was rejected: it has a second entry"];
    run_program(&plugin::binary(), &dir, "incidents --from .").expect(EXIT_FAULT, &expected);
}
