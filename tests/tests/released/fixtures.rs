//! Helpers for reading and recording the per-release fixtures, and for comparing them with the
//! current build's output.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// Returns the output directory if the tests are recording fixtures from a released binary.
pub fn recording_dir() -> Option<PathBuf> {
    let directory = root().join(env::var_os("NEIGHSTEER_TEST_RECORD")?);
    fs::create_dir_all(&directory).unwrap();
    Some(directory)
}

/// Reads fixture `name` from every release that includes it.
pub fn read_from_all_releases(name: &str) -> Vec<String> {
    let contents: Vec<String> = fs::read_dir(root())
        .unwrap()
        .map(|entry| entry.unwrap().path().join(name))
        .filter(|file| file.exists())
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    assert!(!contents.is_empty(), "no release has {name}");
    contents
}

/// Returns the distinct lines in fixture `name` across all releases.
pub fn lines(name: &str) -> BTreeSet<String> {
    read_from_all_releases(name)
        .iter()
        .flat_map(|text| text.lines())
        .map(str::to_owned)
        .collect()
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
