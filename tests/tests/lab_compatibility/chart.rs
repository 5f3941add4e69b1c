//! Tests which values the Helm chart accepts and refuses, and that it reads switches as the agent
//! does.

use std::{
    collections::BTreeMap,
    fs,
    io::ErrorKind,
    os::unix::fs::symlink,
    process::{Command, Output},
};

use serde::Deserialize;
use serde_json::Value;

use crate::{
    fixtures::{self, missing_or_changed_paths, missing_paths},
    removed,
};

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm/neighsteer");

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
fn values_take_effect_warn_or_are_refused() {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Case {
        values: String,
        upgrade: bool,
        /// Part of the expected warning. Empty if there must be no warning.
        #[serde(rename = "warns")]
        expected_warning: String,
        /// Part of the expected error, if Helm must refuse the values.
        #[serde(rename = "refuses")]
        expected_error: Option<String>,
        /// Expected fields of the DaemonSet, keyed by JSON pointer.
        #[serde(rename = "gives")]
        expected_fields: BTreeMap<String, Value>,
    }
    let cases = include_str!("chart-cases.yaml");
    for case in serde_saphyr::from_str::<Vec<Case>>(cases).unwrap() {
        let values = &case.values;
        if let Some(expected) = &case.expected_error {
            let Some(output) = template(values, &[]) else {
                return;
            };
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(
                !output.status.success() && error.contains(expected),
                "{values}: {error}"
            );
            continue;
        }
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

#[test]
fn null_is_not_set() {
    let values = "{enabled: @, nameOverride: @, namespaceOverride: @, revisionHistoryLimit: @,
        extraVolumes: @, extraArgs: @, serviceDaemonSet: @, tolerations: @, podLabels: {a: @},
        image: {tag: @, registry: @, digest: @, pullPolicy: @}, dpuCluster: {enabled: @},
        serviceAccount: {create: @, name: @}, affinity: {nodeAffinity: @},
        securityContext: {capabilities: @, appArmorProfile: @}, livenessProbe: {httpGet: @}}";
    assert_eq!(objects(values, "null"), objects("{}", ""));
}

/// `helm upgrade --reuse-values` brings all defaults of the installed chart.
#[test]
fn defaults_of_the_last_release_change_nothing() {
    let released = fixtures::read_from_last_release("values.yaml");
    let render = |values| {
        let output = template(values, &["--is-upgrade"])?;
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).ok()
    };
    assert_eq!(render(&released), render("{}"));
}

#[test]
fn released_values_still_exist() {
    let read = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap();
    let current = read(include_str!("../../../deploy/helm/neighsteer/values.yaml"));
    let released = read(&fixtures::read_from_last_release("values.yaml"));
    let mut missing = missing_paths(&released, &current);
    missing.retain(|line| !removed::VALUES.iter().any(|path| line.starts_with(path)));
    assert_eq!(missing, Vec::<String>::new());
}

#[test]
fn schema_keeps_released_keys_types_and_choices() {
    let read = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let current = read(include_str!(
        "../../../deploy/helm/neighsteer/values.schema.json"
    ));
    let released = read(&fixtures::read_from_last_release("values.schema.json"));
    let is_type_or_enum = |path: &str| {
        [".enum[]", ".type", ".type[]"]
            .iter()
            .any(|suffix| path.ends_with(suffix))
    };
    let mut missing = missing_or_changed_paths(&released, &current, is_type_or_enum);
    // The schema `false` only refuses, so no user depends on it.
    missing.retain(|line| !line.ends_with(" = false"));
    missing.retain(|line| {
        !removed::FLAGS
            .iter()
            .any(|name| line.ends_with(&format!("\"{name}\"")))
    });
    assert_eq!(missing, Vec::<String>::new());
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
fn empty_switch_keeps_a_default_that_is_on() {
    let values = "{serviceDaemonSet: {}, dpuCluster: {enabled: @},
                   securityContext: {readOnlyRootFilesystem: @}}";
    assert_eq!(objects(values, "''"), objects(values, "true"));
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
    for (word, is_on) in [("'yes'", true), ("'no'", false)] {
        let values = values.replace('@', word);
        let Some(output) = template_chart(path.to_str().unwrap(), &values, &[]) else {
            return;
        };
        assert!(output.status.success(), "{word}: {output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(text.contains("kind:"), is_on, "{word}: {text}");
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
