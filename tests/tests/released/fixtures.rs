//! The folders of the releases.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

use serde_json::Value;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// The folder to record into, if the tests run a release's binary in order to make its fixtures.
pub fn recording() -> Option<PathBuf> {
    let folder = root().join(env::var_os("NEIGHSTEER_TEST_RECORD")?);
    fs::create_dir_all(&folder).unwrap();
    Some(folder)
}

/// The content of this file in each release that has it.
pub fn read(name: &str) -> Vec<String> {
    let files = fs::read_dir(root())
        .unwrap()
        .map(|it| it.unwrap().path().join(name));
    let texts = files
        .filter(|it| it.exists())
        .map(|it| fs::read_to_string(it).unwrap());
    let texts: Vec<String> = texts.collect();
    assert!(!texts.is_empty(), "no release has {name}");
    texts
}

/// The lines of this file in all releases.
pub fn lines(name: &str) -> BTreeSet<String> {
    read(name)
        .iter()
        .flat_map(|it| it.lines())
        .map(str::to_owned)
        .collect()
}

pub fn write_lines(file: &Path, lines: impl IntoIterator<Item = String>) {
    fs::write(
        file,
        lines.into_iter().map(|it| it + "\n").collect::<String>(),
    )
    .unwrap();
}

/// A document and each value in it, with its path, such as `.groups[].bridge`.
pub fn values(document: &Value) -> Vec<(String, &Value)> {
    let children: Vec<(String, &Value)> = match document {
        Value::Object(fields) => fields
            .iter()
            .map(|(key, it)| (format!(".{key}"), it))
            .collect(),
        Value::Array(items) => items.iter().map(|it| ("[]".to_owned(), it)).collect(),
        _ => Vec::new(),
    };
    let below = children.into_iter().flat_map(|(step, child)| {
        values(child)
            .into_iter()
            .map(move |(path, it)| (format!("{step}{path}"), it))
    });
    [(String::new(), document)]
        .into_iter()
        .chain(below)
        .collect()
}

/// The paths of the former document that the present one lacks, or where it has another value.
pub fn lost(former: &Value, present: &Value, compares: impl Fn(&str) -> bool) -> Vec<String> {
    let present = values(present);
    let is_kept = |path: &str, value: &Value| {
        let is_compared = compares(path) && !value.is_object() && !value.is_array();
        present
            .iter()
            .any(|(other, it)| other == path && (!is_compared || *it == value))
    };
    let lost = values(former)
        .into_iter()
        .filter(|(path, value)| !is_kept(path, value));
    lost.map(|(path, value)| format!("{path} = {value}"))
        .collect()
}
