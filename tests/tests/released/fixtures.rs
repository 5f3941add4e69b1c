//! Reads, records and compares the fixtures of each release.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// Returns the folder to record into, if the tests run a release's binary in order to make its fixtures.
pub fn recording() -> Option<PathBuf> {
    let folder = root().join(env::var_os("NEIGHSTEER_TEST_RECORD")?);
    fs::create_dir_all(&folder).unwrap();
    Some(folder)
}

/// Returns the content of this file in each release that has it.
pub fn read(name: &str) -> Vec<String> {
    let texts: Vec<String> = fs::read_dir(root())
        .unwrap()
        .map(|entry| entry.unwrap().path().join(name))
        .filter(|file| file.exists())
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    assert!(!texts.is_empty(), "no release has {name}");
    texts
}

/// Returns the lines of this file in all releases.
pub fn lines(name: &str) -> BTreeSet<String> {
    read(name)
        .iter()
        .flat_map(|text| text.lines())
        .map(str::to_owned)
        .collect()
}

pub fn write_lines(file: &Path, lines: impl IntoIterator<Item = String>) {
    let text: String = lines.into_iter().map(|line| line + "\n").collect();
    fs::write(file, text).unwrap();
}

/// Returns a document and each value in it, with its path, such as `.groups[].bridge`.
pub fn values(document: &Value) -> Vec<(String, &Value)> {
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
        for (path, value) in values(child) {
            found.push((format!("{step}{path}"), value));
        }
    }
    found
}

/// Returns the paths of `former` that `present` lacks. If `compares` accepts a path, a changed value counts too.
pub fn lost(former: &Value, present: &Value, compares: impl Fn(&str) -> bool) -> Vec<String> {
    let present = values(present);
    let is_kept = |path: &str, value: &Value| {
        let is_compared = compares(path) && !value.is_object() && !value.is_array();
        present
            .iter()
            .any(|(new_path, new_value)| new_path == path && (!is_compared || *new_value == value))
    };
    let lost = values(former)
        .into_iter()
        .filter(|(path, value)| !is_kept(path, value));
    lost.map(|(path, value)| format!("{path} = {value}"))
        .collect()
}
