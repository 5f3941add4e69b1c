//! The classifier on arm64, under QEMU's emulation of programs.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use neighsteer_tests::{corpus, frames::hex};

#[path = "../../../common/examples/judge.rs"]
#[expect(dead_code, reason = "its main is arm64's")]
mod judge;

const QEMU: &str = "qemu-aarch64";
/// Seconds. It takes one; a program that starts a thread there hangs.
const TIMEOUT: &str = "60";

/// The example of `common`, where `cargo xtask` builds it for arm64.
fn emulated() -> PathBuf {
    let program = std::env::current_exe().unwrap();
    // Above `debug/deps`.
    let target = program.ancestors().nth(3).unwrap();
    target.join("arm64/aarch64-unknown-linux-gnu/debug/examples/judge")
}

fn missing(program: &Path) -> Option<String> {
    if !program.is_file() {
        return Some(format!(
            "{} is missing: cargo xtask test --all-tiers builds it",
            program.display()
        ));
    }
    let mut qemu = Command::new(QEMU);
    let error = qemu.arg("--version").output().err()?;
    Some(format!(
        "cannot run {QEMU}: {error}; cargo xtask setup fetches it"
    ))
}

#[test]
fn the_classifier_says_on_arm64_of_the_corpus_what_it_says_here() {
    let program = emulated();
    if let Some(reason) = missing(&program) {
        neighsteer_tests::skip(reason);
        return;
    }
    let corpus = corpus::load().unwrap();
    let frames = corpus.iter().map(|entry| hex(&entry.case.on_the_wire()));
    let lines: Vec<String> = frames.collect();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("frames");
    fs::write(&file, lines.join("\n") + "\n").unwrap();
    let mut emulator = Command::new("timeout");
    emulator.args([TIMEOUT, QEMU]).arg(program);
    let output = emulator.stdin(File::open(file).unwrap()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let there = String::from_utf8(output.stdout).unwrap();
    let here: Vec<String> = lines.iter().map(|line| judge::judge(line)).collect();
    assert!(here.len() > 50);
    assert_eq!(there.lines().collect::<Vec<_>>(), here, "arm64 is left");
}
