//! Runs an arm64 build of the classifier under QEMU user-mode emulation and checks that its
//! verdicts match the native build.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use neighsteer_tests::{corpus, frames::hex};

#[path = "../../../common/examples/judge.rs"]
#[expect(dead_code, reason = "only the arm64 build uses its main function")]
mod judge;

const QEMU: &str = "qemu-aarch64";
/// Timeout in seconds. A run normally takes one second, but an emulated program hangs if it spawns
/// a thread.
const TIMEOUT: &str = "60";

/// Returns the path to the `judge` example, which `cargo xtask` builds for arm64.
fn arm64_program() -> PathBuf {
    let program = std::env::current_exe().unwrap();
    // The test binary is in `<target>/debug/deps`.
    let target = program.ancestors().nth(3).unwrap();
    target.join("arm64/aarch64-unknown-linux-gnu/debug/examples/judge")
}

fn skip_reason(program: &Path) -> Option<String> {
    if !program.is_file() {
        return Some(format!(
            "{} is missing: cargo xtask test --all-tiers builds it",
            program.display()
        ));
    }
    let error = Command::new(QEMU).arg("--version").output().err()?;
    Some(format!(
        "cannot run {QEMU}: {error}; cargo xtask setup fetches it"
    ))
}

#[test]
fn corpus_verdicts_match_on_arm64() {
    let program = arm64_program();
    if let Some(reason) = skip_reason(&program) {
        neighsteer_tests::skip::skip(reason);
        return;
    }

    let corpus = corpus::load().unwrap();
    let lines: Vec<String> = corpus
        .iter()
        .map(|entry| hex(&entry.case.on_the_wire()))
        .collect();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("frames");
    fs::write(&file, lines.join("\n") + "\n").unwrap();

    let output = Command::new("timeout")
        .args([TIMEOUT, QEMU])
        .arg(program)
        .stdin(File::open(file).unwrap())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let arm64_output = String::from_utf8(output.stdout).unwrap();
    let native_verdicts: Vec<String> = lines
        .iter()
        .map(|line| judge::classify_hex_frame(line))
        .collect();
    assert!(native_verdicts.len() > 50);
    assert_eq!(
        arm64_output.lines().collect::<Vec<_>>(),
        native_verdicts,
        "left: arm64, right: native"
    );
}
