//! Tests that the current Helm chart still accepts the values that earlier releases accepted,
//! and that it reads switches as the agent does.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    os::unix::fs::symlink,
    process::{Command, Output},
};

use serde::Deserialize;
use serde_json::{Value, json};

use crate::fixtures::{self, missing_or_changed_paths, missing_paths};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm/neighsteer");

fn schema(name: &str) -> Value {
    serde_json::from_slice(&fs::read(format!("{CHART}/{name}")).unwrap()).unwrap()
}

/// The output of `helm template`.
pub struct Rendered {
    pub daemon_set: Value,
    /// The `# WARNING` comments in the output, concatenated.
    pub warnings: String,
}

/// Runs `helm template` with these values. Returns `None` if Helm is missing.
fn template(values: &str, flags: &[&str]) -> Option<Output> {
    template_chart(CHART, values, flags)
}

fn template_chart(chart: &str, values: &str, flags: &[&str]) -> Option<Output> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, values).unwrap();
    let mut helm = Command::new("helm");
    helm.args([
        "template",
        "neighsteer",
        chart,
        "--namespace=ovn-kubernetes",
    ]);
    match helm.args(flags).arg("--values").arg(file.path()).output() {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            neighsteer_tests::skip::skip(
                "helm is not in PATH; `cargo xtask test` fetches it with micromamba",
            );
            None
        }
        output => Some(output.unwrap()),
    }
}

/// Renders the DaemonSet with these values. Returns `None` if Helm is missing.
pub fn render(values: &str, is_upgrade: bool) -> Option<Rendered> {
    let upgrade = format!("--is-upgrade={is_upgrade}");
    let output = template(values, &["--show-only=templates/daemonset.yaml", &upgrade])?;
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
    // A single type is kept if it is now one of several.
    let listed_types: Vec<_> = fixtures::flatten(&enforced)
        .into_iter()
        .filter_map(|(path, name)| Some(format!("{}.type = {name}", path.strip_suffix(".type[]")?)))
        .collect();
    for old in fixtures::read_from_all_releases("values.schema.json") {
        let missing_from_known = missing_or_changed_paths(&read(&old), &known, is_type_or_enum);
        let mut missing = missing_or_changed_paths(&read(&old), &enforced, is_type_or_enum);
        // A path is only lost if neither schema has it.
        missing.retain(|key| missing_from_known.contains(key) && !listed_types.contains(key));
        // An old schema forced `nameOverride` and `fullnameOverride` to be empty with `const`.
        // Dropping that rule only allows more values, so it is not a breaking change.
        missing.retain(|key| !key.contains("Override.const"));
        assert_eq!(missing, Vec::<String>::new());
    }
}

/// Renders all objects without their warnings, with `word` in place of each `@` in `values`.
fn objects(values: &str, word: &str) -> Option<String> {
    let output = template(&values.replace('@', word), &[])?;
    assert!(output.status.success(), "{values}, {word}: {output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let lines = text.split_inclusive('\n');
    Some(
        lines
            .filter(|line| !line.starts_with("# WARNING"))
            .collect(),
    )
}

#[test]
fn every_switch_takes_the_words_of_the_agent() {
    for values in [
        "{steer: true, heal: @, rbac: {create: @}, serviceAccount: {create: @, automount: @},
          priorityClass: {create: @}, networkPolicy: {enabled: @}, tags: {neighsteer-dpu: @},
          monitoring: {enableServiceMonitor: @, enablePrometheusRule: @, enableDashboard: @}}",
        "{steer: @, dpuCluster: {enabled: @, hostsSecret: a}, global: {neighsteer: {settings: {heal: @}}}}",
        "{steer: true, heal: true, neighsteer-node: {settings: {heal: @, enable-network-segmentation: @}}}",
        "global: {neighsteer: {remove: @}}",
        "{podSecurityContext: {runAsNonRoot: @}, securityContext: {privileged: @, runAsNonRoot: @,
          allowPrivilegeEscalation: @, readOnlyRootFilesystem: @}}",
    ] {
        for (boolean, words) in [
            ("false", &["'false'", "'No'", "0"][..]),
            ("true", &["'on'"]),
        ] {
            let expected = objects(values, boolean);
            for word in words {
                assert_eq!(objects(values, word), expected, "{values}, {word}");
            }
        }
    }
}

#[test]
fn unreadable_switch_is_off() {
    let values = "{steer: @, heal: @, rbac: {create: @}, global: {neighsteer: {settings:
                   {enable-network-segmentation: true, disable-udn-arp-ndp-flood: true}}}}";
    let Some(off) = objects(values, "false") else {
        return;
    };
    assert!(off.contains("heal = false") && !off.contains("flood = true"));
    for word in ["flase", "{enabled: false}"] {
        assert_eq!(objects(values, word).unwrap(), off, "{word}");
    }
}

#[test]
fn unreadable_switch_keeps_its_default_if_off_is_unsafe() {
    let values = "{serviceDaemonSet: {}, dpuCluster: {enabled: @},
                   securityContext: {readOnlyRootFilesystem: @}}";
    let on = objects(values, "true");
    for word in ["''", "auto"] {
        assert_eq!(objects(values, word), on, "{word}");
    }
}

#[test]
fn extra_arguments_and_variables_need_no_quotes() {
    let values = "{extraArgs: [--heal=false, --mirror-rows, @5@, --node-static-rows, @10000000@],
                   extraEnv: [{name: NEIGHSTEER_HEAL, value: @false@}, {name: A, value: @0@}]}";
    assert_eq!(objects(values, ""), objects(values, "'"));
}

#[test]
fn setting_that_stops_healing_wins_with_a_warning() {
    let values = "{steer: true, heal: true, global: {neighsteer: {settings: {heal: @}}}}";
    let is_upgrade = false;
    for word in ["false", "'off'"] {
        let Some(rendered) = render(&values.replace('@', word), is_upgrade) else {
            return;
        };
        let (daemon_set, warnings) = (rendered.daemon_set.to_string(), rendered.warnings);
        assert!(daemon_set.contains("heal = false"), "{word}");
        assert!(warnings.contains("heal=true contradicts"), "{word}");
    }
}

#[test]
fn disabled_subchart_has_no_objects() {
    let parent = tempfile::tempdir().unwrap();
    let path = parent.path();
    let chart = "{apiVersion: v2, name: parent, version: 1.0.0,
                  dependencies: [{name: neighsteer, version: '*', condition: neighsteer.enabled}]}";
    fs::write(path.join("Chart.yaml"), chart).unwrap();
    fs::create_dir(path.join("charts")).unwrap();
    symlink(CHART, path.join("charts/neighsteer")).unwrap();
    let values = "neighsteer: {enabled: @, networkPolicy: {enabled: true}, monitoring:
                  {enableServiceMonitor: true, enablePrometheusRule: true, enableDashboard: true}}";
    for (word, is_on) in [("'yes'", true), ("'no'", false), ("flase", false)] {
        let values = values.replace('@', word);
        let Some(output) = template_chart(path.to_str().unwrap(), &values, &[]) else {
            return;
        };
        assert!(output.status.success(), "{word}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(text.contains("kind:"), is_on, "{word}: {text}");
        assert!(text.contains("# WARNING: enabled="), "{word}: {text}");
    }
}

#[test]
fn helm_names_the_value_that_it_refuses() {
    for (shared, expected) in [
        ("remove: flase", "neither true nor false"),
        ("settings: {heal: flase}", "neither true nor false"),
    ] {
        let Some(output) = template(&format!("global: {{neighsteer: {{{shared}}}}}"), &[]) else {
            return;
        };
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains(expected),
            "{shared}: {error}"
        );
    }
}

#[test]
fn helm_leaves_the_values_of_settings_to_the_agent() {
    let values = "global: {neighsteer: {settings: {mirror-grace: @}}}";
    if let Some(objects) = objects(values, "soon") {
        assert!(objects.contains(r#"mirror-grace = "soon""#), "{objects}");
    }
}

#[test]
fn empty_value_is_not_set() {
    let gates = "global: {neighsteer: {settings:
                 {enable-network-segmentation: true, disable-udn-arp-ndp-flood: true}}}";
    let paths = "steer heal enabled rbac.create serviceAccount.create serviceAccount.automount
        priorityClass.create dpuCluster.enabled networkPolicy.enabled
        securityContext.privileged securityContext.allowPrivilegeEscalation
        securityContext.runAsNonRoot securityContext.readOnlyRootFilesystem
        podSecurityContext.runAsNonRoot monitoring.enableServiceMonitor
        monitoring.enablePrometheusRule monitoring.enableDashboard
        tags.neighsteer-node tags.neighsteer-dpu tags.neighsteer-dpu-host
        global.neighsteer.remove global.neighsteer.metricsAddress global.neighsteer.settings.heal
        global.neighsteer.settings.nodes global.neighsteer.settings.scan-limit
        global.neighsteer.settings.mirror global.neighsteer.settings.node-bindings
        neighsteer-node.maxUnavailable neighsteer-node.settings.mirror-grace
        neighsteer-node.settings.disable-udn-arp-ndp-flood";
    let flags: Vec<_> = paths
        .split_whitespace()
        .map(|path| format!("--set-string={path}="))
        .collect();
    let flags: Vec<_> = flags.iter().map(String::as_str).collect();
    for values in ["{}", gates] {
        let Some(empty) = template(values, &flags) else {
            return;
        };
        assert!(empty.status.success(), "{empty:?}");
        assert_eq!(String::from_utf8(empty.stdout).ok(), objects(values, ""));
    }
}
