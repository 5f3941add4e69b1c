//! Checks the architecture page against the source tree.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

const PAGE: &str = include_str!("../../docs/contributing/architecture.md");

/// Expands an abbreviated path using the convention described on the page.
fn expand(path: &str) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let (top_dir, subpath) = path.split_once('/').unwrap_or((path, ""));
    let sources = root.join("userspace").join(top_dir).join("src");
    match top_dir {
        "agent" | "cli" => root.join("userspace/neighsteer/src").join(path),
        _ if sources.is_dir() => sources.join(subpath),
        _ => root.join(path),
    }
}

#[test]
fn documented_paths_exist() {
    // Every second part lies between a pair of backticks.
    let code_spans = PAGE
        .lines()
        .flat_map(|line| line.split('`').skip(1).step_by(2));
    // Anything with a leading slash is an HTTP route rather than a file.
    let is_path =
        |text: &&str| text.ends_with(".rs") || (text.contains('/') && !text.starts_with('/'));
    let paths: Vec<_> = code_spans.filter(is_path).collect();
    // Finding a known path shows that the extraction works.
    assert!(paths.contains(&"ovn/model/constants.rs"), "{paths:?}");
    let missing: Vec<_> = paths.iter().filter(|path| !expand(path).exists()).collect();
    assert!(
        missing.is_empty(),
        "documented paths not found: {missing:?}"
    );
}

#[test]
fn ovn_layers_only_depend_on_lower_layers() {
    let layers = [
        "base",
        "model",
        "steering",
        "neighbours",
        "mirroring",
        "resolving",
        "healing",
    ];
    // The top layer may use all the others, so it needs no check.
    for (index, layer) in layers[..layers.len() - 1].iter().enumerate() {
        let higher_layers = layers[index + 1..].join("|");
        // Search for paths into a higher layer, ignoring comments.
        let mut grep = Command::new("grep");
        grep.args(["-rnE", &format!(r"^[^/]*\b({higher_layers})::")]);
        let found = grep.arg(expand(&format!("ovn/{layer}"))).output().unwrap();
        // grep exits with 1 if nothing matches.
        assert_eq!(found.status.code(), Some(1), "{found:?}");
    }
}
