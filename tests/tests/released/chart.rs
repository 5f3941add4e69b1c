//! Tests that the current Helm chart still accepts the values that earlier releases accepted.

use std::{collections::BTreeMap, fs, io::ErrorKind, process::Command};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::fixtures::{self, missing_or_changed_paths, missing_paths};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm/neighsteer");

fn schema(name: &str) -> Value {
    serde_json::from_slice(&fs::read(format!("{CHART}/{name}")).unwrap()).unwrap()
}

/// The output of `helm template`.
struct Rendered {
    daemon_set: Value,
    /// The `# WARNING` comments in the output, concatenated.
    warnings: String,
}

/// Renders the DaemonSet with these values. Returns `None` if Helm is missing.
fn render(values: &str, is_upgrade: bool) -> Option<Rendered> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, values).unwrap();
    let mut helm = Command::new("helm");
    helm.args([
        "template",
        "neighsteer",
        CHART,
        "--namespace=ovn-kubernetes",
    ]);
    helm.arg("--show-only=templates/daemonset.yaml");
    if is_upgrade {
        helm.arg("--is-upgrade");
    }
    let output = match helm.arg("--values").arg(file.path()).output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            neighsteer_tests::skip(
                "helm is not in PATH; `cargo xtask test` fetches it with micromamba",
            );
            return None;
        }
        output => output.unwrap(),
    };
    assert!(output.status.success(), "{values}: {output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let warnings = text.lines().filter(|line| line.starts_with("# WARNING"));
    Some(Rendered {
        daemon_set: serde_saphyr::from_str(&text).unwrap(),
        warnings: warnings.collect(),
    })
}

#[test]
fn released_values_take_effect_or_warn() {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Case {
        values: String,
        upgrade: bool,
        /// Part of the expected warning. Empty if there must be no warning.
        #[serde(rename = "warns")]
        expected_warning: String,
        /// Expected fields of the DaemonSet, keyed by JSON pointer.
        #[serde(rename = "gives")]
        expected_fields: BTreeMap<String, Value>,
    }
    let cases = fixtures::read_from_all_releases("accepted-values.yaml").concat();
    for case in serde_saphyr::from_str::<Vec<Case>>(&cases).unwrap() {
        let values = &case.values;
        let Some(Rendered {
            daemon_set,
            warnings,
        }) = render(values, case.upgrade)
        else {
            return;
        };
        if case.expected_warning.is_empty() {
            assert_eq!(warnings, "", "{values}");
        } else {
            assert!(
                warnings.contains(&case.expected_warning),
                "{values}: {warnings}"
            );
        }
        for (field, expected) in &case.expected_fields {
            let found = daemon_set.pointer(field).unwrap_or(&Value::Null);
            assert_eq!(found, expected, "{values}: {field}");
        }
    }
}

/// An older release ignored these keys, so existing values files may hold anything under them.
#[test]
fn keys_added_since_release_accept_any_type() {
    let older_release_schema: Value =
        serde_json::from_str(include_str!("5ecc4e67/values.schema.json")).unwrap();
    let known = schema("known-values.json");
    let added_keys = known["properties"]
        .as_object()
        .unwrap()
        .keys()
        .filter(|key| older_release_schema["properties"].get(key).is_none());
    let samples =
        json!([null, true, false, 1.5, "a\nb: c", ["a"], [null], [{ "a": 1 }], { "a\n": [] }]);
    for value in samples.as_array().unwrap() {
        let values: Value = added_keys
            .clone()
            .map(|key| (key.clone(), value.clone()))
            .collect();
        let is_upgrade = false;
        // `render` panics if Helm rejects the values.
        render(&values.to_string(), is_upgrade);
    }
}

#[test]
fn released_values_still_exist() {
    let read = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap();
    let current = read(include_str!("../../../deploy/helm/neighsteer/values.yaml"));
    for old in fixtures::read_from_all_releases("values.yaml") {
        assert_eq!(missing_paths(&read(&old), &current), Vec::<String>::new());
    }
}

#[test]
fn schema_keeps_released_keys_types_and_choices() {
    let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    // Helm only enforces `values.schema.json`. `known-values.json` also describes newer keys.
    let enforced = schema("values.schema.json");
    let known = schema("known-values.json");
    let is_type_or_enum = |path: &str| {
        [".enum[]", ".type", ".type[]"]
            .iter()
            .any(|suffix| path.ends_with(suffix))
    };
    for old in fixtures::read_from_all_releases("values.schema.json") {
        let missing_from_known = missing_or_changed_paths(&read(&old), &known, is_type_or_enum);
        let mut missing = missing_or_changed_paths(&read(&old), &enforced, is_type_or_enum);
        // A path is only lost if neither schema has it.
        missing.retain(|key| missing_from_known.contains(key));
        // An old schema forced `nameOverride` and `fullnameOverride` to be empty with `const`.
        // Dropping that rule only allows more values, so it is not a breaking change.
        missing.retain(|key| !key.contains("Override.const"));
        assert_eq!(missing, Vec::<String>::new());
    }
}
