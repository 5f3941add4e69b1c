//! `--from` reads the bundles of one node or of many, and needs no cluster.

use std::{fs, io::Read as _, path::Path, process::Command};

use flate2::read::GzDecoder;
use tempfile::TempDir;

use crate::plugin::{PluginOutput, binary};

const BUNDLE: &[u8] = include_bytes!("../bundles/format-1.tar.gz");

/// Creates a folder with the committed bundle of worker-7, and the same one as worker-8 inside a tar file.
fn case() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("worker-7.tar.gz"), BUNDLE).unwrap();
    let mut tar = Vec::new();
    GzDecoder::new(BUNDLE).read_to_end(&mut tar).unwrap();
    let name = br#""node": "worker-7""#;
    let offset = tar.windows(name.len()).position(|window| window == name);
    tar[offset.unwrap() + name.len() - 2] = b'8';
    fs::write(folder.path().join("other.tar"), tar).unwrap();
    folder
}

fn run(program: &Path, folder: &TempDir, line: &str) -> PluginOutput {
    let mut command = Command::new(program);
    let command = command.env_clear().env("HOME", folder.path());
    let command = command.current_dir(folder).args(line.split(' '));
    command.output().unwrap().into()
}

#[test]
fn the_plugin_merges_the_bundles_of_a_folder() {
    let case = case();
    let run = |line: &str| run(&binary(), &case, &format!("{line} --from ."));
    let recorded = "worker-7, worker-8: recorded ";
    run("incidents").expect(
        1,
        &[
            "on 2 of 2 nodes: br-ex: ",
            "(address-disputed, began",
            recorded,
        ],
    );
    run("status").expect(1, &["steering 1 -\nworker-8", "its problems are unknown"]);
    run("neighbors 172.18.0.9").expect(1, &["duplicate: claimed by"]);
    run("audit").expect(0, &["worker-7 br-ex yes", "worker-8 br-ex yes"]);
    run("bindings").expect(0, &["worker-7 br-ex", "worker-8 br-ex"]);
    let why = "why tenant-1 172.18.0.9";
    run(why).expect(
        2,
        &["bundles of worker-7, worker-8: name the pod's node with --node"],
    );
    run(&format!("{why} --node worker-8")).expect(1, &["on worker-8", "WRONG incident"]);
    run("incidents --node worker-9").expect(2, &["it has no bundle of worker-9"]);
    run("pause").expect(2, &["--from is for status"]);
}

#[test]
fn a_damaged_bundle_is_a_node_that_did_not_answer() {
    let case = case();
    fs::write(
        case.path().join("worker-7.tar.gz"),
        &BUNDLE[..BUNDLE.len() - 1],
    )
    .unwrap();
    let expected = ["1 of 2 nodes did not answer:\n worker-7: its bundle is damaged"];
    run(&binary(), &case, "incidents --from .").expect(1, &expected);
}

#[test]
fn the_nodes_program_lists_several_bundles_and_reads_the_one_whose_path_is_given() {
    let case = case();
    let program = neighsteer_tests::lab::binary().unwrap();
    let listed = run(program.as_ref(), &case, "topology --from .");
    let listed = listed.expect(2, &["node worker-7 at 20", "it has 2 bundles"]);
    assert_eq!(listed.stdout, "");
    let mut lines = listed.stderr.lines();
    let line = lines
        .find(|line| line.starts_with("node worker-8"))
        .unwrap();
    let flag = line.rsplit(' ').next().unwrap();
    run(program.as_ref(), &case, &format!("topology {flag}")).expect(0, &["this is node worker-8"]);
}

#[test]
fn both_programs_warn_of_another_nodes_bundle_that_is_empty() {
    let case = case();
    let program = neighsteer_tests::lab::binary().unwrap();
    fs::write(case.path().join("other.tar"), "").unwrap();
    for program in [program.as_ref(), &*binary()] {
        let expected = [
            "warning: not searched for bundles: ./other.tar: ",
            "worker-7",
        ];
        run(program, &case, "incidents --from .").expect(1, &expected);
    }
}

#[test]
fn a_bundle_that_lost_its_manifest_fails_the_command_and_a_damaged_log_does_not() {
    let case = case();
    let run = |line: &str| run(&binary(), &case, line);
    fs::write(case.path().join("ovn.log.gz"), &BUNDLE[..100]).unwrap();
    run("audit --from .").expect(0, &["worker-7", "worker-8"]);
    for bytes in [&[][..], &BUNDLE[..100]] {
        fs::write(case.path().join("worker-7.tar.gz"), bytes).unwrap();
        run("audit --from .").expect(1, &["1 of 2 nodes did not answer:\n ./worker-7.tar.gz"]);
        run("audit --from . --node worker-8").expect(0, &["worker-8"]);
    }
}

#[test]
fn a_second_path_and_a_path_that_the_archive_lacks_are_refused() {
    let case = case();
    let run = |line: &str| run(&binary(), &case, line);
    run("audit --from other.tar/nope").expect(2, &["the archive has no entry nope"]);
    run("--from other.tar audit --from worker-7.tar.gz").expect(2, &["--from takes one path"]);
}

#[test]
fn nodes_that_are_named_before_and_after_the_command_all_count() {
    let line = "--node worker-7 -o wide --from . audit --node worker-8";
    run(&binary(), &case(), line).expect(0, &["worker-7 br-ex", "worker-8 br-ex"]);
}

#[test]
fn both_programs_read_a_pipe() {
    let case = case();
    let program = neighsteer_tests::lab::binary().unwrap();
    for program in [program.as_ref(), &*binary()] {
        for script in [
            "cat other.tar | \"$0\" audit --from -",
            "cat other.tar | \"$0\" audit --from /dev/stdin",
            "\"$0\" audit --from /dev/stdin <other.tar",
            "tar c other.tar | \"$0\" audit --from /dev/fd/3/other.tar 3<&0 </dev/null",
        ] {
            let mut shell = Command::new("sh");
            let shell = shell.args(["-c", script]).arg(program).current_dir(&case);
            PluginOutput::from(shell.output().unwrap()).expect(0, &["worker-8", "br-ex"]);
        }
    }
}

#[test]
fn the_plugin_refuses_a_bundle_with_two_entries_of_one_name() {
    let case = case();
    let mut tar = fs::read(case.path().join("other.tar")).unwrap();
    tar.extend_from_within(..);
    fs::write(case.path().join("other.tar"), tar).unwrap();
    let expected = ["worker-8: its bundle is refused: it has a second entry"];
    run(&binary(), &case, "incidents --from .").expect(1, &expected);
}
