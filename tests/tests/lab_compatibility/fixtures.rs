//! Helpers for reading and recording the per-release fixtures, and for comparing them with the
//! current build's output.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

/// The only release whose flags, output and chart values are recorded.
const LAST_RELEASE: &str = "4aba3bd3";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/lab_compatibility")
}

/// Returns the output directory if the tests are recording fixtures from a released binary.
pub fn recording_dir() -> Option<PathBuf> {
    let directory = root().join(env::var_os("NEIGHSTEER_TEST_RECORD")?);
    fs::create_dir_all(&directory).unwrap();
    Some(directory)
}

/// Reads a fixture of stored data, which every release has.
pub fn read_from_all_releases(name: &str) -> Vec<String> {
    fs::read_dir(root())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .map(|release| fs::read_to_string(release.join(name)).unwrap())
        .collect()
}

pub fn read_from_last_release(name: &str) -> String {
    fs::read_to_string(root().join(LAST_RELEASE).join(name)).unwrap()
}

pub fn write_lines(file: &Path, lines: impl IntoIterator<Item = String>) {
    let text: String = lines.into_iter().map(|line| line + "\n").collect();
    fs::write(file, text).unwrap();
}

/// Flattens a JSON document into `(path, value)` pairs, including the root. Paths look like
/// `.groups[].bridge`.
pub fn flatten(document: &Value) -> Vec<(String, &Value)> {
    let children: Vec<(String, &Value)> = match document {
        Value::Object(fields) => fields
            .iter()
            .map(|(key, child)| (format!(".{key}"), child))
            .collect(),
        Value::Array(items) => items.iter().map(|child| ("[]".to_owned(), child)).collect(),
        _ => Vec::new(),
    };

    let mut found = vec![(String::new(), document)];
    for (step, child) in children {
        for (path, value) in flatten(child) {
            found.push((format!("{step}{path}"), value));
        }
    }
    found
}

/// Returns the paths in `old` that are missing from `current`.
pub fn missing_paths(old: &Value, current: &Value) -> Vec<String> {
    missing_or_changed_paths(old, current, |_path| false)
}

/// Like [`missing_paths`], but also reports a changed value at any path that `should_compare`
/// selects.
pub fn missing_or_changed_paths(
    old: &Value,
    current: &Value,
    should_compare: impl Fn(&str) -> bool,
) -> Vec<String> {
    let current = flatten(current);
    let is_kept = |path: &str, value: &Value| {
        let is_compared = should_compare(path) && !value.is_object() && !value.is_array();
        current
            .iter()
            .any(|(new_path, new_value)| new_path == path && (!is_compared || *new_value == value))
    };
    flatten(old)
        .into_iter()
        .filter(|(path, value)| !is_kept(path, value))
        .map(|(path, value)| format!("{path} = {value}"))
        .collect()
}
