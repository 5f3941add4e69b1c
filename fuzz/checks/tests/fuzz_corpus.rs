//! Replays the fuzz corpus as a regression test and checks that targets, binaries and corpus
//! directories stay in sync.

use std::{
    collections::BTreeSet,
    fs,
    panic::catch_unwind,
    path::{Path, PathBuf},
};

use neighsteer_fuzz_checks::{TARGETS, Target};

fn fuzz_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn file_names(dir: &Path) -> BTreeSet<String> {
    fs::read_dir(dir)
        .unwrap_or_else(|error| {
            panic!("cannot read {}: {error}", dir.display());
        })
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect()
}

/// Runs `target` on every file in `dir`. Returns the files that caused a panic and the total file
/// count.
fn replay(target: Target, dir: &Path) -> (Vec<String>, usize) {
    let files = file_names(dir);
    let panicked = files.iter().filter(|name| {
        let data = fs::read(dir.join(name.as_str())).unwrap();
        catch_unwind(|| (target.run)(&data)).is_err()
    });
    (panicked.cloned().collect(), files.len())
}

#[test]
fn corpus_replays_without_panics() {
    for target in TARGETS {
        let dir = fuzz_dir().join("corpus").join(target.name);
        let (panicked, files) = replay(target, &dir);
        assert!(files > 0, "{} is empty", dir.display());
        assert!(
            panicked.is_empty(),
            "{}: {panicked:?} of {files}",
            target.name
        );
        println!("{}: {files} files", target.name);
    }
}

#[test]
fn replay_reports_panicking_input() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("good"), "a").unwrap();
    fs::write(dir.path().join("bad"), "b").unwrap();
    let target = Target {
        name: "choosy",
        run: |data| assert_eq!(data, b"a"),
    };
    assert_eq!(replay(target, dir.path()), (vec!["bad".to_owned()], 2));
}

#[test]
fn targets_match_binaries_and_corpus_dirs() {
    let targets: BTreeSet<String> = TARGETS
        .iter()
        .map(|target| target.name.to_owned())
        .collect();
    let programs = file_names(&fuzz_dir().join("fuzz_targets"));
    let programs: BTreeSet<String> = programs
        .iter()
        .map(|name| name.strip_suffix(".rs").unwrap_or(name).to_owned())
        .collect();
    assert_eq!(programs, targets);
    assert_eq!(file_names(&fuzz_dir().join("corpus")), targets);
    let manifest = fs::read_to_string(fuzz_dir().join("Cargo.toml")).unwrap();
    for target in targets {
        let path = format!("path = \"fuzz_targets/{target}.rs\"");
        assert!(manifest.contains(&path), "{target}");
        let program = fuzz_dir().join(format!("fuzz_targets/{target}.rs"));
        let program = fs::read_to_string(program).unwrap();
        assert!(program.contains(&format!("\"{target}\"")), "{target}");
    }
}
